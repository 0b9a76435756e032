"""Makes the calls of ``features.py`` with the async and the blocking client."""

from __future__ import annotations

from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Final

import trio

from quorate.bench.load.wide import flows
from quorate.bench.load.wide.features import FEATURES, Feature
from quorate.bench.load.wide.trials import CALLERS, Interface, Target, Trial, in_thread
from quorate.primitives.handles.handle import run_concurrently
from quorate.router.blocking.client import connect as connect_blocking
from quorate.router.client.client import Client, connect

SESSION_TIMEOUT_S: Final = 60.0
"""Long enough that a busy host ends no session, and that renewals cost next to nothing."""


async def call_async(feature: Feature, client: Client, size: int) -> int:
    """Runs one job of a feature, with a task for each caller."""
    handle = feature.subject.open(client, size)

    async def caller() -> int:
        listed = 0
        for call in [*feature.calls] * feature.repeats:
            started = getattr(handle, call.method)(*call.arguments(size), **call.options)
            if call.is_listing:
                async for _ in started:
                    listed += 1
            elif call.then:
                await getattr(await started, call.then)()
            else:
                await started
        return listed

    return feature.count_operations(sum(await run_concurrently([caller] * feature.callers)))


def _call_blocking(feature: Feature, threads: flows.Threads, size: int) -> int:
    handle = feature.subject.open(threads.client, size)

    def caller() -> int:
        listed = 0
        for call in [*feature.calls] * feature.repeats:
            result = getattr(handle, call.method)(*call.arguments(size), **call.options)
            if call.is_listing:
                listed += sum(1 for _ in result)
            elif call.then:
                getattr(result, call.then)()
        return listed

    return feature.count_operations(sum(threads.run(caller, feature.callers)))


def connect_async(target: Target) -> AbstractAsyncContextManager[Client]:
    """Connects the async client."""
    return connect(target.url, session_timeout=SESSION_TIMEOUT_S)


@asynccontextmanager
async def _connect_threads(target: Target) -> AsyncIterator[flows.Threads]:
    with ThreadPoolExecutor(CALLERS) as pool:
        client = await trio.to_thread.run_sync(
            partial(connect_blocking, target.url, session_timeout=SESSION_TIMEOUT_S)
        )
        try:
            yield flows.Threads(client, pool)
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(client.close)


ASYNC: Final = Interface(
    [*(Trial(one.name, one.subject, one.like, partial(call_async, one)) for one in FEATURES), *flows.ASYNC],
    connect_async,
)
BLOCKING: Final = Interface(
    [
        *(Trial(one.name, one.subject, one.like, in_thread(_call_blocking, one)) for one in FEATURES),
        *flows.BLOCKING,
    ],
    _connect_threads,
)
