"""A work-queue stream of NATS JetStream in the workloads of ``runs/brokers.py``, in its fastest use from
Python: connected to the stream's leader, with large fetches ahead, and only the last ack confirmed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from nats.errors import Error
from nats.js.api import ConsumerConfig, RetentionPolicy

from quorate.bench.harness.servers import node_names
from quorate.bench.load.runs.brokers import Handler
from quorate.bench.load.runs.recording import value_of
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.workloads import BULK_TASKS

STREAM: Final = "bench-jobs"
FETCH_MESSAGES: Final = 500
_TIMEOUT_SECONDS: Final = 60.0
_POLL_SECONDS: Final = 0.005


class NatsBroker:
    """Implements ``Broker``."""

    failures: Final = (Error,)

    def __init__(self, context: Any, subscription: Any, shape: Shape) -> None:
        self._context: Final = context
        self._subscription: Final = subscription
        self._value: Final = value_of(shape)

    async def submit(self) -> object:
        return await self._context.publish(STREAM, self._value)

    async def submit_many(self, count: int) -> None:
        publish = self._context.publish_async
        for left in range(count, 0, -BULK_TASKS):
            await asyncio.gather(*[await publish(STREAM, self._value) for _ in range(min(left, BULK_TASKS))])

    async def _fetch(self, most: int) -> list[Any]:
        with suppress(TimeoutError):
            return list(await self._subscription.fetch(most, timeout=_TIMEOUT_SECONDS))
        return []

    async def drain(self, handler: Handler, concurrency: int, count: int) -> None:
        fetched, turns = asyncio.Queue[Any](FETCH_MESSAGES), iter(range(1, count + 1))

        async def fetch_all(left: int) -> None:
            while left:
                for message in await self._fetch(min(left, FETCH_MESSAGES)):
                    left -= 1
                    await fetched.put(message)

        async def work() -> None:
            for turn in turns:
                message = await fetched.get()
                await handler()
                await (message.ack_sync(_TIMEOUT_SECONDS) if turn == count else message.ack())

        await asyncio.gather(fetch_all(count), *(work() for _ in range(concurrency)))
        while (await self._context.stream_info(STREAM)).state.messages:  # noqa: ASYNC110  # polls the servers
            await asyncio.sleep(_POLL_SECONDS)

    async def listen(self, handler: Handler) -> None:
        while True:
            for message in await self._fetch(1):  # A larger fetch would wait until it is full.
                await handler()
                await message.ack_sync(_TIMEOUT_SECONDS)


@asynccontextmanager
async def open_broker(connect: Callable[[int], Awaitable[Any]], shape: Shape) -> AsyncIterator[NatsBroker]:
    """Creates the stream, and deletes it when the block exits. ``connect`` takes a server's number."""
    async with await connect(0) as first:
        info = await first.jetstream(timeout=_TIMEOUT_SECONDS).add_stream(
            name=STREAM, subjects=[STREAM], retention=RetentionPolicy.WORK_QUEUE, num_replicas=shape.nodes
        )
    leader = list(node_names(shape.nodes)).index(info.cluster.leader) if shape.nodes > 1 else 0
    async with await connect(leader) as client:
        context = client.jetstream(timeout=_TIMEOUT_SECONDS)
        config = ConsumerConfig(ack_wait=300, max_ack_pending=10_000)
        yield NatsBroker(context, await context.pull_subscribe(STREAM, "workers", config=config), shape)
        await context.delete_stream(STREAM)
