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
    slot, args, registered = command.slot, command.args, sessions.find_registered(command.session_id)
    if len(args) != 1 or type(args[0]) is not int or not 0 < args[0] < 1 << 63:
        return Code.BAD_REQUEST, []
    if registered is None or registered.number != command.number or registered.closing:
        return Code.SESSION_LOST, []
    incarnation: int = args[0]
    current_incarnation = (
        registered.incarnations.get(slot, registered.number) if slot in registered.dedups else 0
    )
    if current_incarnation >= incarnation:  # A retry, or a delayed JOIN that must not replace the newer row.
        return Code.OK if current_incarnation == incarnation else Code.CONDITION, []
    moved = sessions.moved.get(slot)
    # No row came with the slot: the client sends this JOIN after a takeover or a restore from backup.
    if moved is None:
        if current_incarnation:
            sessions.attach(registered, registered.dedups[slot], incarnation)
            sessions.touch_session(registered)
        else:
            sessions.create_dedup(registered, slot, registered.number, incarnation)
        return Code.OK, []
    inherited = moved.clients.get((incarnation, registered.id))
    if inherited is not None and inherited.closing:  # The row must not escape an administrator's CLOSE.
        return Code.CONDITION, []
    unneeded_sessions: list[Session] = []
    if current_incarnation:
        # The client has given up the row that an earlier JOIN took. Only the end of a session releases what
        # a row holds, so the row passes to a session that exists just to be ended.
        unneeded_sessions.append(
            Session(revision, registered.id, registered.count, registered.info.timeout_ms)
        )
        sessions.inherit(unneeded_sessions[0])
        sessions.transfer_dedup(slot, registered, unneeded_sessions[0], 0)
    namesake = moved.clients.get((registered.number, registered.id))
    if namesake is not None and namesake is not inherited:
        # Hide this row from the client. Otherwise, once the registration has ended, its late commands would
        # be attributed to this row.
        sessions.transfer_dedup(slot, namesake, namesake, 0)
    if inherited is None:  # The client begins a new incarnation.
        sessions.create_dedup(registered, slot, revision, incarnation)
    else:
        sessions.transfer_dedup(slot, inherited, registered, incarnation)
        if not inherited.dedups:  # Otherwise it still has rows in other slots of the same move.
            unneeded_sessions.append(inherited)
    return Code.OK, unneeded_sessions
