"""Requests that any node answers: status, administration, and waiting for a connection.

If a connection is lost, its idempotent requests are resent to another node. This module
also reports why no node is connected.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from quorate.primitives.errors import ClusterMismatch, Code, OutcomeUnknown, Unavailable
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.ids import SYSTEM_GROUP, Revision
from quorate.primitives.wire.records import Answer
from quorate.router.session.calls import NO_ARGUMENTS, Call, CallKind, error_of, unknown_outcome_of
from quorate.router.session.dispatcher import Dispatcher
from quorate.router.session.network.connections import Connections
from quorate.router.session.network.routes import NodeLink
from quorate.router.wire.connection import State
from quorate.router.wire.frames import FrameKind, encode_control, malformed_error

_STATUS: Final = 0
_ADMIN: Final = 1
_REACH: Final = 2
_MAP: Final = 3
"""The kinds of requests to a node, stored in ``Call.type``: status, administration, connecting and the shard
map."""
_NON_IDEMPOTENT_OPS: Final = frozenset(("group-add", "group-split"))
"""The admin operations that are not idempotent, and so are never sent twice."""
REFUSED_MAX: Final = 20
"""The number of consecutive UNAVAILABLE answers after which the client tries all nodes in turn, until one
succeeds. Below this number, the client stays with one node. An election takes less time than these retries,
and a node that knew the previous leader should learn of the new leader."""
_SHOWN_MAX: Final = 8
"""The maximum number of addresses that an error message lists."""
_MAY_HAVE_STOPPED: Final = " while the client connected; the node may have stopped"
_NO_GREETING: Final = " without a greeting; is it the client port of a node?"
_ANSWER_LOST: Final = "the node's connection was lost before its answer; `quorate group ls` shows the groups"


class NodeRequests:
    """The client's status and admin requests that are in progress."""

    __slots__ = (
        "_avoided",
        "_connections",
        "_dispatcher",
        "_in_flight",
        "_map_waits",
        "_must_dial",
        "_next_id",
        "_unavailable_count",
        "_unsent",
    )

    def __init__(self, connections: Connections, dispatcher: Dispatcher) -> None:
        self._connections: Final = connections
        self._dispatcher: Final = dispatcher
        self._in_flight: dict[int, tuple[Call, NodeLink]] = {}
        self._map_waits: dict[Call, dict[NodeLink, int]] = {}
        """Maps each call that waits for shard maps to the connections that it has asked. For each connection,
        the value counts the MAP frames that are still due, up to and including the reply to this call."""
        self._unsent: list[Call] = []
        self._avoided: NodeLink | None = None
        """The connection to the last node that repeatedly failed to reach a leader. Requests go to the next
        connected node instead."""
        self._unavailable_count = 0
        """How many requests in a row were answered UNAVAILABLE, because the node could not reach a leader."""
        self._must_dial = False
        """Whether the client should connect to more nodes, because the connected nodes may be cut off from
        the majority."""
        self._next_id = 1

    def status(self, with_hashes: bool, *, token: Any = None) -> Call:
        """Starts requesting a node's status. The answer is a CBOR map. With ``with_hashes``, it includes
        hashes of the replicas' states."""
        return self._begin(Call(CallKind.STATUS, _STATUS, int(with_hashes), NO_ARGUMENTS, b""), token)

    def admin(self, operation: str, arguments: list[Any], *, token: Any = None) -> Call:
        """Starts an administrative operation, such as ``group-add``. The call's answer has the encoded
        result. Raises ValueError if an argument is too large to send."""
        request = pack([operation, *arguments])
        try:
            # Check this now, because an error in :meth:`send` would fail all calls of the client.
            unpack(request)
        except ValueError:
            raise ValueError(f"an argument of {operation} is too large, or a number beyond 64 bits") from None
        return self._begin(
            Call(CallKind.STATUS, _ADMIN, int(operation in _NON_IDEMPOTENT_OPS), request, b""), token
        )

    def shard_map(self, *, everywhere: bool = False, token: Any = None) -> Call:
        """Starts asking one connected node for its shard map. If ``everywhere`` is true, asks all connected
        nodes. The call finishes once the client's map is at least as new as the maps of the asked nodes.
        Asking all nodes helps because a slow or freshly started node learns of slot moves later than
        others."""
        return self._begin(Call(CallKind.STATUS, _MAP, int(everywhere), NO_ARGUMENTS, b""), token)

    def reach(self, now_ms: int, *, token: Any = None) -> Call:
        """Starts waiting for a connection to any node. Unlike other calls, this one fails with
        :class:`~quorate.Unavailable` as soon as every address has refused."""
        call = self._begin(Call(CallKind.STATUS, _REACH, 0, NO_ARGUMENTS, b""), token)
        if self._connections.routes.nodes:
            self.send(now_ms)
        return call

    def _begin(self, call: Call, token: Any) -> Call:
        call.token = token
        self._unsent.append(call)
        return self._dispatcher.count(call)

    # --- While no node is connected -----------------------------------------------------------------

    def on_connection_failed(self, connection: int, reason: str, *, is_refused: bool) -> None:
        """Records why a connection failed; call this before reporting it as disconnected. ``is_refused`` says
        that the failure was definite, like a refused connection or an unknown host name, and not a
        timeout."""
        link = self._connections.routes.links.get(connection)
        if link is None:
            return
        if link.is_up:
            reason, is_refused = f"the connection was lost: {reason}", False
        elif link.protocol.state is State.GREETED and ";" not in reason:
            # A reason with a semicolon already names its remedy.
            if self._connections.routes.is_node(link.address):
                reason = f"{reason}{_MAY_HAVE_STOPPED}"
            elif self.failures.get(link.address, "").endswith((_MAY_HAVE_STOPPED, _NO_GREETING)):
                reason = f"{reason}{_NO_GREETING}"
            # The next try distinguishes a dead node from a wrong port: a dead node's port refuses
            # connections.
            else:
                reason, is_refused = f"{reason}{_MAY_HAVE_STOPPED}", False
        link.reason, link.is_refused = reason, is_refused

    @property
    def failures(self) -> dict[str, str]:
        return self._connections.routes.failures

    @property
    def is_refused(self) -> bool:
        return self._connections.routes.is_refused

    @property
    def mismatch(self) -> ClusterMismatch | None:
        """The error with which to fail all calls if the client's addresses now lead to a different cluster;
        otherwise None."""
        return self._connections.routes.mismatch

    @property
    def awaits_standby(self) -> bool:
        """Whether a standby process may be about to take over, because the cluster's only node was lost a
        moment ago."""
        return self._connections.routes.awaits_standby

    # --- Events -------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Probes quiet connections that have unanswered status or admin requests. If a probe gets no answer,
        the requests go to another node."""
        for link in dict.fromkeys(link for _, link in self._in_flight.values()):
            self._connections.probe_if_quiet(now_ms, link, self._connections.settings.probe_ms)

    def send(self, now_ms: int) -> None:
        """Sends waiting requests if a node is connected."""
        if not self._unsent:
            return
        if self._must_dial:
            self._must_dial = False
            self._connections.dial_replicas(now_ms, SYSTEM_GROUP)
        links = [link for link in self._connections.routes.nodes.values() if not link.is_silent]
        if not links:
            return
        link = links[(links.index(self._avoided) + 1) % len(links) if self._avoided in links else 0]
        for call in self._unsent:
            if call.type == _REACH:
                self._dispatcher.context.finish(call, Answer(Code.OK, Revision(0), b""))
                self._connections.wake_by(now_ms, now_ms)  # Only the next poll reports the call.
                continue
            if call.type == _MAP:
                maps_due = self._map_waits[call] = {}
                for asked_link in links if call.op else (link,):
                    self._connections.request_map(now_ms, asked_link, if_newer=True)
                    maps_due[asked_link] = asked_link.maps_due
                continue
            self._in_flight[self._next_id] = (call, link)
            if call.type == _STATUS:
                frame = encode_control(FrameKind.STATUS_REQUEST, [self._next_id, bool(call.op)])
            else:
                frame = encode_control(FrameKind.ADMIN, [self._next_id, *unpack(call.args)])
                call.sends += 1
            self._connections.expect(now_ms, link)
            self._connections.send(link, frame)
            self._next_id += 1
        self._unsent.clear()

    def on_answer(self, kind: int, items: list[Any], blob: bytes) -> None:
        """Finishes a status or admin request with the node's reply, a frame of type ``kind``. ``items`` has
        the request's id and, for an admin request, a result code and an error text. ``blob`` is the encoded
        result."""
        expected_types = [int] if kind == FrameKind.STATUS else [int, int, str]
        if [type(item) for item in items] != expected_types:
            raise malformed_error(kind, items)
        request = self._in_flight.pop(items[0], None)
        if request is None:
            return
        (call, link), context = request, self._dispatcher.context
        if len(items) > 1 and items[1] == Code.UNAVAILABLE:
            self._unavailable_count += 1
            if self._unavailable_count >= REFUSED_MAX:
                self._avoided = link
            if not self._unavailable_count % REFUSED_MAX:
                self._must_dial = True
        else:
            self._unavailable_count = 0
        if len(items) == 1 or items[1] == Code.OK:
            context.finish(call, Answer(Code.OK, Revision(0), blob))
        else:
            answer = Answer(items[1], Revision(0), items[2].encode(errors="replace"))
            # An earlier copy of the request may have revoked the caller's own permission.
            is_in_doubt = call.sends > 1 and answer.code == Code.DENIED
            context.finish(call, answer, unknown_outcome_of(answer) if is_in_doubt else error_of(answer))

    def on_map_received(self, link: NodeLink) -> None:
        """Records that the node at ``link`` has answered a request for the shard map, and finishes the
        :meth:`shard_map` calls that waited only for this answer."""
        link.maps_due -= 1
        for call, maps_due in list(self._map_waits.items()):
            if link in maps_due:
                maps_due[link] -= 1
                if not maps_due[link]:
                    del maps_due[link]
            if not maps_due:
                del self._map_waits[call]
                self._dispatcher.context.finish(call, Answer(Code.OK, Revision(0), b""))

    def cancel(self, call: Call) -> None:
        self._map_waits.pop(call, None)
        self._unsent = [other for other in self._unsent if other is not call]
        self._in_flight = {number: asked for number, asked in self._in_flight.items() if asked[0] is not call}

    def give_up(self, error: Exception) -> None:
        """Fails waiting requests, because no node will ever answer."""
        unsent, self._unsent = self._unsent, []
        for call in unsent:
            self._dispatcher.context.finish(call, None, error)

    def on_link_dropped(self, link: NodeLink) -> None:
        """Queues the requests of a lost connection for another node."""
        if self.is_refused:
            self._fail_reach_calls()
        if self._avoided is link:
            self._avoided = None
        self.on_link_silent(link)
        for number, (call, asked_link) in list(self._in_flight.items()):
            if asked_link is link:
                del self._in_flight[number]
                self._dispatcher.context.finish(call, None, OutcomeUnknown(_ANSWER_LOST))

    def on_link_silent(self, link: NodeLink) -> None:
        """Queues the idempotent requests that were sent to a silent node, so that they are resent to another
        node."""
        for call in [call for call, due in self._map_waits.items() if link in due]:
            del self._map_waits[call]
            self._unsent.append(call)
        for number, (call, asked_link) in list(self._in_flight.items()):
            if asked_link is link and not (call.type == _ADMIN and call.op):
                del self._in_flight[number]
                self._unsent.append(call)

    def _fail_reach_calls(self) -> None:
        """Fails the calls that only wait for a connection, because every address has refused."""
        error: Unavailable | None = None
        for call in self._unsent:
            if call.type == _REACH:
                error = error or self.mismatch or Unavailable(format_unreachable(self.failures))
                self._dispatcher.context.finish(call, None, error)
        self._unsent = [call for call in self._unsent if not call.done]


def format_unreachable(failures: Mapping[str, str]) -> str:
    """Formats the message that no node can be reached, with the reason for each address."""
    return f"no node can be reached: {format_failures(failures)}"


def format_failures(failures: Mapping[str, str]) -> str:
    """Formats addresses and reasons on one line, shortened if there are many."""
    entries = [f"{address}: {reason}" for address, reason in failures.items()]
    more = [f"and {len(entries) - _SHOWN_MAX} more"] if len(entries) > _SHOWN_MAX else []
    return "; ".join(entries[:_SHOWN_MAX] + more)
