"""Decides which connections to open and close, and which requests to send on each connection.

A connection's *window* limits its unanswered bytes. Waiting calls can fill the window. To avoid deadlock, a
full window must never block a request that those calls are waiting for:

- A call that waits for a grant may depend on any other call. So it stops counting once the node has read it.
- A call may wait for data that a transaction has reserved. It then depends on that transaction's commands in
  other slots, and on its FINISH. So a FINISH is sent even if the window is full, as are keepalives and the
  requests that begin or end registrations. :meth:`Outgoing.may_pass` decides which commands are sent.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

from quorate.primitives.errors import QuorateError
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.limits import LARGE_BYTES, SHARED_FRAME_BYTES_MAX
from quorate.router.session.calls import Call, Trace
from quorate.router.session.network.routes import NodeLink, Routes, replica_nodes
from quorate.router.session.settings import Random, SessionSettings
from quorate.router.wire.connection import SeenState, encode_hello
from quorate.router.wire.frames import (
    REQUEST_OVERHEAD_BYTES,
    FrameKind,
    encode_control,
    join_requests,
    request_head,
)

TRACES_PER_FRAME_MAX: Final = 64
"""The maximum number of trace contexts sent with one frame. The node does not trace the frame's other
requests."""
REFRESH_MS: Final = 30_000
"""The client asks for a newer shard map this often. Otherwise it might know only nodes that are gone."""
SPREAD_MS_PER_NODE: Final = 500
TICK_INTERVAL_MAX_MS: Final = 60_000
"""The client checks its timers at least this often."""
_WINDOWS_MAX: Final = 4
"""The hard limit on a connection's unanswered bytes, as a multiple of the normal limit (the window). Some
commands may exceed the normal limit, but none may exceed the hard limit."""


class RequestSource(Protocol):
    """An object that queues the client's requests for one group, and hands them over when a connection has
    room."""

    @property
    def group(self) -> GroupId:
        """The group that the requests are for."""

    def add_requests(self, now_ms: int, outgoing: Outgoing) -> bool:
        """Adds the requests that are ready to ``outgoing``, a connection's send buffer. Returns False if it
        stopped because the connection has reached its limit of unanswered bytes."""


class Outgoing:
    """Collects the requests to send on one connection at the next poll."""

    __slots__ = ("_busy_slots", "_connections", "_highest_busy_slot", "_link", "_parts", "_size", "_traces")

    def __init__(self, connections: Connections, link: NodeLink) -> None:
        self._connections: Final = connections
        self._link: Final = link
        self._parts: list[bytes] = []
        """The header and record of each request in the current frame. The requests may be for different
        groups."""
        self._size = 0
        self._traces: list[list[Any]] = []
        """The request id and the trace context of each traced call in the frame."""
        self._busy_slots: set[int] | None = None
        """The slots that have unanswered commands on the connection. It is computed only once the connection
        reaches its limit of unanswered bytes, and is None until then."""
        self._highest_busy_slot = -1

    @property
    def has_room(self) -> bool:
        return self._link.inflight_bytes < self._connections.settings.link_bytes_max

    def may_pass(self, call: Call) -> bool:
        """Returns whether a slot's next command may be sent although the connection has reached its limit of
        unanswered bytes.

        A command may be sent if its slot has no other command in flight. A second command would only queue
        after the first. To keep the excess small, a large command is sent only if its slot is higher than all
        slots with commands in flight. That rule cannot cause a deadlock, because transactions reserve slots
        in ascending order. Only their lock steps break that order, and those commands are small."""
        busy_slots, link = self._busy_slots, self._link
        if busy_slots is None:
            busy_slots = self._busy_slots = {
                sent_call.slot for sent_call in link.requests.values() if link.counts_command(sent_call)
            }
            self._highest_busy_slot = max(busy_slots, default=-1)
        if link.inflight_bytes >= _WINDOWS_MAX * self._connections.settings.link_bytes_max:
            return False
        return call.slot not in busy_slots if call.size < LARGE_BYTES else call.slot > self._highest_busy_slot

    def add(self, group: GroupId, call: Call, record: bytes) -> bool:
        """Queues ``record``, the encoded request of ``call``, for sending. Returns whether the connection is
        still below its limit of unanswered bytes."""
        request = self._add_record(group, record, 1)
        self._track(call, request, request)
        call.batch_size = 1
        return self.has_room

    def add_batch(self, group: GroupId, calls: list[Call], record: bytes) -> bool:
        """Queues ``record``, which encodes all of ``calls``, as one request. The calls get consecutive
        request ids, of which only the first is sent. Returns whether the connection is still below its limit
        of unanswered bytes."""
        first_request = self._add_record(group, record, len(calls))
        for index, call in enumerate(calls):
            self._track(call, first_request + index, first_request)
        calls[0].batch_size = len(calls)
        return self.has_room

    def _add_record(self, group: GroupId, record: bytes, call_count: int) -> int:
        """Adds a record to the current frame, and reserves a request id for each of its ``call_count`` calls.
        Returns the first id."""
        connections = self._connections
        request_bytes = len(record) + REQUEST_OVERHEAD_BYTES
        if (
            self._size + request_bytes > SHARED_FRAME_BYTES_MAX
            or self._size > connections.settings.frame_bytes
        ):
            self.flush_frame()
        request = connections.next_request
        connections.next_request = request + call_count
        self._parts.append(request_head(request, group, record))
        self._parts.append(record)
        self._size += request_bytes
        return request

    def _track(self, call: Call, request: int, first_request: int) -> None:
        self._link.track(call, request)
        if self._busy_slots is not None and self._link.counts_command(call):
            self._busy_slots.add(call.slot)
            self._highest_busy_slot = max(self._highest_busy_slot, call.slot)
        if call.trace is not None:
            self._add_trace(first_request, call.trace)

    def _add_trace(self, request: int, trace: Trace) -> None:
        context = trace.sent(self._link.address)
        if len(self._traces) < TRACES_PER_FRAME_MAX:
            self._traces.append([request, context])

    def flush_frame(self) -> None:
        """Finishes the current frame of requests, and queues it for sending."""
        if self._traces:  # The node needs the trace contexts before the requests.
            self._connections.send(self._link, encode_control(FrameKind.TRACES, self._traces))
            self._traces = []
        if self._parts:
            self._connections.send(self._link, join_requests(self._parts))
            self._parts = []
            self._size = 0


class Connections:
    """All of a session's connections, and the I/O that the driver must do for them at the next poll."""

    __slots__ = (
        "_map_asked",
        "_map_ms",
        "_name",
        "_outgoing",
        "_queued_frames",
        "_random",
        "_to_close",
        "_to_dial",
        "_token",
        "next_request",
        "routes",
        "settings",
        "wake_ms",
    )

    def __init__(
        self,
        addresses: Sequence[str],
        random: Random,
        name: str,
        settings: SessionSettings,
        token: Callable[[str], str] | None = None,
    ) -> None:
        """``addresses`` are the first nodes to dial, and ``name`` is the client's display name. ``token``
        returns the access token to present at an address, and raises ``PermissionDenied`` if it must not be
        sent there."""
        self._token: Final = token
        self._random: Final = random
        self.routes: Final = Routes(addresses, random, settings)
        self.wake_ms = 0
        """When the core has to check its timers again."""
        self.settings: Final = settings
        self._name: Final = name
        self._queued_frames: dict[int, list[bytes]] = {}
        self._outgoing: dict[int, Outgoing] = {}
        self._to_close: list[int] = []
        self._to_dial: list[tuple[int, str]] = []
        self.next_request = 1
        self._map_asked = False
        self._map_ms = 0
        """When a node last sent its shard map, or said that it has no newer one."""

    def wake_by(self, now_ms: int, at_ms: int) -> None:
        """Schedules the next check of the session's timers for ``at_ms`` at the latest.

        A time in the past counts as ``now_ms``. Otherwise the next poll would seem late, and the session
        would conclude that the process was paused and restart all its timeouts.

        Do not call this for a timer that is already due but is blocked until some event. The client would
        busy-poll until that event.
        """
        if at_ms < self.wake_ms:
            self.wake_ms = at_ms if at_ms > now_ms else now_ms

    def take(self) -> tuple[list[tuple[int, bytes]], list[int], list[tuple[int, str]]]:
        """Removes and returns the driver's pending work as three lists: (connection id, bytes) to send,
        connection ids to close, and (connection id, address) to dial."""
        close, self._to_close = self._to_close, []
        dial, self._to_dial = self._to_dial, []
        return self.take_frames(), close, dial

    def take_frames(self) -> list[tuple[int, bytes]]:
        if self._outgoing:
            for outgoing in self._outgoing.values():
                outgoing.flush_frame()
            self._outgoing.clear()
        queued_frames = self._queued_frames
        if not queued_frames:
            return []
        frames = [
            (connection, parts[0] if len(parts) == 1 else b"".join(parts))
            for connection, parts in queued_frames.items()
        ]
        queued_frames.clear()
        return frames

    # --- Sending ------------------------------------------------------------------------------------

    def send(self, link: NodeLink, frame: bytes) -> None:
        self._queued_frames.setdefault(link.connection, []).append(link.protocol.prepare_send(frame))

    def fill(self, now_ms: int, group: RequestSource, link: NodeLink) -> bool:
        """Queues the waiting requests of ``group`` for sending on ``link``. Returns False if the connection
        has reached its limit of unanswered bytes, so that some may be left."""
        link.expect_reply(now_ms)
        self.wake_by(now_ms, now_ms + self.settings.probe_ms)
        outgoing = self._outgoing.get(link.connection)
        if outgoing is None:
            outgoing = self._outgoing[link.connection] = Outgoing(self, link)
        if group.add_requests(now_ms, outgoing):
            return True
        # The reply to a map request proves that the node has read the earlier calls that wait for grants.
        # Those calls then stop counting against the connection's limit.
        if link.unread_waits and not link.maps_due:
            outgoing.flush_frame()
            self.request_map(now_ms, link, if_newer=True)
        return False

    def request_map_once(self, now_ms: int, link: NodeLink) -> None:
        """Requests the shard map, unless a request is already in flight."""
        if link.is_up and not self._map_asked:
            self._map_asked = True
            self.request_map(now_ms, link, if_newer=False)

    def request_map(self, now_ms: int, link: NodeLink, *, if_newer: bool) -> None:
        """Asks the node at ``link`` for its shard map. With ``if_newer``, the reply omits the map unless it
        is newer than the client's. The reply always has the cluster's feature level."""
        shard_map = self.routes.shard_map
        self.expect(now_ms, link)
        link.maps_due += 1
        link.last_request_before_map = self.next_request - 1
        version = shard_map.version if if_newer and shard_map is not None else 0
        items = [version, True]
        if shard_map is None and len(self.routes.seeds) > 1:
            items.append(True)  # Asks for the absent nodes, which the survey needs.
        self.send(link, encode_control(FrameKind.MAP_REQUEST, items))

    def on_map_received(self, now_ms: int) -> None:
        """Records that a node has answered a request for the shard map, with or without a newer map."""
        self._map_asked = False
        self._map_ms = now_ms

    def refresh_map_soon(self, now_ms: int) -> None:
        """Brings the next request for the shard map forward, because the cluster has a new address. All
        clients ask, so those that know several nodes spread their requests."""
        shard_map = self.routes.shard_map
        others = 0 if shard_map is None else max(0, len(shard_map.nodes) - 1)
        due_ms = now_ms + self._random.randrange(0, 1 + others * SPREAD_MS_PER_NODE)
        self._map_ms = min(self._map_ms, due_ms - REFRESH_MS)
        self.wake_by(now_ms, due_ms)

    def _refresh_map(self, now_ms: int) -> None:
        if now_ms >= self._map_ms + REFRESH_MS:
            for link in self.routes.nodes.values():
                if link.is_healthy:
                    self._map_ms = now_ms
                    self.probe(now_ms, link)
                    break
            else:
                return  # No node can be asked. The next tick tries again.
        self.wake_by(now_ms, self._map_ms + REFRESH_MS)

    # --- Links --------------------------------------------------------------------------------------

    def on_opened(self, now_ms: int, link: NodeLink, seen: SeenState | None = None) -> None:
        """Sends the client's handshake (HELLO) on a connection that the driver has just opened. ``seen`` has
        the highest revisions that the client has seen. A node that stores its data in a database uses them to
        detect lost writes. Raises ``PermissionDenied`` if the client's token must not be sent to that
        address."""
        link.opening_ms, link.heard_ms = now_ms - link.heard_ms, now_ms
        token = "" if self._token is None else self._token(link.address)
        self.send(link, encode_hello(self._name, token=token, seen=seen))

    def close(self, now_ms: int, link: NodeLink, error: QuorateError | None = None) -> None:
        self._to_close.append(link.connection)
        self.drop(now_ms, link, error)

    def drop(self, now_ms: int, link: NodeLink, error: QuorateError | None = None) -> None:
        """Forgets a connection that was lost."""
        self.routes.on_closed(now_ms, link, error)
        self._queued_frames.pop(link.connection, None)
        self._outgoing.pop(link.connection, None)
        self._map_asked = False
        self.wake_by(now_ms, now_ms)

    def dial_for_group(self, now_ms: int, group: GroupId) -> None:
        """Dials the group's leader. If the leader is unknown and no node with a replica of the group is
        connected, dials such a node."""
        node = self.routes.node_to_dial(group)
        if node is not None:
            self.dial_node(now_ms, node)

    def dial_replicas(self, now_ms: int, group: GroupId) -> None:
        """Dials all nodes with a replica of the group, since the connected ones cannot reach its leader."""
        for node in replica_nodes(self.routes.shard_map, group):
            self.dial_node(now_ms, node)

    def find_bypass(self, now_ms: int, busy_link: NodeLink | None) -> NodeLink | None:
        """Returns a usable connection other than ``busy_link`` on which no large requests are being sent. If
        there is none, dials one more node and returns None."""
        routes = self.routes
        for link in routes.nodes.values():
            if link is not busy_link and link.is_healthy and not link.uploads:
                return link
        if routes.shard_map is not None:
            for node in routes.shard_map.nodes:
                if len(routes.links) == len(routes.nodes):  # No connection is being opened.
                    self.dial_node(now_ms, node)
        return None

    def dial_node(self, now_ms: int, node: NodeId) -> None:
        """Dials a node, unless it is connected, being dialed, or still in backoff."""
        link = self.routes.dial_node(now_ms, node)
        if link is not None:
            self._to_dial.append((link.connection, link.address))

    def dial_seed(self, now_ms: int, address: str) -> NodeLink:
        """Returns the connection to an address that the user gave. Dials it if there is none."""
        link, is_new = self.routes.dial_seed(now_ms, address)
        if is_new:
            self._to_dial.append((link.connection, link.address))
        return link

    def probe(self, now_ms: int, link: NodeLink, *, is_new: bool = False) -> None:
        """Checks whether a node is alive by requesting its shard map, which it answers at once. The node
        sends the map only if it is newer than the client's. On a new connection (``is_new``), the client asks
        for the map regardless of its version, since the map also lists the current leaders."""
        if not link.is_probed:
            self.request_map(now_ms, link, if_newer=not is_new)
            link.is_probed, link.probed_ms = True, now_ms

    def expect(self, now_ms: int, link: NodeLink) -> None:
        """Starts the timeout for a prompt reply on ``link``. Call it before sending a frame that is not a
        call but needs such a reply, for example a keepalive."""
        link.expect_reply(now_ms)
        link.awaits_reply = True
        self.wake_by(now_ms, now_ms + self.settings.probe_ms)

    def probe_if_quiet(self, now_ms: int, link: NodeLink, quiet_ms: int) -> None:
        """Probes a connection on which nothing has arrived for ``quiet_ms``. Use this for connections that
        owe no prompt answer, such as those that only carry watches. On such a connection, silence alone does
        not show a failure."""
        if link.owes_answer:
            return
        if now_ms - link.heard_ms >= quiet_ms:
            self.probe(now_ms, link)
        else:
            self.wake_by(now_ms, link.heard_ms + quiet_ms)

    def reset_timeouts(self, now_ms: int) -> None:
        for link in self.routes.links.values():
            link.heard_ms = now_ms

    def on_silent(self, now_ms: int, link: NodeLink) -> None:
        """Stops routing requests to a node that has fallen silent, and asks another node for the shard
        map."""
        self.routes.on_link_silent(now_ms, link)
        self._map_asked = False
        for other in self.routes.nodes.values():
            if other.is_healthy:
                self.request_map_once(now_ms, other)
                break
        self.wake_by(now_ms, now_ms)  # Connect to another node if there is no other.

    def tick(self, now_ms: int) -> tuple[list[NodeLink], list[NodeLink]]:
        """Sends the liveness probes that are due, and opens the connections that are due. Returns (silent,
        dead), two lists of connections. A connection is silent if its node has just stopped answering. It is
        dead, and must be closed, if its node has not answered for too long."""
        settings = self.settings
        silent_links: list[NodeLink] = []
        dead_links: list[NodeLink] = []
        for link in self.routes.links.values():
            if not link.is_up:
                until_ms = link.heard_ms + settings.hello_timeout_ms
                if now_ms >= until_ms:
                    dead_links.append(link)
                else:
                    self.wake_by(now_ms, until_ms)
            elif link.owes_answer:
                self._check_silence(now_ms, link, silent_links, dead_links)
            elif link.streams or link.maps_due:
                self.probe_if_quiet(now_ms, link, settings.quiet_ms)
        if self.routes.nodes:
            self._refresh_map(now_ms)
        for link in self.routes.dial(now_ms):
            self._to_dial.append((link.connection, link.address))
        retry_ms = self.routes.retry_ms(now_ms)
        if retry_ms is not None:
            self.wake_by(now_ms, max(retry_ms, now_ms + 1))
        return silent_links, dead_links

    def _check_silence(
        self, now_ms: int, link: NodeLink, silent: list[NodeLink], dead: list[NodeLink]
    ) -> None:
        """Checks a connection that owes an answer. Depending on how long nothing has arrived, probes it, adds
        it to ``silent`` (use other nodes), or adds it to ``dead`` (close it)."""
        probe_ms = self.settings.probe_ms
        if now_ms < link.heard_ms + probe_ms:
            self.wake_by(now_ms, link.heard_ms + probe_ms)
            return
        bulk_ms = link.upload_allowance_ms()
        dead_ms = link.heard_ms + self.settings.silence_ms + bulk_ms
        if now_ms >= dead_ms:
            dead.append(link)
            return
        self.wake_by(now_ms, dead_ms)
        self.probe(now_ms, link)
        if not link.is_silent:
            silent_ms = max(link.heard_ms + probe_ms, link.probed_ms) + probe_ms + bulk_ms
            if now_ms >= silent_ms:
                link.is_silent = True
                silent.append(link)
            else:
                self.wake_by(now_ms, silent_ms)
