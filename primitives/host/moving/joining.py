"""Applies JOIN. After a slot has moved, JOIN attaches the client's state in that slot to the client's session
in the new group.

A session's *row* in a slot is its deduplication table there, with all its grants and waiting calls. A slot
brings these rows under inherited sessions, which expire unless they are renewed. If the client still needs a
row, it sends a JOIN with the row's *incarnation* number, and the row passes to the client's own registration.
Then one lease covers everything that the client has in the group. ``router/session/delivery/joins.py`` is the
client's side.

The trap: ACTIVATE must not transfer the row automatically. The client may be ending its registration in the
target at that moment, because it holds nothing there. That would release a lock that the client still relies
on (``tests/models/moved_lease.py``).

If an ordinary command creates a row, the row's incarnation is the command's session number. For any later row
in the slot, the client chooses a higher incarnation.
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
    # A JOIN must not rescue state from a session that an administrator closed.
    if inherited is not None and inherited.closing:
        return Code.CONDITION, []
    unneeded_sessions: list[Session] = []
    if current_incarnation:
        # The client has abandoned the state that an earlier JOIN attached in this slot. Holds are released
        # only when a session ends. So transfer that state to a throwaway session, which the caller then ends.
        unneeded_sessions.append(
            Session(revision, registered.id, registered.count, registered.info.timeout_ms)
        )
        sessions.inherit(unneeded_sessions[0])
        sessions.transfer_dedup(slot, registered, unneeded_sessions[0], 0)
    namesake = moved.clients.get((registered.number, registered.id))
    if namesake is not None and namesake is not inherited:
        # Hide this deduplication table from the client. Otherwise, once the registration has ended, its late
        # commands would be attributed to this table.
        sessions.transfer_dedup(slot, namesake, namesake, 0)
    if inherited is None:  # The client begins a new incarnation.
        sessions.create_dedup(registered, slot, revision, incarnation)
    else:
        sessions.transfer_dedup(slot, inherited, registered, incarnation)
        if not inherited.dedups:  # Otherwise it still has rows in other slots of the same move.
            unneeded_sessions.append(inherited)
    return Code.OK, unneeded_sessions
