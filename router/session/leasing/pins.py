"""Decides when to pin a lease, so that everything a session holds lasts as long as the session.

A client gives up leases that are not in use: it leaves an idle group, and does not renew its lease in an idle
slot that has moved. So everything that may depend on the session must be counted in its slot's ``SlotLease``.
A command keeps the lease in use until it is answered. After that, the command's handle counts the grant until
the grant is released.

Two kinds of commands can create state that depends on the session, without any handle knowing of it:

- A command to a user's state machine. The class may call ``hold``, or just store the session's number, and
  the answer does not reveal whether it did.
- A write that binds an entry of a map to the session, if its caller never gets the answer. A withdrawal gives
  back all other grants, but cannot bring back the entry's previous value, so the entry stays.

These commands *pin* the lease, which then stays in use until it is lost or the client closes. A needless pin
only costs keepalives, so the client pins when in doubt.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.records import Answer, Type
from quorate.router.session.calls import Call

# The number is copied here, because importing the type's module would load it into every client.
_MACHINE: Final = 37


def must_pin_lease(call: Call, answer: Answer) -> bool:
    """Whether the client must pin the slot's lease, now that the command ``call`` has this answer."""
    if answer.code == Code.SESSION_LOST:
        return False
    if call.type == _MACHINE:  # A command that fails changes nothing, but an earlier copy may have run.
        return answer.code == Code.OK or call.sends > 1
    if call.withdraws is not None:
        return _may_bind(call.withdraws)
    # If a retry is refused before it reaches the log, the command's outcome stays unknown.
    return call.deferred and call.sends > 1 and not answer.revision and _may_bind(call)


def _may_bind(call: Call) -> bool:
    """Whether a deferred command may bind an entry of a map to the session."""
    if call.type == Type.CATALOG:
        return call.op in (CatalogOp.TRANSACT, CatalogOp.PREPARE, CatalogOp.COMMIT, CatalogOp.COMMIT_ALL)
    return call.may_bind_entry
