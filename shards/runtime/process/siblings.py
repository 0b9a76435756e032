"""The additional processes of a host (``serve --processes``). The first one knows them by their
directories."""

from __future__ import annotations

from collections.abc import Container, Iterable
from pathlib import Path

from quorate.primitives.wire.codec import unpack
from quorate.primitives.wire.succession import is_successor
from quorate.shards.replica.system.hosts import host_of_node, suffix_of
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file, write_small_file


def is_member(directory: Path) -> bool:
    """Whether the host's cluster has admitted the node with this directory, and not removed it."""
    return _is_admitted(directory) and not foreign_store(directory)


def _is_admitted(directory: Path) -> bool:
    return (directory / "admission").exists() and not (directory / "removed").exists()


def foreign_store(directory: Path) -> str:
    """The remedy for a directory that belongs to another cluster than the first node's; empty if it does
    not. Its disk may have been missing during a recovery."""
    own = _cluster_of(directory.parent)
    its = _cluster_of(directory) if own and _is_admitted(directory) else b""
    if not its or its == own:
        return ""
    origin = "is from before the recovery or restore" if is_successor(own, its) else "is of another cluster"
    return (
        f"{directory} {origin}, so its process does not run. It may have the last copy of a group: move it "
        "away, keep it, and restart"
    )


def foreign_stores(data: Path, names: Iterable[str]) -> str:
    """The same for all of these nodes. ``data``: the directory of the first node."""
    return "; ".join(filter(None, [foreign_store(data / suffix_of(name)) for name in sorted(names)]))


def _cluster_of(directory: Path) -> bytes:
    """The id of a directory's cluster; empty if that is unknown, as for an initial member that was never
    recovered."""
    try:
        admission = read_small_file(directory / "admission")
        founding = read_small_file(directory / "founding")
    except (SmallFileDamaged, ValueError, OSError):
        return b""  # The node reports this when it opens the directory.
    if admission is not None:
        return bytes(unpack(bytes.fromhex(admission["admission"]))[0])
    return b"" if founding is None else bytes.fromhex(founding.get("cluster", ""))


def record_recovered_cluster(data: Path, cluster_id: bytes) -> None:
    """Records the new cluster of an initial member, which has no admission that names it. Raises
    ``OSError``."""
    founding = read_small_file(data / "founding") or {}
    write_small_file(data / "founding", {**founding, "cluster": cluster_id.hex()})


def missing_directory(first: str, data: Path, started: Container[str], away: Iterable[str]) -> str:
    """Names the directory that a host lacks to run all its voters, with the remedy; empty if nothing.
    ``first`` and ``data`` are those of its first node. ``started``: the additional nodes that it runs.
    ``away``: the voters that are not connected."""
    for name in sorted(away):
        if host_of_node(name) == first and not (name in started and is_member(data / suffix_of(name))):
            return (
                f"the directory of {name}: mount it and restart {first} or, if it is lost for good, "
                f"`quorate member replace {name}`"
            )
    return ""
