"""The frames of the client protocol: header, kinds, limits and contents.

``docs/reference/protocol.md`` describes them. A frame has a header of 8 bytes and a payload. The header has
the payload's length (u32), the kind (u8), flags (u8) and a reserved field (u16). The flags and the reserved
field are zero. The payload of a control frame is ``u32 envelope length | envelope | blob``, and the envelope
is a CBOR array.

The peer port uses :class:`Splitter` as well, with its own kinds.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Any, Final

from quorate.primitives.errors import Code, InvariantViolation, ProtocolError
from quorate.primitives.wire.binary import u16_at, u32_at, u64_at
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.limits import (
    BATCH_COMMANDS_MAX,
    CLIENT_FRAME_BYTES_MAX,
    ENVELOPE_BYTES_MAX,
    NODE_FRAME_BYTES_MAX,
    SHARED_FRAME_BYTES_MAX,
)
from quorate.primitives.wire.records import U32, Answer

VERSION: Final = 2
"""The newest version of the client protocol that this release supports."""
HEADER: Final = struct.Struct(">IBBH")
HEADER_BYTES: Final = HEADER.size

_REQUEST: Final = struct.Struct(">IQI")
_ANSWER: Final = struct.Struct(">IQ")
_ANSWER_PREFIX_BYTES: Final = struct.calcsize(">IQBQ")
"""The size of an answer's header plus the code and revision that follow it."""
_PART_BYTES: Final = struct.calcsize(">IBQ")
"""The size of the length, code and revision of an answer within a batch reply."""
_new_answer: Final = tuple.__new__
REQUEST_OVERHEAD_BYTES: Final = _REQUEST.size
"""The size of a request in OPS without its record."""
ANSWER_OVERHEAD_BYTES: Final = _ANSWER.size
"""The size of an answer's head in ANSWERS."""


class FrameKind:
    """Kinds of frames. Never renumber them. ``ENVELOPES`` shows their contents."""

    HELLO: Final = 1
    """From the client; the first frame."""
    WELCOME: Final = 2
    REFUSED: Final = 3
    """From the node, which then closes the connection."""
    OPS: Final = 4
    """From the client; see :func:`encode_requests`."""
    ANSWERS: Final = 5
    """From the node; see :func:`encode_answers`."""
    MAP_REQUEST: Final = 6
    """From the client; also used as a ping."""
    MAP: Final = 7
    """From the node, with the encoded shard map as blob."""
    KEEPALIVE: Final = 8
    KEEPALIVE_REPLY: Final = 9
    """From the node. It lists the leases that are confirmed, and the sessions that no longer exist."""
    STATUS_REQUEST: Final = 10
    STATUS: Final = 11
    """From the node, with a CBOR map as blob."""
    GOODBYE: Final = 12
    """From the node: it is stopping."""
    LEADERS: Final = 13
    """Sent by a node that has forwarded requests. It lists the leader of each group that the requests went
    to. An empty list says that the shard map has a new address."""
    WATCH: Final = 14
    """From the client; see :class:`watchframes.WatchRequest`."""
    WATCH_ENDED: Final = 15
    """From the node: the watch has no more events."""
    EVENTS: Final = 16
    """From the node; see :mod:`quorate.router.wire.watchframes`."""
    MARKS: Final = 17
    """From the node; see :class:`watchframes.Watermark`."""
    CREDIT: Final = 18
    """From the client: the node may send this many more bytes of events."""
    UNWATCH: Final = 19
    """From the client; has no answer."""
    WATCHING: Final = 20
    """From the node: the watch is running, and every event after the revision in this frame will follow."""
    ADMIN: Final = 21
    ADMIN_REPLY: Final = 22
    """From the node, with an encoded value as blob."""
    TRACES: Final = 23
    """From the client: the trace contexts of the requests in the next frame. Sent only if both ends have the
    feature ``traces``."""


KIND_NAMES: Final = {value: name for name, value in vars(FrameKind).items() if not name.startswith("_")}
"""The name of each frame kind, for error messages."""

ENVELOPES: Final[dict[int, str]] = {
    FrameKind.HELLO: "[2, name]",
    FrameKind.WELCOME: "[version, cluster id, node id, boot id, map version]",
    FrameKind.REFUSED: "[code, text]",
    FrameKind.MAP_REQUEST: "[] or [map version]; with the feature 'joins' [map version, true], "
    "or [map version, true, true]",
    FrameKind.MAP: "[], or [level] or [level, election timeout] if the request had two items; "
    "[level, election timeout, [absent node, ...]] if it had three",
    FrameKind.KEEPALIVE: (
        "[n, session id, [[group, session number], …]]; with the feature 'moves' [[group, session number,"
        " 65535, map version], …]"
    ),
    FrameKind.KEEPALIVE_REPLY: (
        "[n, [[group, session number, ownership version], …], [[group, session number], …]], with 65535"
        " behind each if the keepalive had it, and [[group, session number, 65535, …], …]"
    ),
    FrameKind.STATUS_REQUEST: "[request id, with hashes]",
    FrameKind.STATUS: "[request id]",
    FrameKind.GOODBYE: "[text]",
    FrameKind.LEADERS: "[[group, node id], …]",
    FrameKind.WATCH: (
        "[watch id, group, slot, slot's epoch, primitive's slot, primitive's revision, partition, type,"
        " after, flags, filter, credit, number]"
    ),
    FrameKind.WATCH_ENDED: "[watch id, code, text]",
    FrameKind.MARKS: "[mark, …]",
    FrameKind.CREDIT: "[watch id, bytes]",
    FrameKind.UNWATCH: "[watch id]",
    FrameKind.WATCHING: "[watch id, group, revision]",
    FrameKind.ADMIN: "[request id, operation, argument, …]",
    FrameKind.ADMIN_REPLY: "[request id, code, text]",
    FrameKind.TRACES: "[[request id, trace context (25 bytes)], …]",
}
"""The expected envelope of each control frame, for error messages."""
_SHOWN_CHARS_MAX: Final = 200


class NoFrame(ProtocolError):
    """The received bytes are not a frame of this protocol."""


def malformed_error(kind: int, items: Any) -> ProtocolError:
    """The error for a control frame whose envelope does not fit its kind."""
    shown = repr(items)
    if len(shown) > _SHOWN_CHARS_MAX:
        shown = f"{shown[:_SHOWN_CHARS_MAX]}…"
    return ProtocolError(f"malformed {KIND_NAMES[kind]}: {shown}; expected {ENVELOPES[kind]}")


def encode_frame(kind: int, payload: bytes, frame_bytes_max: int = CLIENT_FRAME_BYTES_MAX) -> bytes:
    """Encodes a whole frame. Raises :class:`InvariantViolation` if the payload is over the limit."""
    if len(payload) > frame_bytes_max:
        raise InvariantViolation(f"a frame of {len(payload)} bytes, over the limit of {frame_bytes_max}")
    return HEADER.pack(len(payload), kind, 0, 0) + payload


def encode_control(kind: int, items: list[Any], blob: bytes = b"") -> bytes:
    """Encodes a whole control frame with an envelope of ``items``."""
    envelope = pack(items)
    return encode_frame(kind, b"".join((U32.pack(len(envelope)), envelope, blob)))


def decode_control(payload: bytes) -> tuple[list[Any], bytes]:
    """Returns envelope and blob of a control frame. Raises :class:`ProtocolError`, also for an envelope over
    ``ENVELOPE_BYTES_MAX``."""
    if len(payload) < 4:
        raise NoFrame("a control frame is too short for the length of its envelope")
    (size,) = U32.unpack_from(payload)
    if size > ENVELOPE_BYTES_MAX:
        raise NoFrame(f"an envelope has {size} bytes; the limit is {ENVELOPE_BYTES_MAX}")
    if size > len(payload) - 4:
        raise NoFrame("an envelope is longer than its frame")
    try:
        return unpack(payload[4 : 4 + size]), payload[4 + size :]
    except ValueError as error:
        raise ProtocolError(f"an envelope cannot be decoded: {error}") from error


def encode_keepalive(number: int, session_id: bytes, leases: list[list[int]], patience_ms: int = 0) -> bytes:
    """Encodes a KEEPALIVE frame. The node may delay it by up to ``patience_ms`` (at most 255) to batch it.
    That value is sent as a blob of one byte."""
    blob = bytes((patience_ms,)) if patience_ms else b""
    return encode_control(FrameKind.KEEPALIVE, [number, session_id, leases], blob)


def split_patience(payload: bytes) -> tuple[bytes, int]:
    """Splits a KEEPALIVE's payload into the payload without its blob, and the time in ms by which the node
    may delay it. That time is 0 if there is no blob."""
    if len(payload) < 5 or u32_at(payload, 0) != len(payload) - 5:
        return payload, 0
    return payload[:-1], payload[-1]


def encode_requests(requests: Iterable[tuple[int, int, bytes]]) -> bytes:
    """Encodes an OPS frame of (request id, group, record). The client uses each request id once on a
    connection. A request is ``u32 length of the rest | u64 request id | u32 group | record``."""
    parts = []
    for request, group, record in requests:
        parts.append(request_head(request, group, record))
        parts.append(record)
    return join_requests(parts)


def request_head(request: int, group: int, record: bytes) -> bytes:
    """Returns the header that precedes ``record`` in an OPS frame."""
    return _REQUEST.pack(12 + len(record), request, group)


def join_requests(parts: list[bytes]) -> bytes:
    """Encodes an OPS frame from ``parts``, in which each request's header is followed by its record."""
    return encode_frame(FrameKind.OPS, b"".join(parts))


def decode_requests(payload: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yields request id, group and record of each request in an OPS frame. Raises :class:`ProtocolError`."""
    offset, end = 0, len(payload)
    while offset < end:
        if offset + 16 > end:
            raise ProtocolError("a request is cut short")
        size, request, group = (
            u32_at(payload, offset),
            u64_at(payload, offset + 4),
            u32_at(payload, offset + 12),
        )
        start = offset + 16
        offset += 4 + size
        if size < 12 or offset > end:
            raise ProtocolError("a request's length does not fit its frame")
        yield request, group, payload[start:offset]


def encode_answers(answers: Iterable[tuple[int, bytes]]) -> bytes:
    """Encodes an ANSWERS frame of (request id, answer). An answer is ``u32 length of the rest | u64 request
    id | answer``."""
    parts = []
    for request, answer in answers:
        parts.append(_ANSWER.pack(8 + len(answer), request))
        parts.append(answer)
    return encode_frame(FrameKind.ANSWERS, b"".join(parts), NODE_FRAME_BYTES_MAX)


class AnswerWriter:
    """Encodes answers for one connection as they come, in frames that stay within the client's limit."""

    __slots__ = ("_frames", "_parts", "_size")

    def __init__(self) -> None:
        self._frames: Final[list[bytes]] = []
        self._parts: list[bytes] = []
        self._size = 0

    def add(self, request: int, answer: bytes) -> None:
        """Appends an answer; see :func:`encode_answers`."""
        size = len(answer) + ANSWER_OVERHEAD_BYTES
        if self._size + size > SHARED_FRAME_BYTES_MAX:
            self._finish_frame()
        self._parts.append(_ANSWER.pack(8 + len(answer), request))
        self._parts.append(answer)
        self._size += size

    def frames(self) -> list[bytes]:
        """Returns the frames with all answers."""
        self._finish_frame()
        return self._frames

    def _finish_frame(self) -> None:
        if self._parts:
            self._frames.append(encode_frame(FrameKind.ANSWERS, b"".join(self._parts), NODE_FRAME_BYTES_MAX))
            self._parts, self._size = [], 0


def decode_answers(payload: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields request id and answer bytes of each answer in an ANSWERS frame. Raises
    :class:`ProtocolError`."""
    offset, end = 0, len(payload)
    while offset < end:
        if offset + 12 > end:
            raise ProtocolError("an answer is cut short")
        size, request = _ANSWER.unpack_from(payload, offset)
        start = offset + 12
        offset += 4 + size
        if size < 8 or offset > end:
            raise ProtocolError("an answer's length does not fit its frame")
        yield request, payload[start:offset]


class AnswerReader:
    """Reads an ANSWERS frame, answer by answer. It replaces :func:`decode_answers` and ``decode_answer`` on
    the client's hot path, and creates an ``Answer`` object only when asked. The answers of a batch reply are
    returned one by one, each with its own request id."""

    __slots__ = (
        "_batch_end",
        "_batch_left",
        "_offset",
        "_payload",
        "_result_offset",
        "_run_left",
        "code",
        "request",
        "revision",
    )

    def __init__(self, payload: bytes) -> None:
        self._payload: Final = payload
        self._offset = 0
        self._result_offset = 0
        self._batch_end = 0
        self._batch_left = 0
        """How many answers of the current batch reply are still to come, according to the count in its
        header."""
        self._run_left = 0
        """How many answers of the current RUN are still to come. A RUN is a compact batch reply whose answers
        are all OK, at consecutive revisions."""
        self.request = 0
        self.code = 0
        """The current answer's code; negative if the answer is too short to have a code."""
        self.revision = 0

    def next(self) -> bool:
        """Moves to the next answer. Returns False at the end. Raises :class:`ProtocolError`."""
        if self._run_left:
            self._run_left -= 1
            self.request += 1
            self.revision += 1
            return True
        payload = self._payload
        offset, end = self._offset, len(payload)
        if offset < self._batch_end:
            self.request += 1
            return self._next_part()
        if offset >= end:
            return False
        if offset + 12 > end:
            raise ProtocolError("an answer is cut short")
        size, self.request = u32_at(payload, offset), u64_at(payload, offset + 4)
        if offset + _ANSWER_PREFIX_BYTES <= end:
            self.code, self.revision = payload[offset + 12], u64_at(payload, offset + 13)
        if size < _ANSWER_PREFIX_BYTES - 4:
            self.code = -1
        self._result_offset = offset + _ANSWER_PREFIX_BYTES
        self._offset = offset = offset + 4 + size
        if size < 8 or offset > end:
            raise ProtocolError("an answer's length does not fit its frame")
        if self.code == Code.BATCH:
            self._offset, self._batch_end, self._batch_left = self._result_offset, offset, self.revision
            return self._next_part()
        if self.code == Code.BATCH_OK:
            self._begin_run()
        return True

    def _begin_run(self) -> None:
        count = self.revision
        if self._offset != self._result_offset + 8 or not 0 < count <= BATCH_COMMANDS_MAX:
            raise ProtocolError("a RUN answer has a wrong length, or counts no answers or too many")
        self.code = Code.OK
        self.revision = u64_at(self._payload, self._result_offset)
        if self.revision + count > 1 << 64:
            raise ProtocolError("a RUN answer goes beyond the last revision")
        self._run_left = count - 1
        self._result_offset = self._batch_end = self._offset

    @property
    def is_part(self) -> bool:
        """Whether this answer is part of a batch reply."""
        return self._offset <= self._batch_end

    def _next_part(self) -> bool:
        offset, end = self._offset, self._batch_end
        if offset + _PART_BYTES > end:
            raise ProtocolError("an answer of a batch is cut short")
        payload = self._payload
        size, self.code, self.revision = (
            u32_at(payload, offset),
            payload[offset + 4],
            u64_at(payload, offset + 5),
        )
        self._result_offset = offset + _PART_BYTES
        self._offset = offset = offset + 4 + size
        if size < _PART_BYTES - 4 or offset > end or self.code == Code.BATCH or self.code == Code.BATCH_OK:
            raise ProtocolError("an answer of a batch has a wrong length, or is a batch itself")
        self._batch_left -= 1
        if (offset == end) is not (self._batch_left == 0):
            raise ProtocolError("a batch has more or fewer answers than it says")
        return True

    def answer(self) -> Answer:
        """Returns the current answer, which must have a code."""
        # The named tuple's own constructor runs in the interpreter and would take most of the time.
        result = self._payload[self._result_offset : self._offset]
        return _new_answer(Answer, (self.code, self.revision, result))


class Splitter:
    """Splits a stream of bytes into frames. Keeps at most one unfinished frame, within its size limit."""

    __slots__ = ("_buffer", "_chunk", "_missing_bytes", "_offset", "frame_bytes_max")

    def __init__(self, frame_bytes_max: int = CLIENT_FRAME_BYTES_MAX) -> None:
        self.frame_bytes_max = frame_bytes_max
        """The largest payload accepted. May change between two frames."""
        self._chunk = b""
        self._offset = 0
        self._buffer = bytearray()
        self._missing_bytes = 0

    @property
    def buffered_bytes(self) -> int:
        """Received bytes that were not returned as frames yet."""
        return len(self._buffer) + len(self._chunk) - self._offset

    def push(self, data: bytes) -> None:
        """Adds received bytes. Call :meth:`pop` until it returns None before pushing again. Raises like
        :meth:`pop`."""
        buffer = self._buffer
        if self._offset < len(self._chunk):
            # The caller did not pop all frames of the previous chunk, so put the rest in front of the new
            # data.
            data = self._chunk[self._offset :] + data
        if buffer:
            # Add only what the unfinished frame lacks, so that the rest is copied once.
            while self._missing_bytes and data:
                buffer += data[: self._missing_bytes]
                data = data[self._missing_bytes :]
                self._missing_bytes = self._count_missing(buffer)
        self._chunk = data
        self._offset = 0

    def pop(self) -> tuple[int, bytes] | None:
        """Returns kind and payload of the next whole frame, or None. Raises :class:`ProtocolError` as soon as
        a header is invalid or announces a payload over the limit; the stream cannot be used after that."""
        buffer = self._buffer
        if buffer:
            if self._missing_bytes:
                return None
            kind, payload = buffer[4], bytes(memoryview(buffer)[HEADER_BYTES:])
            self._buffer = bytearray()
            return kind, payload
        chunk, offset = self._chunk, self._offset
        start = offset + HEADER_BYTES
        if start <= len(chunk):
            size, kind = self._parse_header(chunk, offset)
            end = start + size
            if end <= len(chunk):
                self._offset = end
                return kind, chunk[start:end]
        if offset < len(chunk):
            buffer += memoryview(chunk)[offset:]
            self._missing_bytes = self._count_missing(buffer)
        self._chunk, self._offset = b"", 0
        return None

    def _count_missing(self, buffer: bytearray) -> int:
        """Returns how many bytes are missing from the unfinished frame in ``buffer``, or from its header if
        that is still incomplete."""
        if len(buffer) < HEADER_BYTES:
            return HEADER_BYTES - len(buffer)
        return self._parse_header(bytes(buffer[:HEADER_BYTES]), 0)[0] + HEADER_BYTES - len(buffer)

    def _parse_header(self, data: bytes, offset: int) -> tuple[int, int]:
        size = u32_at(data, offset)
        if size > self.frame_bytes_max:
            raise NoFrame(f"a frame has {size} bytes; the limit is {self.frame_bytes_max} here")
        if data[offset + 5] or u16_at(data, offset + 6):
            raise NoFrame("a frame header has reserved bits set")
        return size, data[offset + 4]
