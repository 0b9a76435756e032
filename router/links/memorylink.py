"""A connection between two ends in one process. It carries the same frames as a socket.

Data sent by one end waits in the other end's inbox until a task receives it. If :meth:`MemoryLink.watch` has
set a callback, the callback gets the data at once. Both ends belong to tasks of one event loop.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

import trio

from quorate.router.interrupts import uninterrupted
from quorate.router.links.dialing import QUEUE_BYTES_MAX
from quorate.router.links.link import RECEIVE_BYTES, LinkLost


@uninterrupted
class MemoryLink:
    """One end of an in-process connection, made by :func:`memory_pair`. Implements
    :class:`~quorate.router.links.link.ByteLink`.

    After an end was closed, the other end can still receive the data that was sent before the close.
    """

    __slots__ = (
        "_drainer",
        "_finishing",
        "_inbox",
        "_inbox_bytes",
        "_is_in_data_callback",
        "_lost_reason",
        "_on_data",
        "_on_end",
        "_other",
        "_receiver",
        "_runner",
        "queue_bytes_max",
    )

    def __init__(self, queue_bytes_max: int) -> None:
        self.queue_bytes_max: Final = queue_bytes_max
        """The maximum number of sent bytes that may wait unread at the other end."""
        self._other: MemoryLink = self
        self._inbox: deque[bytes] = deque()
        self._inbox_bytes = 0
        self._finishing = False
        self._lost_reason: str | None = None
        self._receiver: trio.lowlevel.Task | None = None
        self._drainer: trio.lowlevel.Task | None = None
        self._runner: trio.lowlevel.Task | None = None
        self._on_data: Callable[[bytes], bool] | None = None
        self._on_end: Callable[[BaseException | None], object] | None = None
        self._is_in_data_callback = False

    @property
    def is_lost(self) -> bool:
        return self._lost_reason is not None

    @property
    def queued_bytes(self) -> int:
        """Bytes that the other end has not received yet."""
        return self._other._inbox_bytes

    def send(self, data: bytes) -> bool:
        """Sends ``data``; never blocks. If the link is lost, drops the data and returns False."""
        other = self._other
        if self._lost_reason is not None or self._finishing or other._lost_reason is not None:
            return False
        other._inbox.append(data)
        other._inbox_bytes += len(data)
        if other._inbox_bytes > self.queue_bytes_max:
            other._clear_inbox()
            self._mark_lost(
                f"the other end does not read: more than {self.queue_bytes_max} bytes wait to be sent"
            )
            return False
        other._wake_receiver()
        return True

    async def receive(self) -> bytes:
        """Waits for data and returns at least one byte. Raises ``LinkLost``, also when the other end has
        closed."""
        if self._inbox:
            await trio.lowlevel.checkpoint()
        while not self._inbox or self._lost_reason is not None:
            if self._lost_reason is not None:
                raise LinkLost(self._lost_reason)
            if self._other._lost_reason is not None or self._other._finishing:
                self._mark_lost("the other end closed the connection")
                continue
            self._receiver = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(self._abort_receiver)
        return self._pop_inbox()

    async def receive_into(self, on_data: Callable[[bytes], bool]) -> None:
        while on_data(await self.receive()):
            pass

    def watch(self, take: Callable[[bytes], bool], on_end: Callable[[BaseException | None], object]) -> bool:
        """Passes incoming data to ``take``, like :meth:`receive_into` but without a task; see
        :class:`~quorate.router.links.link.ByteLink`. ``take`` normally runs inside the other end's
        :meth:`send`. It is never re-entered: data that is sent while ``take`` runs is delivered after
        ``take`` returns.
        """
        self._on_data, self._on_end = take, on_end
        self._deliver_to_watcher()
        return True

    def _deliver_to_watcher(self) -> None:
        """Passes the received data to the callback of :meth:`watch`, if there is one."""
        while self._on_data is not None and not self._is_in_data_callback:
            if self._lost_reason is None and not self._inbox:
                if self._other._lost_reason is None and not self._other._finishing:
                    return
                self._mark_lost("the other end closed the connection")
            if self._lost_reason is not None:
                self._end_watch(LinkLost(self._lost_reason))
                return
            self._is_in_data_callback = True
            try:
                wants_more = self._on_data(self._pop_inbox())
            except BaseException as error:
                self._end_watch(error)
                return
            finally:
                self._is_in_data_callback = False
            if not wants_more:
                self._end_watch(None)

    def _end_watch(self, error: BaseException | None) -> None:
        on_end, self._on_data, self._on_end = self._on_end, None, None
        if on_end is not None:
            on_end(error)

    def _pop_inbox(self) -> bytes:
        """Removes and returns data from the front of the inbox. It joins no more chunks than one socket read
        would return, so that other tasks get a turn."""
        inbox = self._inbox
        data = inbox.popleft()
        if inbox:
            parts, size = [data], len(data)
            while inbox and size + len(inbox[0]) <= RECEIVE_BYTES:
                size += len(inbox[0])
                parts.append(inbox.popleft())
            data = b"".join(parts)
        self._inbox_bytes -= len(data)
        if not inbox:
            other = self._other
            other._wake_drainer()
            other._wake_runner()
        return data

    async def run(self) -> None:
        """Waits until the link is lost. Unlike a socket link, a memory link needs no task to move its
        data."""
        while self._lost_reason is None:
            if self._finishing and not self.queued_bytes:
                self._mark_lost("closed")
                return
            self._runner = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(self._abort_runner)

    async def wait_drained(self) -> None:
        """Waits until the other end has received everything or the link is lost. One task at a time may
        wait."""
        while self._lost_reason is None and self._other._lost_reason is None and self.queued_bytes:
            self._drainer = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(self._abort_drainer)

    def finish(self) -> None:
        """Stops accepting data, and closes the connection once the other end has received everything. The
        closing needs a task that is running :meth:`run`. Never blocks."""
        self._finishing = True
        self._other._wake_receiver()
        self._wake_runner()

    def close(self) -> None:
        """Closes the connection and wakes the tasks that wait at both ends. Never blocks."""
        self._mark_lost("closed")

    def fileno(self) -> int:
        return -1

    def _mark_lost(self, reason: str) -> None:
        if self._lost_reason is None:
            self._lost_reason = reason
            self._clear_inbox()
            for end in (self, self._other):
                end._wake_receiver()
                end._wake_drainer()
            self._wake_runner()

    def _clear_inbox(self) -> None:
        self._inbox.clear()
        self._inbox_bytes = 0

    # --- Waiting tasks --------------------------------------------------------------------------------

    def _wake_receiver(self) -> None:
        self._deliver_to_watcher()
        if self._receiver is not None:
            task, self._receiver = self._receiver, None
            trio.lowlevel.reschedule(task)

    def _wake_drainer(self) -> None:
        if self._drainer is not None:
            task, self._drainer = self._drainer, None
            trio.lowlevel.reschedule(task)

    def _wake_runner(self) -> None:
        if self._runner is not None:
            task, self._runner = self._runner, None
            trio.lowlevel.reschedule(task)

    def _abort_receiver(self, _: object) -> trio.lowlevel.Abort:
        self._receiver = None
        return trio.lowlevel.Abort.SUCCEEDED

    def _abort_drainer(self, _: object) -> trio.lowlevel.Abort:
        self._drainer = None
        return trio.lowlevel.Abort.SUCCEEDED

    def _abort_runner(self, _: object) -> trio.lowlevel.Abort:
        self._runner = None
        return trio.lowlevel.Abort.SUCCEEDED


def memory_pair(
    near_bytes_max: int = QUEUE_BYTES_MAX, far_bytes_max: int = QUEUE_BYTES_MAX
) -> tuple[MemoryLink, MemoryLink]:
    """Returns two connected ends. The arguments limit how much sent data may wait for the other end."""
    near, far = MemoryLink(near_bytes_max), MemoryLink(far_bytes_max)
    near._other, far._other = far, near
    return near, far
