"""Reads the newest dead letters of a work queue."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.handles.handle import LINEARIZABLE
from quorate.primitives.types.work_queue.handle import WorkQueue
from quorate.primitives.types.work_queue.handle_records import TaskInfo, TaskScan
from quorate.primitives.types.work_queue.machine_operations import QueryOp
from quorate.primitives.wire.limits import INT_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U64

DEAD_LETTERS_MAX: Final = 100


async def list_newest(queue: WorkQueue[Any]) -> list[TaskInfo[Any]]:
    """Returns the dead letters with the highest ids, the highest first."""
    after = U64.pack(await _find_start(queue))
    most = 2 * DEAD_LETTERS_MAX  # Tasks may die as fast as this reads them.
    scan: TaskScan[Any] = TaskScan(
        queue._port, queue._ref, queue._codec, LINEARIZABLE, dead=True, after=after, most=most
    )
    return [task async for task in scan][::-1][:DEAD_LETTERS_MAX]


async def _find_start(queue: WorkQueue[Any]) -> int:
    """Returns the id that precedes the newest dead letters. A queue lists them only upwards, so this doubles
    its steps until it has passed them, and then bisects."""
    low, high, after, step = 0, INT_MAX, 0, DEAD_LETTERS_MAX
    while True:
        args = [U64.pack(after), 2 * DEAD_LETTERS_MAX, False]
        answer = await queue._port.query(queue._ref, QueryOp.DEAD_PAGE, args)
        rows, has_more = ([], False) if answer is None else decode_page(answer.result)
        ids = [after, *[int.from_bytes(key) for key, _ in rows]]
        if has_more:
            low = ids[-DEAD_LETTERS_MAX]
        elif len(rows) >= DEAD_LETTERS_MAX:
            return ids[-DEAD_LETTERS_MAX - 1]
        else:
            high = after
        if high - low <= 1:
            return low
        step *= 2
        after = min(low + step, (low + high) // 2)
