"""The job store for APScheduler, shared by several schedulers on a real cluster."""

from __future__ import annotations

import asyncio
import math
import pickle
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

import pytest
import trio
from apscheduler.events import EVENT_JOB_EXECUTED, EVENT_JOB_MAX_INSTANCES
from apscheduler.executors.debug import DebugExecutor
from apscheduler.executors.pool import ThreadPoolExecutor as Threads
from apscheduler.jobstores.base import JobLookupError
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.schedulers.base import STATE_PAUSED, STATE_STOPPED, BaseScheduler

import quorate
from quorate import SessionLost
from quorate.apscheduler import JobStore
from quorate.ops.integrations.clients import shared_client
from quorate.testing import Cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

PAST: Final = datetime(2020, 1, 1, tzinfo=UTC)
CENTURY: Final = {"trigger": "interval", "days": 36_500, "next_run_time": PAST}
"""A job that recurs, and has one run that is due."""
ONE_OFF: Final = {"trigger": "date", "run_date": PAST}


class Stepped(BaseScheduler):  # type: ignore[misc]
    """A scheduler that looks for jobs only when a test says so."""

    def wakeup(self) -> None:
        """The test looks again by itself."""

    def shutdown(self, wait: bool = True) -> None:
        super().shutdown(wait)


class Died(BaseException):
    """Ends a scheduler in the middle of its loop."""


class Shop:
    """Schedulers with a session each, and the runs that they have executed."""

    def __init__(self, url: str, stack: ExitStack) -> None:
        self.url, self.stack = url, stack
        self.runs: list[tuple[str, datetime]] = []
        self.clients: dict[Any, Any] = {}

    def scheduler(self, kind: Any = BackgroundScheduler, *, paused: bool = False) -> Any:
        options = {"name": f"scheduler {len(self.clients)}", "session_timeout": 600}
        defaults = {"misfire_grace_time": None, "coalesce": False}
        scheduler = kind(timezone=UTC, job_defaults=defaults, executors={"default": DebugExecutor()})
        scheduler.add_jobstore("quorate", url=self.url, **options)
        scheduler.add_listener(
            lambda event: self.runs.append((event.job_id, event.scheduled_run_time)), EVENT_JOB_EXECUTED
        )
        self.clients[scheduler] = shared_client(self.url, options)
        self.stack.callback(self.clients[scheduler].close)
        self.stack.callback(stop, scheduler)
        scheduler.start(paused=paused)
        return scheduler

    def step(self, scheduler: Any, until: Callable[[], object]) -> None:
        wait_until(lambda: (scheduler._process_jobs(), until())[1], state=lambda: self.runs)

    def catch_up(self, scheduler: Any) -> None:
        """Steps until a new job has run, and with it all that were due before."""
        job = scheduler.add_job("builtins:int", **ONE_OFF)
        self.step(scheduler, lambda: (job.id, PAST) in self.runs and not store(scheduler)._claims)
        self.runs.remove((job.id, PAST))


def store(scheduler: Any) -> Any:
    return scheduler._lookup_jobstore("default")


def stop(scheduler: Any) -> None:
    if scheduler.running:
        # APScheduler's loop raises if a shutdown begins while it removes a job that has finished.
        with scheduler._jobstores_lock:
            scheduler.pause()
            if scheduler._jobstores:
                scheduler.remove_jobstore("default")
        scheduler.shutdown()


@pytest.fixture
def shop(quorate_url: str) -> Iterator[Shop]:
    with ExitStack() as stack:
        yield Shop(quorate_url, stack)


def test_three_schedulers_run_each_run_once_through_the_loss_of_a_node_and_of_sessions(
    shop: Shop, quorate_cluster: Cluster
) -> None:
    schedulers = [shop.scheduler() for _ in range(3)]
    program = shop.scheduler(paused=True)
    start = datetime.now(UTC)
    times = [start + timedelta(seconds=step / 8) for step in range(12)]
    for number, at in enumerate(times):
        program.add_job("builtins:int", "date", run_date=at, id=f"once {number}")
    program.add_job(
        "builtins:int", "interval", seconds=1 / 8, next_run_time=start, end_date=times[-1], id="often"
    )
    wait_until(lambda: len(shop.runs) >= 4)
    quorate_cluster.nodes[0].kill()
    expected = [("often", at) for at in times] + [(f"once {number}", at) for number, at in enumerate(times)]
    wait_until(lambda: set(shop.runs) >= set(expected), state=lambda: shop.runs)
    for scheduler in schedulers:
        quorate_cluster.end_session(shop.clients[scheduler])
    program.add_job("builtins:int", id="after", **ONE_OFF)
    wait_until(lambda: ("after", PAST) in shop.runs)
    assert Counter(shop.runs) == Counter([*expected, ("after", PAST)])
    assert program.get_jobs() == []


@pytest.mark.parametrize("when", [CENTURY, ONE_OFF], ids=["recurring", "one-off"])
def test_a_run_is_not_repeated_if_its_scheduler_stops_after_submitting(shop: Shop, when: Any) -> None:
    first, second = shop.scheduler(Stepped), shop.scheduler(Stepped)
    first.add_job("builtins:int", id="job", **when)

    def die(*_: object) -> None:
        raise Died

    store(first).update_job = store(first).remove_job = die
    with pytest.raises(Died):
        shop.step(first, lambda: False)
    shop.catch_up(second)
    assert shop.runs == [("job", PAST)]


def test_a_frozen_scheduler_does_not_undo_what_programs_did_meanwhile(shop: Shop) -> None:
    frozen, program = shop.scheduler(Stepped), shop.scheduler(Stepped)
    program.add_job("builtins:int", id="paused", **CENTURY)
    program.add_job("builtins:int", id="renewed", **ONE_OFF)

    def meanwhile(event: Any) -> None:
        if event.job_id == "paused":
            program.pause_job("paused")
        else:
            program.add_job("builtins:int", "date", run_date=PAST.replace(year=2200), id="renewed")

    frozen.add_listener(meanwhile, EVENT_JOB_EXECUTED)
    shop.step(frozen, lambda: len(shop.runs) == 2)
    jobs = [(job.id, job.next_run_time) for job in program.get_jobs()]
    assert jobs == [("renewed", PAST.replace(year=2200)), ("paused", None)]


def test_a_change_of_a_job_that_was_read_before_its_run_does_not_repeat_the_run(shop: Shop) -> None:
    scheduler, program = shop.scheduler(Stepped), shop.scheduler(Stepped)
    job = program.add_job("builtins:int", id="job", **CENTURY)
    shop.step(scheduler, lambda: shop.runs)
    job._modify(name="renamed")
    store(program).update_job(job)
    shop.catch_up(scheduler)
    assert shop.runs == [("job", PAST)]
    assert program.get_job("job").name == "renamed"


def test_a_one_off_job_that_each_scheduler_adds_at_its_start_runs_once(shop: Shop) -> None:
    for _ in range(2):
        scheduler = shop.scheduler(Stepped)
        scheduler.add_job("builtins:int", id="job", replace_existing=True, **ONE_OFF)
        shop.catch_up(scheduler)
    assert shop.runs == [("job", PAST)]
    assert scheduler.get_job("job") is None
    with pytest.raises(JobLookupError):
        scheduler.remove_job("job")


@pytest.mark.parametrize("took_effect", [True, False])
def test_a_run_is_executed_once_if_the_answer_to_its_claim_is_lost(shop: Shop, took_effect: bool) -> None:
    scheduler = shop.scheduler(Stepped)
    client = shop.clients[scheduler]
    submit = client.submit

    def lose_answer(method: Any, *arguments: Any, **options: Any) -> Any:
        if method.__name__ != "replace":
            return submit(method, *arguments, **options)
        del client.submit
        lost: Future[bool] = Future()
        call = submit(method, *arguments, **options) if took_effect else submit(client.exists, "any")
        call.add_done_callback(lambda _: lost.set_exception(SessionLost("the session has ended")))
        return lost

    client.submit = lose_answer
    scheduler.add_job("builtins:int", id="job", **ONE_OFF)
    shop.step(scheduler, lambda: shop.runs)
    shop.catch_up(scheduler)
    assert shop.runs == [("job", PAST)]


@pytest.mark.parametrize("slow", ["put_if_absent", "replace", "entry"], ids=["adding", "claiming", "reading"])
def test_time_spent_waiting_for_the_cluster_is_no_misfire(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, slow: str
) -> None:
    """The clock of the store jumps by an hour during one call, and the job is that late for the executor."""
    scheduler, behind = shop.scheduler(Stepped), [3600.0]
    clock = SimpleNamespace(time=lambda: time.time() - behind[0], monotonic=time.monotonic)
    for module in ("apscheduler", "mirror"):
        monkeypatch.setattr(f"quorate.ops.integrations.{module}.time", clock)
    shop.catch_up(scheduler)
    original = getattr(quorate.Map, slow)

    async def call(self: Any, key: str, *arguments: Any, **options: Any) -> Any:
        if key == "on time":
            await trio.sleep(0.05)
            behind[0] = 0
        return await original(self, key, *arguments, **options)

    due = datetime.now(UTC) - timedelta(hours=1)
    add = partial(scheduler.add_job, "builtins:int", "date", misfire_grace_time=600)
    add(id="late", run_date=due - timedelta(hours=1))
    monkeypatch.setattr(quorate.Map, slow, call)
    add(id="on time", run_date=due)
    wait_until(lambda: "on time" in store(scheduler)._mirror._inbox._events)
    scheduler.get_job("on time")
    shop.catch_up(scheduler)
    assert shop.runs == [("on time", due)]


def test_the_time_for_the_claims_of_other_jobs_is_no_misfire(shop, monkeypatch):
    """The clock of the store jumps by an hour during the first of two claims."""
    scheduler, behind = shop.scheduler(Stepped), [3600.0]
    clock = SimpleNamespace(time=lambda: time.time() - behind[0], monotonic=time.monotonic)
    for module in ("apscheduler", "mirror"):
        monkeypatch.setattr(f"quorate.ops.integrations.{module}.time", clock)
    shop.catch_up(scheduler)
    jobs, due = store(scheduler), datetime.now(UTC) - timedelta(hours=1)
    claim = jobs._claim

    def claim_slowly(*arguments):
        made, behind[0] = claim(*arguments), 0
        return made

    monkeypatch.setattr(jobs, "_claim", claim_slowly)
    for name in "ab":
        scheduler.add_job("builtins:int", "date", misfire_grace_time=600, id=name, run_date=due)
    wait_until(lambda: "b" in jobs._mirror._inbox._events)
    shop.catch_up(scheduler)
    assert sorted(shop.runs) == [("a", due), ("b", due)]


@pytest.mark.long("faults")
def test_all_runs_of_an_outage_happen_although_they_wait_for_one_another(shop, quorate_cluster):
    scheduler = shop.scheduler(Stepped)
    scheduler.add_executor(Threads(1), "one")
    add = partial(scheduler.add_job, "time:sleep", args=[2], executor="one", misfire_grace_time=5)
    shop.catch_up(scheduler)
    times = [datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=step) for step in (2, 3, 4)]
    add("interval", seconds=1, next_run_time=times[0], end_date=times[-1], id="often")
    for name in "abc":
        add("date", run_date=times[-1], id=name)
    wait_until(lambda: "c" in store(scheduler)._mirror._inbox._events)
    for node in quorate_cluster.nodes:
        node.freeze()
    shop.step(scheduler, lambda: datetime.now(UTC) > times[-1] + timedelta(seconds=2))
    quorate_cluster.heal()
    expected = [*((name, times[-1]) for name in "abc"), *(("often", at) for at in times)]
    shop.step(scheduler, lambda: sorted(shop.runs) == expected)


class Gate:
    """Holds the runs of the job ``wait_at_gate`` until the test lets them finish."""

    def __init__(self) -> None:
        self.opened = threading.Event()
        self.running: list[None] = []
        self.counts: list[int] = []
        """For each run: how many instances ran when it began, with itself."""


_gates: Final[list[Gate]] = []


def wait_at_gate() -> None:
    gate = _gates[-1]
    gate.running.append(None)
    gate.counts.append(len(gate.running))
    gate.opened.wait(GUARD_S)
    gate.running.pop()


@pytest.fixture
def gate(shop: Shop) -> Iterator[Gate]:
    _gates.append(gate := Gate())
    yield gate
    gate.opened.set()


def with_threads(scheduler: Any) -> Any:
    scheduler.add_executor(Threads(4), "threads")
    return scheduler


SLOW: Final = {"func": wait_at_gate, "id": "slow", "executor": "threads", "coalesce": True}


@pytest.mark.parametrize("limit", [1, 2])
def test_max_instances_counts_across_schedulers(shop: Shop, gate: Gate, limit: int) -> None:
    schedulers = [with_threads(shop.scheduler(Stepped)) for _ in range(3)]
    schedulers[0].add_job(**SLOW, trigger="interval", seconds=0.05, max_instances=limit)
    for count, scheduler in enumerate(schedulers[:limit], 1):
        shop.step(scheduler, lambda count=count: len(gate.counts) >= count)  # type: ignore[misc]
    for scheduler in schedulers[limit:]:
        shop.step(scheduler, lambda scheduler=scheduler: "slow" in store(scheduler)._repeated)  # type: ignore[misc]
    assert len(gate.counts) == limit
    gate.opened.set()
    shop.step(schedulers[-1], lambda: len(gate.counts) > limit)
    assert max(gate.counts) == limit


def test_a_run_beyond_max_instances_is_skipped_with_apschedulers_event(shop: Shop, gate: Gate) -> None:
    skipped: list[Any] = []
    schedulers = [with_threads(shop.scheduler()) for _ in range(3)]
    for scheduler in schedulers:
        scheduler.add_listener(skipped.append, EVENT_JOB_MAX_INSTANCES)
    schedulers[0].add_job(**SLOW, trigger="interval", seconds=0.05)
    wait_until(lambda: len(skipped) >= 10)
    assert gate.counts == [1]


@pytest.mark.parametrize("ending", ["pause", "shutdown", "remove the job"])
def test_a_running_job_keeps_its_permit_until_it_ends(shop: Shop, gate: Gate, ending: str) -> None:
    first, second = (with_threads(shop.scheduler(Stepped)) for _ in range(2))
    first.add_job(**SLOW, **CENTURY)
    shop.step(first, lambda: gate.counts)
    {"pause": first.pause, "shutdown": partial(first.shutdown, False)}.get(ending, first.remove_all_jobs)()
    second.add_job(**SLOW, trigger="date", replace_existing=True)
    for _ in range(2):
        shop.step(second, lambda: store(second)._repeated.pop("slow", None))
    gate.opened.set()
    shop.step(second, lambda: len(gate.counts) == 2)
    assert gate.counts == [1, 1]


def test_a_run_whose_permit_is_lost_before_its_start_is_given_back(shop: Shop) -> None:
    first, second = shop.scheduler(Stepped), shop.scheduler(Stepped)
    first.add_job("builtins:int", id="job", **ONE_OFF)
    wait_until(lambda: store(first).get_due_jobs(datetime.now(UTC)))
    shop.clients[first].session.lose()
    first._process_jobs()
    assert shop.runs == []
    shop.step(second, lambda: shop.runs)
    assert shop.runs == [("job", PAST)]


ENDINGS: Final[dict[str, Callable[[Any], object]]] = {
    "pause": lambda scheduler: scheduler.pause(),
    "shutdown": lambda scheduler: scheduler.shutdown(),
    "remove the store": lambda scheduler: scheduler.remove_jobstore("default"),
    "only detach the store": lambda scheduler: scheduler.remove_jobstore("default", shutdown=False),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_scheduler_that_ends_its_work_gives_back_the_runs_that_it_has_not_submitted(
    shop: Shop, ending: str
) -> None:
    first, second = shop.scheduler(Stepped), shop.scheduler(Stepped)
    first.add_job("builtins:len", args=["x" * 600_000], id="job", **ONE_OFF)  # Two do not fit in one call.
    wait_until(lambda: store(first).get_due_jobs(datetime.now(UTC)))
    (claimed,) = store(first).get_due_jobs(datetime.now(UTC))
    ENDINGS[ending](first)
    assert claimed._get_run_times(datetime.now(UTC)) == [], "a loop that has the job already submits nothing"
    shop.step(second, lambda: shop.runs)
    assert shop.runs == [("job", PAST)]


@pytest.mark.parametrize("when", [CENTURY, ONE_OFF], ids=["recurring", "one-off"])
def test_a_run_that_was_given_back_happens_once_after_a_resume(shop: Shop, when: Any) -> None:
    scheduler = shop.scheduler(Stepped)
    scheduler.add_job("builtins:int", id="job", **when)
    wait_until(lambda: store(scheduler).get_due_jobs(datetime.now(UTC)))
    scheduler.pause()
    scheduler.resume()
    shop.step(scheduler, lambda: shop.runs)
    shop.catch_up(scheduler)
    assert shop.runs == [("job", PAST)]


def test_a_job_does_not_inherit_the_expiry_of_a_finished_jobs_entry(shop: Shop) -> None:
    scheduler = shop.scheduler(Stepped)
    jobs = store(scheduler)._jobs
    scheduler.add_job("builtins:int", id="job", **ONE_OFF)
    wait_until(lambda: store(scheduler).get_due_jobs(datetime.now(UTC)))
    scheduler.pause()
    wait_until(lambda: jobs.ttl("job") == math.inf)  # The scheduler has given the run back.
    scheduler.resume()
    shop.step(scheduler, lambda: shop.runs)
    assert jobs.ttl("job") < math.inf
    scheduler.add_job("builtins:int", "interval", days=1, id="job")
    assert jobs.ttl("job") == math.inf


@pytest.mark.parametrize("state", [STATE_PAUSED, STATE_STOPPED], ids=["paused", "waits for its jobs"])
def test_a_claim_that_is_answered_late_is_given_back(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, state: int
) -> None:
    first, second = shop.scheduler(Stepped), shop.scheduler(Stepped)
    replace, gate = quorate.Map.replace, threading.Event()

    async def late(*arguments: Any, **options: Any) -> Any:
        await trio.to_thread.run_sync(gate.wait, GUARD_S)
        return await replace(*arguments, **options)

    monkeypatch.setattr(quorate.Map, "replace", late)
    first.add_job("builtins:int", id="job", **ONE_OFF)
    shop.step(first, lambda: store(first)._claims)
    claim = store(first)._claims["job"]
    first.state = state
    gate.set()
    assert claim.call.result(GUARD_S)
    shop.step(second, lambda: shop.runs)
    assert shop.runs == [("job", PAST)]


@pytest.mark.long("faults")
def test_a_shutdown_does_not_wait_for_a_cluster_that_is_down(
    shop: Shop, quorate_cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    scheduler = shop.scheduler(Stepped)
    scheduler.add_job("builtins:int", id="job", **ONE_OFF)
    wait_until(lambda: store(scheduler)._read_changes() or store(scheduler)._due_at)
    quorate_cluster.kill()
    try:
        shop.step(scheduler, lambda: store(scheduler)._claims)
        scheduler.shutdown()
    finally:
        quorate_cluster.heal().wait()
    assert "the cluster has not answered" in caplog.text


def test_a_process_pool_needs_no_quorate_to_load_a_job(shop: Shop) -> None:
    scheduler = shop.scheduler(Stepped)
    scheduler.add_job("builtins:int", id="job", **ONE_OFF)
    wait_until(lambda: store(scheduler).get_due_jobs(datetime.now(UTC)))
    pickled = pickle.dumps(store(scheduler).get_due_jobs(datetime.now(UTC)))
    assert b"quorate" not in pickled
    assert [(job.id, job.func) for job in pickle.loads(pickled)] == [("job", int)]


def test_a_job_that_one_scheduler_cannot_run_is_left_to_the_others(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    old, new = shop.scheduler(Stepped), shop.scheduler(Stepped)
    new.add_executor(DebugExecutor(), "special")
    new.add_job("builtins:int", id="executor", executor="special", **ONE_OFF)
    new.add_job("colorsys:rgb_to_hls", args=[0, 0, 0], id="function", **ONE_OFF)
    shop.clients[new].map("apscheduler jobs").put("rubbish", 7)
    with monkeypatch.context() as patch:
        patch.delattr("colorsys.rgb_to_hls")
        shop.catch_up(old)
        assert [job.id for job in old.get_jobs()] == ["executor"]
    assert shop.runs == []
    assert caplog.text.count("Cannot load job 'function'") == 1
    shop.catch_up(new)
    assert sorted(shop.runs) == [("executor", PAST), ("function", PAST)]


def test_a_scheduler_loads_only_due_jobs_and_lists_the_jobs_once(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    scheduler = shop.scheduler(Stepped)
    for _ in range(5):
        scheduler.add_job("builtins:int", "interval", days=1)
    shop.catch_up(scheduler)
    loaded, loads, inbox = [], pickle.loads, store(scheduler)._mirror._inbox
    monkeypatch.setattr(pickle, "loads", lambda data: loaded.append(data) or loads(data))
    shop.catch_up(scheduler)
    assert len(loaded) == 1
    assert store(scheduler)._mirror._inbox is inbox


def test_a_sleeping_scheduler_is_woken_after_all_jobs_were_removed(shop: Shop) -> None:
    shop.scheduler()
    program = shop.scheduler(paused=True)
    for count in (1, 2):
        program.add_job("builtins:int", id="job", **CENTURY)
        wait_until(lambda count=count: len(shop.runs) == count)  # type: ignore[misc]
        program.remove_all_jobs()


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"tablename": "jobs"}, "no option 'tablename'; choose from url, map"),
        ({"timeout": 0}, "timeout is 0; give a number of seconds above 0"),
        ({"pickle_protocol": 99}, "pickle_protocol is 99; give 0 to"),
    ],
)
def test_invalid_options_are_refused_with_the_remedy(quorate_url: str, options: Any, text: str) -> None:
    with pytest.raises(ValueError, match=text):
        JobStore(quorate_url, **options)


def test_a_job_that_will_never_run_under_a_used_id_is_logged(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    scheduler = shop.scheduler()
    scheduler.add_job(int, id="mail", **ONE_OFF)
    wait_until(lambda: shop.runs)
    scheduler.add_job(int, "date", id="mail", run_date=PAST - timedelta(days=1))
    assert "Job 'mail' will not run" in caplog.text


def test_a_run_that_is_moved_before_the_last_one_is_logged(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    scheduler = shop.scheduler()
    scheduler.add_job(int, "cron", month=1, day=1, id="mail", next_run_time=PAST, coalesce=True)
    wait_until(lambda: shop.runs)
    scheduler.modify_job("mail", next_run_time=PAST - timedelta(days=1))
    assert "Job 'mail' will not run" in caplog.text


def test_a_change_does_not_wake_a_scheduler_whose_event_loop_is_closed(shop: Shop) -> None:
    async def started() -> Any:
        scheduler = AsyncIOScheduler(timezone=UTC, jobstores={"default": store})
        scheduler.start()
        return scheduler

    with shared_client(shop.url, {}):
        store = JobStore(url=shop.url)
        asyncio.run(started())
        try:
            store._wake()
        finally:
            store.shutdown()
