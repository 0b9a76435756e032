"""``serve`` of the blocking client. The async worker runs on the client's thread, and calls the user's
functions in other threads."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context, copy_context
from functools import partial
from inspect import isawaitable
from math import inf
from typing import Any

import trio

from quorate.primitives.handles.serving import check_functions
from quorate.primitives.types.work_queue.handle_serving import return_tasks
from quorate.primitives.types.work_queue.handle_task import Task
from quorate.primitives.wire.durations import Duration
from quorate.router.blocking.blocks import Block
from quorate.router.blocking.calls import Call
from quorate.router.blocking.remote import Remote, check_callback
from quorate.router.blocking.waits import CHECK_SECONDS
from quorate.router.client.deliveries import DELIVERY


class Serving(Remote):
    """The part of a blocking work queue or member that runs handlers."""

    def _serve(
        self,
        timeout: Duration | None,
        name: str,
        handler: Callable[[Any], object],
        /,
        *,
        until: Callable[[], object] | None,
        **options: Any,
    ) -> None:
        if self._is_submitting:
            raise TypeError("serve runs until it is stopped: call it in a thread of your own")
        check_functions(handler, until)
        check_callback(handler)
        check_callback(until)
        method, context = getattr(self._resolve(), name), copy_context()

        async def wait_for_stop() -> None:
            assert until is not None
            run = partial(context.copy().run, until)
            await trio.to_thread.run_sync(run, abandon_on_cancel=True, limiter=trio.CapacityLimiter(1))

        async def serve() -> None:
            DELIVERY.set(None)  # The tasks are not handed to the calling thread.
            handle = partial(self._handle_in_thread, handler, context)
            await method(handle, until=None if until is None else wait_for_stop, **options)

        self._thread.wait(Call(serve, what=method, timeout=timeout, outlasts_outages=True))

    async def _handle_in_thread(self, handler: Callable[[Any], object], context: Context, inner: Any) -> Any:
        """A thread cannot be cancelled. So a cancellation only marks the task as lost, and the worker keeps
        the task until the handler has ended or the session is over. It keeps a removed task for at most the
        session timeout, as a ``with`` block does. ``inner`` may also be a message, which cannot be lost."""
        thread, ended, outcomes = self._thread, trio.Event(), []
        # The worker has entered the task already. The block only reports its loss.
        block = Block(thread, inner) if isinstance(inner, Task) else None

        def run() -> object:
            argument = inner
            if block is not None:
                argument = self._wrap(inner)
                argument._block, argument._was_entered = block, True
            result = context.copy().run(handler, argument)
            if isawaitable(result):
                raise TypeError(f"nothing would await {result!r}: use the async client")
            return result

        def deliver(outcome: Any) -> None:
            outcomes.append(outcome)
            thread.post(ended.set)

        trio.lowlevel.start_thread_soon(run, deliver, name="quorate handler")
        try:
            await ended.wait()
        except trio.Cancelled:
            if block is not None:
                block.mark_lost()
            let_go_at = inf
            while not ended.is_set() and thread.tasks is not None:
                if block is not None and inner._is_removed and not inner._released:
                    let_go_at = min(let_go_at, trio.current_time() + thread.session_timeout)
                    if trio.current_time() >= let_go_at:
                        await return_tasks([inner])
                with trio.move_on_after(CHECK_SECONDS, shield=True):
                    await ended.wait()
            raise
        return outcomes[0].unwrap()
