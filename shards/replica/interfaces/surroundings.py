"""The clock, the source of randomness, the disk and the process that the engine runs in."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Protocol

from quorate.primitives.wire.ids import NodeId
from quorate.router.wire.answers import NodeCondition
from quorate.router.wire.status import Database, ResourceUse
from quorate.shards.replica.interfaces.room import Room

NEVER_MS: Final = 1 << 62
"""A time that is never reached. An idle component returns it when asked when it next has work."""


class RandomSource(Protocol):
    """The engine's only source of randomness."""

    def randrange(self, start: int, stop: int) -> int:
        """A whole number with ``start <= n < stop``."""

    def randbytes(self, n: int) -> bytes:
        """Returns ``n`` random bytes."""


class Clock(Protocol):
    """The clock for all of the engine's timing."""

    def monotonic_ms(self) -> int:
        """The time of a monotonic clock, in milliseconds. Only the difference between two readings has a
        meaning."""

    def monotonic_us(self) -> int:
        """The time of the monotonic clock in microseconds. It is the clock that :meth:`monotonic_ms`
        reads."""

    def unix_ms(self) -> int:
        """The Unix time in milliseconds, only for users' state machines and a new cluster's first revision.
        It may jump in both directions."""


class Usage(Protocol):
    """The resource usage of the node's process."""

    def cpu_ms(self) -> int:
        """The CPU time that the process has used."""

    def queued_ms(self) -> int:
        """The total time that the calling thread has waited for a CPU; 0 if the system does not report it."""

    def describe(self, groups: int) -> ResourceUse:
        """Returns the process's resource usage, as a dict of plain values. ``groups`` is the number of
        replicas on this node."""


class Shortage:
    """The degrees to which a node's disk can be short of space."""

    NONE: Final = 0
    LOW: Final = 1
    """The node takes no new data from clients, and hands its leaderships to other nodes."""
    SEVERE: Final = 2
    """The node accepts neither new data from clients nor entries from leaders."""


class Disk:
    """Records how short of space this node's disk is, and which other nodes have reported a shortage on their
    disks."""

    __slots__ = ("is_full", "peer_shortages", "room", "shortage", "wants_room")

    def __init__(self) -> None:
        self.shortage = Shortage.NONE
        """How short of space this node's disk is, as a constant of :class:`Shortage`."""
        self.room: Room | None = None
        """The disk's free space at the last check; None if the disk has no limit."""
        self.wants_room = False
        """Whether a snapshot or slot move has recently found too little free space on this disk."""
        self.is_full = False
        """Whether the shortage has lasted so long that no other node will take over this node's groups.
        Clients are then told that the disk is full."""
        self.peer_shortages: Final[dict[NodeId, int]] = {}
        """The shortage of each connected peer that has one."""


class Process(Protocol):
    """The interface by which the engine asks about the process that it runs in, such as its resource usage
    and health. The results consist of numbers, strings, lists and dicts, so that they can be sent to
    operators and other nodes."""

    def usage(self, groups: int) -> ResourceUse | None:
        """The resource usage of the process; None if it is not known. ``groups`` is the number of
        replicas on this node."""

    def cpu_ms(self) -> int:
        """The CPU time that the process has used."""

    def queued_ms(self) -> int:
        """The total time that the calling thread has waited for a CPU; 0 if the system does not report it."""

    def report(self) -> dict[str, Any]:
        """Returns this node's part of a support bundle, the diagnostic data that an operator collects for a
        bug report."""

    def condition(self) -> NodeCondition:
        """Returns the node's own diagnosis for dashboards, such as failed health checks, unreachable peers
        and disk space."""

    def database(self) -> Database | None:
        """Describes the PostgreSQL database that stores the cluster's data, with its active and standby
        processes. None if the cluster stores its data on the nodes' disks."""

    def refresh_database(self) -> None:
        """On PostgreSQL, asks for the list of active and standby processes, which :meth:`database` returns,
        to be read again. The list is up to date once a linearizable read that began after this call has
        ended."""

    def plaintext_nodes(self) -> list[str]:
        """Returns the names of the nodes whose peer ports accept plain text from other hosts, among this node
        and its connected peers."""

    def wall_s(self) -> float:
        """Returns the Unix time in seconds by the host's clock. Use it only to decide whether a token has
        expired."""

    def client(self, connection: int) -> str:
        """The name that a connection's client has given itself."""

    def use_of(self, primitives: bytes, renew: bool) -> Mapping[str, int]:
        """Measures the usage of the given primitives at this node, for their namespace's quotas.
        ``primitives`` has each primitive's id and number of partitions, packed with the struct ``PRIMITIVE``.

        The result has the totals ``bytes``, ``waiting_calls`` and ``watches``. Stored bytes are counted in
        the background, and ``renew`` requests a recount of the partitions that may have changed. The key
        ``partitions`` tells how many partitions are in groups that this node leads, ``uncounted`` how many of
        these were never counted, and ``due`` how many wait to be counted.
        """


class NoProcess:
    """A :class:`Process` that reports nothing, for an engine that runs without a node."""

    __slots__ = ()

    def usage(self, groups: int) -> ResourceUse | None:
        """Returns None, because resource usage is not measured."""
        return None

    def cpu_ms(self) -> int:
        """Returns 0, because CPU time is not measured."""
        return 0

    def queued_ms(self) -> int:
        """Returns 0, because waits for a CPU are not measured."""
        return 0

    def report(self) -> dict[str, Any]:
        """Returns an empty dict, because there is no process to report diagnostic data about."""
        return {}

    def condition(self) -> NodeCondition:
        """Returns an empty dict, because there is no process whose health could be checked."""
        return {}

    def database(self) -> Database | None:
        """Returns None, which means that the cluster does not store its data in PostgreSQL."""
        return None

    def refresh_database(self) -> None:
        """Does nothing, because there is no PostgreSQL database whose list of processes could be read
        again."""

    def plaintext_nodes(self) -> list[str]:
        """Returns no names, because there is no port."""
        return []

    def wall_s(self) -> float:
        """Returns 0 as the time of day, so that no token ever expires."""
        return 0.0

    def client(self, connection: int) -> str:
        """Returns an empty name for every client."""
        return ""

    def use_of(self, primitives: bytes, renew: bool) -> Mapping[str, int]:
        """Ignores its arguments, and reports that no partition was measured. A real node would report the
        usage of the given primitives, for their namespace's quotas."""
        return UNCOUNTED


UNCOUNTED: Final[Mapping[str, int]] = {"partitions": 0, "uncounted": 0, "due": 0}
"""The result of :meth:`Process.use_of` on a node that has not begun to count usage for quotas."""
