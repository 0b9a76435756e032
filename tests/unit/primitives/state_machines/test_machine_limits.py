"""A call of a user's state machine that exits or takes too long harms only its caller."""

from __future__ import annotations

import asyncio
import re
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Final

import pytest

import quorate
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.replicated.interruption import uninterruptible
from quorate.primitives.types.machine.loading import register
from quorate.primitives.types.machine.machine import MachineMachine, QueryOp
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Answer, Type
from quorate.shards.runtime.process import machine_watchdog
from quorate.shards.runtime.process.machine_watchdog import run_machine_watchdog
from tests.helpers.called_machine import Called
from tests.helpers.local_group import Group, Session

pytestmark = pytest.mark.slow

LIBRARY: Final[list[Callable[[], object]]] = [bool]
"""The code that the state machine calls."""


class Risky(quorate.StateMachine, version=1):
    """Changes everything that it can, and then calls a library."""

    rows = quorate.StateTable()

    @quorate.command
    def fill(self, count: int) -> None:
        for number in range(count):
            self.rows[f"filled {number}"] = number

    @quorate.command
    def work(self, timers: int = 0) -> None:
        self.rows["worked"] = True
        self.emit("worked")
        for number in range(timers):
            self.rows[number] = self.after(0.5, self.fill, 1)
        LIBRARY[0]()

    @quorate.command
    def prepare(self, how: str) -> None:
        if how == "timer":
            self.after(0.001, self.work)
        else:
            self.hold()

    def session_ended(self, session: int) -> None:
        self.work()

    @quorate.query
    def look(self) -> None:
        LIBRARY[0]()

    @quorate.query
    def worked(self) -> bool:
        return "worked" in self.rows


class Clock:
    """CPU time and real time, which pass only when a test says so."""

    def __init__(self) -> None:
        self.cpu_s = self.idle_s = 0.0

    def compute(self, seconds: float = 2.0) -> None:
        self.cpu_s += seconds
        signal.raise_signal(signal.SIGVTALRM)

    def starve(self, seconds: float, share: float) -> None:
        """Computes for this CPU time, on a share of a core."""
        for _ in range(int(seconds * 32)):
            self.idle_s += (1 / share - 1) / 32
            self.compute(1 / 32)


@pytest.fixture(autouse=True)
def watched() -> Iterator[None]:
    register(Risky)
    with run_machine_watchdog((), handles_signals=False):
        yield
    LIBRARY[0] = bool


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(machine_watchdog, "thread_time", lambda: clock.cpu_s)
    monkeypatch.setattr(machine_watchdog, "monotonic", lambda: clock.cpu_s + clock.idle_s)
    return clock


def risky(group: Group, name: str = "risky") -> Called:
    machine = Called(Session(group), name, "Risky")
    assert machine.call("fill", 1).code == Code.OK
    return machine


def look(machine: Called) -> Answer:
    where = (machine.slot, machine.primitive, 0, MachineMachine.TYPE)
    return machine.session.group.query(*where, QueryOp.ASK, ["Risky", 1, "look"], encode_value([]))


def work(group: Group, how: str) -> None:
    """Runs ``Risky.work`` as a command, in a timer, or at the end of a session."""
    machine = risky(group)
    if how == "command":
        assert machine.call("work").code == Code.MACHINE_FAILED
    else:
        machine.call("prepare", how)
        machine.session.expire()
        group.advance(1)


@pytest.mark.parametrize("how", ["command", "timer", "session"])
@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt, GeneratorExit, asyncio.CancelledError])
def test_an_exception_of_any_class_fails_only_its_call(kind: type[BaseException], how: str) -> None:
    def fail() -> None:
        raise kind

    LIBRARY[0] = fail
    group = Group()
    work(group, how)
    machine = risky(group)
    assert look(machine).result.decode().startswith(f"{kind.__name__} in Risky.look, line ")
    assert not machine.ask("worked")


@pytest.mark.parametrize("is_query", [False, True])
def test_an_exception_from_a_signal_handler_reaches_the_program(is_query: bool) -> None:
    def exit_once() -> None:
        LIBRARY[0] = bool
        sys.exit(3)

    LIBRARY[0] = exit_once
    machine = risky(Group())
    with pytest.raises(SystemExit):
        look(machine) if is_query else machine.call("work")


@pytest.mark.parametrize("how", ["command", "timer", "session"])
@pytest.mark.parametrize("caught", [(), (BaseException,)])
def test_a_slow_call_is_undone_even_if_it_catches_the_interruption(
    clock: Clock, how: str, caught: tuple[type[BaseException], ...]
) -> None:
    def compute() -> None:
        with suppress(*caught):
            clock.compute()

    LIBRARY[0] = compute
    group = Group()
    work(group, how)
    (logged,) = group.applier.reports.warnings + group.applier.reports.failures
    assert re.search(r"took too long in Risky\.\w+, line", logged)
    assert not risky(group).ask("worked")


def test_a_pause_interrupts_nothing(clock: Clock) -> None:
    def pause() -> None:
        clock.compute(0.5)
        clock.idle_s += 60
        clock.compute(0)

    LIBRARY[0] = pause
    assert risky(Group()).call("work").code == Code.OK


def test_a_slow_query_blocks_a_starved_node_no_longer_than_another(clock: Clock) -> None:
    LIBRARY[0] = lambda: clock.starve(60, 1 / 16)
    assert look(risky(Group())).code == Code.MACHINE_FAILED
    assert clock.cpu_s + clock.idle_s == machine_watchdog.CALL_S


def test_a_starved_node_finishes_a_command_that_needs_little_cpu_time(clock: Clock) -> None:
    LIBRARY[0] = lambda: clock.starve(0.45, 1 / 16)
    machine = risky(Group())
    assert {machine.call("work").code for _ in range(5)} == {Code.OK}


def test_the_host_finishes_its_work_before_an_interruption(clock: Clock) -> None:
    done = []

    @uninterruptible
    def write() -> None:
        clock.compute()
        done.append(True)

    LIBRARY[0] = lambda: [write(), write()]
    assert risky(Group()).call("work").code == Code.MACHINE_FAILED
    assert done == [True]


def test_many_slow_queries_take_bounded_time_and_stop_nothing(clock: Clock) -> None:
    LIBRARY[0] = lambda: [clock.compute(1 / 64) for _ in range(1000)]
    machine = risky(Group())
    assert b"Risky.look, line" in look(machine).result
    assert machine.ask("worked") is False
    assert {look(machine).code for _ in range(200)} == {Code.MACHINE_FAILED}
    assert clock.cpu_s < 5
    clock.idle_s += 1
    assert machine.ask("worked") is False
    assert machine.call("fill", 1).code == Code.OK


def test_the_retry_of_an_interrupted_query_does_not_block_the_node_again(clock: Clock) -> None:
    LIBRARY[0] = lambda: [clock.compute(1 / 64) for _ in range(1000)]
    machine = risky(Group())
    for _ in range(4):
        assert look(machine).code == Code.MACHINE_FAILED
        clock.idle_s += 10
    assert clock.cpu_s < 2.5
    clock.idle_s += machine_watchdog.RETRY_PENALTY_S
    LIBRARY[0] = lambda: clock.compute(1)
    assert look(machine).code == Code.OK


def test_an_operator_stops_a_machine_from_a_revision_on_but_not_its_successor() -> None:
    group = Group()
    machine = risky(group)
    with run_machine_watchdog([f"risky@{group.applier.revision + 1}"], handles_signals=True):
        assert [machine.call("work").code for _ in range(2)] == [Code.OK, Code.MACHINE_FAILED]
        assert b"--stop-machine" in look(machine).result
        name = ["", "risky", MachineMachine.TYPE]
        machine.session.send(machine.slot, CATALOG_ID, 0, Type.CATALOG, CatalogOp.DELETE, name)
        risky(group)


def test_the_log_names_a_call_that_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    lines: SimpleQueue[str] = SimpleQueue()
    monkeypatch.setattr(machine_watchdog, "STUCK_S", 0.25)
    monkeypatch.setattr(machine_watchdog, "log", SimpleNamespace(error=lines.put))
    LIBRARY[0] = lambda: lines.put(lines.get())
    machine = risky(Group())
    with run_machine_watchdog((), handles_signals=True):
        revision = machine.session.group.applier.revision
        machine.call("work")
    assert lines.get().endswith(f"--stop-machine risky@{revision}")
