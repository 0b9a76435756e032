"""The engine's driver, between a fake engine and fake connections."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing

import trio
import trio.testing

from quorate.primitives.wire.ids import NodeId
from quorate.router.links.poller import SystemPoller
from quorate.shards.node.driver import Driver
from quorate.shards.node.effects import EffectRunner
from quorate.shards.node.loops import new_loop
from quorate.shards.replica.interfaces.effects import Effects


class FakeEngine:
    """Returns prepared effects, then idles."""

    def __init__(self) -> None:
        self.rounds: list[float] = []
        self.effects: list[Effects] = []
        self.first: list[Effects] = []
        """Sent in the middle of a round."""
        self.between: Callable[[], object] = lambda: None
        """Called after they are sent."""
        self.synced: list[int] = []
        self.ready = False
        self.idle_ms = 1000
        self.error: BaseException | None = None

    def round(self, send: Callable[[Effects], object]) -> Effects:
        self.rounds.append(trio.current_time())
        if self.error is not None:
            raise self.error
        if self.first:
            send(self.first.pop(0))
            self.between()
        return self.effects.pop(0) if self.effects else Effects(wake_in_ms=self.idle_ms)

    def sync_done(self, round_number: int) -> None:
        self.synced.append(round_number)


class Said:
    """All effects that were carried out, in order."""

    def __init__(self) -> None:
        self.all: list[tuple[object, ...]] = []

    def begin(self) -> None:
        self.all.append(("begin",))

    def request(self, round_number: int) -> None:
        self.all.append(("sync", round_number))


class FakePeers:
    def __init__(self, said: Said) -> None:
        self.said = said

    def send(self, name: str, sections: Sequence[tuple[int, bytes]]) -> None:
        self.said.all.append(("peer", name, *sections))

    def drop(self, name: str, reason: str) -> None:
        self.said.all.append(("drop", name, reason))


class FakeClients:
    def __init__(self, said: Said) -> None:
        self.said = said

    def send(self, connection: int, frames: Sequence[bytes]) -> None:
        self.said.all.append(("client", connection, *frames))

    def finish(self, connection: int) -> None:
        self.said.all.append(("finish", connection))


class Rig:
    def __init__(self) -> None:
        self.engine = FakeEngine()
        self.said = Said()
        self.poller = SystemPoller()
        self.loop = new_loop(self.poller)
        self.readies = 0
        names = {NodeId(1): "a", NodeId(2): "b"}
        effects = EffectRunner(FakePeers(self.said), FakeClients(self.said), names)
        self.driver = Driver(self.engine, self.engine, self.loop, effects, self._ready)

    def _ready(self) -> None:
        self.readies += 1

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Rig]:
        with closing(self.poller):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.driver.run, self.said)
                await trio.testing.wait_all_tasks_blocked()
                yield self
                nursery.cancel_scope.cancel()
