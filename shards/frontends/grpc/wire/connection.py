"""The server's end of an HTTP/2 connection (RFC 9113) that carries gRPC.

The connection does no I/O. :meth:`Http2Connection.receive` turns received bytes into events, and
:meth:`Http2Connection.take` returns the bytes to send. Every resource that a client can use has a limit:

- messages of up to ``MESSAGE_BYTES_MAX``. Messages larger than a stream's window take turns, with
  ``LARGE_BYTES_MAX`` in total at a time. All unanswered messages together may have ``HELD_BYTES_MAX``;
- compressed messages count with their inflated size, and inflating stops at the limit;
- overhead frames, which cause work without making a request (such as cancellations), are rate-limited.

Answers are never refused for their size. The connection's owner (a ``Link``) limits their memory instead: it
runs only a few calls with large answers at a time, and makes streams wait for the client.
"""

from __future__ import annotations

import math
import struct
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Final

from quorate.shards.frontends.grpc.wire.compression import GZIP, RATIO_MAX, Damaged, inflate
from quorate.shards.frontends.grpc.wire.headers import (
    BEGIN,
    LIST_BYTES_MAX,
    SUCCESS,
    BadHeaders,
    Decoder,
    Encoder,
    Field,
    TooManyHeaders,
    encode_literal,
)
from quorate.shards.frontends.grpc.wire.requests import Malformed, Request
from quorate.shards.frontends.grpc.wire.status import Status

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The bytes that every HTTP/2 client sends first."""

# Kinds of frames.
DATA: Final = 0
HEADERS: Final = 1
PRIORITY: Final = 2
RST_STREAM: Final = 3
SETTINGS: Final = 4
PUSH_PROMISE: Final = 5
PING: Final = 6
GOAWAY: Final = 7
WINDOW_UPDATE: Final = 8
CONTINUATION: Final = 9

# Their flags.
END_STREAM: Final = 1
ACK: Final = 1
END_HEADERS: Final = 4
PADDED: Final = 8
HAS_PRIORITY: Final = 32

# Reasons to end a stream or the connection.
NO_ERROR: Final = 0
PROTOCOL_ERROR: Final = 1
FLOW_CONTROL_ERROR: Final = 3
STREAM_CLOSED: Final = 5
FRAME_SIZE_ERROR: Final = 6
REFUSED_STREAM: Final = 7
CANCEL: Final = 8
COMPRESSION_ERROR: Final = 9
ENHANCE_YOUR_CALM: Final = 11

# Settings.
HEADER_TABLE_SIZE: Final = 1
ENABLE_PUSH: Final = 2
MAX_CONCURRENT_STREAMS: Final = 3
INITIAL_WINDOW_SIZE: Final = 4
MAX_FRAME_SIZE: Final = 5
MAX_HEADER_LIST_SIZE: Final = 6

HEAD_BYTES: Final = 9
"""The size of a frame's header."""
PREFIX_BYTES: Final = 5
"""The size of a message's prefix."""
FRAME_BYTES_MAX: Final = 16 * 1024
"""The maximum payload of a frame, in either direction."""
MESSAGE_BYTES_MAX: Final = 2 << 20
"""The maximum size of a message from a client."""
BODY_BYTES_MAX: Final = 3 << 20
"""The maximum number of buffered body bytes of a non-gRPC request. It exceeds ``MESSAGE_BYTES_MAX`` because a
message is a third longer as JSON."""
BLOCK_BYTES_MAX: Final = 32 * 1024
"""The largest header block."""
STREAMS_MAX: Final = 10_000
"""The default limit on the number of calls that a client may have in progress."""
STREAM_WINDOW_BYTES: Final = 65535
"""The initial receive window of a stream, which is the protocol's default. A client may send this many bytes
for a call before the service has consumed any of them."""
WINDOW_BYTES: Final = 1 << 20
"""The connection's receive window: the bytes that may be in flight to this server, over all calls."""
WINDOW_BYTES_MAX: Final = (1 << 31) - 1
LARGE_BYTES_MAX: Final = 32 << 20
"""The limit on the total extra window that a client is granted for large messages, which exceed a stream's
normal window. At this limit, further large messages wait."""
HELD_BYTES_MAX: Final = 128 << 20
"""The limit on the buffered request bytes of all calls in progress. Above it, further messages are refused.
Small messages are exempt, and so are large messages that were already granted window."""
SMALL_BYTES: Final = 4096
"""Messages up to this size are accepted no matter how much the connection already buffers."""
INFLATED_MESSAGES: Final = HELD_BYTES_MAX // MESSAGE_BYTES_MAX
"""Limits the decompression work of one call of :meth:`Http2Connection.receive`, as a multiple of the maximum
message size. ``HELD_BYTES_MAX`` alone would not limit this work, because a call that is cancelled at once
frees its buffer."""
UNSENT_BYTES_MAX: Final = 16 << 20
"""If more than this many bytes are waiting to be sent, the answers of reads are dropped, and the reads are
repeated later."""
CONGESTED_BYTES: Final = 128 << 20
CONGESTED_CALLS: Final = 64
"""A connection is congested if it has more than ``CONGESTED_BYTES`` unsent bytes, and more than
``CONGESTED_CALLS`` calls with unsent data. Its streams should then stop sending. A few calls alone never
cause congestion."""
TOO_MANY_REQUESTS: Final = "too many requests"
READY_BYTES: Final = 256 * 1024
"""The approximate maximum number of bytes that one :meth:`Http2Connection.take` returns."""
PING_S: Final = 5.0
"""The minimum number of seconds between two pings from a client that makes no calls, as in etcd."""
PING_STRIKES_MAX: Final = 2
"""The number of pings that may arrive less than ``PING_S`` apart before the connection is closed."""
OVERHEAD_FRAMES_MAX: Final = 20_000
"""The burst limit on overhead frames: frames that cause work without making a request, such as
cancellations."""
OVERHEAD_FRAMES_PER_S: Final = 2000
"""The sustained rate limit on frames that cause work without making a request."""
_CACHED_REQUESTS_MAX: Final = 256
"""The maximum number of parsed header blocks that a connection caches."""
_CACHED_BLOCK_BYTES_MAX: Final = 256

_FRAME: Final = struct.Struct(">HBBBI")
"""The frame header: length (as 16 and 8 bits), type, flags and stream id."""
_PREFIX: Final = struct.Struct(">BI")
"""The prefix of a gRPC message: whether it is compressed, and its length."""
_FRAME_PREFIX: Final = struct.Struct(">HBBBIBI")
"""A frame header followed by a gRPC message prefix, for a frame that carries one whole message."""


def encode_refusal(text: str) -> bytes:
    """Returns the frames that turn an HTTP/2 client away: empty SETTINGS, then a GOAWAY with ``text``."""
    return encode_frame(SETTINGS, 0, 0, b"") + encode_frame(
        GOAWAY, 0, 0, struct.pack(">II", 0, NO_ERROR) + text.encode()
    )


def too_large_text(size: int, size_max: int) -> str:
    """gRPC's standard text for a message that is too large. Clients compare it."""
    return f"grpc: received message larger than max ({size} vs. {size_max})"


def encode_frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """Encodes a frame."""
    length = len(payload)
    return _FRAME.pack(length >> 8, length & 0xFF, kind, flags, stream) + payload


_LENGTHS: Final[dict[int, int]] = {PRIORITY: 5, RST_STREAM: 4, PING: 8, WINDOW_UPDATE: 4}
_BEGIN_HEAD: Final = encode_frame(HEADERS, END_HEADERS, 0, BEGIN)[:5]
_SUCCESS_HEAD: Final = encode_frame(HEADERS, END_HEADERS | END_STREAM, 0, SUCCESS)[:5]
"""The precomputed frame headers, without the stream id, for the usual response headers and success
trailers."""


def _encode_server_preface(streams_max: int) -> bytes:
    limits = struct.pack(">HIHI", MAX_CONCURRENT_STREAMS, streams_max, MAX_HEADER_LIST_SIZE, LIST_BYTES_MAX)
    room = (WINDOW_BYTES - STREAM_WINDOW_BYTES).to_bytes(4, "big")
    return encode_frame(SETTINGS, 0, 0, limits) + encode_frame(WINDOW_UPDATE, 0, 0, room)


class NotHttp2(Exception):
    """Raised when the client does not speak HTTP/2. Nothing has been sent to it."""

    def __init__(self, data: bytes) -> None:
        super().__init__("this is no client of HTTP/2")
        self.data: Final = data
        """The bytes that the client has sent so far."""


class Broken(Exception):
    """Raised when the connection must be closed. :meth:`Http2Connection.take` still returns the GOAWAY frame
    that tells the client why."""


class Call:
    """The state of one request in progress, which is one HTTP/2 stream."""

    __slots__ = (
        "cancel",
        "credit",
        "failure",
        "has_begun",
        "has_ended",
        "held",
        "is_answered",
        "is_over",
        "is_socket",
        "large_bytes",
        "leave",
        "missing",
        "offset",
        "on_drained",
        "partial",
        "path",
        "read",
        "received",
        "request",
        "status",
        "stream",
        "take",
        "trailers",
        "unsent",
        "unsent_bytes",
        "window_used",
    )

    def __init__(self, stream: int, request: Request) -> None:
        self.stream: Final = stream
        self.request: Final = request
        self.path: Final = request.path
        """The method that is called."""
        self.is_over = False
        """Whether the call has been answered in full, or cancelled by the client. After that, nothing more is
        sent for it."""
        # State of the incoming direction.
        self.has_ended = False
        """Whether the client has finished sending its request."""
        self.credit = STREAM_WINDOW_BYTES
        """The stream's receive window: how many more bytes the client may send."""
        self.held = 0
        """The received bytes that the service has not consumed yet. Compressed messages count with their
        inflated size."""
        self.partial: bytearray | None = None
        """The beginning of a message that is not complete."""
        self.missing = 0
        """The number of bytes still missing from the incomplete message."""
        self.received = 0
        """The number of body bytes received. Counted only if the client has sent a content length."""
        self.large_bytes = 0
        """The part of the connection's ``LARGE_BYTES_MAX`` that is granted to this call."""
        self.is_socket = False
        """Whether the call is a WebSocket, whose request body never ends."""
        # State of the outgoing direction.
        self.has_begun = False
        self.window_used = 0
        """How much of the client's window for the stream is used up."""
        self.unsent: deque[bytes] = deque()
        """The data that is waiting for room in the client's flow-control windows."""
        self.offset = 0
        """The number of bytes of ``unsent[0]`` that have already been sent."""
        self.unsent_bytes = 0
        self.status = -1
        """The gRPC status with which the call will end once all its data is sent. It is -1 while the method
        may still send more."""
        self.failure = ""
        self.trailers: list[Field] | None = None
        # Attributes that the connection's owner sets.
        self.is_answered = False
        """Whether a method has started to handle the call."""
        self.take: Callable[[bytes | None, bool], object] | None = None
        """The callback for the call's later messages. Its arguments are the message, and whether that is the
        last message."""
        self.cancel: Callable[[], object] | None = None
        """The callback that stops the call's work if the client cancels the call."""
        self.leave: Callable[[], object] | None = None
        """The callback to run when the node stops, for a call that would not end by itself. It tells the
        client to continue at another node."""
        self.read: bytes | None = None
        """The request of a read-only call, kept so that the read can be repeated if its answer is dropped;
        otherwise None."""
        self.on_drained: Callable[[], object] | None = None
        """The callback to run when the call has no more data waiting for the client's flow-control
        windows."""


Event = tuple[Call, "bytes | None", bool]
"""An event from the parser: (call, next message or None, whether the client has finished sending). The event
(call, None, False) means that the call was cancelled or has failed. For a non-gRPC request, the messages are
the pieces of its body."""


class Http2Connection:
    """The server's end of one connection."""

    __slots__ = (
        "_block",
        "_blocked_calls",
        "_budget_refilled_s",
        "_cache_version",
        "_calls",
        "_credit",
        "_decoder",
        "_deferred",
        "_encoder",
        "_goaway_stream",
        "_has_sent_since_ping",
        "_has_settings",
        "_held_bytes",
        "_in",
        "_inflated",
        "_large_bytes",
        "_last_stream",
        "_now",
        "_out",
        "_overhead_budget",
        "_overloaded",
        "_pinged_s",
        "_pings_sent",
        "_queued_large",
        "_ready_bytes",
        "_requests",
        "_sending_calls",
        "_stream_window",
        "_streams_max",
        "_strikes",
        "_unsent_bytes",
        "_window",
        "inflated_bytes_max",
        "is_greeted",
        "needing_leader",
        "ping_callbacks",
        "postponed",
    )

    def __init__(self, overloaded: str = TOO_MANY_REQUESTS, streams_max: int = STREAMS_MAX) -> None:
        """``overloaded`` is the error text for calls that are refused because the connection exceeds
        ``HELD_BYTES_MAX``."""
        self._overloaded: Final = overloaded
        self._streams_max: Final = streams_max
        self._in = b""
        """The received bytes of an incomplete frame."""
        self.is_greeted = False
        """Whether the client has shown that it speaks HTTP/2."""
        self._has_settings = False
        """Whether the client's first frame, which must be SETTINGS, has arrived."""
        self._calls: Final[dict[int, Call]] = {}
        self._last_stream = 0
        """The last stream that the client has opened."""
        self._goaway_stream = -1
        """After a GOAWAY, the last stream that is still served; -1 while new calls are accepted."""
        self._block: tuple[int, int, bytes] | None = None
        """An incomplete header block: its stream, the flags of its first frame, and its bytes so far."""
        self._decoder: Final = Decoder()
        self._requests: Final[dict[bytes, Request]] = {}
        """A cache of parsed header blocks, since most calls of a client have identical headers."""
        self._cache_version = 0
        """The value of the decoder's ``changes`` for which the cache ``_requests`` is valid."""
        self._credit = WINDOW_BYTES
        """Bytes that the client may send for all calls."""
        self._held_bytes = 0
        """The received bytes that are buffered for calls in progress."""
        self._large_bytes = 0
        """The total window granted for messages that are larger than a stream's window."""
        self._queued_large: Final[OrderedDict[int, Call]] = OrderedDict()
        """The calls whose large message has not been granted window yet. They wait until fewer large messages
        are in progress."""
        self.inflated_bytes_max = MESSAGE_BYTES_MAX
        """The maximum size to which a compressed message is inflated. The connection's owner may lower it for
        an unauthenticated client. A call with a larger message is then paused, and its ``held`` is set above
        this limit. The owner either fails that call, or restores the limit and calls :meth:`resume`. The call
        is not failed at once, because even a valid user's first call arrives before the user is
        authenticated."""
        self._deferred: Final[dict[Call, int]] = {}
        """The calls that are paused until the lowered limit ``inflated_bytes_max`` is restored. Each value is
        the number of bytes that were provisionally added to the call's ``held``."""
        self._inflated = 0
        """The number of bytes that the current call of :meth:`receive` has inflated."""
        self._now = 0.0
        self._pinged_s = -math.inf
        self._pings_sent = 0
        self.ping_callbacks: Final[dict[bytes, Callable[[], None]]] = {}
        """What to call when the client answers a ping, by the ping's payload."""
        self._strikes = 0
        self._has_sent_since_ping = False
        """Whether something was sent for a call since the last ping."""
        self._overhead_budget = OVERHEAD_FRAMES_MAX
        """How many more overhead frames, which cause work without making a request, the client may send."""
        self._budget_refilled_s = 0.0
        """When ``_overhead_budget`` was last refilled."""
        self._encoder: Final = Encoder()
        self._out: Final[list[bytes]] = []
        """Frames that can be sent."""
        self._ready_bytes = 0
        """The total size of the frames in ``_out``."""
        self._unsent_bytes = 0
        """The number of bytes that are waiting for room in the client's flow-control windows."""
        self._window = STREAM_WINDOW_BYTES
        """The connection's send window: how many bytes may still be sent over all calls."""
        self._stream_window = STREAM_WINDOW_BYTES
        """The initial send window of each stream, as set by the client."""
        self._sending_calls: Final[OrderedDict[int, Call]] = OrderedDict()
        """Calls with something to send, which take turns."""
        self._blocked_calls: Final[dict[int, Call]] = {}
        """The calls that cannot send because their stream's window is used up."""
        self.needing_leader: Final[list[Call]] = []
        """New gRPC calls with the metadata ``hasleader``. The connection's owner handles them and clears the
        list."""
        self.postponed: Final[list[Call]] = []
        """The reads whose answers were dropped for lack of room. The connection's owner repeats them and
        clears the list."""

    @property
    def calls(self) -> int:
        """The number of calls in progress."""
        return len(self._calls)

    @property
    def queued_bytes(self) -> int:
        """The number of outgoing bytes that :meth:`take` has not returned yet."""
        return self._ready_bytes + self._unsent_bytes

    @property
    def unparsed_bytes(self) -> int:
        """The number of received bytes that belong to an incomplete frame or header block."""
        return len(self._in) + (0 if self._block is None else len(self._block[2]))

    def restrict(self, inflated_bytes_max: int) -> None:
        """Lowers the limit on inflated message size, and clears the header cache, for a client that is
        unauthenticated from now on."""
        self.inflated_bytes_max = inflated_bytes_max
        self._requests.clear()

    @property
    def congested_bytes(self) -> int:
        """The number of unsent bytes if the connection is congested, and otherwise 0. It is congested if many
        calls together have too much unsent data."""
        if (
            self._unsent_bytes > CONGESTED_BYTES
            and len(self._sending_calls) + len(self._blocked_calls) > CONGESTED_CALLS
        ):
            return self._unsent_bytes
        return 0

    @property
    def ready_bytes(self) -> int:
        """The number of outgoing bytes that are ready to send, and not waiting for a flow-control window."""
        return self._ready_bytes

    # --- What comes in --------------------------------------------------------------------------------------

    def receive(self, data: bytes, now: float) -> list[Event]:
        """Parses bytes that were received at the time ``now``, in seconds, and returns the resulting events.
        Raises :class:`Broken` and :class:`NotHttp2`."""
        events: list[Event] = []
        self._now = now
        self._inflated = 0
        if self._in:
            data = self._in + data
        offset, end = 0, len(data)
        if not self.is_greeted:
            if not PREFACE.startswith(data[: len(PREFACE)]):
                raise NotHttp2(data)
            if end < len(PREFACE):
                self._in = data
                return events
            self.is_greeted, offset = True, len(PREFACE)
            self._budget_refilled_s = now
            self._put(_encode_server_preface(self._streams_max))
        while offset + HEAD_BYTES <= end:
            length = data[offset] << 16 | data[offset + 1] << 8 | data[offset + 2]
            if length > FRAME_BYTES_MAX:
                raise self._fail_connection(FRAME_SIZE_ERROR, "a frame is too large")
            if not self._has_settings:
                if data[offset + 3] != SETTINGS or data[offset + 4] & ACK:
                    raise self._fail_connection(PROTOCOL_ERROR, "the first frame must be SETTINGS")
                self._has_settings = True
            frame_end = offset + HEAD_BYTES + length
            if frame_end > end:
                break
            stream = (
                (data[offset + 5] & 0x7F) << 24
                | data[offset + 6] << 16
                | data[offset + 7] << 8
                | data[offset + 8]
            )
            self._on_frame(
                data[offset + 3], data[offset + 4], stream, data[offset + HEAD_BYTES : frame_end], events
            )
            offset = frame_end
        self._in = data[offset:] if offset < end else b""
        return events

    def resume(self) -> list[Event]:
        """Continues the calls that were paused because ``inflated_bytes_max`` was lowered. Does nothing
        unless that limit has been restored. Raises :class:`Broken`."""
        events: list[Event] = []
        if self._deferred and self.inflated_bytes_max >= MESSAGE_BYTES_MAX:
            self._inflated = 0
            for call in list(self._deferred):
                self._add_held_bytes(call, -self._deferred.pop(call))
                if call.status < 0:
                    self._extract_messages(call, b"", events)
        return events

    def _put(self, data: bytes) -> None:
        """Queues an encoded frame for sending."""
        self._out.append(data)
        self._ready_bytes += len(data)

    def _fail_connection(self, code: int, text: str) -> Broken:
        """Queues a GOAWAY that tells the client why the connection ends, and returns the exception to raise.
        No DATA frames are sent after the GOAWAY."""
        self._sending_calls.clear()
        self._blocked_calls.clear()
        last = self._last_stream if self._goaway_stream < 0 else self._goaway_stream
        self._put(encode_frame(GOAWAY, 0, 0, struct.pack(">II", last, code) + text.encode()))
        return Broken(text)

    def _on_frame(self, kind: int, flags: int, stream: int, payload: bytes, events: list[Event]) -> None:
        if self._block is not None and kind != CONTINUATION:
            raise self._fail_connection(PROTOCOL_ERROR, "a header block was not finished")
        if kind == DATA:
            self._on_data(flags, stream, payload, events)
        elif kind == HEADERS:
            if flags & (PADDED | HAS_PRIORITY):
                payload = self._strip_padding(flags, payload)
            if flags & END_HEADERS:
                self._on_headers(stream, flags, payload, events)
            else:
                self._block = stream, flags, payload
        elif kind == WINDOW_UPDATE:
            self._check_frame(kind, stream, len(payload))
            self._on_window_update(stream, int.from_bytes(payload, "big") & WINDOW_BYTES_MAX, events)
        else:
            self._on_other_frame(kind, flags, stream, payload, events)

    def _on_other_frame(
        self, kind: int, flags: int, stream: int, payload: bytes, events: list[Event]
    ) -> None:
        self._check_frame(kind, stream, len(payload))
        if kind == CONTINUATION:
            self._on_continuation(flags, stream, payload, events)
        elif kind == PING:
            if not flags & ACK:
                self._on_ping(payload)
            elif (on_answer := self.ping_callbacks.pop(payload, None)) is not None:
                on_answer()
        elif kind == SETTINGS:
            if not flags & ACK:
                self._on_settings(payload)
            elif payload:
                raise self._fail_connection(FRAME_SIZE_ERROR, "an acknowledgement has settings")
        elif kind == PUSH_PROMISE:
            raise self._fail_connection(PROTOCOL_ERROR, "a client cannot push")
        elif kind != GOAWAY:  # A client that leaves closes the connection itself.
            self._charge_overhead(1)
            call = self._calls.get(stream) if kind == RST_STREAM else None
            if call is not None:
                self._finish(call)
                events.append((call, None, False))

    def _check_frame(self, kind: int, stream: int, length: int) -> None:
        """Raises :class:`Broken` if a frame has a wrong length or stream."""
        if length != _LENGTHS.get(kind, length):
            raise self._fail_connection(FRAME_SIZE_ERROR, "a frame has a wrong length")
        if kind in (SETTINGS, PING, GOAWAY):
            if stream:
                raise self._fail_connection(PROTOCOL_ERROR, "a frame of the connection names a stream")
        elif kind in (RST_STREAM, PRIORITY):
            if not stream or (kind == RST_STREAM and stream > self._last_stream):
                raise self._fail_connection(PROTOCOL_ERROR, "a frame names no stream")
        elif kind == WINDOW_UPDATE and stream > self._last_stream:
            raise self._fail_connection(PROTOCOL_ERROR, "a frame names a stream that was not opened")

    def _charge_overhead(self, frames: int) -> None:
        """Charges the rate limit for frames that cause work without making a request. Raises :class:`Broken`
        if the client exceeds it."""
        self._overhead_budget -= frames
        if self._overhead_budget < 0:
            earned = int(
                min((self._now - self._budget_refilled_s) * OVERHEAD_FRAMES_PER_S, OVERHEAD_FRAMES_MAX)
            )
            self._overhead_budget = min(self._overhead_budget + earned, OVERHEAD_FRAMES_MAX)
            self._budget_refilled_s = self._now
            if self._overhead_budget < 0:
                raise self._fail_connection(
                    ENHANCE_YOUR_CALM, "too many calls were cancelled, or other frames sent"
                )

    def ping(self, on_answer: Callable[[], None]) -> bytes:
        """Queues a ping, and calls ``on_answer`` when the client answers it. Returns the ping's key in
        ``ping_callbacks``."""
        self._pings_sent += 1
        payload = self._pings_sent.to_bytes(8, "big")
        self.ping_callbacks[payload] = on_answer
        self._put(encode_frame(PING, 0, 0, payload))
        return payload

    def _on_ping(self, payload: bytes) -> None:
        """Answers a ping. Frequent pings are only tolerated while calls are being answered; otherwise this
        raises :class:`Broken`."""
        self._put(encode_frame(PING, ACK, 0, payload))
        if self._has_sent_since_ping:
            self._has_sent_since_ping = False
            self._strikes = 0
        elif self._now - self._pinged_s < PING_S:
            self._strikes += 1
            if self._strikes > PING_STRIKES_MAX:
                raise self._fail_connection(ENHANCE_YOUR_CALM, "too_many_pings")  # Clients know this text.
        self._pinged_s = self._now

    def _on_settings(self, payload: bytes) -> None:
        if len(payload) % 6:
            raise self._fail_connection(FRAME_SIZE_ERROR, "settings have a wrong length")
        self._charge_overhead(1 + len(self._blocked_calls))
        for offset in range(0, len(payload), 6):
            name = int.from_bytes(payload[offset : offset + 2], "big")
            value = int.from_bytes(payload[offset + 2 : offset + 6], "big")
            if name == HEADER_TABLE_SIZE:
                self._encoder.limit_table(value)
            elif name == INITIAL_WINDOW_SIZE:
                if value > WINDOW_BYTES_MAX:
                    raise self._fail_connection(FLOW_CONTROL_ERROR, "a window is too large")
                self._stream_window = value
            elif (name == ENABLE_PUSH and value > 1) or (
                name == MAX_FRAME_SIZE and not FRAME_BYTES_MAX <= value < 1 << 24
            ):
                raise self._fail_connection(PROTOCOL_ERROR, "a setting has a wrong value")
        self._put(encode_frame(SETTINGS, ACK, 0, b""))
        self._sending_calls.update(self._blocked_calls)
        self._blocked_calls.clear()

    def _on_window_update(self, stream: int, increment: int, events: list[Event]) -> None:
        if not stream:
            self._window += increment
            if not increment or self._window > WINDOW_BYTES_MAX:
                code = FLOW_CONTROL_ERROR if increment else PROTOCOL_ERROR
                raise self._fail_connection(code, "a window is changed to a wrong size")
            return
        call = self._calls.get(stream)
        if call is None:
            return
        call.window_used -= increment
        if not increment or self._stream_window - call.window_used > WINDOW_BYTES_MAX:
            self._drop(call, FLOW_CONTROL_ERROR if increment else PROTOCOL_ERROR, events)
        elif self._blocked_calls and self._blocked_calls.pop(stream, None) is not None:
            self._sending_calls[stream] = call

    # --- Headers ---

    def _strip_padding(self, flags: int, payload: bytes) -> bytes:
        begin, end = 0, len(payload)
        if flags & PADDED:
            if not payload:
                raise self._fail_connection(FRAME_SIZE_ERROR, "the length of the padding is missing")
            begin, end = 1, end - payload[0]
        if flags & HAS_PRIORITY:
            begin += 5
        if begin > end:
            raise self._fail_connection(PROTOCOL_ERROR, "a frame has too much padding")
        return payload[begin:end]

    def _on_continuation(self, flags: int, stream: int, payload: bytes, events: list[Event]) -> None:
        if self._block is None or self._block[0] != stream:
            raise self._fail_connection(PROTOCOL_ERROR, "a continuation continues nothing")
        _, first_flags, block = self._block
        self._charge_overhead(1)
        block += payload
        if len(block) > BLOCK_BYTES_MAX or not (payload or flags & END_HEADERS):
            raise self._fail_connection(ENHANCE_YOUR_CALM, "a header block is too large")
        if flags & END_HEADERS:
            self._block = None
            self._on_headers(stream, first_flags, block, events)
        else:
            self._block = stream, first_flags, block

    def _on_headers(self, stream: int, flags: int, block: bytes, events: list[Event]) -> None:
        call = self._calls.get(stream)
        if call is not None:
            try:
                self._on_trailers(call, flags, self._decode(block), events)
            except Malformed:
                self._drop(call, PROTOCOL_ERROR, events)
            return
        if not stream & 1 or stream <= self._last_stream:
            if stream & 1 and flags & END_STREAM and self._are_trailers(block):
                self._charge_overhead(1)  # Late trailers are ignored, like late data.
                return
            code = STREAM_CLOSED if stream == self._last_stream else PROTOCOL_ERROR
            raise self._fail_connection(code, "a stream cannot be used again")
        self._last_stream = stream
        request = self._requests.get(block) if self._cache_version == self._decoder.changes else None
        if request is None:
            try:
                request = self._read_request(block)
            except Malformed:
                self._charge_overhead(1)
                self._reset(stream, PROTOCOL_ERROR)
                return
        if len(self._calls) >= self._streams_max or self._goaway_stream >= 0:
            self._charge_overhead(1)
            self._reset(stream, REFUSED_STREAM)  # This tells the client that it can safely retry.
            return
        call = Call(stream, request)
        self._calls[stream] = call
        if flags & END_STREAM:
            call.has_ended = True
            if request.body_bytes > 0:
                self._drop(call, PROTOCOL_ERROR, events)
            else:
                events.append((call, None if request.is_grpc else b"", True))
        elif request.needs_leader and request.is_grpc:
            self.needing_leader.append(call)

    def _decode(self, block: bytes) -> list[Field]:
        """Decodes a header block. Raises :class:`Malformed` if only this request is at fault, and
        :class:`Broken` if the connection cannot continue."""
        try:
            return self._decoder.decode(block)
        # Not named ``error``, because mypyc allows only one type per variable.
        except TooManyHeaders as many:
            raise Malformed(str(many)) from None
        except BadHeaders as error:
            raise self._fail_connection(COMPRESSION_ERROR, str(error)) from None

    def _are_trailers(self, block: bytes) -> bool:
        """Whether a header block for a closed stream is only trailers. The block is decoded in any case,
        since it may change the HPACK table."""
        try:
            return not any(name[:1] == b":" for name, _ in self._decode(block))
        except Malformed:
            return False

    def _read_request(self, block: bytes) -> Request:
        """Decodes the headers of a request. Raises :class:`Malformed`."""
        changes = self._decoder.changes
        request = Request(self._decode(block))
        # A short block can decode to a long header list, so do not cache the headers of an unauthenticated
        # client.
        may_cache = len(block) <= _CACHED_BLOCK_BYTES_MAX and self.inflated_bytes_max >= MESSAGE_BYTES_MAX
        if may_cache and changes == self._decoder.changes:
            if self._cache_version != changes or len(self._requests) >= _CACHED_REQUESTS_MAX:
                self._requests.clear()
                self._cache_version = changes
            self._requests[block] = request
        return request

    def _on_trailers(self, call: Call, flags: int, headers: list[Field], events: list[Event]) -> None:
        """Handles headers that follow a request's messages. gRPC clients do not send them."""
        if call.has_ended:
            raise self._fail_connection(STREAM_CLOSED, "a call goes on behind its end")
        if not flags & END_STREAM or any(name[:1] == b":" for name, _ in headers):
            self._drop(call, PROTOCOL_ERROR, events)
            return
        call.has_ended = True
        self._extract_messages(call, b"", events)

    # --- Messages ---

    def _on_data(self, flags: int, stream: int, payload: bytes, events: list[Event]) -> None:
        size = len(payload)
        self._credit -= size
        if self._credit < WINDOW_BYTES // 2:
            if self._credit < 0:
                raise self._fail_connection(FLOW_CONTROL_ERROR, "the client has sent more than it may")
            self._send_window_update(0, WINDOW_BYTES - self._credit)
            self._credit = WINDOW_BYTES
        call = self._calls.get(stream)
        if call is None:
            if not stream & 1 or stream > self._last_stream:
                raise self._fail_connection(PROTOCOL_ERROR, "data has no call")
            # The call ended before the client had sent all its data. Discard the rest without another reset,
            # as RFC 9113, 5.1, says. nginx would treat a second reset as a failure of the successful call.
            self._charge_overhead(1)
            return
        call.credit -= size
        if call.has_ended or call.credit < 0:
            self._drop(call, STREAM_CLOSED if call.has_ended else FLOW_CONTROL_ERROR, events)
            return
        if flags & PADDED:
            payload = self._strip_padding(PADDED, payload)
            size = len(payload)
        call.has_ended = bool(flags & END_STREAM)
        if not (size or call.has_ended):
            self._charge_overhead(1)
        if call.status >= 0:
            return  # The call has failed, and is kept only to send its last messages.
        call.held += size
        self._held_bytes += size
        if self._held_bytes > HELD_BYTES_MAX and call.held > SMALL_BYTES and not call.large_bytes:
            if call.request.is_grpc:
                self._refuse(call, Status.RESOURCE_EXHAUSTED, self._overloaded, events)
            else:
                self._drop(call, ENHANCE_YOUR_CALM, events)
        elif (
            call.partial is None
            and size >= PREFIX_BYTES
            and not payload[0]
            and call.request.body_bytes < 0
            and int.from_bytes(payload[1:5], "big") == size - PREFIX_BYTES
            and call.request.is_grpc
        ):
            events.append((call, payload[PREFIX_BYTES:], call.has_ended))  # Usual case: one message a frame.
        else:
            self._extract_messages(call, payload, events)

    def _extract_messages(self, call: Call, payload: bytes, events: list[Event]) -> None:
        """Appends ``payload`` to the call's buffered data, and adds an event for each message that is now
        complete."""
        request = call.request
        if request.body_bytes >= 0:
            call.received += len(payload)
            rest = request.body_bytes - call.received
            if rest < 0 or (rest and call.has_ended):
                self._drop(call, PROTOCOL_ERROR, events)
                return
        if not request.is_grpc:
            events.append((call, payload, call.has_ended))
            self._grant_body_window(call)
            return
        if call.partial is None:
            call.partial = bytearray()
        partial = call.partial
        partial += payload
        if self._deferred and call in self._deferred:
            return
        offset, size = 0, len(partial)
        while size - offset >= PREFIX_BYTES:
            length = int.from_bytes(partial[offset + 1 : offset + PREFIX_BYTES], "big")
            compression_flag = partial[offset]
            if compression_flag and (compression_flag != 1 or request.encoding != GZIP):
                self._refuse_compression(call, compression_flag, events)
                return
            if length > MESSAGE_BYTES_MAX:
                self._refuse(
                    call, Status.RESOURCE_EXHAUSTED, too_large_text(length, MESSAGE_BYTES_MAX), events
                )
                return
            end = offset + PREFIX_BYTES + length
            if end > size:
                break
            data = bytes(partial[offset + PREFIX_BYTES : end])
            message = self._inflate(call, data, events) if compression_flag else data
            if message is None:
                del partial[:offset]
                return
            events.append((call, message, call.has_ended and end == size))
            offset = end
        if offset < size:
            if call.has_ended:
                self._refuse(call, Status.INTERNAL, "the last message is cut off", events)
                return
            del partial[:offset]
            if len(partial) >= PREFIX_BYTES:
                self._grant_window(call, PREFIX_BYTES + length - len(partial))
            return
        call.partial = None
        call.missing = 0
        if call.has_ended and not offset:
            events.append((call, None, True))

    def _refuse_compression(self, call: Call, compression_flag: int, events: list[Event]) -> None:
        """Fails a call whose message is neither uncompressed nor gzip, with the same error texts as
        grpc-go."""
        coding = call.request.encoding.decode("latin-1")
        if compression_flag != 1:
            code, text = Status.INTERNAL, f"grpc: received unexpected payload format {compression_flag}"
        elif coding in ("", "identity"):
            code, text = Status.INTERNAL, "grpc: compressed flag set with identity or empty encoding"
        else:
            code = Status.UNIMPLEMENTED
            text = f'grpc: Decompressor is not installed for grpc-encoding "{coding}"'
            if not call.has_begun:
                call.has_begun = True
                block = self._encoder.begin((b"grpc-accept-encoding", b"identity,gzip"))
                self._put(encode_frame(HEADERS, END_HEADERS, call.stream, block))
        self._refuse(call, code, text, events)

    def _inflate(self, call: Call, data: bytes, events: list[Event]) -> bytes | None:
        """Inflates a message, and adds its size to the call's buffered bytes. Returns None if the call has
        failed, or must wait until the size limit is restored."""
        bound, other_bytes = min(self.inflated_bytes_max, MESSAGE_BYTES_MAX), call.held - len(data)
        is_lowered = bound < MESSAGE_BYTES_MAX
        room = max(HELD_BYTES_MAX - self._held_bytes + len(data), SMALL_BYTES - other_bytes)
        room = min(
            room, INFLATED_MESSAGES * bound - self._inflated, bound - other_bytes if is_lowered else bound
        )
        room = max(room, 0)
        try:
            message = inflate(data, room)
        except Damaged as error:
            wasted = min(room, RATIO_MAX * len(data))  # The damage may be at the very end.
            self._inflated += wasted
            self._charge_overhead(1 + wasted // FRAME_BYTES_MAX)
            self._refuse(call, Status.INTERNAL, f"grpc: failed to decompress the message: {error}", events)
            return None
        self._inflated += len(message)
        if len(message) <= room:
            self._add_held_bytes(call, len(message) - len(data))
            return message
        if is_lowered:
            self._deferred[call] = bound + 1
            self._add_held_bytes(call, bound + 1)
            return None
        self._charge_overhead(1 + room // FRAME_BYTES_MAX)
        text = f"grpc: received message after decompression larger than max {MESSAGE_BYTES_MAX}"
        self._refuse(call, Status.RESOURCE_EXHAUSTED, text if room == bound else self._overloaded, events)
        return None

    def _add_held_bytes(self, call: Call, size: int) -> None:
        call.held += size
        self._held_bytes += size

    def mark_taken(self, call: Call, message: bytes) -> None:
        """Reports that the service has consumed a message of a call that is still open, so that its client
        may send more."""
        self.mark_consumed(call, len(message) + PREFIX_BYTES)

    def mark_consumed(self, call: Call, size: int) -> None:
        """Reports that the service has consumed ``size`` bytes of a call's data, and grants the client more
        window if that is due."""
        if call.is_over or not size:
            return
        call.held -= size
        self._held_bytes -= size
        awaited = call.missing if call.request.is_grpc else 0
        if call.large_bytes and call.held + awaited < STREAM_WINDOW_BYTES:
            self._release_large_share(call)
        room = STREAM_WINDOW_BYTES - call.credit - call.held
        if room >= STREAM_WINDOW_BYTES // 2 and not call.has_ended:
            call.credit += room
            self._send_window_update(call.stream, room)
        elif not call.request.is_grpc:
            self._grant_body_window(call)

    def _grant_body_window(self, call: Call) -> None:
        """Grants more flow-control window to a non-gRPC request. The service may need to buffer more than one
        window of the body before it can consume any."""
        if call.has_ended or call.credit >= STREAM_WINDOW_BYTES // 4 or call.held > BODY_BYTES_MAX:
            call.missing = 0
            return
        wanted = BODY_BYTES_MAX + STREAM_WINDOW_BYTES - call.held
        announced = call.request.body_bytes
        self._grant_window(call, wanted if announced < 0 else min(wanted, announced - call.received))

    def _grant_window(self, call: Call, missing: int) -> None:
        """Grants the client enough flow-control window for the ``missing`` bytes of a message, even if the
        message is larger than the normal window."""
        call.missing = missing
        if missing <= call.credit or call.has_ended:
            return
        if not call.large_bytes and self._large_bytes >= LARGE_BYTES_MAX:
            self._queued_large[call.stream] = call
            return
        share = max(call.large_bytes, call.held + missing)
        self._large_bytes += share - call.large_bytes
        call.large_bytes = share
        self._send_window_update(call.stream, missing - call.credit)
        call.credit = missing

    def _release_large_share(self, call: Call) -> None:
        """Releases the window that ``call`` was granted for a large message, and grants it to the calls that
        are waiting."""
        self._large_bytes -= call.large_bytes
        call.large_bytes = 0
        while self._queued_large and self._large_bytes < LARGE_BYTES_MAX:
            _, next_call = self._queued_large.popitem(last=False)
            self._grant_window(next_call, next_call.missing)

    def _send_window_update(self, stream: int, increment: int) -> None:
        self._put(encode_frame(WINDOW_UPDATE, 0, stream, increment.to_bytes(4, "big")))

    # --- Ends of calls ---

    def _refuse(self, call: Call, code: int, text: str, events: list[Event]) -> None:
        """Fails a call with a gRPC status, because of something that its client has sent."""
        self.fail(call, code, text)
        events.append((call, None, False))

    def _drop(self, call: Call, code: int, events: list[Event]) -> None:
        """Resets the stream of a call whose client has violated the protocol."""
        self._charge_overhead(1)
        self._finish(call)
        self._reset(call.stream, code)
        events.append((call, None, False))

    def _reset(self, stream: int, code: int) -> None:
        self._put(encode_frame(RST_STREAM, 0, stream, code.to_bytes(4, "big")))

    def _finish(self, call: Call) -> None:
        """Marks a call as over, and frees its buffers and its share of the connection's limits."""
        call.is_over = True
        del self._calls[call.stream]
        self._held_bytes -= call.held
        if call.unsent_bytes:
            self._unsent_bytes -= call.unsent_bytes
            call.unsent_bytes = 0
            call.unsent.clear()
            self._sending_calls.pop(call.stream, None)
            self._blocked_calls.pop(call.stream, None)
        if self._queued_large:
            self._queued_large.pop(call.stream, None)
        if self._deferred:
            self._deferred.pop(call, None)
        if call.large_bytes:
            self._release_large_share(call)

    def cancel(self, call: Call) -> None:
        """Ends a call at once by resetting its stream, and drops its unsent data."""
        if not call.is_over:
            self._finish(call)
            self._reset(call.stream, CANCEL)

    def active_calls(self) -> list[Call]:
        """Returns the calls in progress."""
        return list(self._calls.values())

    def abandon(self) -> list[Call]:
        """Ends all calls because the connection is lost, and returns the calls that were in progress."""
        calls = self.active_calls()
        for call in calls:
            self._finish(call)
        return calls

    # --- What goes out --------------------------------------------------------------------------------------

    def take(self) -> bytes:
        """Returns the next bytes to send. There may be more, so call this again until it returns no bytes."""
        if self._sending_calls:
            self._send_waiting()
        if not self._out:
            return b""
        data = b"".join(self._out)
        self._out.clear()
        self._ready_bytes = 0
        return data

    def answer(self, call: Call, message: bytes) -> None:
        """Sends the only response message of a call, and ends the call. Like the other sending methods, it
        does nothing if the call is over."""
        size = len(message) + PREFIX_BYTES
        if size > SMALL_BYTES and self._unsent_bytes > UNSENT_BYTES_MAX and call.read is not None:
            self.postponed.append(call)
            return
        if (
            call.has_begun
            or call.is_over
            or not call.has_ended
            or not self._encoder.is_ready
            or size > FRAME_BYTES_MAX
            or size > self._window
            or size > self._stream_window - call.window_used
            or self._ready_bytes >= READY_BYTES
        ):
            self.send(call, message)
            self.end(call)
            return
        self._finish(call)
        self._window -= size
        self._ready_bytes += size
        self._has_sent_since_ping = True
        stream = call.stream.to_bytes(4, "big")
        self._out.append(
            b"".join(
                (
                    _BEGIN_HEAD,
                    stream,
                    BEGIN,
                    _FRAME_PREFIX.pack(size >> 8, size & 0xFF, DATA, 0, call.stream, 0, size - PREFIX_BYTES),
                    message,
                    _SUCCESS_HEAD,
                    stream,
                    SUCCESS,
                )
            )
        )

    def send(self, call: Call, message: bytes) -> None:
        """Sends one of several messages, as soon as the client's windows allow."""
        prefix = _PREFIX.pack(0, len(message))
        if len(message) <= READY_BYTES:
            self._enqueue(call, prefix + message)
        else:  # Copying a large message would block the node.
            self._enqueue(call, prefix)
            self._enqueue(call, message)

    def end(self, call: Call) -> None:
        """Ends a call that has succeeded."""
        self.fail(call, Status.OK, "")

    def fail(self, call: Call, code: int, text: str, trailers: list[Field] | None = None) -> None:
        """Ends a call with a status, which is sent after the messages that are already queued for it."""
        if call.is_over or call.status >= 0:
            return
        call.status, call.failure, call.trailers = code, text, trailers
        if not call.unsent_bytes:
            self._close(call)

    def begin_reply(self, call: Call, status: int, kind: bytes, length: int) -> None:
        """Sends the response headers for a non-gRPC request. ``kind`` is the content type, and ``length`` is
        -1 if it is not known."""
        if not call.is_over:
            call.has_begun = True
            self._put(
                encode_frame(
                    HEADERS, END_HEADERS, call.stream, self._encoder.encode_plain(status, kind, length)
                )
            )

    def write(self, call: Call, parts: list[bytes]) -> None:
        """Queues more of the response body of a non-gRPC request. :meth:`end` completes the response."""
        for part in parts:
            self._enqueue(call, part)

    def leave(self, reason: str = "") -> None:
        """Sends a GOAWAY, which tells the client to make further calls elsewhere. Calls in progress
        continue."""
        if self._goaway_stream < 0:
            self._goaway_stream = self._last_stream
            self._put(
                encode_frame(GOAWAY, 0, 0, struct.pack(">II", self._last_stream, NO_ERROR) + reason.encode())
            )

    def _enqueue(self, call: Call, data: bytes) -> None:
        if call.is_over or call.status >= 0:
            return
        if not call.has_begun:
            call.has_begun = True
            self._put(encode_frame(HEADERS, END_HEADERS, call.stream, self._encoder.begin()))
        if not data:
            return
        if not call.unsent_bytes:
            self._sending_calls[call.stream] = call
        call.unsent.append(data)
        call.unsent_bytes += len(data)
        self._unsent_bytes += len(data)

    def _send_waiting(self) -> None:
        """Lets calls take turns to send a frame, as far as the client's windows allow."""
        while self._sending_calls and self._window > 0 and self._ready_bytes < READY_BYTES:
            stream, call = self._sending_calls.popitem(last=False)
            if self._stream_window - call.window_used <= 0:
                self._blocked_calls[stream] = call
                continue
            self._send_part(call)
            if call.unsent_bytes:
                self._sending_calls[stream] = call
                continue
            if call.status >= 0:
                self._close(call)
            if call.on_drained is not None:
                call.on_drained()

    def _send_part(self, call: Call) -> None:
        part = call.unsent[0]
        rest = len(part) - call.offset
        size = min(rest, FRAME_BYTES_MAX, self._window, self._stream_window - call.window_used)
        if size < rest or call.offset:
            part = part[call.offset : call.offset + size]
        if size == rest:
            call.unsent.popleft()
            call.offset = 0
        else:
            call.offset += size
        call.unsent_bytes -= size
        call.window_used += size
        self._unsent_bytes -= size
        self._window -= size
        self._has_sent_since_ping = True
        self._put(encode_frame(DATA, 0, call.stream, part))

    def _close(self, call: Call) -> None:
        """Ends a call for which everything was sent."""
        stream = call.stream
        self._finish(call)
        self._has_sent_since_ping = True
        if not call.request.is_grpc and not call.status:
            self._put(encode_frame(DATA, END_STREAM, stream, b""))
        else:
            begin = b"" if call.has_begun else self._encoder.begin()
            block = begin + self._encoder.end(call.status, call.failure)
            if call.trailers is not None:
                for name, value in call.trailers:
                    field = encode_literal(name, value)
                    if len(block) + len(field) <= FRAME_BYTES_MAX:  # A larger frame would end the connection.
                        block += field
            self._put(encode_frame(HEADERS, END_HEADERS | END_STREAM, stream, block))
        if not call.has_ended:
            self._reset(stream, NO_ERROR)  # The client need not send the rest.
            # The client's last frame for this stream may still be in flight, and would count as an overhead
            # frame. That is not abuse, so raise the overhead budget by one.
            self._overhead_budget = min(self._overhead_budget + 1, OVERHEAD_FRAMES_MAX)
