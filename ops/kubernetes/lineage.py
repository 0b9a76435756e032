"""Determines which cluster a volume belongs to, so that the pods of a stateful set never serve two clusters.

Volume claims outlive their Helm release, so a later cluster of the same name may mount old volumes. To detect
that, the first running pod writes its cluster's identity to the config map ``NAME-founding``. A pod refuses
to start on a volume of any other cluster.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from quorate.primitives.wire.succession import is_successor
from quorate.shards.runtime.peers.membership import decode_admission
from quorate.shards.storage.store.small_file import read_small_file

CLUSTER_KEY: Final = "cluster"
"""The config map key for the cluster's id."""
FOUNDERS_KEY: Final = "founders"
"""The config map key for a digest of the initial members' store ids. The initial members identify their
cluster by this digest, because their files do not contain the cluster's id."""
_REBUILT: Final = "none"
"""The value under ``FOUNDERS_KEY`` for a restored or recovered cluster, which has no initial members."""


def lineage_without_founders(cluster_id: bytes) -> dict[str, str]:
    """Returns the identity of a cluster that has no initial members, such as one on a database."""
    return {CLUSTER_KEY: cluster_id.hex(), FOUNDERS_KEY: _REBUILT}


def read_lineage(data: Path) -> dict[str, str]:
    """Reads the identity of a node's cluster from the node's data directory. The result has the same keys as
    the config map ``NAME-founding``."""
    if admission_file := read_small_file(data / "admission"):
        admission = decode_admission(bytes.fromhex(admission_file["admission"]))
        lineage = {CLUSTER_KEY: admission.cluster_id.hex()}
        was_alone = [node.id for node in admission.nodes] == [admission.node]
        return {**lineage, FOUNDERS_KEY: _REBUILT} if was_alone else lineage
    founding = read_small_file(data / "founding")
    if founding is None:
        return {}
    if "cluster" in founding:  # Only `quorate recover` writes this field.
        return {CLUSTER_KEY: founding["cluster"], FOUNDERS_KEY: _REBUILT}
    return {FOUNDERS_KEY: hashlib.sha256("".join(sorted(founding["stores"].values())).encode()).hexdigest()}


def may_serve(lineage: Mapping[str, str], recorded: Mapping[str, str]) -> bool:
    """Whether a pod may use a volume. ``lineage`` identifies the volume's cluster, and ``recorded``
    identifies the cluster in the config map. They must be the same cluster, or the volume's cluster must have
    been recovered from the recorded one."""
    if lineage.get(FOUNDERS_KEY) == _REBUILT:
        volume_cluster_id, recorded_cluster_id = (
            lineage[CLUSTER_KEY],
            recorded.get(CLUSTER_KEY, lineage[CLUSTER_KEY]),
        )
        return volume_cluster_id == recorded_cluster_id or is_successor(
            bytes.fromhex(volume_cluster_id), bytes.fromhex(recorded_cluster_id)
        )
    return all(recorded.get(key, value) == value for key, value in lineage.items())
