"""What the volume of a pod knows of the node's cluster, before the node starts."""

from __future__ import annotations

from pathlib import Path
from typing import Final, NamedTuple

from quorate.ops.cli.exits import Failure
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file

IF_NOT_NEEDED: Final = (
    "if `quorate status` in another pod shows a leader for every group, delete this pod's claim and the pod, "
    "and the node joins again; otherwise keep the volume, and see `quorate recover --help`"
)
"""The advice for a volume that its node cannot use. A group with a leader has a majority without it."""


class Volume(NamedTuple):
    """The node's membership, as far as its directory records it."""

    store_id: bytes = b""
    """Empty if there is no store yet."""
    founders: tuple[str, ...] = ()
    """The names of the nodes that founded the cluster together with this one."""
    has_joined: bool = False
    """Whether the node joined its cluster, or was restored from a backup."""
    is_removed: bool = False
    """Whether the cluster has removed the node, so that the directory cannot be used any more."""

    @property
    def is_member(self) -> bool:
        """Whether the node has a cluster."""
        return bool(self.founders) or self.has_joined


def read_volume(data: Path) -> Volume:
    """Reads a node's directory, which may not exist. Raises Failure."""
    try:
        store, founding, admission, removed = (
            read_small_file(data / name) for name in ("store", "founding", "admission", "removed")
        )
    except (SmallFileDamaged, ValueError, OSError) as error:
        raise Failure(f"cannot read {data}: {error}. The volume may be damaged: {IF_NOT_NEEDED}") from None
    return Volume(
        b"" if store is None else bytes.fromhex(store["id"]),
        () if founding is None else tuple(sorted(founding["stores"])),
        admission is not None,
        removed is not None,
    )
