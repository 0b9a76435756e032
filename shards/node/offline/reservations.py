"""Ends the cross-group transactions that were in progress in a backup, or in the stores of surviving nodes.

A transaction leaves a reservation, which holds its steps, in each group that it touches. If any group has a
decision row for the transaction, the transaction has committed and the steps are run. Otherwise the
reservation is dropped. The groups of a backup are consistent with each other (``ops/backups/cuts.py``), so
this rule applies all of a transaction or none of it. Surviving nodes have stopped at different moments, so a
recovery may apply only part of a transaction.

The decision rows stay, so an interrupted recovery can be repeated. The cluster deletes them later, once it
runs.
"""

from __future__ import annotations

from collections.abc import Container

from quorate.primitives.host.applier import Applier
from quorate.primitives.wire.attempt_records import NodeOp, encode_node_record
from quorate.primitives.wire.records import Move, MoveStep, encode_move, encode_slots
from quorate.shards.node.offline.ownership import apply_or_raise


def find_committed_attempts(applier: Applier) -> set[bytes]:
    """Returns the ids of the transaction attempts for which a group has decision rows."""
    return {attempt for decided in applier.two_phase.decisions.values() for attempt in decided}


def settle(applier: Applier, committed: Container[bytes]) -> None:
    """Ends all pauses of a group and all its reservations for cross-group transactions. Runs the reserved
    steps of the attempts in ``committed``, and drops the other reservations. Raises :class:`StoreDamaged`."""
    records = [encode_node_record(NodeOp.RESUME, [token]) for token in applier.two_phase.pauses.tokens]
    records += [
        encode_node_record(NodeOp.FINISH_ALL, [slot, attempt in committed], attempt)
        for slot in sorted(applier.reserved_slots)
        for attempt in sorted(applier.reserved_slots[slot].held)
    ]
    for move, frozen in applier.slots.frozen.items():
        # Thaw the move's slots to settle their reservations, then freeze them again so that the move
        # continues. Either the move copies the slots again, or the target group already has the slots and
        # settles their reservations in the same way.
        if not applier.reserved_slots.keys().isdisjoint(frozen.slots):
            thaw = Move(MoveStep.THAW, move, frozen.attempt, 0, b"")
            freeze = Move(MoveStep.FREEZE, move, frozen.attempt, 0, encode_slots(frozen.slots))
            records = [encode_move(thaw), *records, encode_move(freeze)]
    for record in records:
        apply_or_raise(applier, [record])
