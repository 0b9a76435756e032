"""Finds the seals of a process, and those of its store; see ``shards/replica/system/seals.py``."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.primitives.types.machine.machine_loading import SEALS
from quorate.shards.logs import log
from quorate.shards.replica.interfaces.store import Store
from quorate.shards.replica.system.seals import ALL, OwnSeals
from quorate.shards.replica.system.state import ClusterState
from quorate.shards.runtime.process.config import StartError, load_machines


def load_sealed(modules: Sequence[str], reseal: Sequence[str]) -> None:
    """Loads a node's state machines, and logs those that no seal protects. Raises :class:`StartError`."""
    load_machines(modules)
    own = own_seals(modules, reseal)
    latest = {key.rpartition(":")[0]: seal for key, seal in own.seals.items()}
    for name, seal in latest.items():
        if not seal:
            log.info(
                f"the class {name} has no version=, so its rows are copies, and Quorate guesses which "
                "`upgraded` to run: derive its next version with version= to end both"
            )
    if reseal and own.resealed:
        log.warning("this node accepts edits: remove --reseal once all nodes run them", versions=own.resealed)


def own_seals(modules: Sequence[str], reseal: Sequence[str]) -> OwnSeals:
    """Returns the seals of a process that has loaded ``modules``. Raises :class:`StartError`."""
    seals = {f"{name}:{version}": SEALS[name, version] for name, version in sorted(SEALS) if modules}
    for key in reseal:
        if key != ALL and key not in seals:
            known = f"one of {', '.join(seals)}" if seals else "its module with --machine"
            raise StartError(f"--reseal {key}: no such class and version is loaded; name {known}")
    return OwnSeals(seals, list(seals) if ALL in reseal else list(reseal))


def last_state(store: Store) -> ClusterState | None:
    """Returns the cluster's state at the end of a store's log. After a crash, only the log has new seals."""
    from quorate.shards.node.offline.recovering import read_state  # Other nodes need not load it.

    return read_state(store)
