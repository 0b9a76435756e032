"""Loads on asyncio and on threads, and a server that is killed under load."""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path

import pytest

from quorate.bench.harness.servers import Servers
from quorate.bench.load.peers.loading import RecoveryHooks, measure_recovery, measure_threads
from quorate.bench.load.runs import loops
from quorate.bench.load.runs.recording import (
    BEGUN_LINE,
    LoaderArguments,
    LoadFailed,
    print_begun,
    run_and_report,
)
from quorate.bench.load.runs.results import Load, Shape
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.long("laboratory")


class Refused(Exception):
    """What the client raises here."""


def asked(
    callers: int = 1, rate: float | None = None, seconds: float = 0.3, warm_up: float = 0.0
) -> LoaderArguments:
    shape = Shape(workload="write", callers=callers, rate=rate)
    return LoaderArguments(target="", shape=shape, seconds=seconds, warm_up=warm_up)


class Clock:
    """A clock that only calls and sleeps advance, so that a load cannot end before its first call."""

    process_time = staticmethod(time.process_time)

    def __init__(self) -> None:
        self._steps: list[float] = []

    def perf_counter(self) -> float:
        return sum(self._steps)

    def sleep(self, seconds: float) -> None:
        self._steps.append(seconds)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    """For loads in a closed loop, and for one thread at a rate."""
    made = Clock()
    monkeypatch.setattr(loops, "time", made)
    monkeypatch.setattr("quorate.bench.load.peers.loading.time", made)
    monkeypatch.setattr("quorate.bench.load.peers.loading.perf_counter", made.perf_counter)
    return made


@pytest.fixture(autouse=True)
def _no_call_is_too_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.bench.load.runs.recording.LATE_SECONDS", GUARD_S)


class Caller:
    """Answers after a while; every other call fails if that is asked for."""

    def __init__(self, seconds: float, fails: bool = False, clock: Clock | None = None) -> None:
        self.clock = clock
        self.begun: list[float] = []
        self.seconds = seconds
        self.fails = fails
        self.calls = 0

    def _begin(self) -> float:
        """Notes a call. Returns how long it takes on the real clock."""
        self.begun.append(time.perf_counter())
        if self.clock is None:
            return self.seconds
        self.clock.sleep(self.seconds)
        return 0.001  # The other callers get a turn.

    def _called(self) -> None:
        self.calls += 1
        if self.fails and self.calls % 2 == 0:
            raise Refused(f"call {self.calls}")

    async def on_asyncio(self) -> None:
        await asyncio.sleep(self._begin())
        self._called()

    def on_a_thread(self) -> None:
        time.sleep(self._begin())
        self._called()


def measured(kind: str, arguments: LoaderArguments, callers: list[Caller]) -> Load:
    if kind == "threads":
        return measure_threads(arguments, [one.on_a_thread for one in callers], (Refused,), print_begun)
    calls = [one.on_asyncio for one in callers]
    return asyncio.run(loops.measure(calls, arguments, print_begun, (Refused,)))


KINDS = pytest.mark.parametrize("kind", ["asyncio", "threads"])


@KINDS
def test_only_answered_calls_are_operations(
    kind: str, capsys: pytest.CaptureFixture[str], clock: Clock
) -> None:
    callers = [Caller(1 / 64, fails=True, clock=clock) for _ in range(3)]
    load = measured(kind, asked(callers=3), callers)
    assert load.operations == sum((one.calls + 1) // 2 for one in callers)
    assert load.errors == sum(one.calls // 2 for one in callers)
    assert load.p50_ms >= 15
    assert capsys.readouterr().out == f"{BEGUN_LINE}\n"


@KINDS
def test_the_warm_up_is_not_measured(kind: str, clock: Clock) -> None:
    caller = Caller(0.01, clock=clock)
    load = measured(kind, asked(warm_up=0.3), [caller])
    assert load.operations < caller.calls


@KINDS
def test_at_a_rate_calls_that_wait_for_a_caller_count_from_when_they_were_due(kind: str) -> None:
    load = measured(kind, asked(rate=100, seconds=0.5), [Caller(0.02)])
    assert load.operations == 50
    assert load.longest_ms > 400  # The last was due after 0.49 s, and one caller takes 1 s for all.


@KINDS
def test_at_a_rate_calls_are_not_begun_before_they_are_due(kind: str) -> None:
    callers = [Caller(0.0) for _ in range(4)]
    before = time.perf_counter()
    load = measured(kind, asked(callers=4, rate=40, seconds=0.5), callers)
    assert load.operations == 20
    assert load.seconds > 0.47
    moments = sorted(moment for one in callers for moment in one.begun)
    assert all(moment >= before + number / 40 for number, moment in enumerate(moments))


def test_the_time_until_a_threads_call_is_due_is_not_latency(clock: Clock) -> None:
    load = measured("threads", asked(rate=40, seconds=0.5), [Caller(0.01, clock=clock)])
    assert load.operations == 20
    assert load.longest_ms == pytest.approx(10, abs=0.1)


@KINDS
def test_without_any_answer_the_load_fails(kind: str, clock: Clock) -> None:
    class Never(Caller):
        def _called(self) -> None:
            raise Refused("go away")

    reason = r"no call was answered, and \d+ failed; the last error: Refused.'go away'."
    with pytest.raises(LoadFailed, match=reason):
        measured(kind, asked(), [Never(0.01, clock=clock)])


@KINDS
def test_unexpected_errors_end_the_load(kind: str, clock: Clock) -> None:
    class Broken(Caller):
        def _called(self) -> None:
            raise KeyError("no such workload")

    with pytest.raises((KeyError, ExceptionGroup)):
        measured(kind, asked(), [Broken(0.01, clock=clock)])


def test_expected_errors_are_printed_in_one_line() -> None:
    def group() -> Load:
        raise ExceptionGroup("several", [Refused("go\naway")])

    with pytest.raises(SystemExit, match=r"^etcd: Refused: go away$"):
        run_and_report("etcd", group, (Refused,))

    def mistake() -> Load:
        raise KeyError("x")

    with pytest.raises(KeyError):
        run_and_report("etcd", mistake, (Refused,))


class ServersThatSleep:
    """Three processes that do nothing; of the writes here, those fail that come while none leads."""

    def __init__(self, directory: Path) -> None:
        self.servers = Servers(directory, self.leads)
        for number in range(3):
            code = f"import time; time.sleep(60 + {number})"
            self.servers.start(f"n{number}", [sys.executable, "-c", code])
        self.servers.addresses = ["a", "b", "c"]
        self.servers.keep()
        self.killed = self.servers.pids[1]
        self.unserved = 3
        """Questions that the new process does not answer yet."""

    def leads(self, address: str) -> bool:
        if address == "a":
            raise ConnectionRefusedError
        return address == "b"

    def serves(self, address: str) -> bool:
        assert address == "b"
        self.unserved -= 1
        return self.unserved < 0

    async def put(self, number: int) -> None:
        is_replaced = self.servers.pids[1] != self.killed or self.unserved < 3
        if is_replaced and self.unserved >= 0:
            raise Refused
        await asyncio.sleep(0.001)


def test_recovery_measures_the_gap_and_the_restart(tmp_path: Path) -> None:
    fake = ServersThatSleep(tmp_path)
    target, pids = "a,b,c", tuple(fake.servers.pids)
    shape = Shape(workload="recovery", callers=1)
    arguments = LoaderArguments(target=target, shape=shape, seconds=1.5, warm_up=0.1, pids=pids)
    try:
        side = RecoveryHooks(fake.put, fake.leads, fake.serves, (Refused,))
        load = asyncio.run(measure_recovery(arguments, side))
        assert fake.servers.pids[1] != pids[1]
        assert [fake.servers.pids[0], fake.servers.pids[2]] == [pids[0], pids[2]]
    finally:
        fake.servers.stop()
    assert load.errors > 0
    assert 0 < load.extra["gap_s"] < load.seconds
    assert 0 < load.extra["serving_s"] < load.seconds


def test_recovery_needs_the_servers_processes() -> None:
    shape = Shape(workload="recovery", callers=1)
    arguments = LoaderArguments(target="a,b,c", shape=shape, seconds=1.0, warm_up=0.0, pids=(1,))

    async def put(number: int) -> None:
        raise AssertionError

    side = RecoveryHooks(put, lambda address: True, lambda address: True, ())
    with pytest.raises(LoadFailed, match="recovery needs --pids, one for each of 3 servers, not 1"):
        asyncio.run(measure_recovery(arguments, side))
