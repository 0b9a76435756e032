"""``client.every`` gives each period to at most one program, whatever the hosts' clocks show."""

import asyncio
import time
from datetime import UTC, datetime, timedelta
from itertools import islice
from random import Random
from types import SimpleNamespace

import pytest
import trio

import quorate
from quorate.router.client import periods as periods_module
from quorate.router.client.periods import RANGES_MAX, add_period
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
PERIOD = timedelta(milliseconds=100)


@pytest.fixture(scope="module")
def node():
    with steady_cluster(1, groups=2) as running:
        yield running


async def test_no_period_goes_to_two_programs(node):
    got = []

    async def run():
        async with node.client() as client:
            async for due in client.every("shared", PERIOD):
                assert due.tzinfo is UTC and due.microsecond % 100_000 == 0 and due.timestamp() <= time.time()
                got.append(due)
                if len(got) >= 10:
                    nursery.cancel_scope.cancel()

    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(run)
    assert len(set(got)) == len(got)


@pytest.mark.interpreted
def test_a_wrong_clock_neither_stops_the_job_nor_repeats_a_period(node, monkeypatch):
    async def claim(now):
        monkeypatch.setattr(periods_module, "time", SimpleNamespace(time=lambda: now))
        async with node.client() as client:
            await client.map("clocks", pinned=True).size()
            periods = client.every("clocks", 3600)
            waiting = asyncio.ensure_future(anext(periods))
            while periods._last_period is None:
                await asyncio.sleep(0.01)
            periods.close()
            (due,) = await asyncio.gather(waiting, return_exceptions=True)
            return None if isinstance(due, StopAsyncIteration) else due.timestamp() // 3600

    hours = [1000, 900_000, 1001, 1000, 5, 1002, 900_000, 1005]
    got = [asyncio.run(claim(3600 * hour + 7)) for hour in hours]
    assert got == [1000, 900_000, 1001, None, 5, 1002, None, 1005]


@pytest.mark.interpreted
async def test_a_clock_that_is_set_back_repeats_no_period(node, monkeypatch):
    clock = SimpleNamespace(time=lambda: now)
    monkeypatch.setattr(periods_module, "time", clock)
    async with node.client() as client:
        periods = client.every("set back", 0.05)
        for now, is_new in ((100.01, True), (100.06, True), (100.01, False), (100.06, False), (100.11, True)):
            with trio.move_on_after(GUARD_S if is_new else 0.2) as wait:
                await anext(periods)
            assert wait.cancelled_caught != is_new, now


async def offer(periods):
    """Returns whether the loop gets the current period."""
    return await periods._try_claim(periods._read_clock()[0])


@pytest.mark.interpreted
async def test_a_job_whose_period_changes_gets_no_due_again(node, monkeypatch):
    monkeypatch.setattr(periods_module, "time", SimpleNamespace(time=lambda: 3600 * hour + 7))
    async with node.client() as client:
        for hour, hours, is_new in (
            (24, 1, True),
            (24, 24, False),
            (25, 1, True),
            (25, 12, False),  # It starts at hour 24, which is no longer the last hourly claim.
            (48, 24, True),
            (48, 1, False),
            (49, 1, True),  # The rest of the day is not lost.
        ):
            assert await offer(client.every("changed", 3600 * hours)) == is_new, (hour, hours)


@pytest.mark.interpreted
async def test_a_period_starts_at_its_offset(node, monkeypatch):
    monkeypatch.setattr(periods_module, "time", SimpleNamespace(time=lambda: datetime.timestamp(now)))
    async with node.client() as client:
        periods = client.every("at three", timedelta(days=1), offset=timedelta(hours=3))
        now = datetime(2030, 5, 17, 2, 59, tzinfo=UTC)
        assert await anext(periods) == datetime(2030, 5, 16, 3, tzinfo=UTC)
        assert periods._read_clock()[1] == 60
        now = datetime(2030, 5, 17, 3, tzinfo=UTC)
        assert await anext(periods) == now


@pytest.mark.interpreted
async def test_a_job_whose_offset_changes_runs_once_a_day_and_gets_no_due_again(node, monkeypatch):
    monkeypatch.setattr(periods_module, "time", SimpleNamespace(time=lambda: 3600 * hour + 7))
    async with node.client() as client:
        for hour, hours, offset, is_new in (
            (24, 24, 0, True),
            (27, 24, 3, False),  # The job has run on that day.
            (51, 24, 3, True),
            (51, 1, 0, False),
            (52, 1, 0, True),
            (53, 24, 5, False),
            (72, 24, 0, True),
            (99, 1, 0, True),
            (99, 24, 3, False),
        ):
            periods = client.every("moved", 3600 * hours, offset=3600 * offset)
            assert await offer(periods) == is_new, (hour, hours, offset)


@pytest.mark.interpreted
async def test_of_simultaneous_claims_with_different_periods_only_the_first_wins(node):
    async with node.client() as client:
        loops = [(client.every("race", 3600 * hours), 24 // hours) for hours in (2, 24, 1)]
        assert [await periods._claim(number) for periods, number in loops] == [True] * 3
        assert [await periods._try_claim(number) for periods, number in loops] == [True, False, False]


def test_the_ranges_stay_few_and_keep_all_periods_but_not_the_way_to_a_far_one():
    random, ranges, numbers = Random(1), add_period([], 10**9), [0]
    for _ in range(500):
        numbers.append(numbers[-1] + random.randint(1, 3))
        ranges = add_period(ranges, numbers[-1])
        assert len(ranges) <= RANGES_MAX and ranges[-2][1] == numbers[-1]
    assert all(any(first <= number <= last for first, last in ranges) for number in numbers[1:])


def test_threads_get_periods_and_pass_timedeltas(node):
    second = timedelta(seconds=1)
    with quorate.blocking.connect(node.url, session_timeout=60 * second, call_timeout=60 * second) as client:
        first, later = islice(client.every("threads", PERIOD, timeout=60 * second), 2)
        assert later - first >= PERIOD
        client.map("m").put("k", 1, ttl=3600 * second, timeout=60 * second)
        assert 3000 < client.map("m").ttl("k", read=quorate.Stale(0 * second)) <= 3600
        jobs = client.work_queue("jobs")
        jobs.set_limits(rate=1000, per=second)
        assert (
            jobs.submit(1, ttl=60 * second, key="a")
            == client.transact(quorate.step(jobs.submit, 2, key="a"))[0]
        )
        with (
            client.lock("l", delay=second),
            jobs.take(limit=60 * second, retry_in=second, retry_max=2 * second) as task,
        ):
            assert task.extend(90 * second)
        for period, error in ((0, ValueError), (None, TypeError), ("1m", TypeError)):
            with pytest.raises(error, match="period is"):
                client.every("wrong", period)
        assert next(client.every("later", PERIOD, offset=PERIOD / 4)).microsecond % 100_000 == 25_000
        for offset, error in ((-1, ValueError), (60, ValueError), (None, TypeError), ("03:00", TypeError)):
            with pytest.raises(error, match="offset is"):
                client.every("wrong", 60, offset=offset)


def test_a_key_survives_an_export_and_works_in_the_shell(node, tmp_path):
    from tests.helpers.devprocess import quorate as command

    def run(*words, namespace):
        done = command(*map(str, words), "--namespace", namespace, url=node.url)
        assert done.returncode == 0, done.stderr
        return done.stdout

    for key in ("a", "b"):
        run("work-queue", "submit", "sync", "1", "--key", key, namespace="old")
    (tmp_path / "export").write_text(run("export", namespace="old"))
    run("import", tmp_path / "export", namespace="new")
    assert [run("work-queue", "submit", "sync", "2", "--key", key, namespace="new") for key in "bc"] == [
        "2\n",
        "3\n",
    ]
