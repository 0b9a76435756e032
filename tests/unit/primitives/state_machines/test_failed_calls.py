"""A failed timer or hook is undone, kept and reported, until it is retried, dropped or cancelled."""

from __future__ import annotations

from typing import Any

import pytest

import quorate
from quorate.primitives.host.user_machines.failing import REMIND_MS
from quorate.primitives.types.machine.failures import KEPT_MAX
from quorate.primitives.types.machine.loading import register
from quorate.primitives.types.machine.machine import MachineMachine, Op
from quorate.primitives.wire.codec import encode_value
from tests.helpers.local_group import OnePrimitive
from tests.helpers.machine_modules import tested as tested

pytestmark = pytest.mark.slow

FAULTS = {
    "error": "KeyError",
    "refusal": "not now",
    "rows": "rows",
    "timers": "rows",
    "caught": "rows",
    "loop": "took too long",
    "recursion": "Recursion|stopped",
    "exit": "SystemExit",
    "hold": "RuntimeError",
}


class Sweeper(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def start(self, fault: str, count: int = 1) -> Any:
        return [self.after(1, self.sweep, fault) for _ in range(count)]

    @quorate.command
    def stop(self, timer: bytes) -> None:
        self.cancel(timer)

    @quorate.command
    def join(self, fault: str) -> None:
        self.rows["fault"] = fault
        self.hold()

    @quorate.query
    def sweeps(self) -> Any:
        return self.rows.get("sweeps", [])

    def session_ended(self, session: int) -> None:
        self.sweep(self.rows["fault"])

    def sweep(self, fault: str) -> object:
        self.rows["sweeps"] = [*self.sweeps(), self.session]
        self.emit("swept")
        self.after(1, self.sweep, fault)
        self.work(fault)
        return self  # No client could get this result.

    def work(self, fault: str) -> None:
        if fault == "refusal":
            raise quorate.CommandRefused("not now")
        if fault == "exit":
            raise SystemExit
        while fault == "loop":
            pass
        while fault == "timers":
            self.after(1, self.sweeps)
        if fault == "rows":
            self.rows.update(dict.fromkeys(range(1001)))
        elif fault == "caught":
            try:
                self.work("rows")
            except Exception:
                return
        elif fault == "recursion":
            self.work(fault)
        elif fault == "hold":
            self.hold()
        else:
            raise KeyError("a text of the node")


class Fixed(Sweeper, version=2):
    def from_1(self) -> None:
        pass

    def work(self, fault: str) -> None:
        pass


class Changed(Fixed, version=3):
    def from_2(self) -> None:
        pass

    def sweep(self) -> None:
        pass


@pytest.mark.parametrize("is_hook", [False, True])
@pytest.mark.parametrize("fault", FAULTS)
def test_any_failure_is_kept_until_a_retry_with_a_fixed_version(tested, fault: str, is_hook: bool) -> None:
    machine = tested(Sweeper)
    caller = machine.client()
    caller.call("join" if is_hook else "start", fault)
    with pytest.raises(quorate.QuorateError):
        caller.end() if is_hook else machine.advance(1)
    call = ("session_ended", [caller.session]) if is_hook else ("sweep", [fault])
    kept = [quorate.FailedCall(1, *call, machine.unix_ms)]
    with pytest.raises(quorate.QuorateError, match=FAULTS[fault]):
        machine.retry(1)
    machine.kind = Fixed
    machine.upgrade()
    machine.advance(3600)
    assert (machine.failed(), machine.ask("sweeps"), machine.events) == (kept, [], [])
    assert machine.retry(1)
    assert not machine.retry(1)
    machine.advance(1)
    assert (machine.failed(), machine.ask("sweeps")) == ([], [0, 0])


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_timer_that_no_method_takes_is_kept(tested, is_removed: bool) -> None:
    machine = tested(Sweeper)
    machine.call("start", "error")
    machine.kind = Changed
    if is_removed:
        machine.kind = type("Removed", (Changed,), {"from_3": Changed.from_2, "sweep": None}, version=4)
    machine.upgrade()
    with pytest.raises(quorate.QuorateError):
        machine.advance(1)
    with pytest.raises(quorate.QuorateError, match="has no method sweep that takes 1 "):
        machine.retry(1)
    assert machine.drop(1)


def test_cancel_drop_and_retry_each_remove_only_their_call(tested) -> None:
    machine = tested(Sweeper)
    timers = machine.call("start", "x" * 200_000, 5)  # Each fills a page.
    with pytest.raises(quorate.QuorateError):
        machine.advance(1)
    machine.call("stop", timers[1])
    assert [machine.drop(2), machine.drop(3)] == [False, True]
    machine.call("stop", timers[2])
    machine.kind = Fixed
    assert machine.retry(4)
    assert [one.id for one in machine.failed()] == [1, 5]


class Hosted(OnePrimitive):
    def __init__(self) -> None:
        register(Sweeper)
        super().__init__("sweeper", MachineMachine.TYPE, config=b"Sweeper")
        (self.caller,) = self.sessions(1)

    def fail(self, fault: str, count: int) -> None:
        self.do(self.caller, Op.CALL, "Sweeper", 1, "start", body=encode_value([fault, count]))
        self.group.advance(1001)

    def reported(self) -> list[tuple[int, int]]:
        return [(one.kept, one.lost) for one in self.group.applier.failing.list_machines()]


def test_a_replica_reports_failed_calls_after_a_restart_and_rests_once_they_are_gone() -> None:
    hosted = Hosted()
    hosted.fail("error", 1)
    assert hosted.reported() == [(1, 0)]
    assert "a text of the node" in hosted.group.applier.reports.failures[0]
    assert not any(b"a text" in row or b"KeyError" in row for row in hosted.group.state().values())
    hosted.group.reload()
    hosted.group.advance(REMIND_MS)
    assert hosted.reported() == [(1, 0)]
    hosted.do(hosted.caller, Op.DROP, "", 0, 1)
    assert not hosted.reported()
    hosted.group.advance(REMIND_MS)
    assert not hosted.group.applier.failing.names


@pytest.mark.parametrize(
    ("size", "kept"), [(1_000_000, 16), pytest.param(1, KEPT_MAX, marks=pytest.mark.long("scenarios"))]
)
def test_calls_beyond_the_limits_are_counted(size: int, kept: int) -> None:
    hosted = Hosted()
    for _ in range(17):
        hosted.fail("x" * size, kept // 16)
    hosted.do(hosted.caller, Op.DROP, "", 0, 1)
    hosted.fail("x" * size, 1)
    assert hosted.reported() == [(kept, kept // 16)]
