"""Creates OpenTelemetry spans for the calls that a node serves. A node imports this module only if tracing is
enabled."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from opentelemetry import trace
from opentelemetry.trace import NonRecordingSpan, SpanContext, SpanKind, TraceFlags

from quorate.router.client.exporting import tracer
from quorate.shards.replica.interfaces.effects import TracedCall
from quorate.shards.replica.interfaces.surroundings import Clock

CALLS_PER_SECOND_MAX: Final = 200
"""The node creates spans for at most this many calls per second, since the spans of one call take a third of
a millisecond to create. Calls beyond the limit have only the client's spans."""


class SpanRecorder:
    """Makes the spans of traced calls, as children of the clients' spans."""

    def __init__(self, name: str, clock: Clock) -> None:
        """``name`` is the node's name. Raises ValueError if the environment asks for an unknown exporter."""
        self._clock: Final = clock
        self._name: Final = name
        self._tracer: Final = tracer((("service.name", "quorate"), ("service.instance.id", name)))
        self._second = 0
        self._calls_this_second = 0
        """The number of calls that got spans in the current second."""

    def make(self, calls: Sequence[TracedCall]) -> None:
        """Creates the spans of calls whose answers were just sent."""
        now_us = self._clock.monotonic_us()
        epoch_ns = time.time_ns() - now_us * 1000
        if now_us // 1_000_000 != self._second:
            self._second, self._calls_this_second = now_us // 1_000_000, 0
        for call in calls:
            for context in call.contexts:
                if self._calls_this_second >= CALLS_PER_SECOND_MAX:
                    return
                self._calls_this_second += 1
                self._record_call(call, context, epoch_ns, now_us)

    def _record_call(self, call: TracedCall, context: bytes, epoch_ns: int, now_us: int) -> None:
        parent = SpanContext(
            int.from_bytes(context[:16], "big"),
            int.from_bytes(context[16:24], "big"),
            is_remote=True,
            trace_flags=TraceFlags(context[24]),
        )
        if not parent.is_valid:
            return
        span = self._tracer.start_span(
            call.operation,
            context=trace.set_span_in_context(NonRecordingSpan(parent)),
            kind=SpanKind.SERVER,
            start_time=epoch_ns + call.arrived_us * 1000,
            attributes={
                "db.system.name": "quorate",
                "quorate.node": self._name,
                "quorate.group": call.group,
                "quorate.entry_records": call.together,
            },
        )
        step_context, began_us = trace.set_span_in_context(span), call.arrived_us
        for step, ended_us in (*call.steps, ("answer", now_us)):
            step_span = self._tracer.start_span(
                step, context=step_context, start_time=epoch_ns + began_us * 1000
            )
            began_us = max(began_us, ended_us)
            step_span.end(epoch_ns + began_us * 1000)
        span.end(epoch_ns + now_us * 1000)
