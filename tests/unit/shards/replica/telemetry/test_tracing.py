"""Traces of calls, from a client to the disk, as OpenTelemetry gets them."""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import trio
from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import quorate
import quorate.blocking
from quorate.bench.load.micro.rounds import ThreeNodes
from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.router.session.network.connections import TRACES_PER_FRAME_MAX
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, encode_control, encode_requests
from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.telemetry.traces import CONTEXT_BYTES, PENDING_REQUESTS_MAX, Traces
from tests.helpers.ports import free_port
from tests.helpers.waiting import GUARD_S, PAUSE_S

pytestmark = pytest.mark.slow

SLOW = "x" * 1_000_000
"""A value that no disk writes within a millisecond."""


@pytest.fixture(scope="module")
def exporter() -> InMemorySpanExporter:
    """The spans of this process. OpenTelemetry takes one provider only."""
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    return exporter


@pytest.fixture
def spans(exporter: InMemorySpanExporter) -> InMemorySpanExporter:
    exporter.clear()
    return exporter


class Collector(BaseHTTPRequestHandler):
    """Receives spans by OTLP over HTTP."""

    received: list[ExportTraceServiceRequest]

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        request = ExportTraceServiceRequest()
        request.ParseFromString(body)
        self.received.append(request)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        """Says nothing."""


@pytest.fixture
def collector() -> Iterator[tuple[str, list[ExportTraceServiceRequest]]]:
    received: list[ExportTraceServiceRequest] = []
    server = ThreadingHTTPServer(("127.0.0.1", 0), type("Own", (Collector,), {"received": received}))
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield f"http://127.0.0.1:{server.server_port}", received
    server.shutdown()
    thread.join()
    server.server_close()


@pytest.fixture
def node(
    tmp_path: Path, collector: tuple[str, Any], monkeypatch: pytest.MonkeyPatch
) -> Iterator[tuple[str, Path]]:
    """A node that exports its spans to the collector, and its log. It logs calls of a millisecond as slow."""
    port = free_port(1)
    log = tmp_path / "log"
    environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": collector[0], "OTEL_BSP_SCHEDULE_DELAY": "100"}
    with log.open("wb") as errors:
        process = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "quorate",
                "serve",
                "--name",
                "n1",
                "--data",
                tmp_path / "n1",
                "--listen",
                f"127.0.0.1:{port}",
                "--tracing",
                "--slow-ms",
                "1",
            ],
            stdout=subprocess.PIPE,
            stderr=errors,
            env={**_environment(), **environment},
            text=True,
        )
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == f"ready: 127.0.0.1:{port}\n", log.read_text()
            yield f"quorate://127.0.0.1:{port}", log
        finally:
            process.terminate()
            process.wait()
            process.stdout.close()


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("OTEL_")}


@pytest.mark.cluster
def test_a_call_is_traced_from_each_style_of_client_to_the_disk(
    node: tuple[str, Path], collector: tuple[str, Any], spans: InMemorySpanExporter
) -> None:
    url, log = node

    async def call() -> None:
        async with quorate.connect(url, tracing=0) as client:
            await client.map("m").put("before", 1)  # Outside of a span.
            with trace.get_tracer("test").start_as_current_span("order"):
                await client.map("m").put("key", SLOW)
                await client.map("m").get("key")

    ids: set[int] = set()
    for run in (lambda: asyncio.run(call()), lambda: trio.run(call), lambda: blocking(url)):
        spans.clear()
        run()
        found = spans.get_finished_spans()
        assert [span.name for span in found] == ["send", "map put", "send", "map get", "order"]
        order, put = found[-1], found[1]
        assert put.parent is not None
        assert put.parent.span_id == order.context.span_id
        assert put.attributes is not None
        assert (put.attributes["db.collection.name"], put.attributes["quorate.type"]) == ("m", "map")
        ids.add(order.context.trace_id)
        served = wait_for(collector[1], order.context.trace_id, 2)
        assert served["map put"].parent_span_id == put.context.span_id.to_bytes(8, "big")
        children = sorted(
            (span for span in served.values() if span.parent_span_id == served["map put"].span_id),
            key=lambda span: span.start_time_unix_nano,
        )
        assert {span.name for span in children} >= {"propose", "sync", "commit", "apply"}
        for span in children:
            assert served["map put"].start_time_unix_nano <= span.start_time_unix_nano
            assert span.end_time_unix_nano <= served["map put"].end_time_unix_nano
    logged = set(re.findall(r"trace\W+([0-9a-f]{32})", log.read_text()))
    assert logged
    assert logged <= {f"{id:032x}" for id in ids}


def blocking(url: str) -> None:
    with quorate.blocking.connect(url, tracing=0) as client:
        client.map("m").put("before", 1)
        with trace.get_tracer("test").start_as_current_span("order"):
            client.map("m").put("key", SLOW)
            client.map("m").get("key")


def wait_for(received: list[ExportTraceServiceRequest], trace_id: int, calls: int) -> dict[str, Any]:
    """The node's spans of a trace, once it has those of so many calls."""
    deadline = time.monotonic() + GUARD_S
    while True:
        found = [
            span
            for request in list(received)
            for part in request.resource_spans
            for scope in part.scope_spans
            for span in scope.spans
            if span.trace_id == trace_id.to_bytes(16, "big")
        ]
        if sum(span.name == "answer" for span in found) >= calls:
            return {span.name: span for span in reversed(found)}
        assert time.monotonic() < deadline, f"the collector got {[span.name for span in found]}"
        time.sleep(PAUSE_S)


@pytest.mark.cluster
def test_nodes_inside_a_program_trace_its_calls_to_the_disk(
    tmp_path: Path, spans: InMemorySpanExporter
) -> None:
    names = {"send", "map put", "propose", "sync", "commit", "apply", "answer"}

    def config(name: str) -> quorate.ReplicaConfig:
        return quorate.ReplicaConfig(
            name=name, data=tmp_path / name, listen=f"127.0.0.1:{free_port(1)}", groups=1, tracing=True
        )

    async def embedded(name: str) -> None:
        async with quorate.embedded(tmp_path / name, tracing=1) as client:
            await client.map("m").put("key", 1)

    async def replica(name: str) -> None:
        async with quorate.Replica(config(name)) as node, node.client(tracing=1) as client:
            await client.map("m").put("key", 1)

    def blocking_embedded() -> None:
        with quorate.blocking.embedded(tmp_path / "e3", tracing=1) as client:
            client.map("m").put("key", 1)

    def blocking_replica() -> None:
        with quorate.blocking.Replica(config("r3")) as node, node.client(tracing=1) as client:
            client.map("m").put("key", 1)

    for run in (
        lambda: asyncio.run(embedded("e1")),
        lambda: trio.run(embedded, "e2"),
        blocking_embedded,
        lambda: asyncio.run(replica("r1")),
        lambda: trio.run(replica, "r2"),
        blocking_replica,
    ):
        spans.clear()
        run()
        found = spans.get_finished_spans()
        assert {span.name for span in found} >= names
        assert len({span.context.trace_id for span in found if span.name == "map put"}) == 1
    with pytest.raises(ValueError, match="tracing is the share"):
        quorate.embedded(tmp_path / "e4", tracing=7)


@pytest.mark.long("scenarios")
@pytest.mark.cluster
def test_a_command_belongs_to_the_trace_that_its_environment_names(
    node: tuple[str, Path], collector: tuple[str, Any]
) -> None:
    trace_id, parent = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
    environment = {
        **_environment(),
        "QUORATE_URL": node[0],
        "OTEL_EXPORTER_OTLP_ENDPOINT": collector[0],
        "QUORATE_TRACING": "0",
        "TRACEPARENT": f"00-{trace_id}-{parent}-01",
    }
    command = [sys.executable, "-m", "quorate"]
    subprocess.run([*command, "map", "put", "m", "k", "1"], env=environment, check=True, timeout=60)
    subprocess.run([*command, "lock", "run", "l", "--", "true"], env=environment, check=True, timeout=60)
    found = wait_for(collector[1], int(trace_id, 16), 2)
    assert found.keys() >= {"map put", "lock acquire", "sync"}
    sent = [
        span.parent_span_id.hex()
        for request in collector[1]
        for part in request.resource_spans
        for scope in part.scope_spans
        for span in scope.spans
        if span.name in ("map put", "lock acquire")
    ]
    assert sent.count(parent) == 2
    done = subprocess.run(
        [*command, "map", "get", "m", "k"],
        env={**environment, "QUORATE_TRACING": "all"},
        check=False,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == 2
    assert "QUORATE_TRACING=all: expected the share of calls to trace, from 0 to 1" in done.stderr


class TracedNodes(ThreeNodes):
    """Keeps what the nodes have to tell about traced calls."""

    def __init__(self) -> None:
        self.traced: list[tuple[int, Any]] = []
        super().__init__()

    def _deliver(self, sender: NodeId, effects: Effects) -> None:
        self.traced += [(sender, call) for call in effects.traced]
        super()._deliver(sender, effects)


def test_a_forwarded_call_is_traced_by_the_node_that_leads() -> None:
    three = TracedNodes()
    for one in three.nodes.values():
        one.engine.counts.traces.exports_spans = True
    group, context = GroupId(1), bytes(range(CONTEXT_BYTES))
    (record,) = three.sessions[0].encode_puts(1)
    follower = three.nodes[NodeId(2)]
    announced = encode_control(FrameKind.TRACES, [[7, context]])[HEADER_BYTES:]
    follower.put("client_opened", 5, Caller("test"))
    follower.put("client_frame", 5, FrameKind.TRACES, announced)
    operations = encode_requests([(7, group, record)])[HEADER_BYTES:]
    follower.put("client_frame", 5, FrameKind.OPS, operations)
    for _ in range(8):
        three.turn()
    ((node, call),) = three.traced
    assert (node, call.contexts, call.operation, call.group) == (1, (context,), "map put", 1)
    assert [name for name, _ in call.steps] == ["propose", "sync", "commit", "apply"]
    times = [call.arrived_us, *(ended_us for _, ended_us in call.steps)]
    assert times == sorted(times)
    assert not any(one.engine.counts.traces.has_pending for one in three.nodes.values())


def test_contexts_of_calls_that_never_come_are_forgotten() -> None:
    traces = Traces()
    for request in range(PENDING_REQUESTS_MAX + 5):
        traces.add_from_client(1, [[request, bytes(CONTEXT_BYTES)]])
    assert not traces.pop(1, 4)
    assert traces.pop(1, 5) == (bytes(CONTEXT_BYTES),)
    for wrong in ([7], [[1, b"short"]], [["1", bytes(CONTEXT_BYTES)]]):
        with pytest.raises(ProtocolError, match=r"malformed TRACES: .*expected \[\[request id"):
            traces.add_from_client(1, wrong)


@pytest.mark.parametrize("share", [-0.1, 1.5, True, "all"])
def test_a_share_that_is_none_is_refused(share: Any) -> None:
    with pytest.raises(ValueError, match="tracing is the share of calls to trace, from 0 to 1, not"):
        quorate.connect("quorate://127.0.0.1:1", tracing=share)


@pytest.mark.cluster
def test_a_node_says_which_setting_of_the_environment_it_cannot_follow(tmp_path: Path) -> None:
    command = [
        sys.executable,
        "-m",
        "quorate",
        "serve",
        "--name",
        "n1",
        "--data",
        str(tmp_path / "n1"),
        "--listen",
        f"127.0.0.1:{free_port(1)}",
        "--tracing",
    ]
    done = subprocess.run(
        command,
        capture_output=True,
        text=True,
        env={**_environment(), "OTEL_TRACES_EXPORTER": "jaeger"},
        check=False,
        timeout=60,
    )
    assert done.returncode == 1
    assert "OTEL_TRACES_EXPORTER=jaeger: Quorate itself exports only to otlp, or to none" in done.stderr


def test_a_request_keeps_only_as_many_contexts_as_a_client_sends_in_one_frame() -> None:
    traces = Traces()
    traces.add_from_client(1, [[7, bytes(CONTEXT_BYTES)]] * (TRACES_PER_FRAME_MAX + 5))
    assert len(traces.pop(1, 7)) == TRACES_PER_FRAME_MAX
