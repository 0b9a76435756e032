"""The outcomes that a work queue keeps after the end of tasks that were submitted with ``keep_result``."""

from __future__ import annotations

import struct
from typing import Final

from quorate.primitives.replicated.machine import Context
from quorate.primitives.types.work_queue.machine_tasks import OUTCOME_TIMER, OUTCOMES
from quorate.primitives.wire.records import U64

OUTCOME: Final = struct.Struct(">QB")
"""The header of a row of ``OUTCOMES``: the log time at which the row is removed, and the kind of outcome. A
completed task's result follows, if it has one."""


class Outcome:
    """Kinds of outcomes, in rows and answers. Never renumber."""

    COMPLETED: Final = 0
    EXPIRED: Final = 1
    REMOVED: Final = 2
    DEAD: Final = 3
    """Like the kinds below, this one is only in answers. A dead letter has its task's row."""
    PENDING: Final = 4
    NOT_KEPT: Final = 5
    """The task has not ended yet, and will leave no outcome."""


def keep(ctx: Context, id: int, keep_ms: int, kind: int, result: bytes = b"") -> None:
    """Stores a task's outcome for ``keep_ms``."""
    ctx.allow_more_rows(1)
    end_ms = ctx.effect_ms + keep_ms + 1
    ctx.table(OUTCOMES).put(U64.pack(id), OUTCOME.pack(end_ms, kind) + result)
    ctx.arm(end_ms, OUTCOME_TIMER + U64.pack(id))
