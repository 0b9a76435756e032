"""Distributed tracing: tracks the calls that clients trace, and collects their timings at this node.

A client announces a traced request before it sends it. This module keeps the trace context until the request
is served. Then the node gets a :class:`TracedCall` with all timings, and builds spans from it. Without traced
calls, tracing costs one check per round of the engine.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from quorate.primitives.errors import ProtocolError
from quorate.router.wire.frames import FrameKind, malformed_error
from quorate.shards.replica.interfaces.effects import TracedCall

CONTEXT_BYTES: Final = 25
"""The size of an encoded trace context: a 16-byte trace id, the 8-byte id of the client's span, and one byte
of W3C Trace Context flags."""
PENDING_REQUESTS_MAX: Final = 4096
"""The maximum number of requests whose trace contexts are kept until they are served. Beyond this number the
oldest is dropped; that request was most likely refused."""
CONTEXTS_MAX: Final = 64
"""The maximum number of trace contexts that are kept for one request. A batch has one context for each of its
traced calls."""
_TRACE_ID_BYTES: Final = 16
_NO_CONTEXTS: Final[tuple[bytes, ...]] = ()


class Traces:
    """Holds a node's data for distributed tracing. It stores the trace context that a client sends with a
    request until the request is served. It then stores the request's timings until they are exported as
    spans."""

    __slots__ = ("_finished_calls", "_waiting", "exports_spans")

    def __init__(self) -> None:
        self._waiting: Final[dict[tuple[int, int], tuple[bytes, ...]]] = {}
        """The trace contexts of the requests that are not served yet, by (connection, request)."""
        self._finished_calls: list[TracedCall] = []
        self.exports_spans = False
        """Whether the node exports spans. If not, trace ids appear only in the log lines about slow calls."""

    @property
    def has_pending(self) -> bool:
        """Whether trace contexts are registered for any request that has not been served yet."""
        return bool(self._waiting)

    def add_from_client(self, connection: int, items: Sequence[Any]) -> None:
        """Stores the distributed trace contexts that a client sends ahead of its requests on ``connection``.
        Each item is ``[request number, context]``. Raises :class:`ProtocolError` if an item is malformed."""
        for item in items:
            if (
                type(item) is not list
                or len(item) != 2
                or type(item[0]) is not int
                or type(item[1]) is not bytes
                or len(item[1]) != CONTEXT_BYTES
            ):
                raise malformed_error(FrameKind.TRACES, items)
            self.add(connection, item[0], (item[1],))

    def add(self, connection: int, request: int, contexts: tuple[bytes, ...]) -> None:
        """Stores distributed trace contexts for the request with the number ``request`` on ``connection``,
        until that request is served."""
        key = (connection, request)
        self._waiting[key] = (self._waiting.get(key, _NO_CONTEXTS) + contexts)[:CONTEXTS_MAX]
        if len(self._waiting) > PENDING_REQUESTS_MAX:
            del self._waiting[next(iter(self._waiting))]

    def pop(self, connection: int, request: int) -> tuple[bytes, ...]:
        """Removes and returns the trace contexts of a request; empty if the request is not traced."""
        return self._waiting.pop((connection, request), _NO_CONTEXTS)

    def add_finished(self, call: TracedCall) -> None:
        """Keeps the timings of a served, traced request for :meth:`take`, if this node exports traces."""
        if self.exports_spans:
            self._finished_calls.append(call)

    def take(self) -> Sequence[TracedCall]:
        """Removes and returns the traced calls that were served since this method was last called."""
        if not self._finished_calls:
            return ()
        calls, self._finished_calls = self._finished_calls, []
        return calls


def trace_id(context: bytes) -> str:
    """Extracts the trace id from an encoded trace context, as the hexadecimal string that logs show."""
    return context[:_TRACE_ID_BYTES].hex()


def encode_contexts(contexts: Sequence[bytes]) -> bytes:
    """Concatenates trace contexts, to forward them to another node."""
    return b"".join(contexts)


def decode_contexts(data: bytes) -> tuple[bytes, ...]:
    """Splits the concatenated trace contexts that came with a forwarded request. Raises
    :class:`ProtocolError` if ``data`` is empty or is not a whole number of contexts."""
    if not data or len(data) % CONTEXT_BYTES:
        raise ProtocolError(f"{len(data)} bytes of trace contexts; each has {CONTEXT_BYTES}")
    return tuple(data[offset : offset + CONTEXT_BYTES] for offset in range(0, len(data), CONTEXT_BYTES))
