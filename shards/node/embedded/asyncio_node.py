"""Runs a node for the ``async with`` block of an asyncio program. The node has a thread and an event loop of
its own, and socket pairs connect the clients of the block to it.

This module starts no asyncio task, so no task is left pending if the program closes its event loop early.
"""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import Future
from contextlib import suppress
from types import TracebackType
from typing import Any, Final
from weakref import ref

import anyio

from quorate.router.client.driver import CONNECT_SECONDS
from quorate.router.client.outages import refresh_credentials
from quorate.router.links.asynciolink import AsyncioLink, dial_tcp, is_running_in, make_link
from quorate.shards.node.embedded.node_thread import NodeThread
from quorate.shards.runtime.process.config import NodeConfig, load_credentials

CANCEL_AGAIN_S: Final = 0.5
_NEVER_S: Final = 10 * 365 * 86_400.0


class AsyncioNode:
    """An async context manager that runs a node in its own thread. On entry it waits until the node runs, and
    on exit it waits until the thread has ended. If the node fails, the task that entered the block is
    cancelled and the node's error is raised.

    One task may enter the block and another leave it, as in test frameworks.
    """

    def __init__(self, config: NodeConfig) -> None:
        self._loop: Final = asyncio.get_running_loop()
        self._credentials: Final = load_credentials(config)
        self._thread: Final = NodeThread(config)
        self._started: Final = self._event_for(self._thread.started)
        self._ready: Final = self._event_for(self._thread.ready)
        self._ended: Final = self._event_for(self._thread.ended)
        self._task: asyncio.Task[Any] | None = None
        """The task to cancel if the node fails."""
        self._cancels = 0
        """How often the task was cancelled because the node has failed."""
        self._timer: ref[asyncio.TimerHandle] | None = None
        """A weak reference to the timer that holds the :class:`_Stopper`. Only the event loop keeps that
        timer alive."""

    @property
    def address(self) -> str:
        """The node's ``host:port`` for clients, as in the shard map."""
        return self._thread.started.result()

    async def wait_ready(self) -> None:
        """Waits until the node serves clients. Raises the node's error if it has failed."""
        await self._ready.wait()
        self._thread.ready.result()

    async def dial(self, address: str) -> AsyncioLink:
        """Connects a client to the node at ``address``: to this node by a socket pair, to others by TCP."""
        if address == self.address:
            return await make_link(self._thread.connect())
        if self._credentials is not None:
            refresh_credentials(self._credentials)
        return await dial_tcp(address, CONNECT_SECONDS, self._credentials)

    def _event_for(self, future: Future[Any]) -> asyncio.Event:
        """Returns an asyncio event that is set when a future of the node's thread is done."""
        event = asyncio.Event()

        def set_event(_: object) -> None:
            with suppress(RuntimeError):  # The event loop is closed.
                self._loop.call_soon_threadsafe(event.set)

        future.add_done_callback(set_event)
        return event

    # --- The block ------------------------------------------------------------------------------------

    async def __aenter__(self) -> AsyncioNode:
        self._thread.start()
        self._timer = ref(self._loop.call_later(_NEVER_S, _Stopper(self._thread)))
        try:
            await self._started.wait()
        except BaseException as error:
            await self.__aexit__(type(error), error, None)
            raise
        if self._thread.started.exception() is not None:
            await self.__aexit__(None, None, None)
        self._task = asyncio.current_task()
        self._thread.ended.add_done_callback(self._on_node_ended)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        task, self._task = self._task, None
        self._thread.stop()
        try:
            if kind is not GeneratorExit and is_running_in(self._loop):
                await self._wait_ended()
        finally:
            self._thread.join()
            timer = None if self._timer is None else self._timer()
            if timer is not None:
                timer.cancel()
            if task is not None:
                for _ in range(self._cancels):
                    task.uncancel()
            failure = self._thread.ended.exception()
            if failure is not None and failure is not error:
                raise failure from None if isinstance(error, asyncio.CancelledError) else error

    async def _wait_ended(self) -> None:
        """Waits until the node has ended. A cancellation does not interrupt the wait, but is raised
        afterwards."""
        cancelled: asyncio.CancelledError | None = None
        with anyio.CancelScope(shield=True):
            while not self._ended.is_set():
                try:
                    await self._ended.wait()
                except asyncio.CancelledError as error:
                    cancelled = error
        if cancelled is not None:
            raise cancelled

    def _on_node_ended(self, ended: Future[None]) -> None:
        """Cancels the block if the node has failed. Called in the node's thread."""
        if ended.exception() is not None:
            with suppress(RuntimeError):  # The event loop is closed.
                self._loop.call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        """Cancels the block's task repeatedly until it leaves the block. One cancellation in asyncio
        interrupts only one await, and cleanup code in the block would wait for the failed node forever."""
        if self._task is not None and self._task.cancel():
            self._cancels += 1
            self._loop.call_later(CANCEL_AGAIN_S, self._cancel)


class _Stopper:
    """Stops a node when the asyncio event loop that uses the node is closed. The only reference to this
    object is in a timer of that loop. A closed loop drops its timers, so this object is then deleted, which
    stops the node."""

    def __init__(self, thread: NodeThread) -> None:
        self._thread: Final = thread
        self._owner: Final = threading.get_ident()

    def __call__(self) -> None:
        """Does nothing. The timer is never due, and exists only to keep this object alive."""

    def __del__(self) -> None:
        self._thread.stop()
        # Join only in the owner's thread. Python may collect an abandoned loop in any thread, even in a
        # thread that the node is waiting for.
        if threading.get_ident() == self._owner:
            self._thread.join()
