"""A task of a work queue, as its worker holds it."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Any, Final, Generic

import anyio

from quorate.primitives.errors import Code, QuorateError, SessionLost
from quorate.primitives.handles.blocks import BackgroundTask, BlockScope
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, Lease, LeaseState
from quorate.primitives.handles.holding import Held, has_failed
from quorate.primitives.handles.listening import ListeningLease
from quorate.primitives.handles.marks import WRITE, single_request
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.values import PLAIN, Codec, V
from quorate.primitives.public import publish
from quorate.primitives.types.work_queue.handle_failures import (
    DEFAULT_FAIL_PAUSE,
    RetryPolicy,
    convert_stray_cancellation,
    count_cancellation,
    encode_error,
    fail_pause_ms,
    format_error_text,
    get_cancel_state,
)
from quorate.primitives.types.work_queue.handle_records import decode_details
from quorate.primitives.types.work_queue.machine_operations import INFO, Op, QueryOp
from quorate.primitives.types.work_queue.machine_tasks import TASK, TaskState, rank
from quorate.primitives.wire.durations import Duration, to_ms
from quorate.primitives.wire.records import U64, Answer
from quorate.primitives.wire.together import format_name


def to_timeout_ms(limit: Duration | None) -> int:
    """Converts a timeout to milliseconds, or to 0 if it is None."""
    if limit == 0:
        raise ValueError("limit is above 0 seconds, or None")
    return 0 if limit is None else to_ms(limit, "limit")


def compute_deadline(limit_ms: int, sent_at: float, now: float, *, may_wait: bool) -> float:
    """Returns the time at which a task's timeout expires, on the client's clock, or infinity if there is no
    timeout. The call that took the task was sent at ``sent_at`` and returned at ``now``.

    The timeout starts when the task is granted, which is after ``sent_at``. If the call may wait for a task,
    that can be much later. For such a call, this function assumes that the answer took at most a tenth of the
    timeout to arrive."""
    limit = limit_ms / 1000
    start = max(sent_at, now - limit / 10) if may_wait else sent_at
    return start + limit if limit_ms else math.inf


class Task(Held, Generic[V]):
    """A task that is assigned to this worker. The worker keeps it until it finishes the task or loses its
    lease.

    ``async with task:`` runs a block and then completes the task. If the block raises an error, the task
    fails and is tried again later. If the block is cancelled, the task returns to the queue, and the attempt
    does not count. If the lease is lost, the block is cancelled and SessionLost raised. If only the timeout
    expires, the block continues, and :attr:`lost` is true after the block. Another worker may then have the
    task. To choose another retry delay, or to give the task up, call :meth:`fail` in the block.

    Under asyncio, the block gets a ``CancelledError`` if it awaits a helper task that was cancelled. That
    counts as a failure, unless the worker itself is being cancelled. The ``CancelledError`` is then also an
    ``Exception``, so the worker's usual handler catches it.

    Put a timeout inside the block, where it raises an error. A timeout around the block only cancels the
    block, so a task that always hangs would return to the head of the queue for ever.

    Without a block, finish the task by :meth:`complete`, :meth:`fail` or :meth:`release`. The last of these
    returns the task to its place in the queue, as if it had not been taken. All three return False if the
    worker does not have the task any more: its lease was lost or its timeout has expired, and another worker
    may have the task now. ``remaining()`` returns the time until the lease or the timeout expires.

    If the call that took the task had to wait, the client does not know exactly when the timeout began. It
    assumes that the answer took at most a tenth of the timeout to arrive. After :meth:`extend`, no such
    estimate is needed.

    If the task is removed, it is lost within about a second: its block is cancelled and SessionLost raised.
    The queue counts the task as running until the block has ended. Without a block, that lasts until the
    worker finishes the task, or at most for the session timeout. If the queue is cleared, the worker learns
    that only when it finishes or extends the task.

    An error that looks like a shutdown uses no attempt, so its task can stop one worker after another.
    Such errors are ``sys.exit(0)`` and your own subclasses of ``BaseException``. Catch these errors
    inside the block. ``sys.exit`` with an error code fails the attempt, like any other error.

    If a timeout cancels a transaction with the step ``task.complete``, :attr:`lost` can be true although the
    transaction took effect. Read what it wrote to find out.
    """

    WHAT = "a task of"

    __slots__ = (
        "_cancellations",
        "_complete_later",
        "_deadline",
        "_error",
        "_finish_command",
        "_is_detailed",
        "_is_removed",
        "_is_revoked",
        "_late_release",
        "_on_end",
        "_result",
        "_retry",
        "attempt",
        "failures",
        "id",
        "is_limited",
        "keeps_result",
        "lane",
        "priority",
        "sequence",
        "value",
    )

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        result: bytes,
        lease: Lease,
        retry: RetryPolicy,
        until: float = math.inf,
        codec: Codec = PLAIN,
        *,
        is_detailed: bool = False,
        is_limited: bool = True,
        cancellations: tuple[int, int] = (0, 0),
    ) -> None:
        id, token, attempt, order = TASK.unpack_from(result)
        failures, keeps_result, lane, sequence, value_start = (
            decode_details(result, TASK.size) if is_detailed else (attempt - 1, False, "", "", TASK.size)
        )
        super().__init__(port, ref, token, lease)
        self._retry: Final = retry
        self._is_detailed: Final = is_detailed
        """Whether the task was taken with TAKE_DETAILED."""
        self._deadline = until
        """When the task's timeout expires, by the client's clock."""
        self._finish_command: tuple[int, list[Any]] = (Op.RELEASE, [])
        """The command that the next release sends to finish the task, as (operation, extra arguments). The
        extra arguments follow the task's id and token."""
        self._on_end: Callable[[Task[V]], None] | None = None
        """Called once when the worker is done with the task."""
        self._error = ""
        """The text of the error that the task's block raised, if that block ran in another thread."""
        self._result = b""
        """The encoded result that the task's completion stores."""
        self._cancellations = cancellations
        self._complete_later: Callable[[Task[V]], None] | None = None
        self._is_removed = False
        self._late_release: BackgroundTask | None = None
        """Releases a removed task if the program does not."""
        self._is_revoked = False
        """Whether the queue has said that this worker does not have the task any more."""
        self.id: Final[int] = id
        """The task's number, which :meth:`WorkQueue.submit` returned."""
        self.attempt: Final[int] = attempt
        """The number of this attempt, starting at 1. Attempts whose worker was lost count too, so it can
        exceed the queue's ``attempts``."""
        self.failures: Final[int] = failures
        """How many earlier attempts have failed or timed out. Attempts whose worker was lost do not count."""
        self.lane: Final[str] = lane
        """The lane that the task was submitted with; empty if it has none."""
        self.sequence: Final[str] = sequence
        """The sequence that the task was submitted with; empty if it has none."""
        self.keeps_result: Final[bool] = keeps_result
        """Whether the queue keeps the task's result."""
        self.is_limited: Final[bool] = is_limited
        """Whether the queue or any of its lanes had a limit when the task was taken. If so, a worker should
        take only tasks that it can start at once. It is always true until ``quorate cluster upgrade``."""
        self.priority: Final[int] = rank(order)
        """The priority that the task was submitted with."""
        self.value: Final[V] = codec.read(result[value_start:])
        """The value that was submitted; a ``quorate.Unreadable`` if another client sent bytes that are not a
        valid value."""

    @property
    def state(self) -> str:
        """The state of the task's lease, as for a lock's grant. The state is also ``lost`` if an attempt to
        finish or extend the task showed that it was removed or had timed out."""
        return LeaseState.LOST if self._is_revoked else super().state

    def remaining(self) -> float:
        """Returns the seconds until the lease or the task's timeout expires, whichever comes first.

        :meta private:
        """
        left = 0.0 if self._is_revoked else self._deadline - self._port.clock_seconds()
        return max(0.0, min(super().remaining(), left))

    @single_request(WRITE)
    async def complete(self, result: Any = None) -> bool:
        """Removes the task from the queue. Returns False if the worker does not have it any more.

        If the task was submitted with ``keep_result``, the queue keeps ``result`` for
        :meth:`WorkQueue.result`. Otherwise ``result`` is ignored."""
        self._set_result(result)
        return await self._finish(Op.COMPLETE)

    def _set_result(self, result: Any) -> None:
        """Remembers the result for the task's completion. Raises TypeError or TooLarge."""
        if self.keeps_result:
            self._result = b"" if result is None else PLAIN.encode(result)

    @single_request(WRITE)
    async def release(self, *, delay: Duration = 0.0) -> bool:
        """Returns the task to its place in the queue, without using an attempt. Workers get it again after
        ``delay`` seconds. Returns False if the worker does not have it any more.

        If the call is cancelled, the release continues in the background."""
        delay_ms = to_ms(delay, "delay")
        return await (self._finish(Op.POSTPONE, delay_ms) if delay_ms else super().release())

    @single_request(WRITE)
    async def fail(self, retry_in: Duration | None = DEFAULT_FAIL_PAUSE, *, error: str = "") -> bool:
        """Ends this attempt. The task is tried again after ``retry_in`` seconds. The task becomes a dead
        letter if ``retry_in`` is None, or if it has no attempts left. Returns False if the worker does not
        have it any more.

        By default the first ten retries are immediate. Later ones wait 2 s, 4 s and so on up to a minute, so
        that other tasks get their turn. A dead letter keeps the first 500 bytes of ``error``."""
        return await self._finish(
            Op.FAIL, *self._make_fail_args(fail_pause_ms(retry_in, self.failures + 1, self.id), error)
        )

    @property
    def _retry_ms(self) -> int | None:
        """The pause after a block that raises an error, or None if the task is not retried."""
        return self._retry.delay_after(self.failures + 1, self.id)

    def _make_fail_args(self, retry_ms: int | None, error: str) -> list[Any]:
        """Returns the arguments of FAIL that follow the id and token."""
        text = encode_error(error)
        return [retry_ms, text] if text else [retry_ms]

    async def extend(self, limit: Duration | None) -> bool:
        """Sets a new timeout, in seconds from now, or removes the timeout if ``limit`` is None. Returns False
        if the worker does not have the task any more."""
        if self.state not in (LeaseState.CONNECTED, LeaseState.SUSPENDED):
            return False
        limit_ms = to_timeout_ms(limit)
        new_deadline = self._port.clock_seconds() + limit_ms / 1000 if limit_ms else math.inf
        self._deadline = min(
            self._deadline, new_deadline
        )  # A shorter limit may take effect before the answer comes.
        answer = await self._port.command(self._ref, Op.EXTEND, [self.id, self.token, limit_ms])
        self._deadline = new_deadline
        if answer.code == Code.OK and not self._released and not self._holds_lease:
            # The worker gave up the lease when the timeout expired on its own clock. The queue still had the
            # task assigned to it, so hold the lease again.
            self._holds_lease = True
            self._lease.hold()
            if self._is_detailed:
                listen_for_removals([self])
        return self._record_ownership(answer)

    async def _finish(self, op: int, *extra_args: Any) -> bool:
        self._finish_command = (op, [*extra_args])
        try:
            return await super().release()
        finally:
            self._finish_command = (Op.RELEASE, [])

    async def _send_release(self) -> Answer:
        op, extra_args = self._finish_command
        if op == Op.COMPLETE and self._result:
            args = [self.id, self.token, len(self._result)]
            answer = await self._port.command(self._ref, Op.COMPLETE_WITH, args, self._result, carry_on=True)
            if not any(answer.result):
                answer = Answer(Code.CONDITION, answer.revision, b"")
        else:
            args = [self.id, self.token, *extra_args]
            answer = await self._port.command(self._ref, op, args, carry_on=True)
        if not self._record_ownership(answer):
            self._let_go_after_step()
        return answer

    def _let_go_after_step(self) -> None:
        """Releases the task if a step has failed to finish it. The task may be removed, and the failed
        transaction has undone the step that would have let it go."""

        async def release() -> None:
            with suppress(QuorateError):  # The session's end lets go, too.
                await self._port.command(self._ref, Op.RELEASE, [self.id, self.token], carry_on=True)

        if self._port.gathering.step is not None and self._is_detailed and self._port._has_event_loop():
            Context().run(BackgroundTask(release).start)

    def _record_ownership(self, answer: Answer) -> bool:
        """Records from a command's answer whether this worker still had the task, and returns True if it
        did."""
        self._is_revoked = self._is_revoked or answer.code != Code.OK
        return answer.code == Code.OK

    async def _serve(
        self,
        handler: Callable[[Task[V]], Awaitable[object]],
        scope: BlockScope,
        complete_later: Callable[[Task[V]], None],
    ) -> None:
        """Runs ``handler`` like the body of ``async with self``, in ``scope``. If it succeeds, this passes
        the task to ``complete_later``, and does not wait for the cluster."""
        self._complete_later, self._cancellations = complete_later, get_cancel_state()
        self._begin_block(scope)
        try:
            self._set_result(await handler(self))
        except BaseException as error:
            if not await self.__aexit__(type(error), error, error.__traceback__):
                raise
        else:
            await self.__aexit__(None, None, None)

    async def _release_after_success(self) -> None:
        if self._complete_later is None:
            self._finish_command = (Op.COMPLETE, [])
            await super()._release_after_success()
        elif not self._released:
            self._complete_later(self)

    def _on_removed(self) -> None:
        """Marks the task as lost, because it was removed. The queue now waits for the worker to let go."""
        if self._released or self._is_removed:
            return
        self._is_removed = self._is_revoked = True
        if self._guard is not None:
            self._cancel_block(self._removal_error())
        elif self._port._has_event_loop():
            self._late_release = BackgroundTask(self._release_late)
            Context().run(self._late_release.start)

    def _removal_error(self) -> SessionLost:
        return SessionLost(f"task {self.id} of {format_name(self._ref.name)} is lost: it was removed")

    async def _release_late(self) -> None:
        """A program need not finish a lost task, so this lets go when the promised time is over."""
        with anyio.CancelScope() as scope, self._lease.guard(scope):
            await anyio.sleep(self._lease.remaining())
        self._late_release = None
        if not scope.cancel_called and self._guard is None:
            with suppress(QuorateError):  # The session's end lets go, too.
                await self.release()

    def _begin_release(self) -> bool:
        if self._late_release is not None and self._port.gathering.step is None:
            self._late_release.cancel()
        return super()._begin_release()

    def _begin_block(self, scope: BlockScope) -> None:
        super()._begin_block(scope)
        if self._is_removed and not self._released:
            self._cancel_block(self._removal_error())

    def _on_unconfirmed_release(self) -> None:
        """Raises SessionLost, because the lease was lost before the task's completion was confirmed."""
        raise SessionLost(f"the lease was lost before task {self.id} was completed: it may run again")

    def _outcome_of(self, error: BaseException) -> BaseException:
        return convert_stray_cancellation(error, self._cancellations)

    def _note_error(self, error: BaseException) -> None:
        self._error = format_error_text(error)

    async def _release_after_error(self, error: BaseException) -> None:
        # While the client is closing, Quorate calls inside the block raise errors. Such an error is not a
        # failure of the task.
        if has_failed(error) and not self._port._is_closing():
            self._finish_command = (
                Op.FAIL,
                self._make_fail_args(self._retry_ms, self._error or format_error_text(error)),
            )
        elif not self._released and not self.lost:
            count_cancellation(self._port, self._ref, self.id)
        await super()._release_after_error(error)

    @property
    def _is_unattended(self) -> bool:
        """Whether nothing is about to finish this task: it is not inside an ``async with`` block, and no
        release has begun."""
        return self._guard is None and not self._released

    async def _verify(self) -> None:
        """Asks the queue about the task, and marks it as lost if the queue has removed it or taken it
        back."""
        answer = await self._port.query(self._ref, QueryOp.GET, [self.id], read=LINEARIZABLE)
        row = None if answer is None or answer.code != Code.OK else INFO.unpack_from(answer.result)
        if self._is_unattended and (row is None or row[2:4] != (self.attempt, TaskState.ASSIGNED)):
            if row is None and self._is_detailed:
                self._on_removed()
            self._is_revoked = True
            self._release_lease()

    def _release_lease(self) -> None:
        super()._release_lease()
        if self._on_end is not None:
            self._on_end(self)
            self._on_end = None

    def __repr__(self) -> str:
        return f"<task {self.id} of {format_name(self._ref.name)}, attempt {self.attempt}, {self.state}>"


def listen_for_removals(tasks: list[Task[V]]) -> None:
    """Makes the client tell these tasks of their removal. They share one lease."""
    lease = tasks[0]._lease
    if isinstance(lease, ListeningLease):
        lease.listen(tasks[0]._ref, Op.ATTEND, partial(_on_removals, tuple(tasks)))


def _on_removals(tasks: tuple[Task[V], ...], notice: bytes) -> None:
    removed_ids = {id for (id,) in U64.iter_unpack(notice[1:])}
    for task in tasks:
        if task.id in removed_ids:
            task._on_removed()


publish(Task)
