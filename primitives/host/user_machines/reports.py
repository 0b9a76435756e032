"""Collects what a node logs and shows about its users' state machines. Nothing here is replicated."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.host.clients.deduplication import Target
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.partitions.catalog import IDS
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import U64

FAILURES_MAX: Final = 10
"""The maximum number of state machines' errors that are kept for the node's log in one round."""
REASON_CHARS_MAX: Final = 2000
"""The log gets only so much of each, because user code chooses the text."""
LOG_INTERVAL_MS: Final = 10_000
"""Commands that fail at the same source line are logged only once within this interval, so that clients
cannot flood the log."""


class StoppedMachine(NamedTuple):
    """Describes a user's state machine that refuses commands, because its replicas have diverged or a replica
    has asked to stop it."""

    name: str
    kind: str
    """The name of the state machine's class."""
    differs: str
    """Which nodes' replicas differ, such as ``n3 differs from n1``; or the reason why a replica asked to stop
    the state machine."""
    at_ms: int
    """The log time of the checkpoint at which the replicas differed."""
    because: str
    """The reason for the stop as a full clause, for the node's log messages."""


class MachineReports:
    """The errors and the stopped state machines of one replica, until its node reports them."""

    __slots__ = (
        "_instances",
        "_logged_ms",
        "_owned_slots",
        "failures",
        "newly_stopped",
        "stopped",
        "warnings",
    )

    def __init__(self, context: HostContext) -> None:
        self._instances: Final = context.instances
        self._owned_slots: Final = context.slots.epochs
        self._logged_ms: Final[dict[str, int]] = {}
        self.stopped: Final[dict[Target, StoppedMachine]] = {}
        """The stopped state machines that this replica has noticed since it was opened, by partition."""
        self.newly_stopped: Final[list[StoppedMachine]] = []
        """The stopped state machines that the node has not yet written to its log."""
        self.failures: Final[list[str]] = []
        """The errors of methods that have no caller to report to, such as timers. They stay here until the
        node logs them."""
        self.warnings: Final[list[str]] = []
        """The errors of commands, which stay here until the node logs them. A command's caller gets the error
        too, but without its source line."""

    @property
    def has_unlogged(self) -> bool:
        """Whether the node has something to write to its log."""
        return bool(self.newly_stopped or self.failures or self.warnings)

    def report(self, instance: Instance, reason: str) -> None:
        """Queues a state machine's error for the node's log, for example a timer's error, which no client
        sees."""
        if len(self.failures) < FAILURES_MAX:
            self.failures.append(f"the machine {self.name(instance)}: {reason[:REASON_CHARS_MAX]}")

    def warn(self, instance: Instance, failure: str, now_ms: int) -> None:
        """Queues a command's error as a warning, because it needs no action by an operator. Skips it if the
        same error was queued within ``LOG_INTERVAL_MS``. Errors count as the same if their texts are equal up
        to the first colon."""
        location = failure.partition(": ")[0]
        if location in self._logged_ms and now_ms - self._logged_ms[location] < LOG_INTERVAL_MS:
            return
        self._logged_ms[location] = now_ms
        if len(self.warnings) < FAILURES_MAX:
            reason = f"a command failed: {failure}"
            self.warnings.append(f"the machine {self.name(instance)}: {reason[:REASON_CHARS_MAX]}")

    @property
    def alarms(self) -> list[StoppedMachine]:
        """The stopped state machines that still exist in this group."""
        return [
            stopped
            for key, stopped in self.stopped.items()
            if key[0] in self._owned_slots and self._instances.find(key) is not None
        ]

    def name(self, instance: Instance) -> str:
        """Returns the state machine's name as ``namespace/name``, or only the name if the namespace is
        empty."""
        return "/".join(self.find_name(instance)).removeprefix("/")

    def find_name(self, instance: Instance) -> tuple[str, str]:
        """Returns the state machine's namespace and name."""
        slot, primitive, _ = instance.key
        catalog = self._instances.find((slot, CATALOG_ID, 0))
        row = None if catalog is None else catalog.table(IDS).get(U64.pack(primitive.revision))
        namespace, _, name = (row or b"").decode().partition("\0")
        return namespace, name
