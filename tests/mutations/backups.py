"""Planted bugs in backups."""

from __future__ import annotations

from quorate.primitives.host.two_phase.participant import Participant
from quorate.primitives.host.two_phase.pauses import CommitPauses
from quorate.primitives.replicated.machine import OK, Result
from quorate.shards.engine.snapshots import backups
from quorate.shards.engine.snapshots.backups import Backups
from quorate.shards.node.offline import reservations
from quorate.shards.replica.group.group_driver import GroupDriver
from tests.mutations.registry import Patch, mutation, swap

RULE = "a backup has all of a transaction or none"
SUITES = ("backups-unit",)


@mutation("backup-without-a-cut", "An older command reads group by group.", rule=RULE, suites=SUITES)
def _backup_without_a_cut(patch: Patch) -> None:
    swap(patch, backups, "needs_cut", lambda driver: False)


@mutation("commit-during-a-pause", "Transactions commit while cursors open.", rule=RULE, suites=SUITES)
def _commit_during_a_pause(patch: Patch) -> None:
    patch.setattr(Participant, "is_paused", lambda self, command: False)


@mutation("expired-pause-confirmed", "A group confirms a pause that has expired.", rule=RULE, suites=SUITES)
def _expired_pause_confirmed(patch: Patch) -> None:
    resume = CommitPauses.resume

    def confirming(self: CommitPauses, token: bytes) -> Result:
        resume(self, token)
        return OK

    patch.setattr(CommitPauses, "resume", confirming)


@mutation(
    "backup-of-several-moments",
    "Writes go on while cursors open, and no leader notices.",
    rule="a backup is one moment",
    suites=("bank",),
)
def _backup_of_several_moments(patch: Patch) -> None:
    patch.setattr(GroupDriver, "freeze_log", lambda self, backup: None)
    patch.setattr(Backups, "thaw", lambda self, driver, cut: True)


@mutation("restore-ignores-decisions", "A restore drops every reservation.", rule=RULE, suites=SUITES)
def _restore_ignores_decisions(patch: Patch) -> None:
    swap(patch, reservations, "find_committed_attempts", lambda applier: set())
