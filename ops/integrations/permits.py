"""Makes APScheduler's ``max_instances`` count across all schedulers that share a job store.

A job has ``max_instances`` *permits*. Each is the lock of a key in the store's map, so it needs no further
right, and leaves nothing behind. A scheduler holds one for each running instance, and gets one before it
claims a run. So only a scheduler that can start a run, or that runs all allowed instances itself, claims it.
In the second case APScheduler skips the run, as it does with any store.
"""

from __future__ import annotations

import hashlib
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from quorate.primitives.errors import ClientClosed, QuorateError
from quorate.router.blocking.handles_generated import Client, KeyGrant, Map

CHECK_S: Final = 0.1
"""The pause between two checks for finished runs. APScheduler has no event for some endings, such as the
death of a pool's process, and a run can outlast its scheduler."""


@dataclass
class _Holding:
    """This scheduler's permits for one job."""

    grants: dict[int, KeyGrant] = field(default_factory=dict)
    executors: set[Any] = field(default_factory=set)
    reserved_for: object = None
    """The copy of the job that is about to be submitted, if there is one."""


def count_instances(executor: Any, job_id: str) -> int:
    """Returns how many instances of a job the executor has accepted and not finished."""
    return max(0, int(getattr(executor, "_instances", {}).get(job_id, 0)))


class Permits:
    """The permits of one scheduler. Any thread may call the methods, and none of them waits."""

    def __init__(self, client: Client, jobs: Map) -> None:
        self._client: Final = client
        self._jobs: Final = jobs
        self._lock: Final = threading.Lock()
        self._holdings: Final[dict[str, _Holding]] = {}
        """A thread releases unused permits for as long as this is not empty."""

    def reserve(self, job: Any, executor: Any, then: Callable[[bool | BaseException], object]) -> None:
        """Gets a permit for the job's next run, and keeps it until :meth:`end_reservation`. Calls ``then``
        with whether the scheduler may submit the run, or with the error."""
        with self._lock:
            holding = self._open_holding(job.id)
            holding.reserved_for = job
            holding.executors.add(executor)
            holding.grants = {number: grant for number, grant in holding.grants.items() if not grant.lost}
            own_numbers = set(holding.grants)
            has_enough = len(own_numbers) >= min(self._count_needed(job.id), job.max_instances)
        if has_enough:
            then(True)
            return
        first = random.randrange(job.max_instances)  # With many permits, the first try then succeeds.
        numbers = ((first + step) % job.max_instances for step in range(job.max_instances))
        self._try_next(job.id, (number for number in numbers if number not in own_numbers), then)

    def is_lost(self, job_id: str) -> bool:
        """Whether a permit of the job was lost with the session."""
        with self._lock:
            return any(grant.lost for grant in self._holdings.get(job_id, _Holding()).grants.values())

    def end_reservation(self, job: Any) -> None:
        """Keeps the reserved permit only while the job runs. Call it after submitting the job, or instead."""
        with self._lock:
            if (holding := self._holdings.get(job.id)) is not None and holding.reserved_for is job:
                holding.reserved_for = None

    def _try_next(
        self, job_id: str, numbers: Iterator[int], then: Callable[[bool | BaseException], object]
    ) -> None:
        def finish(number: int, call: Future[KeyGrant | None]) -> None:
            if (error := call.exception()) is not None:
                then(error)
            elif (grant := call.result()) is None:
                self._try_next(job_id, numbers, then)
            else:
                with self._lock:
                    self._open_holding(job_id).grants[number] = grant
                then(True)

        if (number := next(numbers, None)) is None:
            then(False)
            return
        key = hashlib.sha256(f"{number} {job_id}".encode()).digest() if number else job_id
        try:
            self._client.submit(self._jobs.lock(key).try_acquire).add_done_callback(partial(finish, number))
        except QuorateError as error:
            then(error)

    def _open_holding(self, job_id: str) -> _Holding:
        if not self._holdings:
            threading.Thread(target=self._release_unused, name="quorate permits", daemon=True).start()
        return self._holdings.setdefault(job_id, _Holding())

    def _count_needed(self, job_id: str) -> int:
        holding = self._holdings[job_id]
        running = sum(count_instances(executor, job_id) for executor in holding.executors)
        return running + (holding.reserved_for is not None)

    def _release_unused(self) -> None:
        is_needed = True
        while is_needed:
            time.sleep(CHECK_S)
            unused: list[KeyGrant] = []
            with self._lock:
                for job_id, holding in list(self._holdings.items()):
                    needed = self._count_needed(job_id)
                    unused += [holding.grants.popitem()[1] for _ in range(len(holding.grants) - needed)]
                    if not needed:
                        del self._holdings[job_id]
                is_needed = bool(self._holdings)
            for grant in unused:
                with suppress(ClientClosed):  # The end of its session has released the permit.
                    self._client.submit(grant.release)
