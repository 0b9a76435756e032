"""The protocols that can order the logs of the data groups. Group 0 always uses Raft.

A cluster keeps the protocol that it was bootstrapped or restored with.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.raftgroup.ordering import Ordering
from quorate.raftgroup.replica import Replica
from quorate.raftgroup.types import Config, HardState, Index, LogReader, Membership, Random, ReplicaId
from quorate.shards.replica.system.state import ClusterState, Setting

RAFT: Final = "raft"
NOPAXOS: Final = "nopaxos"


def ordering_of(state: ClusterState | None) -> str:
    """Returns the consensus protocol, ``raft`` or ``nopaxos``, of all groups other than group 0. It is
    ``raft`` if ``state`` is None."""
    return RAFT if state is None else str(state.settings.get(Setting.ORDERING, RAFT))


def open_replica(
    ordering: str,
    replica: ReplicaId,
    membership: Membership,
    hard_state: HardState,
    log: LogReader,
    applied: Index,
    config: Config,
    random: Random,
    *,
    unsynced: bool = False,
) -> Ordering:
    """Creates a replica's consensus instance from its stored state. ``ordering`` names the protocol: ``raft``
    or ``nopaxos``. ``unsynced`` means that the stored state may not be durable yet, as after a snapshot. The
    replica then sends nothing before the next sync."""
    protocol: Callable[..., Ordering] = Replica
    if ordering != RAFT:
        # Imported late, so that clusters with Raft never load NOPaxos.
        from quorate.raftgroup.nopaxos.replica import NoPaxosReplica

        protocol = NoPaxosReplica
    return protocol(
        replica, membership, hard_state, log, applied, config=config, random=random, unsynced=unsynced
    )
