"""Creates a new cluster from the backup that a user names, for ``quorate snapshot restore`` and for pods."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from quorate.ops.backups.archive import BackupDamaged
from quorate.ops.backups.restoring import Summary, find_newest, restore
from quorate.ops.cli.directory_owner import become_owner
from quorate.ops.cli.exits import Failure, notice
from quorate.ops.cli.values import format_utc
from quorate.ops.nodes.options import check_node_name
from quorate.shards.node.offline.restoring import Restored, RestoreOptions


def restore_node(
    source: Path, data: Path, name: str, options: RestoreOptions, *, lock_wait_s: float | None = None
) -> tuple[Summary, Restored]:
    """Restores a file, or a directory's newest backup, into the data directory of the node ``name``. A
    process of root first changes to the user who owns ``data``. Raises Failure."""
    check_node_name(name)
    become_owner([data], reads=[source])
    with _reporting_damage():
        return restore(find_newest(source), data, name, options, lock_wait_s=lock_wait_s)


def restore_database(
    source: Path, url: str, schema: str, groups: int | None, *, lock_wait_s: float | None = None
) -> tuple[Summary, Restored]:
    """Restores a file, or a directory's newest backup, into a schema of a database. Raises Failure."""
    from quorate.ops.backups import databases  # It needs psycopg, which is optional.

    with _reporting_damage():
        return databases.restore(find_newest(source), url, schema, groups, lock_wait_s=lock_wait_s)


@contextmanager
def _reporting_damage() -> Iterator[None]:
    try:
        yield
    except BackupDamaged as error:
        raise Failure(f"{error}; nothing was restored") from None


def warn_of_old_grants(summary: Summary, restored: Restored, data: Path | None) -> None:
    """Tells the user which leases and tokens are valid again. ``data`` is None for a database."""
    saved_at = format_utc(summary.time)
    if restored.etcd:
        notice(
            "etcd's leases of up to 5 minutes, or up to --lock-wait, are revoked; "
            f"with longer ones, leader keys belong again to their holders of {saved_at}: "
            "delete such keys before their clients connect"
        )
    if restored.tokens:
        notice(
            f"{restored.tokens} tokens are valid as they were at {saved_at}: those revoked "
            "since then are valid again, and newer ones are not; see `quorate token ls`, and end what must "
            "not be valid with `quorate token revoke`; if you have no valid token, "
            f"`quorate access recover {data or 'DIR'}` on the node's host makes one"
        )
