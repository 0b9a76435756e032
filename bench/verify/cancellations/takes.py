"""Supports the test that interrupts calls at random moments while they take an item, such as a queue element
or a lock. It checks that no item is lost.

A signal handler or Ctrl-C can raise an exception in the main thread between any two steps of a program. The
test also cancels futures and closes clients just as a result arrives. Meanwhile slots move and leaders
change. At the end, each element must be either with the program or in its queue, and each message must have
been answered. Each task must be either completed or back in its queue with no attempt counted. All locks and
permits must be free.

:class:`Supply` provides the items that the programs in ``programs.py`` take.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from concurrent.futures import Future
from contextlib import suppress
from random import Random
from typing import Any, Final

from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.primitives.errors import QuorateError
from quorate.router.blocking.client import connect
from quorate.router.blocking.handles_generated import Client

KINDS: Final = ("take", "poll", "message", "task", "permit", "lock")
"""The kinds of calls with which the programs take an item."""
PERMITS: Final = 2
MAX_STOCK: Final = 3
"""The maximum number of elements, tasks or messages that are available at once. It is small, so that calls
often have to wait."""
PAUSE_SECONDS: Final = 0.004
"""The longest pause between two rounds of refilling."""
MOVE_SECONDS: Final = 0.3
"""The longest time between two moves of a slot or a leadership."""
SETTLE_SECONDS: Final = 20.0
"""The time within which every trace of interrupted calls must be gone."""


class Supply:
    """Provides elements, messages and tasks, and moves slots and leaderships. On exit, checks that nothing
    was lost."""

    def __init__(self, url: str, name: str, seed: int) -> None:
        self.name: Final = name
        self.taken: Final[dict[int, Any]] = {}
        """The elements that programs took from the queue, keyed by a call number that the program chooses."""
        self.interrupted: Final[Counter[str]] = Counter()
        # A long timeout, since tests may run on slow, shared hosts.
        self._client: Final[Client] = connect(url, session_timeout=60)
        self._random: Final = Random(seed)
        self._is_over: Final = threading.Event()
        self._offered = 0
        self._submitted = 0
        self._messages: list[Future[Any]] = []
        self._errors: list[BaseException] = []
        self._threads: Final = [
            threading.Thread(target=self._repeat_until_over, args=(step,))
            for step in (self._refill, self._move)
        ]

    def __enter__(self) -> Supply:
        client, name = self._client, self.name
        client.queue(name + " elements").clear(timeout=SETTLE_SECONDS)
        client.work_queue(name + " tasks", attempts=1).clear()
        client.lock(name + " lock").acquire().release()
        client.semaphore(name + " permits", permits=PERMITS).acquire().release()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, kind: Any, error: Any, trace: Any) -> None:
        self._is_over.set()
        for thread in self._threads:
            thread.join()
        try:
            if kind is None:
                if self._errors:
                    raise self._errors[0]
                self._check()
        finally:
            self._client.close()

    def _repeat_until_over(self, step: Any) -> None:
        try:
            while not self._is_over.is_set():
                step()
        except BaseException as error:
            self._errors.append(error)

    def _refill(self) -> None:
        client, name = self._client, self.name
        time.sleep(self._random.random() * PAUSE_SECONDS)
        if client.queue(name + " elements").size() < MAX_STOCK:
            client.queue(name + " elements").offer(self._offered)
            self._offered += 1
        if client.work_queue(name + " tasks").stats().ready < MAX_STOCK:
            client.work_queue(name + " tasks").submit(self._submitted)
            self._submitted += 1
        if sum(not message.done() for message in self._messages) < MAX_STOCK:
            send = client.group(name + " members").send_any
            self._messages.append(client.submit(send, len(self._messages)))

    def _move(self) -> None:
        """Moves the slot of a primitive to another group, or a group's leadership to another node."""
        self._is_over.wait(self._random.random() * MOVE_SECONDS)
        client, dice = self._client, self._random
        shard_map = client.shard_map()
        groups = sorted(shard_map.groups)
        with suppress(QuorateError):  # Another change may be in progress.
            if dice.random() < 0.3:
                group = dice.choice(groups)
                client.admin("group-transfer", group, dice.choice(shard_map.groups[group].replicas)[1])
                return
            kind = dice.choice(("elements", "tasks", "members", "lock", "permits"))
            info = client.admin("primitive-info", f"{self.name} {kind}")
            if info is None:
                return
            slot = info["partitions"][0]["slot"]
            other_groups = [group for group in groups if group != shard_map.group(slot)]
            client.admin("slot-move", dice.choice(other_groups), slot, slot)

    # --- The final check ------------------------------------------------------------------------------

    def _check(self) -> None:
        """Raises HistoryViolation if something is lost, duplicated, or still held."""
        client, name = self._client, self.name
        with client.group(name + " members").join("last") as member:
            for message in self._messages:
                while not message.done():
                    with suppress(TimeoutError):
                        received = member.receive(timeout=1)
                        member.acknowledge(received, received.value)
            for number, message in enumerate(self._messages):
                if message.result().value != number:
                    raise HistoryViolation(f"the reply to message {number} is {message.result().value}")
        self._wait_until(
            lambda: client.work_queue(name + " tasks").stats().assigned == 0, "a task is assigned"
        )
        stats = client.work_queue(name + " tasks").stats()
        if stats.dead or stats.ready + stats.completed != self._submitted:
            raise HistoryViolation(f"of {self._submitted} tasks, none of which failed, there are {stats}")
        for task in client.work_queue(name + " tasks").tasks():
            if task.attempts:
                raise HistoryViolation(f"an interrupted call counts as an attempt of task {task.id}")
        self._wait_until(
            lambda: _release_if_granted(client.lock(name + " lock").try_acquire()), "the lock is taken"
        )
        pool = client.semaphore(name + " permits")
        self._wait_until(lambda: _release_if_granted(pool.try_acquire(PERMITS)), "a permit is taken")
        remaining = list(client.queue(name + " elements"))
        occurrences = Counter(remaining) + Counter(self.taken.values())
        if occurrences != Counter(range(self._offered)):
            lost = sorted(set(range(self._offered)) - set(occurrences))
            duplicated = sorted(element for element, count in occurrences.items() if count > 1)
            raise HistoryViolation(
                f"of {self._offered} elements, {lost} are lost and {duplicated} there twice"
            )

    def _wait_until(self, condition: Any, problem: str) -> None:
        end = time.monotonic() + SETTLE_SECONDS
        while not condition():
            if time.monotonic() > end:
                raise HistoryViolation(f"{SETTLE_SECONDS:g} s after the last call {problem}")
            time.sleep(0.05)


def _release_if_granted(grant: Any) -> bool:
    return grant is not None and bool(grant.release())
