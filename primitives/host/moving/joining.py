"""JOIN: a client's registration takes over its row in a slot that has moved.

A session's *row* in a slot is its deduplication table there, with all that it holds and awaits. A slot brings
these rows under inherited sessions, which expire unless they are renewed. The client names a row that it
still needs by its *incarnation*, and the row passes to the client's own registration. Then one lease covers
everything that the client has in the group. ``router/session/delivery/joins.py`` is the client's side.

The trap: ACTIVATE must not pass the row by itself. The client may be ending its registration in the target at
that moment, because it holds nothing there, and would release a lock that it still relies on
(``tests/models/moved_lease.py``).

A row that was created by an ordinary command has the number of that command's registration as its
incarnation. For any later row in the slot, the client chooses a higher one.
"""

from __future__ import annotations

from quorate.primitives.errors import Code
from quorate.primitives.host.clients.sessions import Session, SessionTable
from quorate.primitives.wire.records import Command


def join(sessions: SessionTable, command: Command, revision: int) -> tuple[int, list[Session]]:
    """Applies a JOIN command, which a client sends after a slot has moved to this group. The client's grants,
    waiting calls and deduplication table in the slot arrived under a temporary session. JOIN transfers them
    to the client's registration with this group, so that its lease covers them. The group must serve the
    slot. Repeating a JOIN is harmless.

    Returns the answer's status code, and the temporary sessions that are no longer needed, which the caller
    must end. The code CONDITION means that nothing was transferred, because a newer JOIN came first or an
    administrator has closed the temporary session.
    """
    slot, args, own = command.slot, command.args, sessions.own(command.session_id)
    if len(args) != 1 or type(args[0]) is not int or not 0 < args[0] < 1 << 63:
        return Code.BAD_REQUEST, []
    if own is None or own.number != command.number or own.closing:
        return Code.SESSION_LOST, []
    incarnation: int = args[0]
    present = own.incarnations.get(slot, own.number) if slot in own.dedups else 0
    if present >= incarnation:  # A retry, or a delayed JOIN that must not replace the newer row.
        return Code.OK if present == incarnation else Code.CONDITION, []
    moved = sessions.moved.get(slot)
    # No row came with the slot: the client sends this JOIN after a takeover or a restore from backup.
    if moved is None:
        if present:
            sessions.attach(own, own.dedups[slot], incarnation)
            sessions.touch_session(own)
        else:
            sessions.begin_row(own, slot, own.number, incarnation)
        return Code.OK, []
    inherited = moved.clients.get((incarnation, own.id))
    if inherited is not None and inherited.closing:  # The row must not escape an administrator's CLOSE.
        return Code.CONDITION, []
    spent: list[Session] = []
    if present:
        # The client has given up the row that an earlier JOIN took. Only the end of a session releases what
        # a row holds, so the row passes to a session that exists just to be ended.
        spent.append(Session(revision, own.id, own.count, own.info.timeout_ms))
        sessions.inherit(spent[0])
        sessions.pass_row(slot, own, spent[0], 0)
    namesake = moved.clients.get((own.number, own.id))
    if namesake is not None and namesake is not inherited:
        # Hide this row from the client. Otherwise, once the registration has ended, its late commands would
        # be attributed to this row.
        sessions.pass_row(slot, namesake, namesake, 0)
    if inherited is None:  # The client begins a new incarnation.
        sessions.begin_row(own, slot, revision, incarnation)
    else:
        sessions.pass_row(slot, inherited, own, incarnation)
        if not inherited.dedups:  # Otherwise it still has rows in other slots of the same move.
            spent.append(inherited)
    return Code.OK, spent
