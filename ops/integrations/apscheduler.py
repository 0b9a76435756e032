"""The job store for APScheduler 3, which any number of schedulers may share.

APScheduler submits a job first and stores its next run afterwards. If a scheduler dies or freezes in between,
the job runs twice, even if the scheduler held a lock. So this store reverses the order. ``get_due_jobs``
first stores the job's next run time by compare-and-set. That write *claims* the current run, and only claimed
jobs are returned. If a scheduler pauses or stops before it submits a claimed run, it undoes the claim. This
is called *giving the run back*.

Each job is an entry of a map, with these fields:

    job      the pickled state; None for a job that has had its last run
    next     its next run, so that a scheduler unpickles only the jobs that are due; None if it is paused
    written  when a program began to store the entry, in seconds of the wall clock
    last     the last run that was claimed
    claim    the id of that claim, by which a scheduler recognizes it after a lost answer
"""

from __future__ import annotations

import heapq
import pickle
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, wait
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial, wraps
from typing import Any, Final, TypeVar
from uuid import uuid4

from apscheduler.events import EVENT_JOBSTORE_REMOVED, EVENT_SCHEDULER_PAUSED
from apscheduler.job import Job
from apscheduler.jobstores.base import BaseJobStore, ConflictingIdError, JobLookupError
from apscheduler.schedulers.base import STATE_RUNNING

from quorate.ops.integrations.clients import check_options, check_seconds, shared_client, wait_for_call
from quorate.ops.integrations.mirror import Mirror
from quorate.ops.integrations.outages import outage_of, retry_in_background
from quorate.ops.integrations.permits import Permits, count_instances
from quorate.ops.integrations.pickles import unpickle
from quorate.primitives.errors import ClusterMismatch, TooLarge
from quorate.primitives.handles.watch import Event
from quorate.primitives.types.map.handle import Entry
from quorate.primitives.wire.limits import VALUE_BYTES_MAX

T = TypeVar("T")

FINISHED_TTL_S: Final = 3600.0
"""How long the map remembers the last run of a job that has finished."""
CLAIM_WAIT_S: Final = 0.1
"""How long ``get_due_jobs`` waits for the cluster to confirm its claims on due runs. A confirmation that
arrives later wakes the scheduler again."""
OUTAGE_S: Final = 1.0
"""A wait for the cluster that lasts longer than this counts as an outage. After an outage, all delayed runs
are due at once and must queue for an executor. That queueing does not count as a misfire."""
RETRY_DELAY: Final = timedelta(seconds=1)
PERMIT_DELAY: Final = timedelta(seconds=0.5)
"""The time to wait before asking again for a permit of a due job, if other schedulers hold them all."""
RELOAD_DELAY: Final = timedelta(seconds=10)
"""The time to wait before retrying a due job that failed to load in this process."""
JOB_BYTES_MAX: Final = VALUE_BYTES_MAX - 256
"""The maximum size of a pickled job. The margin leaves room for the other fields of the job's map entry."""
_NO_PERMIT: Final = object()
_NEVER: Final = datetime.max.replace(tzinfo=UTC)


class _ClaimedJob(Job):
    """A job whose run times are fixed to those that this scheduler has claimed. For a plain job, APScheduler
    would compute the run times again, with a later clock and a new jitter. The result could include a run
    that another scheduler claims."""

    __slots__ = ("is_submitted", "run_times", "taken")
    is_submitted: bool
    run_times: list[datetime]
    taken: threading.Lock
    """Ensures that the runs are either submitted or unclaimed, but never both. The first thread that wants to
    do either acquires this lock, and never releases it."""

    def _get_run_times(self, now: datetime) -> list[datetime]:
        self.is_submitted = self.is_submitted or self.taken.acquire(blocking=False)
        return self.run_times if self.is_submitted else []

    def excuse(self, waited_s: float) -> None:
        """Extends the misfire grace time by ``waited_s``, so that waiting for the cluster causes no misfire.
        Only this copy of the job changes."""
        job: Any = self
        if job.misfire_grace_time is not None:
            job.misfire_grace_time += waited_s
            lateness = datetime.now(UTC) - self.run_times[-1 if job.coalesce else 0]
            if waited_s > OUTAGE_S and lateness.total_seconds() <= job.misfire_grace_time:
                job.misfire_grace_time = None

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickles this job as a plain ``Job`` for a process pool, because importing Quorate in a pool process
        could use up the misfire grace time."""
        return object.__new__, (Job,), self.__getstate__()


@dataclass
class _Claim:
    """This scheduler's attempt to win the exclusive right to start a job's due runs."""

    job: _ClaimedJob
    before: Event
    after: dict[str, Any]
    call: Future[Any]
    """The compare-and-set call that makes the claim. Its result is ``_NO_PERMIT`` if it was not sent. If the
    call fails with an unknown outcome, a read of the job's entry replaces it."""
    waits_since: float
    """The time at which the job began to wait for the cluster. That wait does not count toward a misfire."""
    ask_at: datetime | None = None
    """When to read the job's entry to learn the outcome of a failed call; None if no such read is due."""
    is_won: bool = False


@dataclass(frozen=True)
class _Unloadable:
    """The last failure to load a job."""

    record: Any
    error: str
    retry_at: datetime


def _record_duration(method: Callable[..., T]) -> Callable[..., T]:
    """Decorates a store method to record the start and end of each slow call. Such a call delays the
    scheduler's loop, because APScheduler holds a lock during it."""

    @wraps(method)
    def call(store: JobStore, /, *arguments: Any, **options: Any) -> T:
        began = time.time()
        try:
            return method(store, *arguments, **options)
        finally:
            if (ended := time.time()) - began > CLAIM_WAIT_S:
                store._slow_calls.append((began, ended))

    return call


class JobStore(BaseJobStore):
    """Keeps jobs in a cluster: ``scheduler.add_jobstore("quorate", url="quorate://n1:7400,n2:7400/shop")``.

    Each run goes to one scheduler, and never to a second one. If that scheduler dies before the run finishes,
    the run is lost. A change by any program wakes all schedulers. If a scheduler cannot load a job or lacks
    the job's executor, it leaves the job to the other schedulers. Jobs are pickled, so a program that may
    write to the map can run code in the schedulers.

    ``max_instances`` counts across all schedulers: each running instance holds a permit. A due run is skipped
    if one scheduler runs all allowed instances. If they are spread over several, or their scheduler is paused
    or dead, the run waits for a permit, and ``misfire_grace_time`` applies. A scheduler that dies or is cut
    off loses its permits after ``session_timeout``. Python cannot stop a job that still runs then.

    A scheduler claims each run before it submits the run to an executor. When the scheduler pauses, shuts
    down or removes the store, it gives back its unsubmitted runs, so that other schedulers can claim them.
    ``pause()`` does not wait for that. ``shutdown()`` waits up to ``timeout``, and logs each run that it
    could not give back. A job never runs for a time at or before its last run, even if a program adds the job
    again. The store remembers a finished job for an hour, and forgets a removed job at once.

    - ``url``: default: the environment variable ``QUORATE_URL``.
    - ``map``: the name of the map with the jobs.
    - ``timeout``: seconds after which calls such as ``add_job`` raise TimeoutError while the cluster is down.
      The scheduler itself keeps running, and resumes work when the cluster is back.
    - ``options``: arguments of ``quorate.blocking.connect``.
    """

    def __init__(
        self,
        url: str | None = None,
        *,
        map: str = "apscheduler jobs",
        timeout: float = 30.0,
        pickle_protocol: int = pickle.HIGHEST_PROTOCOL,
        **options: Any,
    ) -> None:
        super().__init__()
        check_options("the job store", options, ("url", "map", "timeout", "pickle_protocol"))
        if pickle_protocol not in range(-1, pickle.HIGHEST_PROTOCOL + 1):
            raise ValueError(f"pickle_protocol is {pickle_protocol!r}; give 0 to {pickle.HIGHEST_PROTOCOL}")
        self.pickle_protocol = pickle_protocol
        self._timeout: Final = check_seconds("the job store's timeout", timeout)
        self._client: Final = shared_client(url, options)
        self._jobs: Final = self._client.map(map, pinned=True)
        self._woken: Final = threading.Event()
        self._mirror: Final = Mirror(self._client, self._jobs, self._wake)
        self._permits: Final = Permits(self._client, self._jobs)
        self._due_at: Final[dict[str, datetime]] = {}
        self._heap: list[tuple[datetime, str]] = []
        """A min-heap of the (time, job id) pairs in ``_due_at``. It may also hold outdated pairs."""
        self._claims: Final[dict[str, _Claim]] = {}
        self._returns: Final[dict[Future[None], _Claim]] = {}
        """The claims that are being undone. Each key is a future that completes when that undo ends."""
        self._slow_calls: Final[deque[tuple[float, float]]] = deque(maxlen=100)
        """The start and end times of the most recent slow calls."""
        self._repeated: Final[dict[str, float]] = {}
        """The claims that took no effect and will be retried. Maps each job id to the time at which the job
        began to wait."""
        self._backlogs: Final[dict[str, datetime]] = {}
        """The jobs that have a backlog of runs from an outage, and must wait for a running instance to
        finish. Maps each job id to the time at which that wait began."""
        self._unloadable: Final[dict[str, _Unloadable]] = {}

    # --- Calls from user code -------------------------------------------------------------------------

    @_record_duration
    def lookup_job(self, job_id: str) -> Any:
        """Returns the job, or None if there is none. If the job cannot be unpickled here, that error
        propagates."""
        entry = self._entry(job_id)
        return None if entry is None else self._load(Job, entry.value)

    @_record_duration
    def get_all_jobs(self) -> list[Any]:
        """Returns the jobs that this program can load, sorted by next run time. Paused jobs come last."""
        records = self._jobs.items(timeout=self._timeout)
        jobs = []
        for job_id, record in records:
            try:
                if not _is_finished(record):
                    jobs.append(self._load(Job, record))
            except Exception as error:
                self._leave(str(job_id), record, error)
        return sorted(jobs, key=lambda job: (_to_utc(job.next_run_time) or _NEVER, job.id))

    @_record_duration
    def add_job(self, job: Any) -> None:
        """Adds a job. Raises ConflictingIdError if the id is taken."""
        while not self._jobs.put_if_absent(job.id, self._record(job), timeout=self._timeout):
            entry = self._jobs.entry(job.id, timeout=self._timeout)
            if entry is not None and not _is_finished(entry.value):
                raise ConflictingIdError(job.id)
            if entry is not None and self._replace(job, entry):
                return

    @_record_duration
    def update_job(self, job: Any) -> None:
        """Replaces a job. Runs that a scheduler has already claimed, and earlier runs, are not repeated."""
        if isinstance(job, _ClaimedJob):
            self._drop(job.id)  # The claim has stored the next run.
            return
        while (entry := self._entry(job.id)) is not None:
            if self._replace(job, entry):
                return
        raise JobLookupError(job.id)

    @_record_duration
    def remove_job(self, job_id: str) -> None:
        """Removes a job. Raises JobLookupError if there is none."""
        claim = self._claims.get(job_id)
        if claim is not None and claim.job.is_submitted and _is_finished(claim.after):
            self._drop(job_id)  # The scheduler has submitted the last run. The claim has removed the job.
            return
        while (entry := self._entry(job_id)) is not None:
            if self._jobs.remove(job_id, revision=entry.revision, timeout=self._timeout):
                return
        raise JobLookupError(job_id)

    @_record_duration
    def remove_all_jobs(self) -> None:
        """Removes all jobs, including those that this program cannot load."""
        self._jobs.clear(timeout=self._timeout)

    def _entry(self, job_id: str) -> Entry | None:
        entry = self._jobs.entry(job_id, timeout=self._timeout)
        return None if entry is None or _is_finished(entry.value) else entry

    def _replace(self, job: Any, entry: Entry) -> bool:
        """Replaces ``entry`` with the job. Returns False if the entry has changed meanwhile. If the job's
        next run is already claimed, stores the run after it instead. That happens if another scheduler
        claimed the run just after the caller read the job."""
        stored, record = _fields(entry), self._record(job)
        last_claimed = stored.get("last")
        if last_claimed is not None and record["next"] is not None and record["next"] <= last_claimed:
            next_run = job.trigger.get_next_fire_time(last_claimed, max(last_claimed, datetime.now(UTC)))
            record = self._advanced(job, next_run)
            if _to_utc(job.next_run_time) != last_claimed:
                text = (
                    "Job %r will not run at %s: its id has a later run, at %s. Use a later time or a new id"
                )
                self._logger.warning(text, job.id, job.next_run_time, last_claimed)
            else:
                self._logger.info("The run of job %r at %s is already taken", job.id, job.next_run_time)
        record.update(last=last_claimed, claim=stored.get("claim"))
        ttl = _ttl(record)  # A job must not inherit the expiry of a finished job's entry.
        return self._jobs.replace(
            job.id, record, revision=entry.revision, ttl=ttl, keep_lifetime=False, timeout=self._timeout
        )

    def _record(self, job: Any, **changes: Any) -> dict[str, Any]:
        """Builds the map value for a job. ``changes`` override attributes of the job in the stored copy."""
        state = {**job.__getstate__(), **changes}
        data = pickle.dumps(state, self.pickle_protocol)
        if not changes and len(data) > JOB_BYTES_MAX:
            raise TooLarge(f"a job of {len(data):,} bytes; store its data elsewhere, and pass it their name")
        return {"job": data, "next": _to_utc(state["next_run_time"]), "written": time.time()}

    def _advanced(self, job: Any, next_run: datetime | None) -> dict[str, Any]:
        """Builds the map value for a job whose next run is ``next_run``. If that is None, the value marks the
        job as finished."""
        if next_run is None:
            return {"job": None, "next": None}
        return self._record(job, next_run_time=next_run)

    def _load(self, kind: Any, record: Any) -> Any:
        job = kind.__new__(kind)
        job.__setstate__(unpickle(record["job"]))
        job._scheduler, job._jobstore_alias = self._scheduler, self._alias
        return job

    def _leave(self, job_id: str, record: Any, error: Exception) -> None:
        """Marks a job that failed to load. The store skips the job until ``RELOAD_DELAY`` has passed or the
        job changes. Logs each distinct error once."""
        previous = self._unloadable.get(job_id)
        self._unloadable[job_id] = _Unloadable(record, repr(error), datetime.now(UTC) + RELOAD_DELAY)
        if previous is None or previous.error != repr(error):
            self._logger.warning("Cannot load job %r, and leaves it to other schedulers: %r", job_id, error)

    # --- Calls from the scheduler's loop --------------------------------------------------------------

    @_record_duration
    def get_due_jobs(self, now: datetime) -> list[Any]:
        """Claims the runs that are due, and returns the jobs whose claims this scheduler has won."""
        try:
            return self._claim_due_jobs(now)
        except ClusterMismatch:  # APScheduler only warns, and calls again.
            self._logger.exception("No job of the store %r runs any more", self._alias)
            raise

    def _claim_due_jobs(self, now: datetime) -> list[Any]:
        began = time.time()
        for job in [claim.job for claim in self._claims.values() if claim.job.taken.locked()]:
            self._drop(job.id)
            # The job's claim was undone. Reschedule the job here, because no watch event arrives if the claim
            # never took effect.
            if not job.is_submitted:
                self._schedule(job.id)
        self._read_changes()
        due_ids, calls = [], []
        while (first := self._first()) is not None and first[0] <= now:
            del self._due_at[first[1]]
            due_ids.append(first[1])
        for job_id in due_ids:
            if job_id not in self._claims and (claim := self._claim(job_id, now, began)) is not None:
                self._claims[job_id] = claim
                calls.append(claim.call)
        for pending_call in wait(calls, self._timeout if self._scheduler is None else CLAIM_WAIT_S).not_done:
            pending_call.add_done_callback(self._wake)
        for job_id, claim in list(self._claims.items()):
            self._settle(job_id, claim, now)
        if self._scheduler is not None and self._scheduler.state != STATE_RUNNING:
            self._give_back()
            return []
        for claim in self._claims.values():
            if (
                claim.is_won
                and self._permits.is_lost(claim.job.id)
                and claim.job.taken.acquire(blocking=False)
            ):
                self._undo(claim)
        due = [one for one in self._claims.values() if one.is_won and _to_utc(one.job.next_run_time) <= now]
        due.sort(key=lambda claim: (_to_utc(claim.job.next_run_time), claim.job.id))
        ended = time.time()
        for claim in due:
            claim.job.excuse(ended - claim.waits_since)
            claim.waits_since = ended
        return [claim.job for claim in due]

    def get_next_run_time(self) -> datetime | None:
        """Returns when the scheduler has to wake up next. It does not call the cluster, because an error here
        would end the scheduler's thread."""
        if self._scheduler is None:
            self._read_changes()
        times = [claim.ask_at for claim in self._claims.values() if claim.ask_at is not None]
        times += [claim.job.next_run_time for claim in self._claims.values() if claim.is_won]
        if (first := self._first()) is not None:
            times.append(first[0])
        return min(times, default=None)

    def start(self, scheduler: Any, alias: str) -> None:
        """Listens for a pause of the scheduler, and for the store's removal without a shutdown."""
        super().start(scheduler, alias)
        if scheduler is not None:
            scheduler.add_listener(self._on_event, EVENT_SCHEDULER_PAUSED | EVENT_JOBSTORE_REMOVED)

    def shutdown(self) -> None:
        """Stops watching the jobs. Releases each run that this scheduler has claimed but not submitted, so
        that other schedulers can claim it."""
        if self._scheduler is not None:
            self._scheduler.remove_listener(self._on_event)
        self._mirror.close()
        self._give_back()
        for claim in self._claims.values():
            self._permits.end_reservation(claim.job)
        self._claims.clear()
        deadline = time.monotonic() + self._timeout
        for undo, claim in list(self._returns.items()):
            try:
                with outage_of(self._client, self._jobs.name).fail_fast(None):
                    wait_for_call(undo, max(0.0, deadline - time.monotonic()))
            except TimeoutError as error:
                self._report_lost(claim, repr(error))
            else:
                if not undo.done():
                    self._report_lost(claim, f"the cluster did not take it back within {self._timeout:g} s")

    def _on_event(self, event: Any) -> None:
        if event.code == EVENT_SCHEDULER_PAUSED or event.alias == self._alias:
            self._give_back()

    def _wake(self, *_: object) -> None:
        # The event loop may close without a scheduler shutdown.
        loop = getattr(self._scheduler, "_eventloop", None)
        if self._scheduler is None:
            self._woken.set()
        elif self._scheduler.state == STATE_RUNNING and not (loop is not None and loop.is_closed()):
            self._scheduler.wakeup()
        else:
            self._give_back()  # Undo now: a shutdown first waits for running jobs, which may take hours.

    def _give_back(self) -> None:
        """Starts to undo the claims of all runs that are not submitted yet, without waiting. Any thread may
        call it. The scheduler's loop forgets these claims when it next runs."""
        for claim in list(self._claims.values()):
            if claim.job.taken.acquire(blocking=False):
                self._undo(claim)

    def _undo(self, claim: _Claim) -> None:
        """Undoes a claim in the background. First waits until the claim's compare-and-set has finished. Then,
        if the job's entry still contains this claim, restores the previous entry."""
        client, jobs, job_id = self._client, self._jobs, claim.job.id
        self._permits.end_reservation(claim.job)
        undone: Future[None] = Future()
        self._returns[undone] = claim
        undone.add_done_callback(self._returns.pop)

        def read() -> None:
            retry_in_background(client, restore, jobs.entry, job_id)

        def restore(entry: Any) -> None:
            stored = _fields(entry)
            if stored == claim.after:
                retry_in_background(
                    client,
                    finish,
                    jobs.replace,
                    job_id,
                    claim.before.value,
                    revision=entry.revision,
                    keep_lifetime=False,
                )
                return
            if stored.get("claim") == claim.after["claim"]:
                self._report_lost(claim, "the job has changed since this scheduler claimed the run")
            undone.set_result(None)

        def finish(is_restored: bool | None) -> None:
            if is_restored is False:
                read()
            else:
                undone.set_result(None)

        claim.call.add_done_callback(lambda _: read())

    def _read_changes(self) -> None:
        for job_id in self._mirror.update() if self._scheduler is not None else self._list():
            self._repeated.pop(job_id, None)
            self._backlogs.pop(job_id, None)
            self._schedule(job_id)
        if len(self._heap) > 2 * len(self._due_at) + 100:
            self._heap = sorted((due_time, job_id) for job_id, due_time in self._due_at.items())

    def _list(self) -> set[Any]:
        """Reads all jobs again, and returns the ids of the jobs that changed. A store without a scheduler
        uses this instead of a watch, because it has no loop that a watch event could wake."""
        self._mirror.close()
        while True:
            self._woken.clear()
            changed = self._mirror.update()
            if self._mirror.is_listed:
                return changed
            if not self._woken.wait(self._timeout):
                raise TimeoutError(f"the cluster did not list the jobs within {self._timeout} s")

    def _schedule(self, job_id: str) -> None:
        """Computes when this scheduler should next claim a job, from the locally cached entry, and records
        that time."""
        record = _fields(self._mirror.entries.get(job_id))
        if isinstance(due_time := record.get("next"), datetime) and isinstance(job_id, str):
            if (failure := self._unloadable.get(job_id)) is not None and failure.record == record:
                due_time = max(due_time, failure.retry_at)
            if job_id in self._backlogs:
                due_time = datetime.now(UTC) + RETRY_DELAY
            self._schedule_at(job_id, due_time)
        else:
            self._due_at.pop(job_id, None)
            self._unloadable.pop(job_id, None)

    def _schedule_at(self, job_id: str, due_time: datetime) -> None:
        self._due_at[job_id] = due_time
        heapq.heappush(self._heap, (due_time, job_id))

    def _first(self) -> tuple[datetime, str] | None:
        """Returns the (time, job id) of the job that is due first, or None if no job is scheduled."""
        while self._heap and self._due_at.get(self._heap[0][1]) != self._heap[0][0]:
            heapq.heappop(self._heap)
        return self._heap[0] if self._heap else None

    def _claim(self, job_id: str, now: datetime, began: float) -> _Claim | None:
        """Starts to claim the due runs of a job. ``began`` is when the current ``get_due_jobs`` call started.
        Returns None if this program cannot run the job now."""
        stored, waits_since = self._mirror.entries[job_id], self._repeated.pop(job_id, None)
        now, executor = self._backlogs.pop(job_id, now), None
        try:
            job = self._load(_ClaimedJob, stored.value)
            if self._scheduler is not None:
                executor = self._scheduler._lookup_executor(job.executor)
            job.run_times, job.is_submitted, job.taken = Job._get_run_times(job, now), False, threading.Lock()
            new_record = self._advanced(job, job.trigger.get_next_fire_time(job.run_times[-1], now))
            new_record.update(last=_to_utc(job.run_times[-1]), claim=uuid4().hex)
        except Exception as error:
            self._leave(job_id, stored.value, error)
            self._schedule(job_id)
            return None
        waits_since = waits_since or began - self._delay_of(job)
        is_full = count_instances(executor, job_id) >= job.max_instances
        if began - waits_since > OUTAGE_S and not job.coalesce and is_full:
            # After an outage, the first delayed run is still running. Submitting the others now would make
            # the scheduler drop them.
            self._backlogs[job_id], self._repeated[job_id] = now, waits_since
            self._schedule(job_id)
            return None
        claim = _Claim(job, stored, new_record, Future(), waits_since)
        if executor is None:
            self._send(claim, True)
        else:
            self._permits.reserve(job, executor, partial(self._send, claim))
        return claim

    def _send(self, claim: _Claim, permit: bool | BaseException) -> None:
        """Sends the claim's compare-and-set if the scheduler has got a permit. Completes ``claim.call``."""

        def finish(call: Future[bool]) -> None:
            if (error := call.exception()) is None:
                claim.call.set_result(call.result())
            else:
                claim.call.set_exception(error)

        if isinstance(permit, BaseException):
            claim.call.set_exception(permit)
        elif not permit:
            claim.call.set_result(_NO_PERMIT)
        else:
            revision, ttl = claim.before.revision, _ttl(claim.after)
            try:
                call = self._client.submit(
                    self._jobs.replace,
                    claim.job.id,
                    claim.after,
                    revision=revision,
                    ttl=ttl,
                    keep_lifetime=False,
                )
            except Exception as error:  # The client's thread may be the caller, so let the loop report it.
                claim.call.set_exception(error)
            else:
                call.add_done_callback(finish)

    def _delay_of(self, job: _ClaimedJob) -> float:
        """Returns how long the job was overdue because its entry had not reached the mirror yet, or because
        slow calls blocked the scheduler's loop."""
        record: Any = self._mirror.entries[job.id].value
        due = job.run_times[0].timestamp()
        transit_s = self._mirror.arrival_times[job.id] - max(
            due, record.get("written", 0), self._mirror.began_at
        )
        blocked_s = sum(max(0.0, ended - max(due, began)) for began, ended in list(self._slow_calls))
        return float(max(transit_s, blocked_s))

    def _settle(self, job_id: str, claim: _Claim, now: datetime) -> None:
        """Processes the answer to a claim, if it has arrived. Marks the claim as won, or drops it if this
        scheduler did not win it."""
        if claim.ask_at is not None and claim.ask_at <= now:
            claim.call, claim.ask_at = self._client.submit(self._jobs.entry, job_id), None
            claim.call.add_done_callback(self._wake)
        if claim.is_won or claim.ask_at is not None or not claim.call.done():
            return
        try:
            answer = claim.call.result()
        except ClusterMismatch:
            self._drop(job_id)
            raise
        except Exception as error:
            self._logger.warning("Cannot claim the run of job %r, and tries again: %r", job_id, error)
            claim.ask_at = _to_utc(now) + RETRY_DELAY
            return
        if isinstance(answer, Entry) and answer.revision != claim.before.revision:
            stored = _fields(answer)
            answer = stored.get("claim") == claim.after["claim"]
            if not answer and stored.get("last") != claim.after["last"]:
                self._report_lost(claim, "the answer to its claim was lost, and the job has changed since")
        if answer is True:
            claim.is_won = True
            return
        self._drop(job_id)
        if isinstance(answer, Entry):  # The claim took no effect, so no watch event will reschedule the job.
            self._repeated[job_id] = claim.waits_since
            self._schedule(job_id)
        elif answer is _NO_PERMIT and self._mirror.entries.get(job_id) is claim.before:
            # Usually the permit's holder claims the run. Waiting for its job counts toward a misfire, but an
            # outage and the last pause do not.
            is_after_outage = time.time() - claim.waits_since > OUTAGE_S
            self._repeated[job_id] = claim.waits_since if is_after_outage else time.time()
            self._schedule_at(job_id, datetime.now(UTC) + PERMIT_DELAY)

    def _drop(self, job_id: str) -> None:
        """Forgets a claim. Normally, the watch event for the job's changed entry reschedules the job later.
        If that event has already arrived, this method reschedules the job now."""
        if (claim := self._claims.pop(job_id, None)) is None:
            return
        self._permits.end_reservation(claim.job)
        if self._mirror.entries.get(job_id) is not claim.before:
            self._schedule(job_id)

    def _report_lost(self, claim: _Claim, reason: str) -> None:
        job = claim.job
        self._logger.warning("The run of job %r at %s may be lost: %s", job.id, job.next_run_time, reason)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} (map={self._jobs.name!r})>"


def _fields(entry: Entry | Event | None) -> dict[str, Any]:
    """Returns the fields of a job's entry. Returns an empty dict if the entry is missing, or if another
    program has stored something other than a dict there."""
    return entry.value if entry is not None and isinstance(entry.value, dict) else {}


def _is_finished(record: object) -> bool:
    return isinstance(record, dict) and record.get("job", b"") is None


def _ttl(record: dict[str, Any]) -> float | None:
    return FINISHED_TTL_S if _is_finished(record) else None


def _to_utc(moment: Any) -> Any:
    """Converts a time to UTC, or returns None for None. Local times are unsafe to compare: Python compares
    two times of one zone by wall clock, and an hour repeats when daylight saving time ends."""
    return None if moment is None else moment.astimezone(UTC)
