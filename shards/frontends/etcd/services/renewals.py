"""Implements etcd's ``LeaseKeepAlive``. It renews the leases of one caller in batches.

One batch is in flight while the caller's streams fill the next one. So many renewals share a log entry, and
each stream gets its answers in the order of its requests. The batches are sent through a separate in-process
client, so they do not wait behind the caller's other commands.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Final

import trio

from quorate.primitives.types.etcd.machine import RENEWED_MAX, Op
from quorate.primitives.wire.records import U64
from quorate.shards.frontends.etcd.space import REQUEST_TIMEOUT_S, KeySpace
from quorate.shards.frontends.etcd.wire.messages import decode_request, encode
from quorate.shards.frontends.etcd.wire.refusals import TIMED_OUT, TOO_MANY_REQUESTS, refusal
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.link import FAILED
from quorate.shards.frontends.grpc.methods import Exchange
from quorate.shards.frontends.grpc.wire.status import Status

BATCH_MAX: Final = 8 * RENEWED_MAX
"""The size limit of a batch of renewals. Streams stop reading requests while the next batch is full. A batch
may exceed the limit by one renewal for each blocked stream."""
UNSENT_BYTES_MAX: Final = 64 << 10
"""A stream stops reading requests while this many bytes of its responses are unsent, because its client reads
too slowly."""
ITEMS_PER_CHECKPOINT: Final = 256
"""The number of requests to read, or responses to send, before letting other tasks run."""
RETRY_S: Final = 0.05
"""The pause before a failed command is repeated."""


class _Stream:
    """The state of one ``LeaseKeepAlive`` stream."""

    __slots__ = ("exchange", "failure", "is_open", "scope")

    def __init__(self, exchange: Exchange) -> None:
        self.exchange: Final = exchange
        self.scope: Final = trio.CancelScope()
        self.is_open = True
        self.failure: Failure | None = None

    def fail(self, failure: Failure) -> None:
        """Ends the stream with ``failure``."""
        self.failure, self.is_open = failure, False
        self.scope.cancel()


class _Batch:
    """Renewals that go to the cluster together."""

    def __init__(self) -> None:
        self.requests: Final[list[tuple[_Stream, int]]] = []
        self.ttls: Final[dict[int, int]] = {}
        """For each lease in the batch, its time to live in seconds after the renewal; 0 if the lease has
        ended."""
        self.revisions: Final[list[int]] = []
        """The revision in the answer to each command."""
        self.failure: Failure | None = None
        self.has_work: Final = trio.Event()
        self.taken: Final = trio.Event()
        self.answered: Final = trio.Event()


class Renewals:
    """Batches the lease renewals from all of one caller's keepalive streams."""

    def __init__(self) -> None:
        self._next_batch = _Batch()

    async def serve(self, exchange: Exchange) -> None:
        """Serves one keepalive stream until its client has stopped sending and every request is answered."""
        stream = _Stream(exchange)
        try:
            with stream.scope:
                await self._read_requests(stream)
        finally:
            stream.is_open = False
        if stream.failure is not None:
            raise Failure(stream.failure.code, stream.failure.text)

    async def _read_requests(self, stream: _Stream) -> None:
        exchange = stream.exchange
        last_batch: _Batch | None = None
        count = 0
        while (data := await exchange.receive()) is not None:
            try:
                lease: int = decode_request("LeaseKeepAliveRequest", data).ID
            except Failure as failure:
                stream.failure = failure
                break
            if len(self._next_batch.requests) >= BATCH_MAX:
                await self._next_batch.taken.wait()
            last_batch = self._next_batch
            if not last_batch.requests:
                last_batch.has_work.set()
            last_batch.requests.append((stream, lease))
            count += 1
            if exchange.unsent_bytes >= UNSENT_BYTES_MAX:
                await exchange.wait_drained()
            elif count % ITEMS_PER_CHECKPOINT == 0:
                await trio.lowlevel.checkpoint()
        if last_batch is not None:
            await last_batch.answered.wait()

    async def run(self, connect: Callable[[], AbstractAsyncContextManager[KeySpace]]) -> None:
        """Sends batches of renewals until cancelled. ``connect`` opens the client that sends them; it is not
        called until the first renewal arrives."""
        await self._next_batch.has_work.wait()
        async with connect() as space:
            while True:
                await self._next_batch.has_work.wait()
                batch, self._next_batch = self._next_batch, _Batch()
                batch.taken.set()
                try:
                    await _renew(space, batch)
                    await _send_responses(space, batch)
                except Exception:
                    _fail_streams(batch, Failure(Status.INTERNAL, FAILED))
                    raise
                finally:
                    batch.answered.set()


async def _renew(space: KeySpace, batch: _Batch) -> None:
    """Renews the leases of a batch. On an error, it sets ``batch.failure`` instead of raising."""
    leases = list({lease: None for stream, lease in batch.requests if lease and stream.is_open})
    with trio.move_on_after(REQUEST_TIMEOUT_S) as limit:
        async with trio.open_nursery() as nursery:
            for start in range(0, max(1, len(leases)), RENEWED_MAX):
                nursery.start_soon(_renew_part, space, batch, leases[start : start + RENEWED_MAX])
    if limit.cancelled_caught:  # Fail, so that the client can try another node.
        batch.failure = refusal(TIMED_OUT)


async def _renew_part(space: KeySpace, batch: _Batch, leases: list[int]) -> None:
    """Renews ``leases`` with one command. Renewing twice is harmless, so the command is retried if the
    cluster was busy or the outcome is unknown."""
    while True:
        try:
            if leases:
                result = (await space.command(Op.RENEW, leases)).result
                ttls = struct.unpack_from(f">{len(leases)}q", result, U64.size)
                batch.ttls.update(zip(leases, ttls, strict=True))
                batch.revisions.append(U64.unpack_from(result)[0])
            else:
                batch.revisions.append((await space.state()).revision)
            return
        except Failure as failure:
            if failure.code != Status.UNAVAILABLE and failure.text != TOO_MANY_REQUESTS:
                batch.failure = failure
                return
        await trio.sleep(RETRY_S)


async def _send_responses(space: KeySpace, batch: _Batch) -> None:
    if batch.failure is not None:
        _fail_streams(batch, batch.failure)
        return
    header, ttls = space.header(min(batch.revisions)), batch.ttls
    for count, (stream, lease) in enumerate(batch.requests, 1):
        if stream.is_open:
            answer = {"header": header, "ID": lease, "TTL": ttls.get(lease, 0)}
            stream.exchange.send(encode("LeaseKeepAliveResponse", answer))
        if count % ITEMS_PER_CHECKPOINT == 0:
            await trio.lowlevel.checkpoint()


def _fail_streams(batch: _Batch, failure: Failure) -> None:
    for stream, _ in batch.requests:
        if stream.is_open:
            stream.fail(failure)
