"""Lets the waiting tasks of a work queue share rows.

Most tasks are taken once, in order, so they need no rows while they wait. Consecutive ready tasks of one
priority, without options, form a *bundle*: only the first has rows, and its row lists the events of its
*followers*. A follower gets rows when it is assigned, or when it becomes the first.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine_tasks import (
    EVENT_ID_BYTES,
    READY,
    TASKS,
    State,
    TaskRow,
    TaskState,
    find,
)
from quorate.primitives.wire.records import U64

BUNDLE_MAX: Final = 200
"""The most tasks in a bundle."""
BUNDLE_AGE_MS: Final = 1000
"""Tasks join a bundle only for so long, because they share the time at which they became ready."""


def _find_bundle(view: View, state: State, id: int) -> tuple[int, TaskRow] | None:
    """Returns the first task of the bundle that has the follower ``id``, with its id."""
    if state.bundle and state.cleared < id <= state.last:
        start = U64.pack(max(state.cleared + 1, id - BUNDLE_MAX))
        key_and_row = next(view.view(TASKS).scan(start, U64.pack(id), reverse=True), None)
        if key_and_row is not None:
            first_id, first = int.from_bytes(key_and_row[0], "big"), tasks.decode_task(key_and_row[1])
            if id <= first_id + first.follower_count:
                return first_id, first
    return None


def look_up(view: View, state: State, id: int) -> TaskRow | None:
    """Returns a task for reading, even if it is a follower."""
    task = find(view, state, id)
    bundle = None if task is not None else _find_bundle(view, state, id)
    return task if bundle is None else bundle[1].get_follower(id - bundle[0])


def find_to_change(ctx: Context, state: State, id: int) -> TaskRow | None:
    """Returns a task. If it is a follower, splits its bundle, so that the task has rows."""
    task = find(ctx, state, id)
    bundle = None if task is not None else _find_bundle(ctx, state, id)
    if bundle is not None:
        first_id, first = bundle
        task = split(ctx, state, first_id, first, id - first_id)
        tasks.put(ctx, first_id, first)
    return task


def split(ctx: Context, state: State, id: int, first: TaskRow, kept: int) -> TaskRow:
    """Ends a bundle after ``kept`` tasks. The next task begins a new bundle, and is returned. The caller
    stores or removes ``first``."""
    follower, ready_table = first.get_follower(kept), ctx.table(READY)
    follower.followers = first.followers[kept * EVENT_ID_BYTES :]
    first.followers = first.followers[: (kept - 1) * EVENT_ID_BYTES]
    ctx.table(TASKS).insert(U64.pack(id + kept), tasks.encode_task(follower))
    since = ready_table.get(tasks.make_ready_key(state, id, first))
    ready_table.insert(tasks.make_ready_key(state, id + kept, follower), since or b"")
    return follower


def find_open(view: View, state: State, task_rank: int, count: int) -> TaskRow | None:
    """Returns the first task of the newest bundle, if ``count`` new tasks of this rank can join it."""
    first = find(view, state, state.bundle) if view.effect_ms < state.bundle_ms + BUNDLE_AGE_MS else None
    if (
        first is not None
        and first.state == TaskState.READY
        and not first.attempts
        and first.rank == task_rank
        and state.bundle + first.follower_count == state.last
        and first.follower_count + count < BUNDLE_MAX
        and tasks.get_requeued_behind(view) < state.bundle  # Such a task would sort into the bundle.
    ):
        return first
    return None


def list_tasks(view: View, state: State, after: int) -> Iterator[tuple[int, TaskRow]]:
    """Iterates by id over the tasks above the id ``after``, with their ids."""
    bundle = _find_bundle(view, state, after + 1)
    start = U64.pack(after) + b"\x00" if bundle is None else U64.pack(bundle[0])
    for key, row in view.view(TASKS).scan(start):
        id, first = int.from_bytes(key, "big"), tasks.decode_task(row)
        if not first.is_removed:
            for number in range(max(0, after + 1 - id), 1 + first.follower_count):
                yield id + number, first.get_follower(number) if number else first
