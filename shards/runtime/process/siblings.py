"""Checks the data directories of a host's additional nodes (``serve --processes``). The host's first node
finds the additional nodes by looking at these directories."""

from __future__ import annotations

from collections.abc import Container, Iterable
from pathlib import Path

from quorate.primitives.wire.codec import unpack
from quorate.primitives.wire.succession import is_successor
from quorate.shards.replica.system.hosts import host_of_node, suffix_of
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file, write_small_file


def is_member(directory: Path) -> bool:
    """Whether the node with this directory is a member of the host's cluster: it was admitted, and has not
    been removed."""
    return _is_admitted(directory) and not describe_foreign_store(directory)


def _is_admitted(directory: Path) -> bool:
    return (directory / "admission").exists() and not (directory / "removed").exists()


def describe_foreign_store(directory: Path) -> str:
    """Checks whether an additional node's directory belongs to the same cluster as the host's first node. If
    not, returns a message with a remedy. Otherwise returns an empty string. The clusters differ if the
    directory's disk was missing during a recovery."""
    host_cluster = _read_cluster_id(directory.parent)
    directory_cluster = _read_cluster_id(directory) if host_cluster and _is_admitted(directory) else b""
    if not directory_cluster or directory_cluster == host_cluster:
        return ""
    origin = (
        "is from before the recovery or restore"
        if is_successor(host_cluster, directory_cluster)
        else "is of another cluster"
    )
    return (
        f"{directory} {origin}, so its process does not run. It may have the last copy of a group: move it "
        "away, keep it, and restart"
    )


def describe_foreign_stores(data: Path, names: Iterable[str]) -> str:
    """Returns one message about all the nodes in ``names`` whose directories belong to a different cluster;
    empty if there are none. ``data`` is the directory of the host's first node."""
    return "; ".join(filter(None, [describe_foreign_store(data / suffix_of(name)) for name in sorted(names)]))


def _read_cluster_id(directory: Path) -> bytes:
    """Returns the id of the cluster that a directory belongs to. Returns empty bytes if the directory does
    not record the id, which is so for an initial member that was never recovered."""
    try:
        admission = read_small_file(directory / "admission")
        founding = read_small_file(directory / "founding")
    except SmallFileDamaged, ValueError, OSError:
        return b""  # The node reports this when it opens the directory.
    if admission is not None:
        return bytes(unpack(bytes.fromhex(admission["admission"]))[0])
    return b"" if founding is None else bytes.fromhex(founding.get("cluster", ""))


def record_recovered_cluster(data: Path, cluster_id: bytes) -> None:
    """Stores the id of the recovered cluster in an initial member's directory. Unlike a node that joined
    later, an initial member has no admission record with that id. Raises ``OSError``."""
    founding = read_small_file(data / "founding") or {}
    write_small_file(data / "founding", {**founding, "cluster": cluster_id.hex()})


def describe_missing_directory(
    first_name: str, data: Path, started_names: Container[str], disconnected_voters: Iterable[str]
) -> str:
    """Returns a message with a remedy if this host cannot run one of its voting nodes because that node's
    directory is missing; otherwise an empty string. ``first_name`` and ``data`` are the name and directory of
    the host's first node. ``started_names`` names the additional nodes that the host runs, and
    ``disconnected_voters`` the voters that are not connected."""
    for name in sorted(disconnected_voters):
        if host_of_node(name) == first_name and not (
            name in started_names and is_member(data / suffix_of(name))
        ):
            return (
                f"the directory of {name}: mount it and restart {first_name} or, if it is lost for good, "
                f"`quorate member replace {name}`"
            )
    return ""
