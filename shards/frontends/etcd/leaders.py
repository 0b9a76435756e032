"""Fails the calls that require a leader while the key space has no leader.

That is how programs such as Kubernetes learn that their node is cut off, and go to another one.
Any call that fails for lack of a leader also names the group, in a trailer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

import trio

from quorate.shards.frontends.etcd.local_view import LEADER_QUERY_TIMEOUT_S
from quorate.shards.frontends.etcd.wire.refusals import TIMED_OUT, with_cause
from quorate.shards.frontends.grpc.calls import Failure, Peer, failure_in
from quorate.shards.frontends.grpc.methods import Exchange, Streaming, Unary
from quorate.shards.frontends.grpc.wire.status import Status

NO_LEADER: Final = "etcdserver: no leader"
POLL_S: Final = 0.25
REFUSE_S: Final = 0.5
"""New calls are refused once there has been no leader for this many seconds. Until then they wait, because
even a healthy group is briefly without a leader whenever its leadership moves."""
END_S: Final = 2.0
"""Streams are ended once there has been no leader for this many seconds, which is twice the longest election
timeout."""
_PAUSE_S: Final = 0.02


class Group(Protocol):
    """What this node knows about the Raft group that stores a key space."""

    def leader(self) -> int:
        """Returns the id of the node that leads the group, or 0 if this node knows no leader."""

    def patience(self) -> float:
        """Returns the factor by which to scale timeouts. The factor depends on the configured election
        timeout."""

    def outage(self) -> str:
        """Returns an error text that names the group if it has no leader, and otherwise an empty string."""


class LeaderMonitor:
    """Monitors whether a key space has a leader. While there is no leader, it fails the calls that require
    one."""

    def __init__(self, group: Group) -> None:
        self._group: Final = group
        self._streams: Final[set[trio.CancelScope]] = set()
        self._leaderless_s = 0.0
        """The seconds for which there has been no leader. Time during which this process was paused does not
        count."""
        self._last_leader = 0
        self.changes = 0
        """The number of leader changes that this node has seen."""

    async def run(self, ask: Callable[[], Awaitable[bool]]) -> None:
        """Polls for the leader until cancelled. If there is no leader for too long, it ends the streams that
        require a leader. ``ask`` queries other nodes if this node cannot determine the leader by itself, and
        returns whether it sent a query."""
        while True:
            began_s, patience = trio.current_time(), self._group.patience()
            waited_s = (
                min(LEADER_QUERY_TIMEOUT_S * patience, trio.current_time() - began_s) if await ask() else 0.0
            )
            leader = self._group.leader()
            self._leaderless_s = 0.0 if leader else self._leaderless_s + waited_s + POLL_S
            if leader and leader != self._last_leader:
                self._last_leader = leader
                self.changes += 1
            if self._leaderless_s > END_S * patience:
                for scope in self._streams:
                    scope.cancel()
            await trio.sleep(POLL_S)

    async def _require_leader(self) -> None:
        """Waits briefly for a leader. Raises Failure if there is still none."""
        longest_s = REFUSE_S * self._group.patience()
        until_s = trio.current_time() + longest_s
        while not self._group.leader():
            if self._leaderless_s > longest_s or trio.current_time() >= until_s:
                raise no_leader_failure()
            await trio.sleep(_PAUSE_S)

    def add_outage_cause(self, failure: Failure) -> Failure:
        """Adds a trailer to ``failure`` that names the leaderless group, if the lack of a leader may have
        caused the failure. Returns the new failure, or otherwise the original."""
        may_lack_leader = failure.trailers is None and failure.text.startswith((TIMED_OUT, NO_LEADER))
        outage = self._group.outage() if may_lack_leader else ""
        return with_cause(failure, outage) if outage else failure

    @contextmanager
    def _explain_failures(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            failure = failure_in(error)
            if failure is None or (explained := self.add_outage_cause(failure)) is failure:
                raise
            raise explained from None

    def wrap_unary(self, method: Unary) -> Unary:
        """Wraps a unary method with a leader check. If a caller requires a leader and there is none, the call
        is refused. A call that has begun is not interrupted, because its change may still take effect."""

        async def serve(peer: Peer, data: bytes) -> bytes:
            with self._explain_failures():
                if peer.needs_leader:
                    await self._require_leader()
                return await method(peer, data)

        return serve

    def wrap_streaming(self, method: Streaming) -> Streaming:
        """Wraps a streaming method with a leader check. If a caller requires a leader and there is none, the
        call is refused. The open streams of such callers are also ended when the leader is lost."""

        async def serve(exchange: Exchange) -> None:
            with self._explain_failures():
                await (serve_with_leader if exchange.peer.needs_leader else method)(exchange)

        async def serve_with_leader(exchange: Exchange) -> None:
            await self._require_leader()
            with trio.CancelScope() as scope:
                self._streams.add(scope)
                try:
                    await method(exchange)
                finally:
                    self._streams.remove(scope)
            if scope.cancelled_caught:
                raise no_leader_failure()

        return serve


def no_leader_failure() -> Failure:
    """Returns etcd's "no leader" failure, for a call that requires a leader while there is none."""
    return Failure(Status.UNAVAILABLE, NO_LEADER)
