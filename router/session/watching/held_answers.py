"""Holds answers back until the client's watches have received the events that led to them.

So a program never learns a revision from a call before its own watches show that revision. An answer waits
until each watch stream in its group has all events up to the answer's revision. Streams that are still
catching up are ignored. If a stream lags, the client moves it to the leader's node, or to the node that
answered. If a watch's buffer is full, the watch ends. Otherwise the program could deadlock: the task that
reads the watch may be waiting for the answer.
"""

from __future__ import annotations

from typing import Final, NamedTuple, Protocol

from quorate.primitives.errors import QuorateError, Unavailable, WatchOverflow
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Answer
from quorate.router.session.calls import Call, CallKind
from quorate.router.session.network.connections import Connections
from quorate.router.session.network.routes import NodeLink
from quorate.router.session.watching.streams import SessionWatch, StreamsByGroup, WatchStream

MOVE_TO_LEADER_MS: Final = 20
"""If a stream delays an answer for this long, the client moves the stream to the leader's node, provided that
the node is connected. The leader sends events before answers."""
LAG_MS: Final = 200
"""If a stream delays an answer for this long, the client moves the stream to the node that sent the
answer."""
FULL_BUFFER_MS: Final = 1000
"""The client ends a watch whose full buffer has delayed an answer for this long."""
HOLD_MAX_MS: Final = 10_000
"""The client ends a watch that has delayed an answer for this long. The time of an outage does not count."""
MOVE_INTERVAL_MS: Final = 1000
"""The minimum time between two moves of a watch stream to another node."""


class Held(NamedTuple):
    """An answer that is held back until the client's watches have received the events up to its revision."""

    call: Call
    request: int
    """The id of the request that was answered. The answer is dropped if the call has been sent again
    since."""
    answer: Answer
    link: NodeLink
    since_ms: int


class StreamOwner(Protocol):
    """The interface through which :class:`HeldAnswers` uses a session's watches. It finds the watch streams
    that lag, and moves or ends them."""

    @property
    def streams(self) -> StreamsByGroup:
        """The event streams of all watched partitions, by group."""

    def ask(self, now_ms: int, stream: WatchStream, link: NodeLink) -> None:
        """Requests a watched partition's events from the node at ``link``, instead of the node that sent them
        so far."""

    def request_watermarks(self, now_ms: int, stream: WatchStream) -> None:
        """Asks the stream's node for prompt watermarks, unless that was done recently."""

    def fail(self, now_ms: int, watch: SessionWatch, error: QuorateError) -> None:
        """Ends a watch with an error."""


class HeldAnswers:
    """Delays the answers to a client's calls until its watches have received the events up to each answer's
    revision."""

    __slots__ = ("_connections", "_held", "_owner", "released")

    def __init__(self, owner: StreamOwner, connections: Connections) -> None:
        self._owner: Final = owner
        self._connections: Final = connections
        self._held: dict[GroupId, list[Held]] = {}
        self.released: list[Held] = []
        """Answers that are ready to be handled."""

    def hold(self, now_ms: int, link: NodeLink, call: Call, answer: Answer) -> bool:
        """Holds an answer back if the client's watches have not yet received all events up to its revision.
        Returns whether it was held back. Call it only for groups with watch streams."""
        group = GroupId(call.group)
        if call.entry is not None or call.kind > CallKind.QUERY:  # No user sees the answer.
            return False
        if answer.revision <= self._complete_revision(group):
            return False
        self._held.setdefault(group, []).append(Held(call, call.request, answer, link, now_ms))
        for stream in self._owner.streams.get(group, ()):
            if stream.complete_revision < answer.revision:
                self._owner.request_watermarks(now_ms, stream)
        self._connections.wake_by(now_ms, now_ms + MOVE_TO_LEADER_MS)
        return True

    def _complete_revision(self, group: GroupId) -> int:
        """Returns the revision up to which the group's watch streams have received all events. Streams that
        are still catching up do not count."""
        complete_revision = 1 << 64
        for stream in self._owner.streams.get(group, ()):
            if stream.delays_answers and stream.complete_revision < complete_revision:
                complete_revision = stream.complete_revision
        return complete_revision

    def release(self, now_ms: int, group: GroupId) -> None:
        """Releases each of the group's held answers whose events have now reached all watches. Call this when
        a watch stream advances or ends."""
        held_answers = self._held.get(group)
        if held_answers is None:
            return
        complete_revision = self._complete_revision(group)
        still_held = [delayed for delayed in held_answers if delayed.answer.revision > complete_revision]
        if len(still_held) < len(held_answers):
            self.released += (
                delayed for delayed in held_answers if delayed.answer.revision <= complete_revision
            )
            if still_held:
                self._held[group] = still_held
            else:
                del self._held[group]

    def take(self) -> list[Held]:
        """Removes and returns the answers that no longer wait for watch events. Leaves out answers whose
        calls were sent again meanwhile."""
        if not self.released:
            return []
        released, self.released = self.released, []
        return [
            held
            for held in released
            if held.call.request == held.request and held.call.link is None and held.call.queue is None
        ]

    def tick(self, now_ms: int) -> None:
        """Handles the watch streams that have delayed answers for too long. Each such stream is moved to
        another node, or its watch is ended."""
        for group in list(self._held):
            self.release(now_ms, group)  # An event also proves that all earlier events have arrived.
            held_answers = self._held.get(group)
            if held_answers is None:
                continue
            if now_ms - held_answers[0].since_ms >= HOLD_MAX_MS // 4 and self._is_cut_off(held_answers[0]):
                # Restart the timeouts: an outage does not count.
                held_answers[:] = [one._replace(since_ms=now_ms) for one in held_answers]
            oldest = held_answers[0]
            waited_ms = now_ms - oldest.since_ms
            self._connections.wake_by(now_ms, max(oldest.since_ms, now_ms) + MOVE_TO_LEADER_MS)
            if waited_ms < MOVE_TO_LEADER_MS:
                continue
            for stream in list(self._owner.streams.get(group, ())):
                if stream.delays_answers and stream.complete_revision < oldest.answer.revision:
                    self._owner.request_watermarks(now_ms, stream)
                    self._resolve_delay(now_ms, stream, oldest, waited_ms)

    def _is_cut_off(self, held: Held) -> bool:
        """Returns whether both of these nodes are unreachable: the node that sent the held answer, and the
        node of the group's leader."""
        routes = self._connections.routes
        leader = routes.leaders.get(GroupId(held.call.group))
        return not any(
            not link.is_silent and (node == leader or node == held.link.node_id)
            for node, link in routes.nodes.items()
        )

    def _resolve_delay(self, now_ms: int, stream: WatchStream, oldest: Held, waited_ms: int) -> None:
        if stream.is_served and stream.is_full:
            if waited_ms >= FULL_BUFFER_MS:
                self._owner.fail(
                    now_ms,
                    stream.watch,
                    WatchOverflow(
                        "the watch's buffer was full while an answer waited for its events: take "
                        "events faster or"
                        " use a larger buffer, and resume from the position"
                    ),
                )
        elif waited_ms >= HOLD_MAX_MS:
            text = "no reachable replica has the events that an answer depends on; resume from the position"
            self._owner.fail(now_ms, stream.watch, Unavailable(text))
        elif stream.is_served and now_ms >= stream.moved_ms + MOVE_INTERVAL_MS:
            link = self._pick_fresher_link(stream, oldest, waited_ms)
            if link is not None:
                stream.moved_ms = now_ms
                self._owner.ask(now_ms, stream, link)

    def _pick_fresher_link(self, stream: WatchStream, oldest: Held, waited_ms: int) -> NodeLink | None:
        """Returns a connection to which a lagging watch stream should move, or None. ``oldest`` is the oldest
        held answer, and ``waited_ms`` is how long it has waited for the stream's events.

        The first choice is the leader's node, which has applied the answer's revision. After ``LAG_MS``, the
        second choice is the node that answered, which may only have forwarded the call.
        """
        routes = self._connections.routes
        leader = routes.leaders.get(GroupId(oldest.call.group))
        link = None if leader is None else routes.nodes.get(leader)
        for candidate, after_ms in ((link, 0), (oldest.link, LAG_MS)):
            if (
                candidate is not None
                and candidate.is_up
                and candidate is not stream.link
                and waited_ms >= after_ms
                and not candidate.has_no_room
                and not candidate.is_silent
            ):
                return candidate
        return None
