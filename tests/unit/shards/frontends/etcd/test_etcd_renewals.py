"""Streams that renew leases: batches, order, back-pressure and failures."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from quorate.primitives.errors import OutcomeUnknown, Overloaded, PermissionDenied
from quorate.primitives.types.etcd.machine import RENEWED_MAX
from quorate.primitives.wire.records import U64
from quorate.shards.frontends.etcd.services.renewals import BATCH_MAX, UNSENT_BYTES_MAX, Renewals
from quorate.shards.frontends.etcd.space import REQUEST_TIMEOUT_S
from quorate.shards.frontends.etcd.wire.messages import decode, encode
from quorate.shards.frontends.etcd.wire.refusals import PERMISSION_DENIED, TIMED_OUT, failure_of
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.status import Status

REVISION, TTL_S, ENDED = 5, 9, 13


class Space:
    """A key space that has all leases but ``ENDED``."""

    def __init__(self) -> None:
        self.asked: list[list[int]] = []
        self.failures: deque[Failure] = deque()
        self.has_leader = trio.Event()

    def header(self, revision: int) -> bytes:
        return encode("ResponseHeader", {"revision": revision})

    async def state(self) -> Any:
        return SimpleNamespace(revision=REVISION)

    async def command(self, op: int, leases: list[int]) -> Any:
        assert 0 < len(leases) <= RENEWED_MAX and 0 not in leases
        self.asked.append(leases)
        await self.has_leader.wait()
        if self.failures:
            raise self.failures.popleft()
        ttls = [U64.pack(0 if lease == ENDED else TTL_S) for lease in leases]
        return SimpleNamespace(result=U64.pack(REVISION) + b"".join(ttls))


class Stream:
    """A client that sends these renewals, and then no more."""

    def __init__(self, leases: Iterable[int]) -> None:
        self.unread = deque(encode("LeaseKeepAliveRequest", {"ID": lease}) for lease in leases)
        self.answers: list[tuple[int, int]] = []
        self.unsent_bytes = 0
        self.reads = trio.Event()

    async def receive(self) -> bytes | None:
        return self.unread.popleft() if self.unread else None

    def send(self, message: bytes) -> None:
        answer = decode("LeaseKeepAliveResponse", message)
        assert answer.header.revision == REVISION
        self.answers.append((answer.ID, answer.TTL))

    async def wait_drained(self) -> None:
        await self.reads.wait()
        self.unsent_bytes = 0


@asynccontextmanager
async def renewing(*, has_leader: bool = True) -> AsyncIterator[tuple[Any, Space]]:
    space: Any = Space()
    if has_leader:
        space.has_leader.set()
    renewals = Renewals()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(renewals.run, lambda: nullcontext(space))
        yield renewals, space
        nursery.cancel_scope.cancel()


async def test_renewals_of_several_streams_share_commands_and_are_answered_in_order() -> None:
    asked = [[*range(700, -1, -1), 5, 5], [-1, ENDED, 5], [0]]
    streams = [Stream(leases) for leases in asked]
    async with renewing() as (renewals, space), trio.open_nursery() as nursery:
        for stream in streams:
            nursery.start_soon(renewals.serve, stream)
    for leases, stream in zip(asked, streams, strict=True):
        assert stream.answers == [(lease, 0 if lease in (0, ENDED) else TTL_S) for lease in leases]
    assert len(space.asked) <= 5


async def test_the_lease_0_alone_needs_no_command() -> None:
    stream = Stream([0])
    async with renewing() as (renewals, space):
        await renewals.serve(stream)
    assert (stream.answers, space.asked) == ([(0, 0)], [])


async def test_a_stream_reads_ahead_up_to_a_limit_while_there_is_no_leader() -> None:
    count = 3 * BATCH_MAX
    flood, late = Stream(range(100, 100 + count)), Stream([1])
    async with renewing(has_leader=False) as (renewals, space), trio.open_nursery() as nursery:
        nursery.start_soon(renewals.serve, flood)
        await wait_all_tasks_blocked()
        assert BATCH_MAX < count - len(flood.unread) <= 2 * BATCH_MAX + 1
        nursery.start_soon(renewals.serve, late)
        await wait_all_tasks_blocked()
        space.has_leader.set()
    assert [lease for lease, _ in flood.answers] == list(range(100, 100 + count))
    assert late.answers == [(1, TTL_S)]


async def test_a_client_that_does_not_read_holds_up_only_its_own_stream() -> None:
    slow, other = Stream([1, 2, 3]), Stream([4])
    slow.unsent_bytes = UNSENT_BYTES_MAX
    async with renewing() as (renewals, _), trio.open_nursery() as nursery:
        nursery.start_soon(renewals.serve, slow)
        await renewals.serve(other)
        await wait_all_tasks_blocked()
        assert (len(slow.unread), other.answers) == (2, [(4, TTL_S)])
        slow.reads.set()
    assert len(slow.answers) == 3


async def test_a_cancelled_stream_gets_nothing_more_and_others_go_on() -> None:
    gone, other = Stream([1]), Stream([1])
    async with renewing(has_leader=False) as (renewals, space):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(renewals.serve, gone)
            await wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()
        space.has_leader.set()
        await renewals.serve(other)
    assert (gone.answers, other.answers) == ([], [(1, TTL_S)])


async def test_a_renewal_is_repeated_if_the_cluster_is_busy_or_its_leader_fails(
    autojump_clock: MockClock,
) -> None:
    stream = Stream([1])
    async with renewing() as (renewals, space):
        space.failures += [failure_of(OutcomeUnknown("lost")), failure_of(Overloaded("full"))]
        await renewals.serve(stream)
    assert (stream.answers, space.asked) == ([(1, TTL_S)], 3 * [[1]])


async def test_a_stream_ends_if_its_node_finds_no_leader_so_that_the_client_tries_another(
    autojump_clock: MockClock,
) -> None:
    async with renewing(has_leader=False) as (renewals, space):
        with pytest.raises(Failure, match=TIMED_OUT):
            await renewals.serve(Stream([1]))
        assert trio.current_time() == REQUEST_TIMEOUT_S
        space.has_leader.set()
        await renewals.serve(later := Stream([1]))
    assert later.answers == [(1, TTL_S)]


async def test_a_refusal_ends_the_stream() -> None:
    async with renewing() as (renewals, space):
        space.failures.append(failure_of(PermissionDenied("no")))
        with pytest.raises(Failure, match=PERMISSION_DENIED):
            await renewals.serve(Stream([1]))


async def test_a_malformed_request_ends_the_stream_after_the_earlier_answers() -> None:
    stream = Stream([1])
    stream.unread.append(b"\x08")
    async with renewing() as (renewals, _):
        with pytest.raises(Failure, match="unmarshalling") as raised:
            await renewals.serve(stream)
    assert (stream.answers, raised.value.code) == ([(1, TTL_S)], Status.INTERNAL)
