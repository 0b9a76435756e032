"""``quorate snapshot``: saves backups of a cluster, checks them, and restores them.

```sh
quorate snapshot save /var/backups/quorate --keep 7
quorate snapshot verify /var/backups/quorate
quorate snapshot restore /var/backups/quorate /var/lib/quorate/n1 --name n1
```

See [Back up and restore](docs/run/backup.md), and how to
[move between Raft and PostgreSQL](docs/run/postgres.md#move-between-raft-and-postgresql). `verify` and
`restore` also accept a file that [`etcdctl snapshot save`](docs/use/etcd.md#serve-the-api-in-production) took
from a Quorate cluster.

In JSON, `save` and `verify` print `path`, `groups`, `entries` and `bytes`. `save` adds `written`, the bytes
that it wrote. `verify` adds `cluster` and `time`.

If the backup is from before two or more earlier restores or recoveries, restart the running programs: they
take the restored cluster for a different one.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from quorate.ops.backups.archive import BackupDamaged
from quorate.ops.cli.arguments import Destination, Directory, FormatOption, Positive, SecondsOrZero, Target
from quorate.ops.cli.common import DEFAULTS, CommonOptions
from quorate.ops.cli.directory_owner import become_owner
from quorate.ops.cli.exits import Failure, UsageError, notice, reported_as
from quorate.ops.cli.output import Answer, Row, write_result
from quorate.ops.cli.program import App
from quorate.ops.cli.progress import Progress
from quorate.ops.cli.values import format_utc, show_bytes
from quorate.ops.commands.cluster.waits import waiting
from quorate.ops.nodes.database import DatabaseUrl, Schema, directory_or_database
from quorate.ops.nodes.options import GROUPS_MAX, OrderingName, format_etcd_flags
from quorate.shards.replica.interfaces.database_flags import DATABASE_FLAGS, with_schema
from quorate.shards.runtime.peers.bootstrap import NODES_MAX

if TYPE_CHECKING:
    from quorate.ops.backups.restoring import Summary

app: Final = App("snapshot", help="Backups of the whole cluster: save, verify, restore.")


@app.command
async def save(
    target: Destination, /, *, keep: Positive | None = None, common: CommonOptions = DEFAULTS
) -> int:
    """Save a backup of the whole cluster while it serves.

    A directory gets a new file, which stores only what has changed since the other backups there. An existing
    file must be empty, or a backup of this cluster. It is replaced once the new backup is complete.

    Writes wait briefly while the backup begins. If it dies in that moment, they continue after about 2 s, or
    longer on later tries. The backup starts over if a node fails before its groups are saved, or if the
    backup stalls for a minute. It tries 10 times.

    Parameters
    ----------
    target
        An existing directory, or a file.
    keep
        Afterwards, keep only this many of the cluster's newest backups in the directory.
    """
    if keep is not None and not target.is_dir():
        raise UsageError(f"--keep needs a directory that exists, and {target} is none")
    # Imported late, because it loads node modules.
    from quorate.ops.backups.saving import save as save_backup

    async with waiting(common) as client:
        if target.is_dir():
            become_owner([target])  # Only now, since the client's certificate and token may be root's.
        with Progress("groups saved", guesses=False) as progress:
            try:
                backup = await save_backup(
                    client, target, keep=keep, tell=lambda step: progress.set_completed(*step)
                )
            except OSError as error:
                reason = (error.strerror or str(error)).lower()
                if isinstance(error, PermissionError) and error.filename:
                    reason += f" for {error.filename}"
                raise Failure(f"cannot save {target}: {reason}") from None
    record = {
        "path": str(backup.path),
        "groups": backup.groups,
        "entries": backup.entries,
        "bytes": backup.size,
        "written": backup.written,
    }
    summary_line = (
        f"{backup.path}: {backup.groups} groups, {show_bytes(backup.size)}; "
        f"wrote {show_bytes(backup.written)}"
    )
    return await write_result(common.write, Answer(record, summary_line))


@app.command
async def verify(source: Target, /, *, write: FormatOption = "table") -> int:
    """Read and check a whole backup, and print what it contains.

    Exit code 1: it is damaged, truncated or not a backup. The message says where.

    Parameters
    ----------
    source
        The file, or a directory, whose newest backup is checked.
    write
        Output format.
    """
    from quorate.ops.backups.restoring import find_newest
    from quorate.ops.backups.restoring import verify as verify_backup

    with reported_as(Failure, BackupDamaged):
        summary = await trio.to_thread.run_sync(
            lambda: verify_backup(find_newest(source)), abandon_on_cancel=True
        )
    return await write_result(write, Answer(_summary_row(summary), _format_summary(summary)))


@app.command
def restore(
    source: Target,
    data: Directory | None = None,
    /,
    *,
    name: str | None = None,
    database: DatabaseUrl | None = None,
    database_schema: Schema | None = None,
    groups: Positive | None = None,
    replicas: Positive | None = None,
    ordering: OrderingName | None = None,
    lock_wait: SecondsOrZero | None = None,
) -> int:
    """Create a new cluster from a backup: in its first node's data directory, or in a database.

    Start the node with `quorate serve`, and let other nodes join it. All sessions have ended, so locks are
    free. Revisions and fencing tokens continue above all earlier ones. Users, roles and tokens are those of
    the backup: tokens that were revoked later are valid again.

    Parameters
    ----------
    source
        The file, or a directory, whose newest backup is restored.
    data
        The node's data directory. It must be empty, or not exist. A failed restore does not create it.
    name
        The node's name. Required with a directory.
    database
        Instead of a directory and a name: the URL of a PostgreSQL database. Default without a directory:
        QUORATE_DATABASE.
    database_schema
        The schema in it, which must not have a cluster yet. Default: quorate.
    groups
        Number of data groups. Default: as in the backup. The node evens out their slots while it serves.
    replicas
        Replicas of each group, once there are enough nodes. Default: as in the backup.
    ordering
        The protocol of the data groups: raft or nopaxos. Default: as in the backup.
    lock_wait
        The command takes at least this long, so that programs give up the old cluster's locks first. Use 0 if
        no program holds a lock. Default: the longest session timeout or lease in the data, but at least 20s.
        That default ignores leases longer than 5m. Leases no longer than 5m, or no longer than this time, are
        revoked with their keys.
    """
    from quorate.ops.backups.new_cluster import restore_database, restore_node, warn_of_old_grants
    from quorate.shards.node.offline.restoring import RestoreOptions

    node_options = {"name": name, "replicas": replicas, "ordering": ordering}
    target = directory_or_database(data, database, database_schema, **node_options)
    for flag, value, maximum in (("groups", groups, GROUPS_MAX), ("replicas", replicas, NODES_MAX)):
        if value is not None and value > maximum:
            raise UsageError(f"--{flag} {value}: expected a number from 1 to {maximum}")
    if isinstance(target, Path):
        if name is None:
            raise UsageError("--name is missing: name the node that gets the directory")
        overrides = RestoreOptions(groups, replicas, ordering)
        summary, restored = restore_node(source, target, name, overrides, lock_wait_s=lock_wait)
        what_to_start, flags = "the node", f"--name {name} --data {data} --listen HOST:PORT --peer HOST:PORT"
    else:
        summary, restored = restore_database(source, *target, groups, lock_wait_s=lock_wait)
        what_to_start, flags = "its processes", with_schema(f"{DATABASE_FLAGS} --listen HOST:PORT", target[1])
    flags += format_etcd_flags(dict.fromkeys(restored.etcd, "HOST:PORT"))
    notice(
        f"restored {_format_summary(summary)}; {restored.sessions} sessions ended; start {what_to_start} "
        f"with `quorate serve {flags}`, and if the cluster used TLS with --tls-ca, --tls-cert and --tls-key"
    )
    warn_of_old_grants(summary, restored, data)
    return 0


def _summary_row(summary: Summary) -> Row:
    return {
        "path": str(summary.path),
        "cluster": summary.cluster,
        "time": format_utc(summary.time),
        "groups": summary.groups,
        "entries": summary.entries,
        "bytes": summary.size,
    }


def _format_summary(summary: Summary) -> str:
    return (
        f"{summary.path}: cluster {summary.cluster}, saved {format_utc(summary.time)}, "
        f"{summary.groups} groups, {summary.entries} entries, {show_bytes(summary.size)}"
    )
