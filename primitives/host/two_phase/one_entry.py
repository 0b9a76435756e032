"""Applies COMMIT_ALL: a transaction whose slots are all in this group, as one command.

The steps of all slots run under one savepoint and with one revision. The command has its sequence number in
one of these slots, and its answer is stored there. So a retry gets that answer wherever the other slots are
by then.

The command never waits, and reserves nothing. If it cannot run as it is, it changes nothing and answers
WITHDRAWN. The client then uses PREPARE and COMMIT, which can wait, follow a slot and open a partition.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.clients.sessions import Session
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.execution import Execution
from quorate.primitives.host.partitions.history import Emitted
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.timers import Timers
from quorate.primitives.host.transactions import Share, Transactions, Usage, decode_shares
from quorate.primitives.host.two_phase.reservations import Reservations
from quorate.primitives.replicated.arguments import BAD_ARGS
from quorate.primitives.replicated.machine import Result
from quorate.primitives.wire.attempt_records import RESERVED
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import BadRecord, Command
from quorate.primitives.wire.transaction_records import APPLIED, FAILURE, PartKind

_NEEDS_TWO_PHASES: Final[Result] = (Code.WITHDRAWN, b"")
_Visit = tuple[Timers, int, list[Emitted]]
"""The timers and the log time of a slot in which steps have run, and the events that they have emitted. A
slot that has moved here has its own timers and time."""


class OneEntryCommits:
    """Applies a group's COMMIT_ALL commands."""

    __slots__ = ("_epochs", "_execution", "_histories", "_instances", "_reservations", "_transactions")

    def __init__(self, execution: Execution, transactions: Transactions, reservations: Reservations) -> None:
        context = execution.context
        self._execution: Final = execution
        self._instances: Final = context.instances
        self._histories: Final = context.histories
        self._epochs: Final = context.slots.epochs
        self._transactions: Final = transactions
        self._reservations: Final = reservations

    def apply(self, catalog: Instance, session: Session, command: Command) -> tuple[int, bytes]:
        """Executes a COMMIT_ALL. Returns its code and the encoded answer."""
        visits: list[_Visit] = []
        number = session.dedups[command.slot].session
        code, answer = self._execution.execute(
            catalog, number, command.sequence, self._run, session, command, visits
        )
        for timers, log_time_ms, emitted in visits:
            if code == Code.OK:
                self._histories.commit(emitted, timers, log_time_ms)
            else:
                timers.rollback()
        return code, answer

    def _run(self, context: HostContext, session: Session, command: Command, visits: list[_Visit]) -> Result:
        try:
            shares = decode_shares(command)
        except BadRecord:
            return BAD_ARGS
        if any(self._has_left(share) for share, _ in shares):
            return _NEEDS_TWO_PHASES
        if any(self._is_reserved(share) for share in shares):
            return Code.WITHDRAWN, RESERVED
        outcomes, usage = [APPLIED], Usage()
        for index, (share, parts) in enumerate(shares):
            catalog = self._instances.find((share.slot, CATALOG_ID, 0))
            if catalog is None or not (number := _number_in_slot(session, catalog)):
                return _NEEDS_TWO_PHASES
            context.continue_in(catalog, number)
            code, result = self._transactions.run_parts(context, catalog, parts, usage)
            visits.append((context.timers, context.log_time_ms, context.emitted))
            context.emitted = []
            if code != Code.OK:
                # Two phases open a partition on its first use, and give each slot limits of its own.
                if FAILURE.unpack_from(result)[1] in (Code.UNKNOWN_PRIMITIVE, Code.TOO_LARGE):
                    return _NEEDS_TWO_PHASES
                return code, bytes((index,)) + result
            # Only the command's own slot can withdraw a grant, and is sure to keep the session's lease.
            grants = context.has_held or any(part.kind == PartKind.GRANT for part in parts)
            if grants and share.slot != command.slot:
                return _NEEDS_TWO_PHASES
            outcomes.append(result[len(APPLIED) :])
        return Code.OK, b"".join(outcomes)

    def _has_left(self, share: Command) -> bool:
        """Whether the share's slot is frozen for a move, or has moved since the client chose the group."""
        return self._epochs.get(share.slot) != share.epoch

    def _is_reserved(self, share: Share) -> bool:
        slot, reservations = share[0].slot, self._reservations
        if slot not in reservations.slots:
            return False
        return bool(reservations.find_owner(slot, reservations.scope_of_steps(slot, share[1])))


def _number_in_slot(session: Session, catalog: Instance) -> int:
    """Returns the number by which the rows of the catalog's slot refer to ``session``. Returns 0 if a move
    may have given the client another session or number there."""
    dedup = session.dedups.get(catalog.key[0])
    if dedup is not None:
        return dedup.session
    return session.number if catalog.moved is None and not session.is_inherited else 0
