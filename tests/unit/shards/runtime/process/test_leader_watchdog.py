"""The watchdog ends a call that only the leader runs, in any thread, and refuses its resends."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate.primitives.replicated.interruption import WATCHDOG, Call, Interrupted, uninterruptible
from quorate.shards.runtime.process import machine_watchdog
from quorate.shards.runtime.process.machine_watchdog import run_machine_watchdog


@pytest.fixture(autouse=True)
def short_limits(monkeypatch):
    monkeypatch.setattr(machine_watchdog, "LEADER_CALL_S", 0.05)
    monkeypatch.setattr(machine_watchdog, "LEADER_CALL_MIN_S", 0.03)


def run(function, identity=1, name="shop", is_due=False, is_replayed=False):
    call = Call(name, "Shop", 1, identity, is_due=is_due)
    call.is_replayed = is_replayed
    return WATCHDOG.get().run(call, function)


def compute_for_ever():
    while True:
        pass


def sleep_for_ever():
    while True:
        time.sleep(0.01)


def in_main_thread(function):
    function()


def in_other_thread(function):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(function).result()


@pytest.mark.parametrize("place", [in_main_thread, in_other_thread])
@pytest.mark.parametrize("endless", [compute_for_ever, sleep_for_ever])
def test_an_endless_call_is_interrupted_and_its_resend_does_not_run(place, endless):
    def scenario():
        runs = []
        with run_machine_watchdog([], handles_signals=True):
            with pytest.raises(Interrupted) as interrupted:
                run(endless)
            assert endless.__name__ in [entry.name for entry in interrupted.traceback]
            with pytest.raises(Interrupted):
                run(lambda: runs.append("resend"))
            run(lambda: runs.append("other"), identity=2)
        assert runs == ["other"]

    place(scenario)


@pytest.mark.parametrize("place", [in_main_thread, in_other_thread])
def test_the_hosts_code_is_never_interrupted_halfway(place):
    steps = []

    @uninterruptible
    def use_tables():
        steps.append("began")
        for _ in range(60):
            time.sleep(0.01)
        steps.append("ended")

    def scenario():
        with run_machine_watchdog([], handles_signals=True), pytest.raises(Interrupted):
            run(lambda: (use_tables(), compute_for_ever()))

    place(scenario)
    assert steps == ["began", "ended"]


def test_a_burst_of_endless_commands_shortens_only_the_commands_of_its_state_machine(monkeypatch):
    def compute():
        end_s = time.thread_time() + 0.1
        while time.thread_time() < end_s:
            pass

    monkeypatch.setattr(machine_watchdog, "DEBT_S", 0.001)
    monkeypatch.setattr(machine_watchdog, "_debt_clock_s", lambda call: 0)
    monkeypatch.setattr(machine_watchdog, "OVERDUE_FACTOR", 1000)
    with run_machine_watchdog([], handles_signals=True):
        with pytest.raises(Interrupted):
            run(compute_for_ever)
        monkeypatch.setattr(machine_watchdog, "LEADER_CALL_S", 60)
        with pytest.raises(Interrupted):
            run(compute, identity=2)
        run(compute, identity=3, is_due=True)
        run(compute, identity=4, name="other")


def test_a_replayed_call_has_a_limit_of_its_own_and_is_never_refused(monkeypatch):
    def compute():
        end_s = time.thread_time() + 0.1
        while time.thread_time() < end_s:
            pass
        return "done"

    with run_machine_watchdog([], handles_signals=True):
        with pytest.raises(Interrupted):
            run(compute)
        assert run(compute, is_replayed=True) == "done"
        monkeypatch.setattr(machine_watchdog, "REPLAYED_CALL_S", 0.05)
        with pytest.raises(Interrupted):
            run(compute_for_ever, is_replayed=True)


def test_a_call_that_may_have_deposed_its_leader_twice_is_refused(monkeypatch):
    monkeypatch.setattr(machine_watchdog, "LEADER_CALL_S", 60)
    monkeypatch.setattr(machine_watchdog, "ELECTION_RISK_S", 0)
    with run_machine_watchdog([], handles_signals=True):
        assert [run(lambda: "done") for _ in range(2)] == ["done"] * 2
        with pytest.raises(Interrupted):
            run(lambda: "done")
