"""The consuming side of a queue in the cluster: prefetches messages, and reports each message's outcome."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from quorate.ops.integrations.celery.broker.calls import BrokerUnavailable, logger
from quorate.ops.integrations.celery.broker.envelopes import headers_of, reference_in
from quorate.ops.integrations.celery.broker.inbox import Inbox
from quorate.ops.integrations.outages import is_outage, retry_in_background
from quorate.ops.integrations.parts import Parts
from quorate.primitives.errors import ClientClosed, Deleted, QuorateError, SessionLost
from quorate.primitives.types.work_queue.handle_failures import backoff_ms
from quorate.router.blocking.handles_generated import Client, Task, WorkQueue
from quorate.router.blocking.waits import wait_interruptibly

BATCH_MAX: Final = 100
"""The most tasks that one call takes or completes."""

DELIVERIES_BEFORE_MOVE: Final = 3
"""A Celery task that was delivered this many times is moved to the end of its queue."""
REDELIVERED: Final = "redelivered"
"""The key under which a task's value stores its number of earlier deliveries. The key is added when the task
is moved to the end of its queue, because the move resets the attempt count. A stored value may have True
instead of a number."""

_late_acks: Final[deque[tuple[str, int, object]]] = deque(maxlen=1000)
"""The most recent late acknowledgements, as (queue, number, task id). An acknowledgement is late if this
process had already lost the task with its session. The process may receive such a task again before it is
removed from the queue."""

Completion = tuple[Task, Callable[[], object] | None]
"""A task, and what to call when the cluster has answered."""


class OutcomeReporter:
    """Reports a connection's acknowledgements, rejections and requeues to the cluster in the background, so
    that the consumer does not wait."""

    def __init__(self, client: Client, inbox: Inbox, parts: Parts, *, has_dead_letters: bool) -> None:
        self._client: Final = client
        self._changed: Final = inbox.changed
        self._parts: Final = parts
        self.has_dead_letters: Final = has_dead_letters
        self._next_batches: Final[dict[WorkQueue, list[Completion]]] = {}
        """The completed tasks that wait for the next batch, by queue. A queue is in this dict only while one
        of its batches is in progress."""
        self.open = 0
        """The number of tasks whose outcome the cluster has not confirmed."""

    def complete(self, queue: WorkQueue, task: Task, then: Callable[[], object] | None) -> None:
        """Removes a task from its queue in the background, even if the task was lost with the session. Tasks
        that finish while a batch is in progress are sent together in the next batch."""
        with self._changed:
            if task.state not in ("connected", "suspended") and (id := headers_of(task.value).get("id")):
                _late_acks.append((queue.name, task.id, id))
            self.open += 1
            is_idle = queue not in self._next_batches
            self._next_batches.setdefault(queue, []).append((task, then))
            if is_idle:
                self._send_batch(queue)

    def _send_batch(self, queue: WorkQueue) -> None:
        waiting = self._next_batches[queue]
        batch = waiting[:BATCH_MAX]
        del waiting[:BATCH_MAX]
        tasks = [task for task, _ in batch]
        retry_in_background(
            self._client, partial(self._on_batch_sent, queue, batch), queue.complete_many, tasks
        )

    def _on_batch_sent(self, queue: WorkQueue, batch: list[Completion], results: list[bool] | None) -> None:
        unfinished = []
        for (task, on_done), is_completed in zip(batch, results or [False] * len(batch), strict=True):
            if not is_completed or reference_in(task.value):
                unfinished.append((task, is_completed))
            if on_done is not None:
                on_done()
        if unfinished:
            threading.Thread(target=self._clean_up, args=(queue, unfinished), daemon=True).start()
        with self._changed:
            if self._next_batches[queue]:
                self._send_batch(queue)
            else:
                del self._next_batches[queue]
            self._on_confirmed(len(batch) - len(unfinished))

    def _clean_up(self, queue: WorkQueue, tasks: list[tuple[Task, bool]]) -> None:
        """Removes the stored parts of large messages. Also removes messages that were acknowledged after
        their session was lost. That matters for a task that holds the GIL until its worker's session expires:
        without the removal, it would rerun forever."""
        try:
            for task, is_completed in tasks:
                queued_task = None if is_completed else queue.get(task.id)
                # A recreated queue reuses task numbers, so compare the values.
                if queued_task is not None and queued_task.value == task.value:
                    logger.warning(
                        "a message of %r was acknowledged after its session was lost, and may have been"
                        " delivered again; raise the transport option 'session_timeout'",
                        queue.name,
                    )
                    queue.remove(task.id)
                self._parts.discard(reference_in(task.value), timeout=None)
        except QuorateError as error:
            logger.warning("acknowledged messages of %r may come again: %s", queue.name, error)
        finally:
            self._on_confirmed(len(tasks))

    def fail(self, task: Task, retry_in: float | None) -> None:
        """Marks the task's current attempt as failed; see ``Task.fail``."""
        self._send(task.fail, retry_in)

    def release(self, task: Task) -> None:
        """Returns a task to its position in the queue, without counting an attempt."""
        self._send(task.release)

    def _send(self, method: Any, *arguments: Any) -> None:
        with self._changed:
            self.open += 1
            retry_in_background(self._client, lambda _: self._on_confirmed(1), method, *arguments)

    def _on_confirmed(self, count: int) -> None:
        with self._changed:
            self.open -= count
            if not self.open:
                self._changed.notify_all()

    def flush(self, timeout: float) -> None:
        """Waits until the cluster has all outcomes. Raises BrokerUnavailable after ``timeout`` seconds."""

        def are_confirmed(seconds: float) -> bool:
            with self._changed:
                return self._changed.wait_for(lambda: not self.open, seconds)

        if not wait_interruptibly(are_confirmed, timeout):
            raise BrokerUnavailable(
                f"the cluster did not confirm the end of messages ({self.open}) within {timeout:g} s;"
                " they may be delivered again"
            )


@dataclass(frozen=True, slots=True)
class SharedDelivery:
    """A message that this process holds under its session."""

    outcomes: OutcomeReporter
    queue: WorkQueue
    task: Task

    @property
    def value(self) -> Any:
        return self.task.value

    @property
    def is_redelivered(self) -> bool:
        """Whether the message was delivered to a consumer before."""
        return self.task.attempt > 1 or REDELIVERED in self.value

    @property
    def earlier_deliveries(self) -> int:
        """The total number of earlier deliveries of this message. It includes the deliveries from before any
        move to the end of the queue."""
        before = self.value.get(REDELIVERED)
        return self.task.attempt - 1 + (before if isinstance(before, int) else 0)

    @property
    def is_stuck_at_head(self) -> bool:
        """Whether the message has returned to the head of its queue too often, and no attempt limit will ever
        remove it."""
        return self.task.attempt > DELIVERIES_BEFORE_MOVE and not self.outcomes.has_dead_letters

    @property
    def is_lost(self) -> bool:
        """Whether this process has lost the message, so that another consumer may have it by now."""
        return self.task.lost

    @property
    def is_repetition(self) -> bool:
        """Whether this delivery is a duplicate of a message that this process acknowledged after its session
        was lost."""
        return (
            bool(_late_acks)
            and (self.queue.name, self.task.id, headers_of(self.value).get("id")) in _late_acks
        )

    def acknowledge(self, then: Callable[[], object] | None = None) -> None:
        """Removes the message from its queue. Calls ``then`` when the cluster has answered."""
        self.outcomes.complete(self.queue, self.task, then)

    def reject(self) -> None:
        """Removes the message, or makes it a dead letter if the ``attempts`` option is set."""
        if self.outcomes.has_dead_letters:
            self.set_aside()
        else:
            self.acknowledge()

    def set_aside(self) -> None:
        """Makes the message a dead letter."""
        self.outcomes.fail(self.task, None)

    def requeue(self) -> None:
        """Returns the message to its place in the queue, marked as redelivered. After ten attempts, the
        message is first delayed by a backoff."""
        self.outcomes.fail(self.task, backoff_ms(self.task.attempt) / 1000)

    def abandon(self) -> None:
        """Returns the message to its queue because its channel is closing. Normally this counts as an
        attempt, which marks the message as redelivered. If dead letters are enabled, it does not count,
        because worker restarts must not create dead letters."""
        if self.outcomes.has_dead_letters:
            self.outcomes.release(self.task)
        else:
            self.outcomes.fail(self.task, 0.0)


class Prefetcher:
    """Prefetches messages for one consumer. Only one call is pending at a time, so messages arrive in the
    queue's order.

    Callers hold the inbox's lock."""

    is_urgent = False

    def __init__(self, client: Client, inbox: Inbox, outcomes: OutcomeReporter, queue: WorkQueue) -> None:
        self._client: Final = client
        self._inbox: Final = inbox
        self._outcomes: Final = outcomes
        self._queue: Final = queue
        self._taken: Final[deque[Task]] = deque()
        self._call: Future[Any] | None = None
        self._room = 0
        """How many more messages the consumer may receive, including those already in ``_taken``."""
        self._share = 0
        """The number of messages to prefetch, which is at most ``_room``. The channel's other queues prefetch
        the remainder."""
        self._is_paused = False
        self.is_passed_over = False
        """Whether this prefetcher had to return a message because the channel's prefetch limit was reached.
        If so, the channel reserves a prefetch slot for it. Its next call to the cluster must then be
        non-blocking, so that the slot is not tied up."""
        self.refill: Callable[[], None] | None = None
        """A callback that makes the channel redistribute its free prefetch capacity."""

    def __len__(self) -> int:
        return len(self._taken)

    def pop(self) -> SharedDelivery:
        self._room -= 1
        self.is_passed_over = False
        return SharedDelivery(self._outcomes, self._queue, self._taken.popleft())

    def allow(self, room: int | None, share: int | None = None) -> None:
        """Sets ``room``, the number of further messages that the consumer may receive; None means no limit.
        Prefetched messages beyond that number go back to the queue. If ``share`` is given, prefetches at most
        ``share`` messages."""
        self._room = BATCH_MAX if room is None else room
        self._share = self._room if share is None else share
        self._adjust_prefetch()

    def pause(self) -> None:
        """Gives undelivered messages back to the queue, and takes no more until :meth:`resume`."""
        self._is_paused = True
        if self._call is not None and self._call.cancel():
            self._call = None
        self._adjust_prefetch()
        self._release_reservation()

    def resume(self) -> None:
        """Resumes prefetching after :meth:`pause`. Does nothing if not paused."""
        if self._is_paused:
            self._is_paused = False
            self._adjust_prefetch()

    def _release_reservation(self) -> None:
        if self.is_passed_over:
            self.is_passed_over = False
            if self.refill is not None:
                self.refill()

    def _adjust_prefetch(self) -> None:
        room = 0 if self._is_paused else max(self._room, 0)
        while len(self._taken) > room:
            self._outcomes.release(self._taken.pop())
            self.is_passed_over |= not room and self._call is None and not self._is_paused
        wanted_count = min(min(room, self._share) - len(self._taken), BATCH_MAX)
        if wanted_count > 0 and self._call is None:
            try:
                if self.is_passed_over:
                    self._call = self._client.submit(self._queue.try_take)
                else:
                    self._call = self._client.submit(self._queue.take_many, wanted_count)
            except ClientClosed as error:
                self._inbox.fail(BrokerUnavailable(str(error)))
            else:
                self._call.add_done_callback(self._on_take_done)

    def _on_take_done(self, call: Future[Any]) -> None:
        if call.cancelled():
            return
        with self._inbox.changed:
            self._call = None
            error = call.exception()
            if error is None and call.result() is None:
                self._release_reservation()
            elif error is None:
                taken = call.result()
                self._taken.extend(taken if isinstance(taken, list) else [taken])
                self._inbox.wake()
            elif not isinstance(error, SessionLost):  # After SessionLost, the next call gets a new lease.
                if self._room > 0:
                    is_transient = is_outage(error) or isinstance(error, Deleted)
                    self._inbox.fail(BrokerUnavailable(str(error)) if is_transient else error)
                return
            self._adjust_prefetch()

    def close(self) -> None:
        """Gives undelivered messages back to the queue. If the pending call can no longer be cancelled, its
        messages go back when they arrive."""
        self.allow(0)
        if self._call is not None:
            self._call.cancel()
