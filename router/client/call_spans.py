"""OpenTelemetry spans for a client's calls. Only clients that trace import this module."""

from __future__ import annotations

import random
import time
from collections.abc import Awaitable
from typing import Any, Final, TypeVar

from opentelemetry import trace
from opentelemetry.trace import Span, SpanKind, StatusCode, TraceFlags

from quorate.primitives.host.requests import NAMES, command, query
from quorate.primitives.wire.records import Answer
from quorate.router.client.exporting import tracer
from quorate.router.interrupts import uninterrupted
from quorate.router.session.calls import Call, CallKind

A = TypeVar("A", Answer, Answer | None)


class CallSpan:
    """The span of one call. The session core notifies it each time that the call's request is sent."""

    __slots__ = ("_address", "_began_ns", "_context", "_sends", "_sent_ns", "_span", "_tracer")

    def __init__(self, tracer: trace.Tracer, span: Span) -> None:
        self._tracer: Final = tracer
        self._span: Final = span
        self._began_ns: Final = time.time_ns()
        span_context = span.get_span_context()
        self._context: Final = b"".join(
            (
                span_context.trace_id.to_bytes(16, "big"),
                span_context.span_id.to_bytes(8, "big"),
                bytes((span_context.trace_flags,)),
            )
        )
        self._sent_ns = 0
        self._sends = 0
        self._address = ""

    def sent(self, address: str) -> bytes:
        """Records that the call's request is being sent to a node. Returns the encoded trace context to send
        with it."""
        self._sent_ns, self._address = time.time_ns(), address
        self._sends += 1
        return self._context

    def end(self, error: BaseException | None = None) -> None:
        """Ends the span, because the call has an outcome or was cancelled."""
        span = self._span
        if self._sends:
            send_span = self._tracer.start_span(
                "send",
                context=trace.set_span_in_context(span),
                start_time=self._began_ns,
                attributes={"server.address": self._address, "quorate.sends": self._sends},
            )
            send_span.end(self._sent_ns)
        if isinstance(error, Exception):
            span.set_attribute("error.type", type(error).__name__)
            span.set_status(StatusCode.ERROR, str(error))
        elif error is not None:
            span.set_attribute("quorate.cancelled", True)
        span.end()


@uninterrupted
class CallTracer:
    """Decides which calls are traced, and makes their spans."""

    __slots__ = ("_sample_rate", "_tracer")

    def __init__(self, sample_rate: Any) -> None:
        """``sample_rate`` is the fraction of calls that start a trace of their own. A call that is made
        inside one of the program's spans joins that span's trace, if the trace is sampled. Raises
        ValueError."""
        if (
            isinstance(sample_rate, bool)
            or not isinstance(sample_rate, (int, float))
            or not 0 <= sample_rate <= 1
        ):
            raise ValueError(f"tracing is the share of calls to trace, from 0 to 1, not {sample_rate!r}")
        self._sample_rate: Final = float(sample_rate)
        self._tracer: Final = tracer()

    def trace_call(self, call: Call, outcome: Awaitable[A]) -> Awaitable[A]:
        """Starts a span for a call that was just started, and returns an awaitable that ends the span.
        Returns ``outcome`` unchanged if the call is not traced."""
        current = trace.get_current_span().get_span_context()
        if current.is_valid:
            is_traced = bool(current.trace_flags & TraceFlags.SAMPLED)
        else:
            is_traced = self._sample_rate > 0 and random.random() < self._sample_rate
        if not is_traced or call.ref is None:
            return outcome
        find_operation = command if call.kind == CallKind.COMMAND else query
        type_, operation = NAMES[call.type], find_operation(call.type, call.op).name.lower()
        span = self._tracer.start_span(
            f"{type_} {operation}",
            kind=SpanKind.CLIENT,
            attributes={
                "db.system.name": "quorate",
                "db.operation.name": operation,
                "quorate.type": type_,
                "db.namespace": call.ref.namespace,
                "db.collection.name": call.ref.name,
            },
        )
        if not span.is_recording():
            return outcome
        call.trace = CallSpan(self._tracer, span)
        return self._await_and_end_span(call.trace, outcome)

    async def _await_and_end_span(self, span: CallSpan, outcome: Awaitable[A]) -> A:
        try:
            answer = await outcome
        except BaseException as error:
            span.end(error)
            raise
        span.end()
        return answer
