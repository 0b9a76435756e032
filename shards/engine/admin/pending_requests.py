"""Tracks pending admin requests, and sends their replies.

A pending request waits for one of four things: another node's reply, the application of its record, a
ReadIndex round, or the completion of earlier changes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from quorate.primitives.errors import Code, ProtocolError, TooLarge
from quorate.primitives.wire.codec import encode_value, pack, unpack
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.limits import ENVELOPE_BYTES_MAX
from quorate.primitives.wire.records import decode_answer
from quorate.router.wire.frames import FrameKind, encode_control
from quorate.shards.engine.access.control import READ_ONLY_OPERATIONS
from quorate.shards.engine.access.holds import CHECK_OPERATIONS
from quorate.shards.engine.admin.outcome import Refusal
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.interfaces.requests import Origin, SendToPeer
from quorate.shards.replica.messages.request_faults import contain_request_error
from quorate.shards.replica.messages.wire import SectionKind, encode_section

WAIT_MS: Final = 5000
PENDING_MAX: Final = 256
"""The maximum number of pending admin requests at a node."""
PENDING_CHECKS_MAX: Final = 4096
"""The maximum number of pending requests for ``CHECK_OPERATIONS``. These have their own limit, so that they
cannot crowd out other admin requests."""
NAME_CHARS_SHOWN: Final = 40
TEXT_CHARS_MAX: Final = 1000
"""The error text in another node's reply is truncated to this length."""
NOT_LEADER: Final = "this node does not lead the group"
"""Never change this text: the forwarding node matches it to know that it may try the next node."""
UNANSWERED: Final = "the group's leader did not answer"
OUTCOME_UNKNOWN: Final = (
    "the group's leader did not answer in time; the change may or may not have taken effect"
)
PIECE_BYTES: Final = ENVELOPE_BYTES_MAX - 32
"""The size limit of an answer that is sent to another node in one reply. A larger answer is split into
pieces, and each piece is sent with the negated request number. After the pieces comes the error reply
``IN_PIECES``, which has the answer's total size."""
IN_PIECES: Final = "the answer is too large for a node of an older release; ask the group's leader"
"""Never change this text: nodes of release 1.3 send and match it."""
_OWN_CONNECTION: Final = -1
"""The placeholder connection number of requests that this node makes on its own behalf."""

Value = Mapping[str, object] | Sequence[object] | bool


class PendingRequest:
    """A pending admin request."""

    __slots__ = ("asked", "changes", "deadline_ms", "origin", "pieces", "section", "untried_nodes", "value")

    def __init__(
        self,
        origin: Origin,
        deadline_ms: int,
        value: bytes,
        record_count: int,
        deferred_call: tuple[GroupId, str, list[Any]] | None,
    ) -> None:
        self.origin: Final = origin
        """Where the reply goes."""
        self.deadline_ms: Final = deadline_ms
        self.pieces: Final[list[bytes]] = []
        """The pieces of a large answer that have arrived from another node so far."""
        self.value: Final = value
        """The encoded value to reply with once the request's record is applied. If empty, the reply is
        True."""
        self.changes: Final = record_count
        """How many records the request may have logged by the time of its reply. If this is 0, a timeout
        means that nothing has changed."""
        self.asked: Final = deferred_call
        """The request's (group, operation, arguments), while the request waits for a ReadIndex round or for
        earlier changes. None if the request has already run or was forwarded."""
        self.section = b""
        self.untried_nodes: list[NodeId] = []
        """The remaining nodes to forward the request to, in order, if the current node does not lead the
        group."""


class PendingRequests:
    """The pending admin requests of one node."""

    __slots__ = (
        "_alarm",
        "_audit_reply",
        "_checks",
        "_last_number",
        "_node",
        "_own_callbacks",
        "_requests",
        "_send_to_client",
        "_send_to_peer",
    )

    def __init__(
        self,
        node: NodeId,
        boot_id: bytes,
        send_to_client: Callable[[int, bytes], None],
        send_to_peer: SendToPeer,
        alarm: Callable[[str], object],
        audited: Callable[[int, int, int, str], None],
    ) -> None:
        """``alarm`` logs an unexpected error. ``audited`` is called for each reply to a client of this node,
        so that the audit log gets the outcome. Its arguments are the connection, the request number, the
        status code and the error text."""
        self._node: Final = node
        self._send_to_client: Final = send_to_client
        self._send_to_peer: Final = send_to_peer
        self._alarm: Final = alarm
        self._audit_reply: Final = audited
        self._own_callbacks: dict[int, Callable[[int, bytes], object]] = {}
        """The callbacks for the replies to this node's own requests, by number."""
        self._requests: dict[int, PendingRequest] = {}
        self._checks: Final[set[int]] = set()
        """The numbers of the pending requests whose operation is in ``CHECK_OPERATIONS``."""
        # Request numbers start from the boot id, so that a late reply to a request from before a restart
        # matches no new request.
        self._last_number = int.from_bytes(boot_id[:4], "big") << 24

    # --- Waiting ------------------------------------------------------------------------------------

    def add_own_request(self, on_reply: Callable[[int, bytes], object]) -> Origin:
        """Registers an admin request that this node makes on its own behalf, and returns the address for its
        reply. ``on_reply`` is called with the reply's code and value."""
        self._last_number += 1
        self._own_callbacks[self._last_number] = on_reply
        return Origin(self._node, _OWN_CONNECTION, self._last_number)

    def wait(
        self,
        now_ms: int,
        origin: Origin,
        value: bytes = b"",
        *,
        operation: str = "",
        changes: int = 1,
        asked: tuple[GroupId, str, list[Any]] | None = None,
    ) -> int:
        """Registers a pending admin request, and returns the number by which :meth:`find` and :meth:`take`
        look it up. Raises :class:`Refusal` if too many requests are pending.

        ``value`` is the encoded reply to send once the request's records are applied. ``changes`` is how many
        records it may log; with 0, a timeout means that nothing has changed. ``asked`` is the (group,
        operation, arguments) of a request that has yet to run. ``operation`` selects the limit that applies.
        """
        is_check, checks = operation in CHECK_OPERATIONS, len(self._checks)
        is_full = checks >= PENDING_CHECKS_MAX if is_check else len(self._requests) - checks >= PENDING_MAX
        if is_full:
            raise Refusal("too many administrative requests are in progress", Code.OVERLOADED)
        self._last_number += 1
        if is_check:
            self._checks.add(self._last_number)
        self._requests[self._last_number] = PendingRequest(origin, now_ms + WAIT_MS, value, changes, asked)
        return self._last_number

    def find(self, number: int) -> PendingRequest | None:
        """Returns the pending request with this number; None if it has timed out."""
        return self._requests.get(number)

    def take(self, number: int) -> PendingRequest | None:
        """Removes and returns the pending request with this number; None if it has timed out."""
        self._checks.discard(number)
        return self._requests.pop(number, None)

    def forward(
        self, now_ms: int, nodes: list[NodeId], origin: Origin, operation: str, arguments: list[Any]
    ) -> None:
        """Forwards an admin request to the first of ``nodes``. If that node replies that it does not lead the
        group, the next node is tried. Raises :class:`Refusal` if the request is too large, or if too many
        requests are pending."""
        number = self.wait(
            now_ms, origin, operation=operation, changes=int(operation not in READ_ONLY_OPERATIONS)
        )
        try:
            payload = pack([number, operation, *arguments])
        except TooLarge as error:
            self.take(number)
            raise Refusal(str(error)) from None
        request = self._requests[number]
        request.section, request.untried_nodes = encode_section(SectionKind.ADMIN, payload), nodes[1:]
        self._send_to_peer(nodes[0], Priority.LOG, request.section)

    def tick(self, now_ms: int) -> None:
        """Fails requests that had no answer in time."""
        for number in [number for number, request in self._requests.items() if now_ms >= request.deadline_ms]:
            expired = self._requests.pop(number)
            self._checks.discard(number)
            code, text = (Code.LOST, OUTCOME_UNKNOWN) if expired.changes else (Code.UNAVAILABLE, UNANSWERED)
            self._send(expired.origin, code, text, b"")

    # --- Replies ------------------------------------------------------------------------------------

    def reply(self, origin: Origin, value: Value) -> None:
        """Replies to a request that has succeeded."""
        try:
            data = encode_value(value)
        except TooLarge as error:
            self._send(origin, Code.TOO_LARGE, f"the answer is too large: {error}", b"")
        else:
            self._send(origin, Code.OK, "", data)

    def refuse(self, origin: Origin, refusal: Refusal) -> None:
        """Replies to a request that was refused."""
        self._send(origin, refusal.code, refusal.text, b"")

    def fail(self, origin: Origin, operation: str, error: Exception) -> None:
        """Logs an unexpected exception that a request raised, and replies with an error."""
        text = contain_request_error(self._alarm, f"the request {operation[:NAME_CHARS_SHOWN]!r}", error)
        self._send(origin, Code.BAD_REQUEST, text, b"")

    def on_record_answer(self, request: PendingRequest, answer: bytes) -> None:
        """Replies to ``request``. ``answer`` is the group's answer to the last record that was proposed for
        the request."""
        origin = request.origin
        if answer[0] == Code.OK:
            self._send(origin, Code.OK, "", request.value or encode_value(True))
        elif answer[0] == Code.CONDITION:
            self._send(origin, Code.BAD_REQUEST, decode_answer(answer).result.decode(errors="replace"), b"")
        elif answer[0] == Code.SESSION_LOST:
            self._send(origin, Code.OK, "", encode_value(False))
        elif answer[0] == Code.LOST or request.changes > 1:
            # Even if the last record was refused, the earlier ones may be in the log.
            self._send(origin, Code.LOST, OUTCOME_UNKNOWN, b"")
        else:
            self._send(origin, Code.UNAVAILABLE, NOT_LEADER, b"")

    def on_peer_reply(self, payload: bytes) -> None:
        """Passes on the reply to a forwarded request. Raises ProtocolError."""
        reply = decode_section(payload)
        if [type(item) for item in reply] != [int, int, str, bytes]:
            raise ProtocolError("a malformed ADMIN_REPLY section")
        number, code, text, value = reply
        request = self._requests.get(abs(number))
        if request is None:
            return
        if number < 0:
            request.pieces.append(value)
        elif request.untried_nodes and (code, text) == (Code.UNAVAILABLE, NOT_LEADER):
            self._send_to_peer(request.untried_nodes.pop(0), Priority.LOG, request.section)
        elif (code, text) == (Code.TOO_LARGE, IN_PIECES):
            full_answer = b"".join(request.pieces)
            if value == pack(
                [len(full_answer)]
            ):  # A wrong size means a piece was lost; the request times out.
                self.take(number)
                self._send(request.origin, Code.OK, "", full_answer)
        else:
            self.take(number)
            self._send(request.origin, code, text[:TEXT_CHARS_MAX], value)

    def _send(self, origin: Origin, code: int, text: str, value: bytes) -> None:
        node, connection, request = origin
        if node != self._node:
            replies = [[request, code, text, value]]
            if len(value) > PIECE_BYTES:
                starts = range(0, len(value), PIECE_BYTES)
                replies = [[-request, code, "", value[offset : offset + PIECE_BYTES]] for offset in starts]
                replies.append([request, Code.TOO_LARGE, IN_PIECES, pack([len(value)])])
            for reply in replies:
                self._send_to_peer(node, Priority.LOG, encode_section(SectionKind.ADMIN_REPLY, pack(reply)))
        elif connection == _OWN_CONNECTION:
            self._own_callbacks.pop(request)(code, value)
        else:
            self._audit_reply(connection, request, code, text)
            frame = encode_control(FrameKind.ADMIN_REPLY, [request, code, text], value)
            self._send_to_client(connection, frame)


def decode_section(payload: bytes) -> list[Any]:
    """Decodes an admin request that a peer has forwarded, or a peer's reply to such a request, into the list
    of its fields. Raises ProtocolError."""
    try:
        return unpack(payload)
    except ValueError as error:
        raise ProtocolError(f"a malformed section: {error}") from error
