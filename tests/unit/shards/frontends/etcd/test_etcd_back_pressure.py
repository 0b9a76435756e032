"""What a client of gRPC can make the port keep is bounded, and one that reads gets everything."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from structlog.testing import capture_logs
from trio.testing import wait_all_tasks_blocked

from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.etcd.gateway import ETCD
from quorate.shards.frontends.etcd.wire.messages import decode, encode
from quorate.shards.frontends.etcd.wire.weights import PARTS_MAX, UNBOUNDED, RequestCost, check_parts
from quorate.shards.frontends.gate.host_names import OwnHosts
from quorate.shards.frontends.grpc.call_limits import LARGE_READS_MAX
from quorate.shards.frontends.grpc.calls import Failure, Peer
from quorate.shards.frontends.grpc.link import SLICE_BYTES, Link
from quorate.shards.frontends.grpc.methods import UNREAD_BYTES_MAX, Exchange
from quorate.shards.frontends.grpc.wire.connection import (
    CONGESTED_BYTES,
    CONGESTED_CALLS,
    UNSENT_BYTES_MAX,
    Call,
)
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.grpcclient import GrpcClient
from tests.unit.shards.frontends.etcd_port import Dialed, serving

RANGE = b"/etcdserverpb.KV/Range"
WATCH = b"/etcdserverpb.Watch/Watch"
PREFIX = {"key": b"a", "range_end": b"b"}


class Ranges:
    """Answers a range with as many bytes as its ``revision`` says."""

    def __init__(self) -> None:
        self.answered = 0

    async def range(self, peer: Peer, data: bytes) -> bytes:
        await trio.lowlevel.checkpoint()
        self.answered += 1
        return bytes(decode("RangeRequest", data).revision)

    @staticmethod
    def direct(link: Link, call: Call, data: bytes) -> None:
        link.connection.answer(call, bytes(decode("RangeRequest", data).revision))


def ask(dialed: Dialed, size: int, *more: tuple[bytes, bytes], **fields: Any) -> int:
    message = encode("RangeRequest", {"revision": size, **fields})
    return dialed.client.call(RANGE.decode(), message, list(more))


async def round_trip(dialed: Dialed, **fields: Any) -> None:
    """Makes a small call, and lets the port do all that it can."""
    stream = ask(dialed, 1, **fields)
    dialed.client.http.increment_flow_control_window(100, stream)
    await dialed.until(lambda: dialed.client.replies[stream].has_ended)
    assert dialed.client.replies[stream].messages == [b"\0"]
    await wait_all_tasks_blocked()


async def read_all(dialed: Dialed, streams: list[int], size: int) -> None:
    for stream in streams:
        dialed.client.http.increment_flow_control_window(1 << 30, stream)
    replies = [dialed.client.replies[stream] for stream in streams]
    await dialed.until(lambda: all(reply.has_ended for reply in replies))
    assert {(reply.status, len(reply.messages[0])) for reply in replies} == {(0, size)}


def holding_back() -> GrpcClient:
    """A client that takes the answer of a call only when it widens its window."""
    client = GrpcClient(window=0, reads=False)
    client.http.increment_flow_control_window(1 << 30)
    return client


async def test_large_answers_wait_for_their_client_while_other_calls_pass() -> None:
    ranges = Ranges()
    async with serving(unary={RANGE: ranges.range}) as stage:
        dialed = await stage.dial(holding_back())
        streams = [ask(dialed, 100_000, **PREFIX) for _ in range(3 * LARGE_READS_MAX)]
        await round_trip(dialed, key=b"one")
        await round_trip(dialed, serializable=True, **PREFIX)
        assert ranges.answered == LARGE_READS_MAX + 2
        await read_all(dialed, streams, 100_000)


async def test_an_answer_is_dropped_when_the_time_of_its_call_is_over() -> None:
    async with serving(unary={RANGE: Ranges().range}) as stage:
        dialed = await stage.dial(holding_back())
        late = [ask(dialed, 100_000, (b"grpc-timeout", b"50m"), **PREFIX) for _ in range(LARGE_READS_MAX)]
        replies = [dialed.client.replies[stream] for stream in late]
        await dialed.until(lambda: all(reply.has_ended or reply.reset is not None for reply in replies))
        await round_trip(dialed, **PREFIX)
        (link,) = stage.port._open
        assert link.connection.queued_bytes == 0


async def test_direct_reads_that_find_no_room_are_made_again() -> None:
    ranges = Ranges()
    async with serving(unary={RANGE: ranges.range}, directly={RANGE: ranges.direct}) as stage:
        dialed = await stage.dial(holding_back())
        ask(dialed, UNSENT_BYTES_MAX + 1)
        streams = [ask(dialed, 10_000, **PREFIX) for _ in range(3 * LARGE_READS_MAX)]
        await round_trip(dialed)
        (link,) = stage.port._open
        assert link.connection.queued_bytes < UNSENT_BYTES_MAX + (LARGE_READS_MAX + 1) * 10_000
        await read_all(dialed, streams, 10_000)


def test_a_large_answer_is_sent_in_slices_however_fast_its_client_reads() -> None:
    class Surroundings:
        """A socket that takes everything, and the port."""

        queued_bytes = later = 0

        def now(self) -> float:
            return 0.0

        def send(self, data: bytes) -> bool:
            return True

        def send_soon(self, link: Link) -> None:
            self.later += 1

    around: Any = Surroundings()
    link = Link(around, Caller(""), 0, {RANGE: Ranges.direct}, None, around, ETCD, OwnHosts())
    link.admit()
    client = GrpcClient(window=1 << 30)
    client.http.increment_flow_control_window(1 << 30)
    client.call(RANGE.decode(), encode("RangeRequest", {"revision": 4 * SLICE_BYTES}))
    assert link.take(client.take())
    assert link.sent_bytes < 2 * SLICE_BYTES and around.later == 1


async def test_sending_goes_on_if_the_socket_drains_before_the_port_waits_for_it() -> None:
    async with serving() as stage:
        dialed = await stage.dial()
        await dialed.call("echo", b"")
        reply = dialed.client.replies[dialed.client.call("/test/wait", b"")]
        await dialed.send()
        await stage.service.until_running(1)
        await wait_all_tasks_blocked()
        (link,) = stage.port._open
        link.connection.answer(link.connection.active_calls()[0], b"the rest")
        link.is_draining = True
        stage.port.wait_for_reader(link)
        await dialed.until(lambda: reply.has_ended)


async def test_a_stream_that_needs_a_leader_can_fail_before_its_first_message() -> None:
    async def watch(exchange: Exchange) -> None:
        raise Failure(Status.UNAVAILABLE, "etcdserver: no leader")

    async with serving(streaming={WATCH: watch}) as stage:
        dialed = await stage.dial()
        reply = dialed.client.replies[dialed.client.begin(WATCH.decode(), [(b"hasleader", b"true")])]
        await dialed.until(lambda: reply.has_ended)
        assert reply.status == Status.UNAVAILABLE


async def test_a_stream_that_is_not_read_takes_no_further_requests() -> None:
    taken = 0

    async def answer_each(exchange: Exchange) -> None:
        nonlocal taken
        while await exchange.receive() is not None:
            taken += 1
            exchange.send(bytes(5000))

    async with serving(unary={RANGE: Ranges().range}, streaming={WATCH: answer_each}) as stage:
        dialed = await stage.dial(holding_back())
        stream = dialed.client.begin(WATCH.decode())
        dialed.client.send_raw(stream, bytes(5) * 600, is_end=True)
        await round_trip(dialed)
        assert taken * 5000 < 2 * UNREAD_BYTES_MAX
        await read_all(dialed, [stream], 5000)
        assert taken == 600


async def test_streams_wait_while_many_have_too_much_unread_but_renewals_go_on() -> None:
    large, renew = bytes(CONGESTED_BYTES // CONGESTED_CALLS), b"/etcdserverpb.Lease/LeaseKeepAlive"

    async def answer(exchange: Exchange) -> None:
        is_large = await exchange.receive()
        await exchange.wait_drained()
        exchange.send(large if is_large else b"small")

    async with serving(unary={RANGE: Ranges().range}, streaming={WATCH: answer, renew: answer}) as stage:
        dialed = await stage.dial(holding_back())
        stuck = [dialed.client.call(WATCH.decode(), b"large") for _ in range(2 * CONGESTED_CALLS)]
        await round_trip(dialed)
        (link,) = stage.port._open
        assert link.connection.queued_bytes <= CONGESTED_BYTES + 2 * len(large)
        later = [dialed.client.call(WATCH.decode(), b"") for _ in range(3)]
        await read_all(dialed, [dialed.client.call(renew.decode(), b"")], 5)
        assert not any(dialed.client.replies[stream].headers for stream in later)
        for stream in stuck:
            dialed.client.http.reset_stream(stream)
        await read_all(dialed, later, 5)


async def test_a_malformed_message_ends_only_its_stream_and_is_no_fault_of_the_node() -> None:
    async def watch(exchange: Exchange) -> None:
        decode("WatchRequest", await exchange.receive() or b"")

    async with serving(unary={RANGE: Ranges().range}, streaming={WATCH: watch}) as stage:
        dialed = await stage.dial()
        reply = dialed.client.replies[dialed.client.call(WATCH.decode(), b"\x0a\x7f")]
        with capture_logs() as logs:
            await dialed.until(lambda: reply.has_ended)
        assert (reply.status, logs) == (Status.INTERNAL, [])
        assert reply.text.startswith("grpc: error unmarshalling request")
        await round_trip(dialed)


@pytest.mark.parametrize(
    ("kind", "fields", "entries"),
    [
        ("Range", {"key": b"a"}, 1),
        ("Range", PREFIX, UNBOUNDED),
        ("Range", {**PREFIX, "limit": -1}, UNBOUNDED),
        ("Range", {**PREFIX, "limit": 3}, 3),
        ("Range", {**PREFIX, "count_only": True}, 0),
        ("Put", {"key": b"a"}, 0),
        ("Put", {"prev_kv": True}, 1),
        ("DeleteRange", PREFIX, 0),
        ("DeleteRange", {**PREFIX, "prev_kv": True}, UNBOUNDED),
        ("Lock", {"name": b"a"}, 0),
        ("Txn", {"success": [{"request_txn": {"failure": [{"request_range": {}}] * 5}}]}, 5),
    ],
)
def test_a_request_tells_how_many_entries_its_answer_may_have(kind: str, fields: Any, entries: int) -> None:
    assert RequestCost(f"/service/{kind}".encode(), encode(f"{kind}Request", fields)).entries == entries


def test_a_request_with_too_many_parts_is_refused_before_it_is_decoded() -> None:
    with pytest.raises(Failure, match=Refusal.TOO_MANY_STEPS):
        RequestCost(b"/etcdserverpb.KV/Txn", b"\x12\0" * 700_000)
    with pytest.raises(Failure, match=Refusal.TOO_LARGE):
        check_parts(WATCH, encode("WatchRequest", {"create_request": {"filters": [0] * PARTS_MAX}}))
