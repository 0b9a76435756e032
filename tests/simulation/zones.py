"""A simulated cluster with a zone for each node, in which tests count round trips between zones.

Only packets between zones take time. One node leads all groups, so a client is beside all leaders or none.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

import trio

from quorate.bench.verify.streams.boots import CLIENT_PORT
from quorate.bench.verify.streams.sockets import Shape
from quorate.bench.verify.world.network import Weather
from quorate.router.addresses import split_address
from quorate.router.client.client import attach
from quorate.router.links.link import SocketLink
from quorate.shards.replica.interfaces.settings import EngineSettings
from tests.simulation.api_reader import PORTS
from tests.simulation.quiet_streams import Story

ROUND_TRIP_MS: Final = 20
PLACES: Final = ("leader", "follower")


class Zones(Story):
    """Runs ``tell`` once the leaders are in place. ``place`` says which node is in the clients' zone."""

    def __init__(self, tell: Callable[[Zones], Awaitable[None]], place: str, **config: Any) -> None:
        super().__init__(partial(self._settle_and_tell, tell), groups=4, nodes=3)
        self.near = PLACES.index(place) + 1
        """The node in the clients' zone."""
        self.internet.weather = Weather(delay_ms=(ROUND_TRIP_MS // 2, ROUND_TRIP_MS // 2))
        self.internet.shape = Shape(1 << 20, 1 << 20)
        self.cluster.sync_ms.update(dict.fromkeys(self.cluster.nodes, (0, 0)))
        self.cluster.config.update(engine=EngineSettings(), together=True, **PORTS, **config)
        self.host = self.internet.host("clients")
        for pair in ("clients", f"n{self.near}"), (f"n{self.near}", "clients"):
            self.internet.route(*pair).delay_ms = lambda: 0

    async def _settle_and_tell(self, tell: Callable[[Zones], Awaitable[None]], _: Story) -> None:
        async with self.connect() as client:
            await client.reach()
            await trio.sleep(2)
            assert {group["leader"] for group in (await client.status())["groups"]} == {1}
        await tell(self)

    def connect(self, node: int | None = None) -> Any:
        """Like ``quorate.connect``, with the address of one node: by default, the near one."""

        async def dial(address: str) -> SocketLink:
            return SocketLink(await self.host.dial(*split_address(address)), self.host)

        return attach(
            [f"n{node or self.near}:{CLIENT_PORT}"],
            dial,
            clock=lambda: self.heap.now_ms,
            random=self.seed.stream(f"session/{self.heap.now_ms}"),
        )

    async def count(self, call: Awaitable[object]) -> float:
        """The round trips that a call takes."""
        began_ms = self.heap.now_ms
        with trio.fail_after(10):
            await call
        return (self.heap.now_ms - began_ms) / ROUND_TRIP_MS
