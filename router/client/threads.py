"""Runs a blocking function in a thread, and makes sure that the caller's enclosing block does not end before
the function does."""

from __future__ import annotations

import sys
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from traceback import format_exception
from typing import Any, TypeVar, TypeVarTuple

import anyio
import anyio.lowlevel

from quorate.primitives.runtime.frames import running_trio
from quorate.router.client.driver import thread_calls
from quorate.router.client.outages import warn

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


async def run_in_thread(
    function: Callable[[*Arguments], T],
    /,
    *arguments: *Arguments,
    on_cancel: Callable[[], object] | None = None,
) -> T:
    """Calls a blocking function in a thread, and returns its result or raises its error::

        async with client.lock("billing"):
            await quorate.run_in_thread(send_invoices, month)

    If the task is cancelled, even repeatedly, the call waits for the function's end and then raises the
    cancellation. So the block releases its lock only after the work, unlike with ``asyncio.to_thread``. The
    function's result is then dropped, and its error is logged. A function that has not begun never runs.

    ``on_cancel`` tells a running function to return early, for example ``stop.set`` of a ``threading.Event``.
    The event loop calls it once, at the first cancellation. Losing a lock also cancels the lock's block. In
    that case, another client may get the lock before the function returns.

    The thread is from the pool of asyncio or trio, and has a copy of the task's context variables.
    """
    outcome: Future[T] = Future()

    def work() -> None:
        if outcome.set_running_or_notify_cancel():
            try:
                outcome.set_result(function(*arguments))
            except BaseException as error:
                outcome.set_exception(error)

    cancelled_by_call = thread_calls.is_cancelled
    cancelled_by_call[outcome] = False
    try:
        return await _wait_for(work, outcome, on_cancel)
    finally:
        del cancelled_by_call[outcome]


async def _wait_for(
    work: Callable[[], None], outcome: Future[T], on_cancel: Callable[[], object] | None
) -> T:
    if (trio := running_trio()) is not None:
        to_thread: Any = partial(trio.to_thread.run_sync, abandon_on_cancel=True)
        call_in_loop = trio.lowlevel.current_trio_token().run_sync_soon
    else:
        await anyio.lowlevel.checkpoint_if_cancelled()
        asyncio = sys.modules["asyncio"]
        to_thread, call_in_loop = asyncio.to_thread, asyncio.get_running_loop().call_soon_threadsafe
    try:
        await to_thread(work)
    except (anyio.get_cancelled_exc_class(), KeyboardInterrupt) as error:
        if outcome.cancel():
            raise
        # Raise the cancellation later, outside this ``except`` clause. Inside the clause, anyio would treat
        # any cancellation as one of its own.
        first_cancellation = error
    else:
        return outcome.result()
    thread_calls.is_cancelled[outcome] = True
    ended = anyio.Event()
    outcome.add_done_callback(lambda _: call_in_loop(ended.set))
    try:
        if on_cancel is not None:
            on_cancel()
    finally:
        last_cancellation = await _wait_despite_cancellation(ended)
        if (failure := outcome.exception()) is not None:
            warn(f"the function of a cancelled run_in_thread failed:\n{''.join(format_exception(failure))}")
    # Prefer the later cancellation: a cancel scope would swallow the first, and the later one would be lost.
    raise last_cancellation or first_cancellation


async def _wait_despite_cancellation(event: anyio.Event) -> BaseException | None:
    """Waits for ``event`` even if the task is cancelled. Returns the last interruption that got through the
    shield (``Task.cancel``, or Ctrl-C under trio), or None."""
    last_interruption: BaseException | None = None
    with anyio.CancelScope(shield=True):
        while not event.is_set():
            try:
                await event.wait()
            except (anyio.get_cancelled_exc_class(), KeyboardInterrupt) as error:
                last_interruption = error
    return last_interruption
