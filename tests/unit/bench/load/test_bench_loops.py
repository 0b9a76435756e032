"""Calls in a closed loop and at a rate, on operations that stand in for a server."""

from __future__ import annotations

import time
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from quorate.bench.load.runs.loops import BUSY_WARNING, FEW_CALLERS_WARNING, Alarm, CallerPool, drive_callers
from quorate.bench.load.runs.recording import INTERRUPTED_WARNING, CallTally, LoadFailed
from quorate.primitives.errors import Unavailable
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.long("laboratory")
RATE = 200.0


class SimulatedAlarm:
    """An alarm on trio's clock."""

    moment = 0.0

    def set(self, moment: float) -> bool:
        self.moment = moment
        return moment > trio.current_time()

    def clear(self) -> None:
        pass

    def close(self) -> None:
        pass


@pytest.fixture
def clock(autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch) -> MockClock:
    """Runs the load on a simulated clock."""
    simulated = SimpleNamespace(perf_counter=trio.current_time, process_time=time.process_time)
    monkeypatch.setattr("quorate.bench.load.runs.loops.time", simulated)
    monkeypatch.setattr("quorate.bench.load.runs.loops.Alarm", SimulatedAlarm)
    monkeypatch.setattr("anyio.wait_readable", lambda alarm: trio.sleep_until(alarm.moment))
    monkeypatch.setattr("quorate.bench.load.runs.loops._busy_seconds", lambda: 0.0)
    return autojump_clock


class Stalling:
    """Answers after a millisecond, but not at all for a while that begins some time after the first call."""

    def __init__(self, after: float, seconds: float) -> None:
        self._after, self._seconds = after, seconds
        self._first: float | None = None
        self.met = 0
        """Calls that came meanwhile."""

    async def answer(self) -> None:
        await trio.sleep(0.001)
        now = trio.current_time()
        self._first = self._first if self._first is not None else now
        begin = self._first + self._after
        if begin <= now < begin + self._seconds:
            self.met += 1
            await trio.sleep(begin + self._seconds - now)


def slow(seen: CallTally, seconds: float) -> int:
    return sum(latency >= seconds for latency in seen.latencies.seconds)


async def linger() -> None:
    await trio.sleep(0.3)


@pytest.mark.parametrize("callers", [2, 64])
async def test_at_a_rate_a_stall_shows_in_the_latency_of_every_call_that_was_due(
    callers: int, clock: MockClock
) -> None:
    server = Stalling(after=0.1, seconds=0.2)
    seen = await drive_callers([server.answer] * callers, RATE, 0.5)
    assert len(seen.latencies) == 100, "each call that was due was made"
    # Those that were due in the first half of the stall wait for all of the second, begun or not.
    assert slow(seen, 0.1) >= 18
    assert seen.to_load().p90_ms >= 50


async def test_in_a_closed_loop_a_stall_shows_once_for_each_caller(clock: MockClock) -> None:
    server = Stalling(after=0.1, seconds=0.2)
    seen = await drive_callers([server.answer] * 2, None, 0.5)
    assert server.met == 2
    assert slow(seen, 0.1) >= 2


async def test_at_a_rate_calls_begin_whether_earlier_ones_are_answered_or_not(clock: MockClock) -> None:
    begun, all_begun = 0, trio.Event()

    async def wait_for_the_others() -> None:
        nonlocal begun
        begun += 1
        if begun == 20:
            all_begun.set()
        await all_begun.wait()

    with trio.fail_after(GUARD_S):
        seen = await drive_callers([wait_for_the_others] * 20, RATE, 0.1)
    assert len(seen.latencies) == 20


async def test_at_a_rate_no_call_begins_before_it_is_due(monkeypatch: pytest.MonkeyPatch) -> None:
    """On the real clock, with the real alarm."""
    monkeypatch.setattr("quorate.bench.load.runs.recording.LATE_SECONDS", GUARD_S)
    moments: list[float] = []

    async def note() -> None:
        moments.append(time.perf_counter())
        await trio.lowlevel.checkpoint()

    before = time.perf_counter()
    await drive_callers([note] * 4, RATE, 0.1)
    assert len(moments) == 20
    assert all(moment >= before + number / RATE for number, moment in enumerate(moments))


async def test_at_a_rate_the_time_until_a_call_is_due_is_not_latency(clock: MockClock) -> None:
    seen = await drive_callers([trio.lowlevel.checkpoint] * 4, RATE, 0.1)
    assert list(seen.latencies.seconds) == pytest.approx([0] * 20)


async def test_calls_that_are_too_late_are_given_up_and_counted(
    monkeypatch: pytest.MonkeyPatch, clock: MockClock
) -> None:
    monkeypatch.setattr("quorate.bench.load.runs.recording.LATE_SECONDS", 0.0)
    seen = await drive_callers([linger], 100.0, 0.2)
    assert (len(seen.latencies), seen.given_up) == (1, 19)
    assert seen.to_load().extra == {"given_up_calls": 19.0}


@pytest.mark.parametrize("rate", [None, RATE])
async def test_failed_calls_are_counted_but_are_not_operations(rate: float | None, clock: MockClock) -> None:
    count = 0

    async def fail_at_times() -> None:
        nonlocal count
        count += 1
        await trio.sleep(0.001)
        if count % 2:
            raise Unavailable("no node is in reach")

    seen = await drive_callers([fail_at_times], rate, 0.1)
    load = seen.to_load()
    assert load.operations == count // 2
    assert load.errors == count - count // 2
    assert load.reasons == {"Unavailable: no node is in reach": load.errors}


async def test_a_load_without_answers_fails_with_the_last_error(clock: MockClock) -> None:
    async def fail() -> None:
        await trio.sleep(0.01)
        raise Unavailable("no node is in reach")

    seen = await drive_callers([fail], None, 0.05)
    with pytest.raises(LoadFailed, match=r"no call was answered, and .*no node is in reach"):
        seen.to_load()


@pytest.mark.parametrize("rate", [None, 50.0])
async def test_calls_under_way_at_the_end_are_waited_for(rate: float | None, clock: MockClock) -> None:
    seen = await drive_callers([linger], rate, 0.01)
    assert len(seen.latencies) == 1
    assert seen.seconds >= 0.3


async def test_an_alarm_fires_in_time_and_can_be_set_again() -> None:
    alarm = Alarm()
    try:
        for _ in range(3):
            while not alarm.set(moment := time.perf_counter() + 0.0123):
                assert time.perf_counter() >= moment - 1e-9, "only a stall lets the moment pass"
            with trio.fail_after(GUARD_S):
                await trio.lowlevel.wait_readable(alarm.fileno())
            assert time.perf_counter() >= moment
            alarm.clear()
        assert not alarm.set(time.perf_counter() - 0.001), "what has passed is not waited for"
    finally:
        alarm.close()


@pytest.mark.parametrize("rate", [None, RATE])
async def test_a_load_outlives_its_cluster_and_counts_the_open_calls(
    rate: float | None, clock: MockClock
) -> None:
    load = (await drive_callers([Stalling(after=0.5, seconds=1e6).answer] * 2, rate, 3.0)).to_load()
    assert load.reasons == {"TimeoutError: still no answer after the load had ended": 2}
    assert [second.operations for second in load.series] == [load.operations, 0, 0]
    assert rate is None or load.operations + load.errors + load.extra["given_up_calls"] == 3 * rate


@pytest.mark.parametrize("rate", [None, 0.01])
async def test_an_interrupt_keeps_the_calls_so_far(rate: float | None, clock: MockClock) -> None:
    callers = CallerPool([linger], rate, ())
    load = (await callers.run(1000.0, lambda tick: callers.interrupt())).to_load()
    assert (load.errors, load.warnings) == (0, [INTERRUPTED_WARNING])
    assert load.seconds < 2


@pytest.mark.parametrize(
    ("busy", "callers", "warnings"), [(0.5, 8, []), (1, 8, [BUSY_WARNING]), (0, 1, [FEW_CALLERS_WARNING])]
)
async def test_a_load_warns_if_it_is_the_bottleneck(
    busy: float, callers: int, warnings: list[str], clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.bench.load.runs.loops._busy_seconds", lambda: busy * trio.current_time())
    assert (await drive_callers([linger] * callers, 10.0, 1.0)).warnings == warnings


@pytest.mark.parametrize("culprit", ["load", "server"])
async def test_a_load_warns_only_if_its_own_pause_explains_a_latency(culprit: str, clock: MockClock) -> None:
    server, calls = Stalling(after=0.1, seconds=0.2 if culprit == "server" else 0), []

    async def call() -> None:
        calls.append(None)
        if culprit == "load" and len(calls) == 20:
            clock.jump(0.2)
        await server.answer()

    load = (await drive_callers([call] * 64, RATE, 1.0)).to_load().with_pause_warnings()
    assert load.p99_ms > 150
    assert (load.late_p99_ms > 150) is (culprit == "load")
    assert any("own pauses explain half or more of p99" in one for one in load.warnings) is (
        culprit == "load"
    )


async def test_the_start_and_exit_of_idle_callers_are_not_measured(clock: MockClock) -> None:
    class SlowTasks(trio.abc.Instrument):
        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            clock.jump(0.0001)

    trio.lowlevel.add_instrument(SlowTasks())
    seen = await drive_callers([partial(trio.sleep, 0.001)] * 1024, RATE, 1.0)
    assert max(seen.latencies.seconds) < 0.005
    assert seen.seconds == pytest.approx(1.0, abs=0.01)
