"""Hundreds of random cancellations leave the primitives as if the calls had never been made.

Each kind of call that waits or holds something is tried, commands arrive twice, and sessions are lost.
``QUORATE_CANCELLATIONS`` says how many, if other than some hundred; ``bench.cancellations`` does the same
to a running cluster.
"""

from __future__ import annotations

import os
import socket
from random import Random

import pytest
import trio
from trio.testing import MockClock

from quorate.bench import cancellations
from quorate.bench.cancellations import CancellationRun, Tally
from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.queue.machine import Op as QueueOp
from quorate.primitives.types.work_queue.machine import WorkQueueMachine
from quorate.primitives.types.work_queue.machine_operations import Op as WorkOp
from quorate.primitives.wire.records import Kind, Type, decode_command
from quorate.router.client.openers import Openers
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort
from tests.mutations.bugs import plant

COUNT = int(os.environ.get("QUORATE_CANCELLATIONS", "800"))


class RepeatingGroup(Group):
    """A group that gets many commands twice: at once, or when others came between."""

    def __init__(self, dice: Random) -> None:
        super().__init__(flush_every=5)
        self.entry_level = LEVEL
        self.operations: set[tuple[int, int]] = set()
        """Type and number of each that clients asked for."""
        self._dice = dice
        self._late: list[bytes] = []

    def apply(self, *records: bytes) -> list[bytes | None]:
        answers = super().apply(*records)
        if records[0][0] == Kind.COMMAND:
            command = decode_command(records[0])
            self.operations.add((command.type, command.op))
            if self._dice.random() < 0.2:
                self._late += records
        if self._late and self._dice.random() < 0.2:
            super().apply(self._late.pop())
        return answers


class LocalClient(Openers):
    """A client of the group inside the test."""

    def __init__(self, group: Group) -> None:
        self.port = LocalPort(group)
        super().__init__("", self.port)


async def disturb(port: LocalPort, dice: Random) -> None:
    """Holds commands or answers back for moments, so that even calls that need not wait can be cancelled."""
    while True:
        port.sends = dice.random() < 0.5
        port.delivers = port.sends and dice.random() < 0.2
        await trio.sleep(dice.random() * 0.01)
        port.open()
        port.group.advance(10)


async def cancelled(seed: int, count: int, *, loses: bool = False) -> tuple[RepeatingGroup, Tally]:
    dice = Random(seed)
    group = RepeatingGroup(dice)
    client, other = LocalClient(group), LocalClient(group)
    lose = client.port.lose if loses else None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(disturb, client.port, dice)
        tally = await CancellationRun(client, other, count, dice, "x", lose=lose).run()
        nursery.cancel_scope.cancel()
    return group, tally


@pytest.mark.long("laboratory")
async def test_cancelled_calls_leave_the_primitives_as_if_never_called(autojump_clock: MockClock) -> None:
    group, tally = await cancelled(1, COUNT)
    assert min(tally.cancelled.values()) > COUNT // 200  # Each kind of call, some times.
    assert tally.completed.total() > COUNT // 5
    group.settle()
    rows = [key for key in group.state() if key[2:12] != bytes(10)]
    assert {key[14:] for key in rows if key[2:4] != b"\xff\xff"} <= {b"\0", b"\0number"}, "more than states"
    assert not [key for key in rows if key[2:4] == b"\xff\xff" and key[14] == 8], "holdings"
    waiting = {
        (type, op)
        for type, operations in OPERATIONS.items()
        if type > Type.SYSTEM
        for op, operation in operations.commands.items()
        if operation.deferred
    }
    # Only the previous level uses these. Their successors share their code.
    waiting -= {
        (Type.QUEUE, QueueOp.TAKE),
        (WorkQueueMachine.TYPE, WorkOp.TAKE),
        (WorkQueueMachine.TYPE, WorkOp.TAKE_MANY),
    }
    waiting.remove((WorkQueueMachine.TYPE, WorkOp.ATTEND))  # No call sends it: the client itself does.
    assert waiting <= group.operations, (
        "an operation that waits is not in bench/verify/cancellations/calls.py"
    )


async def test_calls_of_lost_sessions_leave_nothing_behind_either(autojump_clock: MockClock) -> None:
    _, tally = await cancelled(1, COUNT // 2, loses=True)
    assert tally.lost.total() > COUNT // 100


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
async def test_a_planted_element_that_does_not_go_back_is_noticed(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch, "element-not-put-back")
    with pytest.raises(ExceptionGroup) as raised:
        await cancelled(2, 500)
    assert raised.group_contains(HistoryViolation)


def test_an_unreachable_cluster_is_reported_in_one_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(cancellations, "REACH_SECONDS", 0.5)
    with socket.socket() as unheard:
        unheard.bind(("127.0.0.1", 0))
        url = f"quorate://127.0.0.1:{unheard.getsockname()[1]}"
        assert cancellations.main(["--url", url, "--count", "10"]) == 1
    printed = capsys.readouterr()
    assert printed.out == ""
    assert printed.err.startswith(f"{url}: the cluster did not answer within 0.5 s")
    assert printed.err.count("\n") == 1
