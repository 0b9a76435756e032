"""Chooses where spans are exported. If the program has set up OpenTelemetry, its setup is used. Otherwise
spans are sent by OTLP over HTTP, as configured by the standard environment variables. This module is imported
only if tracing is enabled."""

from __future__ import annotations

import os
from functools import cache
from typing import Final

from opentelemetry import trace
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

NAME: Final = "quorate"
_PROTOCOL_VARIABLES: Final = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")
_EXPORTER_VARIABLE: Final = "OTEL_TRACES_EXPORTER"


def tracer(attributes: tuple[tuple[str, str], ...] = ()) -> trace.Tracer:
    """Returns the tracer for Quorate's spans. ``attributes`` describe the process if the program has not set
    up OpenTelemetry itself. Raises ValueError if the environment asks for an exporter or protocol that
    Quorate does not support."""
    return tracer_provider(attributes).get_tracer(NAME)


def tracer_provider(attributes: tuple[tuple[str, str], ...] = ()) -> trace.TracerProvider:
    """Returns the program's own tracer provider if it has set one. Otherwise returns a provider that Quorate
    creates, with ``attributes`` describing the process."""
    provider = trace.get_tracer_provider()
    if isinstance(provider, trace.ProxyTracerProvider):  # The program has set none.
        return _make_default_provider(attributes)
    return provider


@cache
def _make_default_provider(attributes: tuple[tuple[str, str], ...]) -> TracerProvider:
    exporter = os.environ.get(_EXPORTER_VARIABLE, "").strip() or "otlp"
    if exporter not in ("otlp", "none"):
        raise ValueError(f"{_EXPORTER_VARIABLE}={exporter}: Quorate itself exports only to otlp, or to none")
    for variable in _PROTOCOL_VARIABLES:
        protocol = os.environ.get(variable, "").strip()
        if protocol not in ("", "http/protobuf"):
            raise ValueError(f"{variable}={protocol}: Quorate exports by http/protobuf")
    env_resource = OTELResourceDetector().detect()  # Attributes from the environment take precedence.
    provider = TracerProvider(resource=Resource.create(dict(attributes)).merge(env_resource))
    if exporter == "otlp":
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter

        provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return provider
