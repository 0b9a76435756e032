"""Logs the errors of users' state machines, and finishes the checkpoints of their digest rows. See
``primitives/host/user_machines/``."""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.records import encode_compare
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import NO_REPLY


class MachineReporter:
    """Passes on what the replicas of this node have to say about users' state machines."""

    def __init__(self, context: NodeContext) -> None:
        self._node: Final = context.node
        self._cluster: Final = context.cluster
        self._touch: Final = context.groups.touch
        self._outbox: Final = context.outbox

    def take(self, driver: GroupDriver) -> None:
        """Raises alarms for state machines that have stopped or failed. On a leader, also proposes the due
        COMPARE records. If one does not reach the log, a timer of the group repeats it."""
        due_records = driver.applier.digests.due_records
        if due_records and driver.leads:
            self._propose(driver)
        due_records.clear()
        reports = driver.applier.reports
        for stopped_machine in reports.newly_stopped:
            self._outbox.alarm(
                f"the machine {stopped_machine.name} of the class {stopped_machine.kind} is stopped, "
                f"because {stopped_machine.because}"
            )
        reports.newly_stopped.clear()
        for failure in reports.failures:
            self._outbox.alarm(failure)
        reports.failures.clear()
        for warning in reports.warnings:
            self._outbox.log_warning(warning)
        reports.warnings.clear()

    def _propose(self, driver: GroupDriver) -> None:
        shard_map = self._cluster.shard_map
        info = None if shard_map is None else shard_map.nodes.get(self._node)
        name = f"node {self._node}" if info is None else info.name
        for due in driver.applier.digests.due_records:
            record = due._replace(digests=[*due.digests[:-1], (name, due.digests[-1][1])])
            driver.intake.propose(encode_compare(record), record, NO_REPLY, self._outbox)
        self._touch(driver)
