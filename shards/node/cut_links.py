"""Limits the harm of a partial network partition: a link is cut, but both its ends still reach other nodes.

A node that cannot reach a peer asks the other nodes for their view. It learns two things:

- Whether another node is better connected. If so, this node hands its leaderships to that node, since the
  leaders of groups must reach each other, and every node must hear the leader of group 0.
- Whether this node has missed a change of users, roles or tokens. It may still be able to commit writes, and
  would keep accepting a revoked token. The gate then sends all callers to other nodes until this node has
  caught up.

A node may also miss such a change while all its links are up, for example if its disk is full or hangs. So
whatever the cause, it also asks its peers whenever its replica of group 0 cannot catch up with the leader. It
keeps serving as long as the peers know the same users.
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
from quorate.shards.replica.system.access import Access, digest_of
from quorate.shards.replica.system.state import ClusterState, NodeState

CHECK_INTERVAL_S: Final = 1.0
ASKED_MAX: Final = 8
"""The maximum number of peers that one check asks. Successive checks rotate through the peers."""
CHECKS_MIN: Final = 3
"""This node hands its leaderships to a better connected peer only after this many consecutive checks have
found that peer better connected. One check is not enough, because nodes notice a start or a stop at different
times."""
Views = Mapping[NodeId, Mapping[str, Any]]


class PartitionWatcher:
    """A background job that detects partial network partitions. It compares this node's connections, and the
    users that it knows, with those of its peers."""

    def __init__(
        self,
        engine: Engine,
        gate: Gate,
        address: str,
        dial: Callable[[str], Awaitable[ByteLink]],
        *,
        random: Random,
    ) -> None:
        """``address`` is this node's address, and ``dial`` connects to it."""
        self._engine: Final = engine
        self._gate: Final = gate
        self._address: Final = address
        self._dial: Final = dial
        self._random: Final = random
        self._peer_offset = 0
        self._wider_reach_counts: Final[Counter[NodeId]] = Counter()
        """For each peer, the number of consecutive checks in which it reached more nodes than this one."""
        self._missed_version = 0
        """The shard map version in which a peer saw a change of users that this node has missed. It is 0 if
        this node has missed no change."""
        self._digest: tuple[Access | None, bytes] = None, b""

    async def run(self) -> NoReturn:
        """Runs until cancelled."""
        engine = self._engine
        while True:
            await trio.sleep(CHECK_INTERVAL_S)
            is_cut = self._has_unreachable_peer()
            lags = not is_cut and self._may_lag() and not await self._catch_up()
            peers = list(engine.forwarding.connected_peers)
            views = await self._fetch_views(peers) if peers and (is_cut or lags) else {}
            if engine.cluster is not None:
                self._update_better_connected(engine.cluster, views)
            await self._check_access(views, lags=lags)

    def _may_lag(self) -> bool:
        """Returns whether this node's replica of group 0 may be behind. The replica is up to date if the
        leader has confirmed that the replica has the whole log, and the replica has applied every entry. In
        an idle cluster, this check therefore avoids sending any request."""
        engine, peers = self._engine, self._engine.forwarding.connected_peers
        if engine.cluster is None or not peers:
            return False
        return not engine.groups[SYSTEM_GROUP].may_quiesce({engine.node, *peers})

    async def _catch_up(self) -> bool:
        """Waits up to ``CHECK_INTERVAL_S`` until this node has applied all that group 0 has committed so far.
        Returns whether the node caught up in time."""
        with trio.move_on_after(CHECK_INTERVAL_S):
            return await self._gate.catch_up()
        return False

    def _reachable_members(self, state: ClusterState, connected: Sequence[int]) -> set[int]:
        members = state.members
        return {node for node in members if node in connected and members[node].state != NodeState.LOST}

    def _has_unreachable_peer(self) -> bool:
        engine, state = self._engine, self._engine.cluster
        connected = [engine.node, *engine.forwarding.connected_peers]
        return state is not None and self._reachable_members(state, connected) != self._reachable_members(
            state, list(state.members)
        )

    async def _fetch_views(self, peers: Sequence[NodeId]) -> Views:
        # Imported late, because a node seldom needs the client.
        from quorate.router.client.client import attach

        views: dict[NodeId, Mapping[str, Any]] = {}
        is_cut = bool(self._engine.leaderships.better_connected)

        async def ask(peer: NodeId) -> None:
            with suppress(QuorateError):  # The peer has just left.
                views[peer] = await client.admin("view", peer, self._engine.node, is_cut)

        self._peer_offset = (self._peer_offset + ASKED_MAX) % len(peers)
        ordered_peers = [*peers[self._peer_offset :], *peers[: self._peer_offset]]
        leader = self._engine.groups[SYSTEM_GROUP].leader_node
        ordered_peers.sort(key=lambda peer: peer != leader)  # Ask the leader first: the others may lag, too.
        client_context = attach(
            [self._address], self._dial, name="links", clock=_loop_ms, random=self._random
        )
        with trio.move_on_after(CHECK_INTERVAL_S * self._engine.timing.timeout_scale):
            async with client_context as client, trio.open_nursery() as nursery:
                for peer in ordered_peers[:ASKED_MAX]:
                    nursery.start_soon(ask, peer)
        return views

    def _update_better_connected(self, state: ClusterState, views: Views) -> None:
        engine = self._engine
        own_reach = self._reachable_members(state, [engine.node, *engine.forwarding.connected_peers])
        if not self._has_unreachable_peer():
            self._wider_reach_counts.clear()
        for peer, view in views.items():
            is_wider = own_reach < self._reachable_members(state, [peer, *view["reached"]])
            self._wider_reach_counts[peer] = self._wider_reach_counts[peer] + 1 if is_wider else 0
        better_peers = frozenset(
            peer
            for peer, checks in self._wider_reach_counts.items()
            if checks >= CHECKS_MIN and peer in own_reach
        )
        if better_peers and not engine.leaderships.better_connected:
            log.warning("other nodes reach a peer that this one cannot: it hands its leaderships to them")
        engine.leaderships.better_connected = better_peers

    async def _check_access(self, views: Views, *, lags: bool) -> None:
        """Tells the gate whether this node has missed a change of users, roles or tokens. ``lags`` says that
        the node has just failed to catch up with group 0."""
        newest = max(views.values(), key=lambda view: view["version"], default=None)
        if newest is None or not self._lacks_users_of(newest):
            # A later change may have undone the one that this node has missed.
            latest_version = max(self._version, 0 if newest is None else newest["version"])
            if latest_version >= self._missed_version:
                self._missed_version = 0
                self._gate.set_behind(None)
        elif newest["version"] > self._missed_version:
            if not lags:
                await self._catch_up()  # The change may just not have been replicated here yet.
            if self._lacks_users_of(newest):
                if not self._missed_version:
                    log.warning(
                        "this node has missed a change of users, so it sends users to other nodes; check its "
                        "disk, and its link to the leader of group 0"
                    )
                self._missed_version = newest["version"]
                self._gate.set_behind(newest["is_on"])

    @property
    def _version(self) -> int:
        shard_map = self._engine.shard_map
        return 0 if shard_map is None else shard_map.version

    def _lacks_users_of(self, view: Mapping[str, Any]) -> bool:
        """Returns whether a peer's view has a later version of group 0 with different users, roles or
        tokens."""
        if view["version"] <= self._version:
            return False
        access = self._gate.access()
        if self._digest[0] is not access:
            self._digest = access, digest_of(access)
        return bool(view["access"] != self._digest[1])


def _loop_ms() -> int:
    """The event loop's time. A client reads its clock while trio cancels a call, where nothing may raise. The
    platform's clock does raise, once the simulator has killed the process."""
    return int(trio.current_time() * 1000)
