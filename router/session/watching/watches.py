"""Manages all watches of a session. This text explains why a watch neither misses nor repeats an event.

A watch has one *stream* for each partition (``streams.py``). Events are replicated, and each has a revision
and a number within that revision. Both are the same on every replica. Streams are not replicated: any node
with a replica can serve a stream from its own history (``shards/engine/watches/group_watches.py``). So the
client alone remembers the position of each stream.

    idle ── WATCH ──▶ asking ── WATCHING ──▶ served
      ▲                 │                      │      a timeout, a refusal, a lost connection, a moved slot
      └─────────────────┴──────────────────────┘

A stream tracks three positions:

- ``buffered_event``: the last event that arrived. The next WATCH asks for the events after it, and the client
  drops any event that is not later.
- ``taken_event``: the last event that the program took. The watch's public position is based on it.
- ``complete_revision``: all events up to this revision have arrived. Later events advance it, and so do the
  node's *watermarks*. Answers to calls wait for it (``held_answers.py``).

For example, the events 5 to 9 arrive, the program takes 5 and 6, and the node dies. The client asks another
node for the events after 9, while the program continues with 7. Had the program died instead, its successor
would resume from the position after 6. A moved slot is handled like a dead node: its history moves with it,
and its revisions keep growing in the target group.

One command may emit several events, so an event of revision 9 need not be the last event of that revision.
So a stream resumes at a revision *and* a number, and an event proves only that earlier revisions are
complete.

Back-pressure works by *credit*. A node sends at most a window of bytes ahead of the program, and the client
gives more credit when the program has consumed half of the window.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from quorate.primitives.errors import (
    BadPosition,
    Code,
    Compacted,
    Deleted,
    Overloaded,
    PermissionDenied,
    QuorateError,
)
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import BUFFER_BYTES, StreamEvent
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.ids import GroupId, NodeId, Revision
from quorate.primitives.wire.position import ALL_EVENTS, Position, revision_of
from quorate.primitives.wire.records import Answer
from quorate.router.session.calls import Call, CallKind, error_of
from quorate.router.session.dispatcher import Dispatcher
from quorate.router.session.network.connections import Connections
from quorate.router.session.network.routes import NodeLink, replica_nodes
from quorate.router.session.settings import doubled_ms
from quorate.router.session.watching.held_answers import HeldAnswers
from quorate.router.session.watching.streams import SessionWatch, StreamsByGroup, WatchStream
from quorate.router.shardmap import ShardMap
from quorate.router.slots import partition_of_key, slot_of_partition
from quorate.router.wire.frames import FrameKind, encode_control
from quorate.router.wire.watchframes import (
    FROM_NOW,
    PROMPT_MS,
    WatchRequest,
    decode_events,
    decode_watch_ended,
    decode_watching,
    decode_watermarks,
    encode_watch,
)

PROGRESS_MS: Final = 1000
"""A watch reports progress at most this often."""
LOOKUP_RETRY_FIRST_MS: Final = 100
LOOKUP_RETRY_MAX_MS: Final = 1000
"""The bounds of the delay before a watch looks up a missing name again. The delay starts at
``LOOKUP_RETRY_FIRST_MS``, and doubles up to ``LOOKUP_RETRY_MAX_MS``."""
WATCH_TIMEOUT_MS: Final = 1500
"""The client gives up on a node that has not answered a WATCH for this long."""
RETRY_FIRST_MS: Final = 20
RETRY_MAX_MS: Final = 1000
OVERLOADED_MAX: Final = 8
"""A watch ends after its stream was refused this many times because nodes were overloaded."""
_AVOIDED_RANK: Final = 2
"""An avoided node ranks behind all others, even if it leads the group."""


class Watches:
    """A session's watches. Take their events with :meth:`pop`."""

    __slots__ = (
        "_asking",
        "_avoided",
        "_by_id",
        "_connections",
        "_credit_due",
        "_dispatcher",
        "_idle",
        "_next_stream_id",
        "_progress_due",
        "_unserved",
        "_watches",
        "held_answers",
        "streams",
        "woken",
    )

    def __init__(self, dispatcher: Dispatcher, connections: Connections) -> None:
        self._dispatcher: Final = dispatcher
        self._connections: Final = connections
        self.streams: Final = StreamsByGroup()
        self.held_answers: Final = HeldAnswers(self, connections)
        self.woken: list[SessionWatch] = []
        """Watches with something new for their users."""
        self._watches: dict[SessionWatch, None] = {}
        self._by_id: dict[int, WatchStream] = {}
        self._asking: dict[WatchStream, None] = {}
        """The streams whose WATCH request is sent and not yet answered."""
        self._idle: dict[WatchStream, None] = {}
        """The streams that the client has not yet asked any node to serve."""
        self._unserved: dict[WatchStream, int] = {}
        """The streams that a node has sent away or ignored, or that found no node, with the time since which
        no node has served them. The oldest comes first."""
        self._credit_due: dict[WatchStream, None] = {}
        """The streams for which the next poll sends more flow-control credit to the node."""
        self._progress_due: dict[SessionWatch, None] = {}
        """The watches whose progress report is postponed, because the previous report was less than
        ``PROGRESS_MS`` ago."""
        self._avoided: dict[tuple[GroupId, NodeId], int] = {}
        self._next_stream_id = 1

    @property
    def has_work(self) -> bool:
        """Whether the driver should poll now, because a watch's reader must be woken, or a node must be told
        that it may send more events."""
        return bool(self._credit_due or self.woken)

    def is_stranded(self, now_ms: int) -> bool:
        """Whether a watch misses changes, because it has found no node that serves one of its streams. An
        ordinary move between nodes is too short to count."""
        for since_ms in self._unserved.values():
            return now_ms >= since_ms + self._dispatcher.context.settings.probe_ms
        return False

    def stranded_names(self, now_ms: int) -> set[str]:
        """Returns the names of the primitives whose watches are stranded; see :meth:`is_stranded`."""
        until_ms = now_ms - self._dispatcher.context.settings.probe_ms
        return {stream.watch.name[1] for stream, since_ms in self._unserved.items() if since_ms <= until_ms}

    # --- Calls --------------------------------------------------------------------------------------

    def begin(
        self,
        now_ms: int,
        ref: Reference,
        *,
        after: Position | None = None,
        key: bytes | None = None,
        prefix: bytes | None = None,
        previous: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
        token: Any = None,
    ) -> SessionWatch:
        """Starts a watch of the primitive's events after the position ``after``, or from now on.

        ``key`` or ``prefix`` limits the watched keys. ``previous`` adds the replaced values to events.
        ``progress`` adds an event whenever the position advances without a change. ``token`` lets the driver
        find the waiting task.
        """
        watch = SessionWatch(
            ref,
            after=after,
            key=key,
            prefix=prefix,
            previous=previous,
            progress=progress,
            buffer_bytes=buffer_bytes,
            token=token,
        )
        self._watches[watch] = None
        if after is not None and ref.last is not None and after.primitive == ref.only == ref.primitive:
            # The caller wants no other primitive. If this one is deleted, the stream's node says so.
            watch.ref.resolve(ref.last)
            self._ask_catalog(now_ms, watch)
        else:
            self._resolve(now_ms, watch)
        return watch

    def pop(self, watch: SessionWatch) -> StreamEvent | None:
        """Returns the next event of a watch, or None. Raises the reason if the watch has ended."""
        item = watch.take()
        if item is None:
            return None
        stream = item[0]
        if stream is not None and 2 * stream.credit_due >= stream.window and not watch.is_ended:
            self._credit_due[stream] = None
        return item[1]

    def end(self, now_ms: int, watch: SessionWatch) -> None:
        """Ends a watch because the program has closed it, and tells the nodes to stop sending its events."""
        if not watch.is_over:
            watch.is_over = True
            self._drop(now_ms, watch)

    def _drop(self, now_ms: int, watch: SessionWatch) -> None:
        self._watches.pop(watch, None)
        self._progress_due.pop(watch, None)
        for stream in watch.streams:
            self._unwatch(stream)
            self._idle.pop(stream, None)
            self._unserved.pop(stream, None)
            group = stream.session
            self.streams.drop(stream)
            if group is not None:
                self.held_answers.release(now_ms, group.group)

    def fail(self, now_ms: int, watch: SessionWatch, error: QuorateError) -> None:
        """Ends the watch with an error. Its user can still take buffered events."""
        if not watch.is_ended:
            watch.error = error
            self.wake(watch)
            self._drop(now_ms, watch)

    def _on_deleted(self, now_ms: int, watch: SessionWatch) -> None:
        """Handles the deletion of the watched primitive. The watch fails with ``Deleted``, unless it was set
        to outlive deletions (``follows_name``). Such a watch continues with the next primitive of that name,
        and the client still delivers its events before the answers of the calls that caused them."""
        if not watch.follows_name:
            self.fail(now_ms, watch, _deleted_error())
            return
        self._drop(now_ms, watch)
        self._watches[watch] = None
        watch.reset_after_deletion()
        self.wake(watch)
        if not watch.resolving:
            self._resolve_later(now_ms, watch)

    def fail_all(self, now_ms: int, error: QuorateError) -> None:
        for watch in list(self._watches):
            self.fail(now_ms, watch, error)

    def wake(self, watch: SessionWatch) -> None:
        """Marks a watch as having new events or an error, so that the next poll tells the driver to wake the
        watch's reader."""
        if not watch.has_news:
            watch.has_news = True
            self.woken.append(watch)

    # --- Names --------------------------------------------------------------------------------------

    def on_names_found(self, now_ms: int) -> None:
        """Starts the watches that were waiting for their primitive to be created, if another call has just
        found or created it. They start before that call is sent, so that the client can deliver the call's
        events before its answer."""
        names = self._dispatcher.resolver.found
        for watch in [
            candidate
            for candidate in self._watches
            if candidate.retry_ms is not None or candidate.follows_name
        ]:
            if watch.name in names and not watch.resolving:
                self._ask_catalog(now_ms, watch)
        names.clear()

    def _resolve(self, now_ms: int, watch: SessionWatch) -> None:
        """Looks the watch's name up again, ignoring the cache."""
        self._dispatcher.resolver.forget_name(watch.name)
        self._ask_catalog(now_ms, watch)

    def _ask_catalog(self, now_ms: int, watch: SessionWatch) -> None:
        watch.resolving = True
        watch.retry_ms = None
        if watch.follows_name:
            watch.ref.primitive = watch.ref.spread = None
        try:
            call = self._dispatcher.new_call(CallKind.RESOLVE, watch.ref, 0, [])
        except Overloaded:
            self._resolve_later(now_ms, watch)
            return
        call.owner = watch
        self._dispatcher.start(now_ms, call)

    def _resolve_later(self, now_ms: int, watch: SessionWatch) -> None:
        watch.resolving = False
        watch.retry_ms = now_ms + doubled_ms(LOOKUP_RETRY_FIRST_MS, watch.lookups_failed, LOOKUP_RETRY_MAX_MS)
        watch.lookups_failed += 1
        self._connections.wake_by(now_ms, watch.retry_ms)

    def on_resolved(self, now_ms: int, call: Call) -> None:
        watch: SessionWatch = call.owner
        if watch.is_ended:
            return
        watch.resolving = False
        primitive, shard_map = watch.ref.primitive, self._dispatcher.context.shard_map
        if call.error is not None:
            error = call.error
            self.fail(now_ms, watch, error if isinstance(error, QuorateError) else QuorateError(str(error)))
        elif (
            call.answer is None
            or primitive is None
            or primitive == watch.deleted_primitive
            or shard_map is None
        ):
            self._on_not_found(now_ms, watch)
        elif watch.primitive is None:
            self._create_streams(now_ms, watch, shard_map)
        elif watch.primitive != primitive:  # The name was deleted and created again.
            self._on_deleted(now_ms, watch)
            if watch.follows_name:
                watch.retry_ms = None
                self._create_streams(now_ms, watch, shard_map)

    def _on_not_found(self, now_ms: int, watch: SessionWatch) -> None:
        if watch.primitive is not None or watch.after is not None:
            self._on_deleted(now_ms, watch)
            return
        if not watch.is_live:  # From now on the watch misses no change, not even the primitive's creation.
            watch.is_live = True
            self.wake(watch)
        self._resolve_later(now_ms, watch)

    def _create_streams(self, now_ms: int, watch: SessionWatch, shard_map: ShardMap) -> None:
        primitive, spread = watch.ref.primitive, watch.ref.spread
        if primitive is None or spread is None:
            return
        partition_count = max(1, spread)
        if watch.after is not None:
            try:
                watch.after.check(shard_map.cluster_id, primitive, partition_count)
            except BadPosition as error:
                self.fail(now_ms, watch, error)
                return
        partitions: Iterable[int] = range(partition_count)
        if watch.is_keyed and spread:
            partitions = [partition_of_key(shard_map.salt, watch.key, spread)]
        salt, name_slot = shard_map.salt, primitive.slot
        slots = {
            partition: slot_of_partition(salt, primitive, partition) if spread else name_slot
            for partition in partitions
        }
        watch.existed = not watch.is_live
        watch.begin(shard_map.cluster_id, primitive, partition_count, slots)
        for stream in watch.streams:
            self.streams.put(self._dispatcher.group(shard_map.group(stream.slot)), stream)
            self._idle[stream] = None

    # --- Requesting streams -------------------------------------------------------------------------

    def send(self, now_ms: int) -> None:
        """Sends a WATCH request for each stream that no node serves yet. Also sends the flow-control credit
        that is due, so that nodes can send more events."""
        if self._idle:
            for stream in list(self._idle):
                self._open(now_ms, stream)
        if self._credit_due:
            for stream in self._credit_due:
                self._send_credit(stream)
            self._credit_due.clear()

    def _open(self, now_ms: int, stream: WatchStream) -> None:
        session = stream.session
        if session is None or stream.retry_ms > now_ms:
            self._connections.wake_by(now_ms, stream.retry_ms)
            return
        link = self._pick(now_ms, session.group)
        if link is None and stream.watch.is_live:
            self._unserved.setdefault(stream, now_ms)
        if link is not None:
            self.ask(now_ms, stream, link)
        elif (denial := self._denial_by_replicas(session.group)) is not None:
            self.fail(now_ms, stream.watch, denial)

    def _denial_by_replicas(self, group: GroupId) -> PermissionDenied | None:
        """Returns the error with which to end a watch if every node with a replica of the group denies the
        client access; otherwise None. The check applies only to a client that runs inside a node's process.
        Such a client stays connected to its own node, even if all other nodes deny it access."""
        routes = self._connections.routes
        if not self._connections.settings.is_in_node:
            return None
        denial = routes.find_denial_by_all(replica_nodes(routes.shard_map, group))
        return (
            None
            if not denial
            else PermissionDenied(
                f"no node with a replica of group {group} admits this client, so it cannot watch; "
                "with access "
                f"control, a client inside a node needs TLS to reach other nodes. They say: {denial}"
            )
        )

    def _pick(self, now_ms: int, group: GroupId) -> NodeLink | None:
        """Chooses the connection on which to watch a group: the connection to its leader, or else to another
        node with a replica. Returns None if no such node is connected and answering. Dials the other
        replicas if the client has none, or only those that it avoids."""
        routes = self._connections.routes
        self._connections.dial_for_group(now_ms, group)
        leader, best_link, best_rank = routes.leaders.get(group), None, 4
        unconnected_nodes = []
        for node in replica_nodes(self._dispatcher.context.shard_map, group):
            link = routes.nodes.get(node)
            if link is None:
                unconnected_nodes.append(node)
                continue
            if link.is_silent:
                continue
            is_avoided = link.leaving or link.has_no_room or self._avoided.get((group, node), 0) > now_ms
            rank = _AVOIDED_RANK * is_avoided + (node != leader)
            if rank < best_rank:
                best_link, best_rank = link, rank
        if best_rank >= _AVOIDED_RANK:
            for node in unconnected_nodes:
                self._connections.dial_node(now_ms, node)
        return best_link

    def ask(self, now_ms: int, stream: WatchStream, link: NodeLink) -> None:
        """Asks the node at ``link`` to send a watched partition's events, starting after the last event that
        the client has buffered."""
        self._unwatch(stream)
        session, watch = stream.session, stream.watch
        if session is None or watch.primitive is None:
            return
        self._idle.pop(stream, None)
        stream.id = self._next_stream_id  # A new id, so that late frames of the previous request are ignored.
        self._next_stream_id += 1
        self._by_id[stream.id] = stream
        stream.link = link
        link.streams += 1
        stream.asked_ms = now_ms
        self._asking[stream] = None
        stream.is_caught_up = False
        stream.credit = max(stream.window - stream.buffered_bytes, 0)
        stream.credit_due = 0
        last_mark = stream.buffered_event
        after, number = (
            (FROM_NOW, ALL_EVENTS) if last_mark is None else (revision_of(last_mark), last_mark & ALL_EVENTS)
        )
        request = WatchRequest(
            stream.id,
            session.group,
            stream.slot,
            epoch=self._dispatcher.context.epoch(stream.slot),
            primitive_slot=watch.primitive.slot,
            primitive_revision=watch.primitive.revision,
            partition=stream.partition,
            type=watch.ref.type,
            flags=watch.flags,
            filter=watch.key,
            credit=stream.credit,
            after=after,
            number=number,
        )
        self._connections.send(link, encode_watch(request))
        self._connections.wake_by(now_ms, now_ms + WATCH_TIMEOUT_MS)

    def request_watermarks(self, now_ms: int, stream: WatchStream) -> None:
        """Makes sure that a stream's node sends watermarks promptly, because an answer waits for them."""
        if stream.link is not None and now_ms >= stream.watermarks_asked_ms + PROMPT_MS // 2:
            self._send_watermark_request(now_ms, stream, stream.link)

    def _send_watermark_request(self, now_ms: int, stream: WatchStream, link: NodeLink) -> None:
        stream.watermarks_asked_ms = now_ms
        self._connections.send(link, encode_control(FrameKind.CREDIT, [stream.id, 0]))

    def _unwatch(self, stream: WatchStream) -> None:
        """Tells the node that serves a watch stream to stop sending events, and detaches the stream from that
        connection."""
        link = stream.link
        if link is not None:
            if link.is_up:
                self._connections.send(link, encode_control(FrameKind.UNWATCH, [stream.id]))
            self._detach(stream, link)

    def _detach(self, stream: WatchStream, link: NodeLink) -> None:
        del self._by_id[stream.id]
        self._credit_due.pop(stream, None)
        if stream not in self._asking:
            link.has_no_room = False
        self._asking.pop(stream, None)
        link.streams -= 1
        stream.link = stream.asked_ms = None
        stream.is_caught_up = False
        self._idle[stream] = None

    def _send_credit(self, stream: WatchStream) -> None:
        link = stream.link
        if link is not None and stream.credit_due:
            stream.credit += stream.credit_due
            self._connections.send(link, encode_control(FrameKind.CREDIT, [stream.id, stream.credit_due]))
            stream.credit_due = 0

    def _retry_later(self, now_ms: int, stream: WatchStream) -> None:
        stream.tries += 1
        stream.retry_ms = now_ms + doubled_ms(RETRY_FIRST_MS, stream.tries, RETRY_MAX_MS)
        self._connections.wake_by(now_ms, stream.retry_ms)

    # --- Received frames ----------------------------------------------------------------------------

    def on_watching(self, now_ms: int, link: NodeLink, payload: bytes) -> None:
        stream_id, _, revision = decode_watching(payload)
        stream = self._find_stream(link, stream_id)
        if stream is None:
            return
        stream.on_served(revision)
        self._unserved.pop(stream, None)
        # Send one request at once. It tells the node that this client will ask for watermarks whenever it
        # needs them.
        self._send_watermark_request(now_ms, stream, link)
        self._asking.pop(stream, None)
        watch = stream.watch
        if watch.is_live:
            return
        if all(sibling.buffered_event is not None and sibling.is_served for sibling in watch.streams):
            watch.is_live = True
            self.wake(watch)

    def _find_stream(self, link: NodeLink, stream_id: int) -> WatchStream | None:
        stream = self._by_id.get(stream_id)
        return stream if stream is not None and stream.link is link else None

    def on_events(self, now_ms: int, link: NodeLink, payload: bytes) -> None:
        for stream_id, event, size in decode_events(payload):
            stream = self._find_stream(link, stream_id)
            if stream is None:
                continue
            watch = stream.watch
            if event.kind == EventKind.DELETED:
                self._on_deleted(now_ms, watch)
                if watch.follows_name and not watch.resolving:  # The next primitive may exist already.
                    self._resolve(now_ms, watch)
            elif not stream.accept(event, size):
                self._credit_due[stream] = None  # Return the credit that this duplicate event used.
            elif watch.keeps_writes_whole:
                self._unstage(stream)
                stream.staged.append((event, size))
                self._unstage(stream)  # This event may have used the last credit.
            else:
                if watch.is_empty:
                    self.wake(watch)
                watch.buffer(stream, event, size)

    def _unstage(self, stream: WatchStream) -> None:
        """Moves a stream's staged events to the watch's buffer. Events are staged if the watch delivers all
        events of one write together. They are released once their revision has fully arrived. They are also
        released if the node can send no more, for example because of flow control."""
        staged = stream.staged
        if staged and (
            staged[0][0].revision <= stream.complete_revision or stream.is_complete or stream.is_full
        ):
            self.wake(stream.watch)
            for event, size in staged:
                stream.watch.buffer(stream, event, size)
            staged.clear()

    def on_watermarks(self, now_ms: int, link: NodeLink, payload: bytes) -> None:
        """Handles a MARKS frame, in which a node reports up to which revision it has sent all events of a
        watch stream or a group. Releases the answers that waited for these events."""
        for group, revision, stream_id, is_caught_up in decode_watermarks(payload):
            if stream_id is not None:
                stream = self._find_stream(link, stream_id)
                if stream is not None:
                    stream.is_caught_up = is_caught_up
                    stream.delays_answers = stream.delays_answers or is_caught_up
                    self._on_watermark(now_ms, stream, revision)
            else:
                for stream in self.streams.get(GroupId(group), ()):
                    if stream.link is link and stream.is_caught_up:
                        self._on_watermark(now_ms, stream, revision)
            self.held_answers.release(now_ms, GroupId(group))

    def _on_watermark(self, now_ms: int, stream: WatchStream, revision: int) -> None:
        stream.advance_to(revision)
        if stream.staged:
            self._unstage(stream)
        watch = stream.watch
        if watch.progress and watch.is_empty:
            self._report_progress(now_ms, watch)

    def _report_progress(self, now_ms: int, watch: SessionWatch) -> None:
        if not watch.report_progress(now_ms, PROGRESS_MS):
            self._progress_due[watch] = None
            self._connections.wake_by(now_ms, watch.progress_ms)
        elif not watch.is_empty:
            self.wake(watch)

    def on_ended(self, now_ms: int, link: NodeLink, payload: bytes) -> None:
        stream_id, code, text = decode_watch_ended(payload)
        stream = self._find_stream(link, stream_id)
        if stream is None or stream.session is None:
            return
        watch, group = stream.watch, stream.session.group
        if code == Code.WRONG_SLOT:
            stream.on_slot_left()
            self._unstage(stream)
        self._detach(stream, link)
        link.has_no_room = link.has_no_room or code == Code.OVERLOADED
        self._retry_later(now_ms, stream)
        if code == Code.WRONG_SLOT:
            self._unserved.pop(stream, None)
            self.held_answers.release(now_ms, group)
            self._connections.request_map_once(now_ms, link)
        elif code == Code.UNKNOWN_PRIMITIVE:
            self._resolve_again(now_ms, watch)
        elif code == Code.UNAVAILABLE or (code == Code.OVERLOADED and stream.tries < OVERLOADED_MAX):
            if link.node_id is not None and code == Code.UNAVAILABLE:
                self._unserved.setdefault(stream, now_ms)
                self._avoid(now_ms, group, link.node_id)
                self._connections.request_map_once(
                    now_ms, link
                )  # All replicas that this client knows may have moved.
        elif code == Code.COMPACTED:
            self.fail(now_ms, watch, Compacted(text or "the position is no longer in the history"))
        else:
            error = error_of(Answer(code, Revision(0), text.encode()))
            self.fail(now_ms, watch, error if isinstance(error, QuorateError) else QuorateError(text))

    def _avoid(self, now_ms: int, group: GroupId, node: NodeId) -> None:
        if len(self._avoided) > 1000:
            self._avoided = {key: until for key, until in self._avoided.items() if until > now_ms}
        self._avoided[group, node] = now_ms + self._dispatcher.context.settings.avoid_ms

    def _resolve_again(self, now_ms: int, watch: SessionWatch) -> None:
        """Looks a watch's name up again, because the group has answered that it does not know the primitive.
        The primitive may be deleted, the cached id may be outdated, or the group may not have created the
        partition yet."""
        if watch.primitive is not None:
            self._dispatcher.resolver.forget(watch.ref, watch.primitive)
        # The watch is not live yet, so it may still follow the name to another primitive.
        if not watch.is_live:
            for stream in watch.streams:
                self._unwatch(stream)
                self._idle.pop(stream, None)
                self._unserved.pop(stream, None)
                self.streams.drop(stream)
            watch.streams.clear()
            watch.primitive = None
        if not watch.resolving:
            self._resolve(now_ms, watch)

    # --- Connections, slots and time ----------------------------------------------------------------

    def on_link_dropped(self, link: NodeLink) -> None:
        """Detaches the watch streams of a lost connection, so that the next poll requests them from other
        nodes."""
        if link.streams:
            for stream in [stream for stream in self._by_id.values() if stream.link is link]:
                self._detach(stream, link)

    def on_link_silent(self, link: NodeLink) -> None:
        """Detaches the watch streams of a node that has stopped answering, so that the next poll requests
        them from other nodes."""
        for stream in [stream for stream in self._by_id.values() if stream.link is link]:
            self._unwatch(stream)

    def on_slots_moved(self, shard_map: ShardMap, slots: frozenset[int]) -> None:
        """Reassigns the watch streams of the moved ``slots`` to the groups that now own these slots."""
        for streams in list(self.streams.values()):
            for stream in [stream for stream in streams if stream.slot in slots]:
                self._unwatch(stream)
                stream.on_slot_arrived()
                self.streams.put(self._dispatcher.group(shard_map.group(stream.slot)), stream)

    def reset_timeouts(self, now_ms: int) -> None:
        for stream in self._asking:
            stream.asked_ms = now_ms

    def tick(self, now_ms: int) -> None:
        for watch in list(self._watches):
            if watch.retry_ms is not None:
                if watch.retry_ms <= now_ms:
                    self._resolve(now_ms, watch)
                else:
                    self._connections.wake_by(now_ms, watch.retry_ms)
        due_watches, self._progress_due = self._progress_due, {}
        for watch in due_watches:
            self._report_progress(now_ms, watch)
        for stream in list(self._asking):
            link, asked_ms = stream.link, stream.asked_ms
            if link is None or asked_ms is None or stream.session is None:
                continue
            if now_ms >= asked_ms + WATCH_TIMEOUT_MS:
                if link.node_id is not None:
                    self._avoid(now_ms, stream.session.group, link.node_id)
                self._unserved.setdefault(stream, now_ms)
                self._unwatch(stream)
            else:
                self._connections.wake_by(now_ms, asked_ms + WATCH_TIMEOUT_MS)
        for stream in self._idle:
            self._connections.wake_by(now_ms, max(stream.retry_ms, now_ms + RETRY_FIRST_MS))
        self.held_answers.tick(now_ms)


def _deleted_error() -> Deleted:
    return Deleted("the primitive was deleted: watch its name anew to wait for its next creation")
