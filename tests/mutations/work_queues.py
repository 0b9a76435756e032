"""Planted bugs in the sequences of work queues."""

from __future__ import annotations

from quorate.primitives.replicated.machine import Context
from quorate.primitives.types.work_queue import machine_lines as lines
from quorate.primitives.types.work_queue.machine_tasks import SEQUENCE_LINES, State, TaskRow, TaskState
from tests.mutations.registry import Patch, mutation


@mutation(
    "sequence-runs-two-tasks",
    "A new task does not wait for the task that its sequence is running.",
    rule="a sequence runs one task at a time",
    suites=("tenants", "lanes"),
)
def _sequence_runs_two_tasks(patch: Patch) -> None:
    enter_line = lines._enter_line

    def impatient(ctx: Context, state: State, table: int, name: bytes, id: int, task: TaskRow) -> None:
        first = lines._find_first(ctx, state, lines._read_line(ctx, table, name)[0])
        if table != SEQUENCE_LINES or first is None or first.state != TaskState.ASSIGNED:
            enter_line(ctx, state, table, name, id, task)

    patch.setattr(lines, "_enter_line", impatient)
