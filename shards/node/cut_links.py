"""Limits the harm of a link that is cut while both its ends still reach other nodes.

A node that misses a peer asks the others what they see. It learns two things:

- Whether one of them reaches more nodes than it does. Then it hands its leaderships to that one, since the
  leaders of groups must reach each other, and every node must hear the leader of group 0.
- Whether it has missed a change of users, roles or tokens. It may still commit writes, so it would go on
  serving a revoked token. The gate then sends all callers to other nodes until this node has caught up.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final, NoReturn

import trio

from quorate.primitives.errors import QuorateError
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.router.links.link import ByteLink
from quorate.shards.engine.engine import Engine
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.logs import log
from quorate.shards.replica.interfaces.surroundings import Clock
from quorate.shards.replica.system.access import digest_of
from quorate.shards.replica.system.state import ClusterState, NodeState

LOOK_S: Final = 1.0
ASKED_MAX: Final = 8
"""Peers that are asked at a time. They take turns."""
LOOKS_MIN: Final = 3
"""A peer must reach more nodes so often in a row. Nodes notice a start or a stop at different times."""
Views = Mapping[NodeId, Mapping[str, Any]]


class CutLinks:
    """Asks the peers of one node."""

    def __init__(
        self,
        engine: Engine,
        gate: Gate,
        address: str,
        dial: Callable[[str], Awaitable[ByteLink]],
        *,
        clock: Clock,
        random: Random,
    ) -> None:
        """``dial`` connects to this node, whose ``address`` that is."""
        self._engine: Final = engine
        self._gate: Final = gate
        self._address: Final = address
        self._dial: Final = dial
        self._clock: Final = clock
        self._random: Final = random
        self._turn = 0
        self._wider: Final[Counter[NodeId]] = Counter()
        """By peer: how often in a row it has reached more nodes than this one."""
        self._missed = 0
        """The version of group 0 that has the change of users which this node has missed."""

    async def run(self) -> NoReturn:
        """Runs until cancelled."""
        engine = self._engine
        while True:
            await trio.sleep(LOOK_S)
            peers = list(engine.forwarding.connected_peers)
            views = await self._ask(peers) if peers and self._misses_a_peer() else {}
            if engine.cluster is not None:
                self._choose_heirs(engine.cluster, views)
                self._check_access(engine.cluster, views)

    def _reached(self, state: ClusterState, connected: Sequence[int]) -> set[int]:
        members = state.members
        return {node for node in members if node in connected and members[node].state != NodeState.LOST}

    def _misses_a_peer(self) -> bool:
        engine, state = self._engine, self._engine.cluster
        own = [engine.node, *engine.forwarding.connected_peers]
        return state is not None and self._reached(state, own) != self._reached(state, list(state.members))

    async def _ask(self, peers: Sequence[NodeId]) -> Views:
        from quorate.router.client.client import attach  # which a node seldom needs

        views: dict[NodeId, Mapping[str, Any]] = {}
        is_cut = bool(self._engine.leaderships.heirs)

        async def ask(peer: NodeId) -> None:
            with suppress(QuorateError):  # It has just gone, or its release does not know the question.
                views[peer] = await client.admin("view", peer, self._engine.node, is_cut)

        self._turn = (self._turn + ASKED_MAX) % len(peers)
        attached = attach(
            [self._address], self._dial, name="links", clock=self._clock.monotonic_ms, random=self._random
        )
        with trio.move_on_after(LOOK_S * self._engine.timing.patience):
            async with attached as client, trio.open_nursery() as nursery:
                for peer in [*peers[self._turn :], *peers[: self._turn]][:ASKED_MAX]:
                    nursery.start_soon(ask, peer)
        return views

    def _choose_heirs(self, state: ClusterState, views: Views) -> None:
        engine = self._engine
        own = self._reached(state, [engine.node, *engine.forwarding.connected_peers])
        if not self._misses_a_peer():
            self._wider.clear()
        for peer, view in views.items():
            is_wider = own < self._reached(state, [peer, *view["reached"]])
            self._wider[peer] = self._wider[peer] + 1 if is_wider else 0
        heirs = frozenset(peer for peer, looks in self._wider.items() if looks >= LOOKS_MIN and peer in own)
        if heirs and not engine.leaderships.heirs:
            log.warning("other nodes reach a peer that this one cannot: it hands its leaderships to them")
        engine.leaderships.heirs = heirs

    def _check_access(self, state: ClusterState, views: Views) -> None:
        engine, version = self._engine, state.shard_map.version
        system = engine.groups[SYSTEM_GROUP]
        if version >= self._missed:
            self._gate.set_behind(None)
        if system.leads or system.leader_node in engine.forwarding.connected_peers:
            return  # Whatever it lacks is on its way.
        newest = max(views.values(), key=lambda view: view["version"], default=None)
        is_news = newest is not None and newest["version"] > max(self._missed, version)
        if newest is not None and is_news and newest["access"] != digest_of(state.access):
            self._missed = newest["version"]
            self._gate.set_behind(newest["is_on"])
            log.warning("this node has missed a change of users, since it cannot reach group 0's leader")
