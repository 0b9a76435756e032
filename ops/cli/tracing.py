"""Reads two tracing settings from the environment: whether commands trace their calls, and which span is
their parent."""

from __future__ import annotations

import os
from typing import Final

from quorate.ops.cli.exits import UsageError

VARIABLE: Final = "QUORATE_TRACING"
_PARENT: Final = "TRACEPARENT"


def read_trace_ratio() -> float | None:
    """Returns the fraction of calls that start a trace, in the form that ``quorate.connect`` expects. Returns
    None if tracing is off. If ``TRACEPARENT`` is set, also makes that span the current span."""
    text = os.environ.get(VARIABLE, "").strip()
    if not text:
        return None
    try:
        share = float(text)
    except ValueError:
        share = -1.0
    if not 0 <= share <= 1:
        raise UsageError(f"{VARIABLE}={text}: expected the share of calls to trace, from 0 to 1")
    parent = os.environ.get(_PARENT, "").strip()
    if parent:
        _attach_parent_span(parent)
    return share


def _attach_parent_span(parent: str) -> None:
    try:
        from opentelemetry import context
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
    except ImportError:
        return  # The client reports the missing package.
    context.attach(TraceContextTextMapPropagator().extract({"traceparent": parent}))


def export_traces() -> None:
    """Flushes the recorded spans, and waits for the collector up to the exporter's timeout. This is needed
    because a process that runs a command under a lock exits without running ``atexit`` handlers."""
    from opentelemetry.sdk.trace import TracerProvider

    from quorate.router.client.exporting import tracer_provider

    provider = tracer_provider()
    if isinstance(provider, TracerProvider):
        provider.force_flush()
