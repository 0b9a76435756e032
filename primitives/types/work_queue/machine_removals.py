"""Tells workers that their running tasks were removed.

Such a task stays assigned until its worker lets go. A session that has held tasks for a while sends ATTEND,
whose reply is deferred until one of them is removed.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.replicated.arguments import CONDITION, PENDING
from quorate.primitives.replicated.machine import Context, Result
from quorate.primitives.types.work_queue.machine_tasks import ATTENDING, HELD_KEY, REMOVALS, REMOVALS_MARKER
from quorate.primitives.wire.records import U64

_LISTED_MAX: Final = 2000
"""The most removed tasks in an answer. A session that has more learns of them as it lets the others go."""


def _list_removed(ctx: Context, session: int) -> list[tuple[bytes, bytes]]:
    ctx.allow_more_rows(2, _LISTED_MAX)
    return list(islice(ctx.table(REMOVALS).scan(U64.pack(session), U64.pack(session + 1)), _LISTED_MAX))


def _encode_answer(rows: list[tuple[bytes, bytes]]) -> Result:
    return Code.OK, REMOVALS_MARKER + b"".join([key[8:] for key, _ in rows])


def forget_waiter(ctx: Context, session: int, only: bytes = b"") -> bytes:
    """Removes a session's waiting ATTEND, and returns its waiter, or empty bytes if there is none. With
    ``only``, it removes no other waiter than that."""
    waiter = ctx.table(ATTENDING).get(U64.pack(session))
    if waiter is None or (only and waiter != only):
        return b""
    ctx.table(ATTENDING).delete(U64.pack(session))
    if ctx.is_alive(session):
        ctx.unhold(session)
    return waiter


def attend(ctx: Context, seen_revision: int) -> Result:
    """Executes ATTEND."""
    if earlier := forget_waiter(ctx, ctx.session):
        ctx.answer(earlier, CONDITION)
    rows = _list_removed(ctx, ctx.session)
    for _, revision in rows:
        if int.from_bytes(revision, "big") > seen_revision:
            return _encode_answer(rows)
    ctx.hold()
    ctx.table(ATTENDING).put(U64.pack(ctx.session), ctx.defer())
    return PENDING


def announce(ctx: Context, session: int, id: int) -> None:
    """Records the removal of a session's task, and tells the session if it attends."""
    ctx.table(REMOVALS).put(HELD_KEY.pack(session, id), U64.pack(ctx.revision))
    if waiter := forget_waiter(ctx, session):
        ctx.answer(waiter, _encode_answer(_list_removed(ctx, session)))
