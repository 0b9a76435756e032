"""Refuses and ends the calls that require a leader while the key space has none.

That is how programs such as Kubernetes learn that their node is cut off, and go to another one.
Any call that fails for lack of a leader also names the group, in a trailer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

import trio

from quorate.shards.frontends.etcd.local_view import ASK_S
from quorate.shards.frontends.etcd.wire.refusals import TIMED_OUT, with_cause
from quorate.shards.frontends.grpc.calls import Failure, Peer, failure_in
from quorate.shards.frontends.grpc.methods import Exchange, Streaming, Unary
from quorate.shards.frontends.grpc.wire.status import Status

NO_LEADER: Final = "etcdserver: no leader"
LOOK_S: Final = 0.25
REFUSE_S: Final = 0.5
"""New calls are refused when there has been no leader for so long. Until then they wait for one: a healthy
group has none for a moment whenever its leadership moves."""
END_S: Final = 2.0
"""Streams end when there has been no leader for so long: two of the longest election timeouts."""
_PAUSE_S: Final = 0.02


class Group(Protocol):
    """The group of a key space."""

    def leader(self) -> int:
        """The node that leads it; 0 if there is none, as far as this node knows."""

    def patience(self) -> float:
        """The factor for timeouts, by the election timeout."""

    def outage(self) -> str:
        """Names the group if it has no leader; otherwise empty."""


class Leaders:
    """Follows whether a key space has a leader."""

    def __init__(self, group: Group) -> None:
        self._group: Final = group
        self._streams: Final[set[trio.CancelScope]] = set()
        self._absent_s = 0.0
        """For how long there has been no leader. A pause of this process does not count."""
        self._last = 0
        self.changes = 0
        """How many leaders the node has seen follow one another."""

    async def run(self, ask: Callable[[], Awaitable[bool]]) -> None:
        """Ends streams, until cancelled. ``ask`` asks other nodes for the leader if this one cannot tell, and
        returns whether it did."""
        while True:
            began_s, patience = trio.current_time(), self._group.patience()
            waited_s = min(ASK_S * patience, trio.current_time() - began_s) if await ask() else 0.0
            leader = self._group.leader()
            self._absent_s = 0.0 if leader else self._absent_s + waited_s + LOOK_S
            if leader and leader != self._last:
                self._last = leader
                self.changes += 1
            if self._absent_s > END_S * patience:
                for scope in self._streams:
                    scope.cancel()
            await trio.sleep(LOOK_S)

    async def _require(self) -> None:
        """Raises Failure unless there is a leader."""
        longest_s = REFUSE_S * self._group.patience()
        until_s = trio.current_time() + longest_s
        while not self._group.leader():
            if self._absent_s > longest_s or trio.current_time() >= until_s:
                raise no_leader()
            await trio.sleep(_PAUSE_S)

    def explained(self, failure: Failure) -> Failure:
        """The failure of a call, with the group's name if it may be due to the lack of a leader."""
        may_be_due = failure.trailers is None and failure.text.startswith((TIMED_OUT, NO_LEADER))
        outage = self._group.outage() if may_be_due else ""
        return with_cause(failure, outage) if outage else failure

    @contextmanager
    def _explaining(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            failure = failure_in(error)
            if failure is None or (explained := self.explained(failure)) is failure:
                raise
            raise explained from None

    def unary(self, method: Unary) -> Unary:
        """The method, for callers that may require a leader. Once a call has begun, it goes on: a change may
        still take effect."""

        async def serve(peer: Peer, data: bytes) -> bytes:
            with self._explaining():
                if peer.needs_leader:
                    await self._require()
                return await method(peer, data)

        return serve

    def streaming(self, method: Streaming) -> Streaming:
        """The same for streams, which also end when the leader is lost."""

        async def serve(exchange: Exchange) -> None:
            with self._explaining():
                await (serve_with_leader if exchange.peer.needs_leader else method)(exchange)

        async def serve_with_leader(exchange: Exchange) -> None:
            await self._require()
            with trio.CancelScope() as scope:
                self._streams.add(scope)
                try:
                    await method(exchange)
                finally:
                    self._streams.remove(scope)
            if scope.cancelled_caught:
                raise no_leader()

        return serve


def no_leader() -> Failure:
    """The failure for a call that needs a leader."""
    return Failure(Status.UNAVAILABLE, NO_LEADER)
