"""A watch's state: its streams, one for each partition, and the events that the user has not taken yet."""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import PROGRESS, StreamEvent
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.ids import GroupId, PrimitiveId, SlotId
from quorate.primitives.wire.position import Position, make_watermark
from quorate.router.session.delivery.groups import GroupSession
from quorate.router.session.network.routes import NodeLink
from quorate.router.wire.watchframes import WatchFlag, WireEvent

WINDOW_BYTES_MIN: Final = 4096
_PROGRESS: Final = StreamEvent(-1, 0, 0, PROGRESS)


class WatchStream:
    """Receives the events of one partition for a watch. The stream tracks its position, so that each event is
    delivered once even if the client switches to another node."""

    __slots__ = (
        "asked_ms",
        "buffered_bytes",
        "buffered_event",
        "complete_revision",
        "credit",
        "credit_due",
        "delays_answers",
        "id",
        "is_caught_up",
        "is_complete",
        "link",
        "moved_ms",
        "partition",
        "pending_count",
        "retry_ms",
        "session",
        "slot",
        "staged",
        "taken_event",
        "tries",
        "watch",
        "watermarks_asked_ms",
        "window",
    )

    def __init__(
        self, watch: SessionWatch, partition: int, slot: SlotId, after: int | None, window: int
    ) -> None:
        self.watch: Final = watch
        self.partition: Final = partition
        self.slot: Final = slot
        self.session: GroupSession | None = None
        """The client's state for the group that owns the slot according to the shard map."""
        self.buffered_event = after
        """The position (revision and index) of the last event that was buffered or skipped. None if the watch
        starts at the current time and no node has answered yet."""
        self.taken_event = after or 0
        """The position (revision and index) of the last event that the program has taken from the buffer."""
        self.complete_revision = 0
        """All events up to this revision are buffered."""
        self.delays_answers = False
        """Whether the client holds back answers to calls until this stream has the events up to their
        revisions. A stream that starts at a position has to catch up first."""
        self.is_caught_up = False
        """Whether the stream has caught up, so that the node's progress reports for the whole group apply to
        it."""
        self.is_complete = False
        """Whether the slot has left its group, and all its events from that group have arrived. The group's
        answers then no longer wait for this stream."""
        self.staged: Final[list[tuple[WireEvent, int]]] = []
        """The events, with their sizes, that are held until the other events of the same revision have
        arrived."""
        self.pending_count = 0
        """The number of events that are buffered and not yet taken by the user."""
        self.buffered_bytes = 0
        """The size in bytes of the events that are buffered and not yet taken by the user."""
        self.window: Final = window
        """How many bytes of events the node may send ahead."""
        self.credit = 0
        """How many bytes the node may still send."""
        self.credit_due = 0
        """The bytes of consumed events that the client has not yet returned to the node as flow-control
        credit."""
        self.id = 0
        """The stream's watch id in the wire protocol; 0 while no node has been asked to serve it."""
        self.link: NodeLink | None = None
        self.asked_ms: int | None = None
        """When the client sent the WATCH request that is still unanswered; None if there is none."""
        self.retry_ms = 0
        """The client does not ask any node to serve the stream before this time."""
        self.watermarks_asked_ms = 0
        """When the client last asked the stream's node for prompt watermarks."""
        self.moved_ms = 0
        """When the stream last moved because it lagged."""
        self.tries = 0
        """How many times in a row nodes have refused or ended this stream."""

    @property
    def is_served(self) -> bool:
        """Whether a node has agreed to serve the stream."""
        return self.link is not None and self.asked_ms is None

    @property
    def is_full(self) -> bool:
        """Whether the node has used up its flow-control credit for this watch stream, and must wait until the
        program consumes events."""
        return self.credit <= 0

    def on_served(self, revision: int) -> None:
        """Records that a node has agreed to serve the stream, and will send all events after ``revision``."""
        self.on_slot_arrived()
        self.asked_ms = None
        if self.buffered_event is None:
            # A follower may lag. The watch must not begin before what the client has already seen.
            seen_revision = 0 if self.session is None else self.session.seen_revision_for(self.slot)
            self.complete_revision = max(revision, seen_revision)
            self.buffered_event = self.taken_event = make_watermark(self.complete_revision)
            self.delays_answers = True

    def on_slot_left(self) -> None:
        """Records that the watched partition's slot has left its group.

        The client normally delays a group's answers until its watches have the events up to each answer's
        revision. If this stream had caught up, it has all events that the old group will send, so answers
        stop waiting for it.
        """
        if self.is_caught_up and self.delays_answers:
            self.delays_answers, self.is_complete = False, True

    def on_slot_arrived(self) -> None:
        """Records that a group serves the watched partition's slot, as after a move, and resets the stream's
        backoff. During a move, answers do not wait for this stream. From now on they wait again, so that a
        call's result never comes before its watch events."""
        self.delays_answers = self.delays_answers or self.is_complete
        self.is_complete = False
        self.tries = self.retry_ms = 0

    def accept(self, event: WireEvent, size: int) -> bool:
        """Counts a received watch event of ``size`` bytes as buffered. Returns False instead if the event is
        a duplicate, which the caller must drop."""
        self.credit -= size
        mark = make_watermark(event.revision, event.number)
        if mark <= (self.buffered_event or 0):
            self.credit_due += size
            return False
        self.buffered_event = mark
        self.pending_count += 1
        self.buffered_bytes += size
        self.complete_revision = max(self.complete_revision, event.revision - 1)
        return True

    def advance_to(self, revision: int) -> None:
        """Records a node's report that it has sent all of this stream's events up to ``revision``."""
        self.complete_revision = max(self.complete_revision, revision)
        self.buffered_event = max(self.buffered_event or 0, make_watermark(revision))

    def position(self) -> int:
        """Returns the point up to which the program has consumed all of this partition's events: a revision
        and an event's index within that revision, packed into one integer by ``make_watermark``."""
        return (
            self.taken_event
            if self.pending_count
            else max(self.taken_event, make_watermark(self.complete_revision))
        )


class SessionWatch:
    """A user's watch: the events of all partitions, in the order in which they arrived."""

    __slots__ = (
        "_buffer",
        "after",
        "cluster",
        "deleted_primitive",
        "error",
        "existed",
        "flags",
        "follows_name",
        "has_news",
        "is_live",
        "is_over",
        "keeps_writes_whole",
        "key",
        "lookups_failed",
        "primitive",
        "progress",
        "progress_ms",
        "ref",
        "reported_marks",
        "resolving",
        "retry_ms",
        "streams",
        "token",
        "window_bytes",
    )

    def __init__(
        self,
        ref: Reference,
        *,
        after: Position | None,
        key: bytes | None,
        prefix: bytes | None,
        previous: bool,
        progress: bool,
        buffer_bytes: int,
        token: Any,
    ) -> None:
        self.ref: Final = Reference(ref.namespace, ref.name, ref.type, None, None)
        """The watch's private copy of the reference. Other calls may resolve the same name to a newer
        primitive, and that must not change what is watched.
        """
        self.after: Final = after
        self.key: Final = prefix or b"" if key is None else key
        is_prefix = key is None
        self.flags: Final = WatchFlag.PREFIX * is_prefix + WatchFlag.PREVIOUS * previous
        self.progress: Final = progress
        self.window_bytes: Final = buffer_bytes
        self.token: Any = token
        """The task that waits for this watch. Only the driver, which does the session's I/O, uses it."""
        self.cluster = b""
        self.primitive: PrimitiveId | None = None
        self.streams: list[WatchStream] = []
        self.existed = False
        """Whether the primitive existed when the watch began."""
        self.is_live = False
        """Whether the watch receives every change from now on."""
        self.is_over = False
        """Whether the user ended the watch."""
        self.error: QuorateError | None = None
        """The error that ended the watch, if any. It is raised once the buffer is empty."""
        self.keeps_writes_whole = False
        """Whether the user gets an event only after all events of the same revision have arrived."""
        self.follows_name = False
        """Whether the watch survives a deletion of its primitive. If so, it reports the deletion as
        ``cleared`` events, and continues with the next primitive of that name."""
        self.deleted_primitive: PrimitiveId | None = None
        """The id of the watched name's deleted primitive. Lookups that return it are ignored, since the
        catalog keeps it until the deletion is complete."""
        self.resolving = False
        self.retry_ms: int | None = None
        """When to look the name up again."""
        self.lookups_failed = 0
        self.has_news = False
        """Whether the next poll tells the driver about this watch."""
        self.reported_marks: tuple[int, ...] | None = None
        """The position of the last progress report."""
        self.progress_ms = 0
        """The earliest time for the next progress report."""
        self._buffer: deque[tuple[WatchStream | None, StreamEvent, int]] = deque()

    @property
    def name(self) -> tuple[str, str]:
        return self.ref.namespace, self.ref.name

    @property
    def is_keyed(self) -> bool:
        return not self.flags & WatchFlag.PREFIX

    @property
    def is_empty(self) -> bool:
        return not self._buffer

    @property
    def is_ended(self) -> bool:
        """Whether no more events will be buffered."""
        return self.is_over or self.error is not None

    def begin(
        self, cluster: bytes, primitive: PrimitiveId, partitions: int, slots: dict[int, SlotId]
    ) -> None:
        """Creates one event stream for each watched partition, now that the lookup of the name has found
        ``primitive``. ``slots`` maps the watched partitions to their slots. ``partitions`` is the primitive's
        total number of partitions, and ``cluster`` is the cluster's id."""
        self.cluster, self.primitive = cluster, primitive
        window = max(self.window_bytes // max(1, len(slots)), WINDOW_BYTES_MIN)
        for partition, slot in slots.items():
            after = None if self.existed else 0
            if self.after is not None:
                after = self.after.marks[partition]
            stream = WatchStream(self, partition, slot, after, window)
            # The watch was live before the primitive existed, so it has caught up.
            stream.delays_answers = self.is_live and self.after is None
            self.streams.append(stream)
        self.reported_marks = (0,) * partitions if self.after is None else self.after.marks

    def reset_after_deletion(self) -> None:
        """Buffers a ``cleared`` event for each watched partition of the deleted primitive, and resets the
        watch to wait for the next primitive of that name."""
        for stream in self.streams:
            self._buffer.append((None, StreamEvent(stream.partition, 0, 0, EventKind.CLEARED), 0))
        self.streams.clear()
        self.deleted_primitive, self.primitive = self.primitive, None
        self.lookups_failed = 0

    def buffer(self, stream: WatchStream, event: WireEvent, size: int) -> None:
        item = StreamEvent(
            stream.partition, event.revision, event.number, event.kind, event.key, event.value, event.previous
        )
        self._buffer.append((stream, item, size))

    def take(self) -> tuple[WatchStream | None, StreamEvent, int] | None:
        """Returns the next event with its stream and size; None if the buffer is empty. Raises the reason if
        the watch has ended."""
        if not self._buffer:
            if self.error is not None:
                raise self.error
            return None
        stream, event, size = item = self._buffer.popleft()
        if stream is not None:
            stream.pending_count -= 1
            stream.buffered_bytes -= size
            stream.taken_event = make_watermark(event.revision, event.number)
            stream.credit_due += size
            session = stream.session
            if session is not None and session.seen < event.revision:
                session.seen = event.revision
            if session is not None and session.safe_revision < event.revision:
                session.record_slot_revision(stream.slot, event.revision)
        return item

    def report_progress(self, now_ms: int, every_ms: int) -> bool:
        """Buffers a progress event, which tells the reader that the watch's position has advanced although no
        watched data has changed. Does nothing if the position is unchanged or other events are buffered.
        Returns False if a report is needed, but the previous report was less than ``every_ms`` ago. The
        caller must then try again later."""
        if self._buffer or not self.streams or not self.is_live:
            return True
        taken_marks = self.taken_events()
        if taken_marks == self.reported_marks:
            return True
        if now_ms < self.progress_ms:
            return False
        self.reported_marks = taken_marks
        self.progress_ms = now_ms + every_ms
        self._buffer.append((None, _PROGRESS, 0))
        return True

    def taken_events(self) -> tuple[int, ...]:
        """Returns, for each partition, the point up to which the program has consumed all events; see
        :meth:`WatchStream.position`."""
        taken_marks = list(self.reported_marks or ())
        for stream in self.streams:
            taken_marks[stream.partition] = stream.position()
        return tuple(taken_marks)

    @property
    def position(self) -> Position | None:
        if self.primitive is None:  # The name has not been resolved yet.
            return self.after
        return Position(self.cluster, self.primitive, self.taken_events())


class StreamsByGroup(dict[GroupId, list[WatchStream]]):
    """The client's watch streams, one for each watched partition, indexed by the group that serves them."""

    def put(self, group: GroupSession, stream: WatchStream) -> None:
        if stream.session is not group:
            self.drop(stream)
            stream.session = group
            self.setdefault(group.group, []).append(stream)

    def drop(self, stream: WatchStream) -> None:
        if stream.session is not None:
            group = stream.session.group
            streams = self[group]
            streams.remove(stream)
            if not streams:
                del self[group]
            stream.session = None
