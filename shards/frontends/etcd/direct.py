"""Answers the most frequent calls, ``Put`` and ``Range``, without a task for each.

Each caller has an in-process Quorate client. A request becomes a call on that client, and a callback in this
module gets the outcome. The messages are parsed and encoded by hand. Any unusual request is handed to a task,
see :mod:`quorate.shards.frontends.etcd.services.keys`.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from quorate.primitives.errors import Code, Overloaded, TooLarge
from quorate.primitives.handles.handle import SEQUENTIAL
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.wire import HEAD, PAGE, EtcdFlag, EtcdRange, encode_put, encode_range
from quorate.primitives.wire.limits import INT_MAX
from quorate.primitives.wire.records import U32, U64
from quorate.router.session.calls import Call as Asked
from quorate.router.session.calls import CallKind
from quorate.router.session.core import SessionCore
from quorate.shards.frontends.etcd.headers import Headers
from quorate.shards.frontends.etcd.wire.refusals import is_overload
from quorate.shards.frontends.etcd.wire.varints import read_varint, varint
from quorate.shards.frontends.grpc.calls import Malformed
from quorate.shards.frontends.grpc.link import FAILED, Link
from quorate.shards.frontends.grpc.wire.connection import Call
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.runtime.process.faults import faults, is_fatal

if TYPE_CHECKING:
    from quorate.router.client.driver import ClientDriver, Soon
    from quorate.shards.frontends.grpc.calls import Failure

PUT: Final = b"/etcdserverpb.KV/Put"
RANGE: Final = b"/etcdserverpb.KV/Range"
_ENTRY: Final = struct.Struct(HEAD.format + "I")
"""The header of a stored entry: mod revision, create revision, version, lease, and the length of the key."""


# --- Messages ---------------------------------------------------------------------------------------------


def parse_simple_put(message: bytes) -> bytes | None:
    """Converts a ``PutRequest`` to an encoded transaction. Returns None unless the request has only a key, a
    value and a lease."""
    key = value = b""
    lease, offset, end = 0, 0, len(message)
    while offset < end:
        tag = message[offset]
        number, offset = read_varint(message, offset + 1)
        if tag == 0x18:
            lease = number - (1 << 64) if number >> 63 else number
            continue
        start, offset = offset, offset + number
        if offset > end:
            return None
        if tag == 0x0A:
            key = message[start:offset]
        elif tag == 0x12:
            value = message[start:offset]
        else:
            return None
    return encode_put(key, value, lease)


_FLAGS: Final = {0x40: EtcdFlag.KEYS_ONLY, 0x48: EtcdFlag.COUNT_ONLY}


def parse_simple_range(message: bytes) -> tuple[bytes, bool] | None:
    """Converts a ``RangeRequest`` to an encoded range query, and also returns whether a stale (serializable)
    read is allowed. Returns None if the request has a limit, a sort order or a filter, or has no key."""
    key = range_end = b""
    revision = flags = offset = 0
    is_local = False
    end = len(message)
    while offset < end:
        tag = message[offset]
        number, offset = read_varint(message, offset + 1)
        if tag == 0x0A or tag == 0x12:
            start, offset = offset, offset + number
            if offset > end:
                return None
            if tag == 0x0A:
                key = message[start:offset]
            else:
                range_end = message[start:offset]
        elif tag == 0x20 and number <= INT_MAX:
            revision = number
        elif tag == 0x38:
            is_local = number != 0
        elif tag in _FLAGS:
            flags = flags | _FLAGS[tag] if number else flags & ~_FLAGS[tag]
        else:
            return None
    return (encode_range(EtcdRange(key, range_end, revision, 0, flags)), is_local) if key else None


def encode_page_entries(page: bytes, offset: int) -> list[bytes]:
    """Encodes the entries in ``page``, starting at ``offset``, as the ``kvs`` fields of a ``RangeResponse``.
    Returns the pieces to concatenate."""
    parts: list[bytes] = []
    end = len(page)
    while offset < end:
        mod, create, version, lease, size = _ENTRY.unpack_from(page, offset)
        key_offset = offset + _ENTRY.size
        value_offset = key_offset + size + 4
        offset = value_offset + U32.unpack_from(page, value_offset - 4)[0]
        entry = [
            b"\x0a",
            varint(size),
            page[key_offset : value_offset - 4],
            b"\x10",
            varint(create),
            b"\x18",
            varint(mod),
            b"\x20",
            varint(version),
        ]
        if offset > value_offset:
            entry += (b"\x2a", varint(offset - value_offset), page[value_offset:offset])
        if lease:
            entry += (b"\x30", varint(lease))
        data = b"".join(entry)
        parts += (b"\x12", varint(len(data)), data)
    return parts


# --- Calls ------------------------------------------------------------------------------------------------


class _DirectCall:
    """A ``Put`` or ``Range`` call in progress that is served by callbacks instead of a task."""

    __slots__ = ("asked", "begun_ms", "call", "calls", "link", "message")

    def __init__(self, calls: DirectCalls, link: Link, call: Call, message: bytes, begun_ms: int) -> None:
        self.calls: Final = calls
        self.link: Final = link
        self.call: Final = call
        self.message: Final = message
        self.begun_ms: Final = begun_ms
        self.asked: Asked | None = None

    def on_answer(self, asked: Asked) -> None:
        """Passes the cluster's answer on to the etcd client."""
        self.calls.on_answer(self, asked)

    def cancel(self) -> None:
        """Cancels the call, because the etcd client no longer wants an answer."""
        self.calls.give_up(self)


class DirectCalls:
    """Serves one caller's ``Put`` and ``Range`` calls with callbacks, which is cheaper than starting a task
    for each call."""

    __slots__ = (
        "_core",
        "_driver",
        "_hand_to_task",
        "_headers",
        "_in_progress",
        "_ref",
        "_soon",
        "_to_failure",
        "started_count",
    )

    def __init__(
        self,
        driver: ClientDriver,
        ref: Reference,
        headers: Headers,
        soon: Soon,
        explain: Callable[[Any], Failure],
        leave: Callable[[Link, Call, bytes, bool], object],
    ) -> None:
        """``driver`` is the driver of the caller's client, and ``ref`` refers to the key space. ``soon`` is
        ``Loop.call_soon``. ``explain`` converts an error to the failure that an etcd client expects.
        ``leave`` hands a call over to a task."""
        self._driver: Final = driver
        self._core: Final[SessionCore] = driver.core
        self._ref: Final = ref
        self._headers: Final = headers
        self._soon: Final = soon
        self._to_failure: Final = explain
        self._hand_to_task: Final = leave
        self._in_progress: Final[dict[_DirectCall, None]] = {}
        """The calls in progress, in the order in which they began."""
        self.started_count = 0
        """The total number of calls started so far."""

    def put(self, link: Link, call: Call, message: bytes) -> bool:
        """Starts a ``Put``. Returns False if the request must be handled by a task instead."""
        try:
            body = parse_simple_put(message)
        except Malformed:
            return False
        if body is None:
            return False
        now_ms = self._driver.begin()
        try:
            asked = self._core.command(now_ms, self._ref, Op.TRANSACT, [], body)
        except Overloaded, TooLarge:  # Fall back to a task, which can wait for room or refuse the request.
            return False
        self._track(_DirectCall(self, link, call, message, now_ms), asked)
        return True

    def range(self, link: Link, call: Call, message: bytes) -> bool:
        """Starts a ``Range``. Returns False if the request must be handled by a task instead."""
        try:
            parsed = parse_simple_range(message)
        except Malformed:
            return False
        if parsed is None:
            return False
        body, is_local = parsed
        now_ms = self._driver.begin()
        level = SEQUENTIAL if is_local else None
        try:
            asked = self._core.query(now_ms, self._ref, QueryOp.RANGE, [], body, None, None, level)
        except Overloaded, TooLarge:
            return False
        self._track(_DirectCall(self, link, call, message, now_ms), asked)
        return True

    def _track(self, direct_call: _DirectCall, asked: Asked) -> None:
        direct_call.asked = asked
        self._driver.set_callback(asked, direct_call.on_answer)
        direct_call.call.cancel = direct_call.cancel
        self._in_progress[direct_call] = None
        self.started_count += 1

    def give_up(self, direct_call: _DirectCall) -> None:
        """Cancels a call, unless it has ended."""
        asked = direct_call.asked
        if self._end_call(direct_call) and asked is not None:
            self._driver.give_up(asked)

    def _end_call(self, direct_call: _DirectCall) -> bool:
        """Stops tracking a call. Returns False if the call had already ended."""
        # Both attributes refer back to methods of ``direct_call``. Break these reference cycles, or they
        # would keep the garbage collector busy.
        direct_call.asked = direct_call.call.cancel = None
        return self._in_progress.pop(direct_call, 0) is None

    @property
    def is_busy(self) -> bool:
        """Whether any call is in progress."""
        return bool(self._in_progress)

    def fail_overdue(self, begun_by_ms: int, error: Exception) -> None:
        """Fails all calls that began at or before ``begun_by_ms``, and reports ``error`` to their clients."""
        failure = self._to_failure(error)
        for direct_call in list(self._in_progress):
            if direct_call.begun_ms > begun_by_ms:
                break
            self.give_up(direct_call)
            direct_call.link.connection.fail(direct_call.call, failure.code, failure.text, failure.trailers)
            direct_call.link.flush()

    # --- Answers ------------------------------------------------------------------------------------------

    def on_answer(self, direct_call: _DirectCall, asked: Asked) -> None:
        """Handles the cluster's answer to a call, and replies to the etcd client."""
        self._end_call(direct_call)
        link, call = direct_call.link, direct_call.call
        try:
            self._answer(direct_call, asked)
        except Exception as error:
            if is_fatal(error):
                raise
            faults.note(f"the call {call.path.decode('latin-1')}", error)
            link.connection.fail(call, Status.INTERNAL, FAILED)
        if not self._soon(link.push):
            link.flush()

    def _answer(self, direct_call: _DirectCall, asked: Asked) -> None:
        link, call, answer = direct_call.link, direct_call.call, asked.answer
        if asked.error is not None and not is_overload(asked.error):
            failure = self._to_failure(asked.error)
            link.connection.fail(call, failure.code, failure.text, failure.trailers)
            return
        if asked.error is not None or answer is None or answer.code != Code.OK:
            self._hand_to_task(link, call, direct_call.message, True)
            return
        result = answer.result
        header = self._headers.encode(U64.unpack_from(result)[0])
        if asked.kind == CallKind.COMMAND:
            link.connection.answer(call, b"".join((b"\x0a", varint(len(header)), header)))
            return
        count, has_more = PAGE.unpack_from(result, U64.size)
        if has_more:
            self._hand_to_task(link, call, direct_call.message, True)
            return
        parts = [b"\x0a", varint(len(header)), header, *encode_page_entries(result, U64.size + PAGE.size)]
        if count:
            parts += (b"\x20", varint(count))
        link.connection.answer(call, b"".join(parts))
