"""``quorate status``: nodes and groups as one node sees them, and a comparison of replicas. The constants
below list the columns of each table. ``router/wire/status.py`` says how to add a value.

[Status fields](docs/reference/status.generated.md) describes the JSON output.

A healthy group has no leader for a moment whenever its leadership moves. So while most nodes are up, the
command waits up to 3 s for leaders, for nodes to connect, and for replicas that are a few entries behind.

**Before you restart a node**, repeat `quorate status --replicas` until it exits with code 0. The check also
fails if a replica is on a full disk, if a group has too few replicas, or if a group has two replicas on one
host. A group with fewer than three replicas needs all of them to be up. If the cluster cannot give such a
group more replicas, the command warns and exits with code 0.

**During an upgrade**, `release` is each node's version, or `unknown` if the node has not reported it.
`max level` is the highest [feature level](docs/run/upgrade.md#feature-levels) that the node supports, and
`level` is the cluster's feature level. `-w simple` prints rows of the kinds `release` and `cluster`.

**To compare replicas**, use `--hashes`. It writes a marker to each group's log, and each replica hashes its
state at that marker. A hash is missing if the group has no leader to log the marker, or if no further hash
arrives for 20 s. A replica that was just restored from a snapshot can miss the marker, so try again. If
`--timeout` expires first, the command prints the status without hashes. The cluster also [compares replicas
by itself](docs/run/recover.md#repair-a-replica).

**On [PostgreSQL](docs/run/postgres.md)**, the active process answers. The output lists the database and the
processes with their [roles](docs/reference/status.generated.md#databaseprocesses) instead of nodes.
`-w simple` adds rows of the kinds `process` and `database`. `--hashes` compares nothing there, because each
group has only one replica.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, cast

import trio

from quorate.ops.cli.arguments import Flag
from quorate.ops.cli.common import DEFAULTS, CommonOptions, retry_until_final, within_limit
from quorate.ops.cli.exits import DONE, FAILED, UNAVAILABLE, Failure, notice
from quorate.ops.cli.output import Column, Columns, Format, Row, write_answer, write_line, write_rows
from quorate.ops.cli.tables import printable
from quorate.ops.cli.values import format_utc, show_bytes
from quorate.ops.commands.cluster.columns import RELEASE, database_tables, seconds
from quorate.ops.commands.cluster.condition import (
    SLOW,
    WAITING,
    HealthCheck,
    JudgedStatus,
    format_problems,
    format_title,
    running,
)
from quorate.ops.commands.cluster.survey import ask_directly
from quorate.router.wire.status import Hash, Hashes
from quorate.shards.engine.health.rates import apply_process_name
from quorate.shards.engine.health.reachability import BROKEN_LINK_TEXT

HASHES_TIMEOUT_S: Final = 600.0
"""The default timeout with ``--hashes``. The answering node itself stops waiting for further hashes 20 s
after the last hash arrived."""
NODE_TIMEOUT_S: Final = 2.0
"""A node that takes longer than this to answer counts as down."""
_TIMEOUT_MARGIN_S: Final = 0.1
"""The command stops waiting for hashes this long before its timeout."""
LISTED_MAX: Final = 8
"""An error message lists at most this many groups or replicas."""

_NODE_COLUMNS: Final = ("node", "name", "client", "peer", Column("connected"))
_RELEASE_COLUMNS: Final = ("node", "name", *RELEASE)
"""The columns of the ``release`` rows in ``-w simple``. Releases get separate rows, because scripts rely on
the number of columns in ``_NODE_COLUMNS``."""
_GROUP_COLUMNS: Final = (
    "group",
    "role",
    Column("leader"),
    "term",
    "commit",
    "applied",
    "revision",
    "sessions",
    "slots",
)
_CLUSTER_COLUMNS: Final = ("level", "ordering", Column("spare_after_s", seconds, "spare after"))
"""The columns of the cluster table, which are top-level keys of the status. Wrap a key in ``Column`` to print
a dash when a node does not send it."""
_DATABASE_CLUSTER_COLUMNS: Final = ("level",)
_BACKUP_COLUMNS: Final = (
    "node",
    Column("began", format_utc),
    Column("ended", format_utc),
    Column("bytes"),
    Column("written"),
    Column("path"),
    Column("error"),
)
_USAGE_COLUMNS: Final = ("resident_bytes", "group_bytes", "cpu_percent", "cpu_s")
_COUNT_COLUMNS: Final = ("calls", "slow", "refused", "elections_won")
_PROCESS_COLUMNS: Final = (
    "node",
    Column("resident_bytes", show_bytes, "memory"),
    Column("cpu_percent", lambda share: "-" if share is None else f"{share:g}%", "cpu"),
    "calls",
    "slow",
    "refused",
    Column("elections_won", title="elections won"),
)
"""The columns that the ``table`` format prints instead of ``_USAGE_COLUMNS`` and ``_COUNT_COLUMNS``."""
_PROBLEM_COLUMNS: Final = ("weight", "text", "more")
_ALARM_COLUMNS: Final = ("group", "machine", "class", "differs")
_HASH_COLUMNS: Final = ("group", "revision", "rows", "replicas", Column("equal"), "hash")

_Table = tuple[str, Columns, Sequence[Row]]
"""A table as (kind, columns, rows). ``-w simple`` prints the kind at the start of each line."""


class FullStatus(JudgedStatus, Hashes):
    """Everything that ``-w json`` prints."""


async def status(*, hashes: Flag = False, replicas: Flag = False, common: CommonOptions = DEFAULTS) -> int:
    """Print whether the cluster is healthy, its nodes and groups, who waits for whom, and slow calls.

    Nodes and groups are shown as the answering node sees them. Exit code 5: a group has no leader, or the
    answering node is not ready.

    Parameters
    ----------
    hashes
        Also check that all replicas of each group hold the same state. Exit code 1: they differ. 5: the hash
        of a replica is missing. The default timeout is then 10m.
    replicas
        Also check that any one host can stop. Exit code 5: a replica is missing, down, behind, moving,
        misplaced or cut off, so do not stop a node. On PostgreSQL: check that a standby can take over.
    """
    if hashes and common.timeout is None:
        common = replace(common, timeout=HASHES_TIMEOUT_S)
    async with within_limit(common, changes=False) as client:
        condition = HealthCheck(
            client, partial(ask_directly, identity=common.identity(), limit_s=NODE_TIMEOUT_S)
        )

        async def look(*, hashes: bool = False) -> FullStatus:
            node_status = cast(FullStatus, await client.status(hashes=hashes))
            verdict = await condition.ask(node_status, NODE_TIMEOUT_S)
            return {**cast(FullStatus, condition.with_versions(node_status)), **verdict}

        first_status = await (_fetch_with_hashes(look) if hashes else look())
        status = await retry_until_final(first_status, _is_final, look)
    # Only the first request asks for hashes, because they may take minutes and stay valid when leaders
    # change.
    for key in ("hashes", "hashes_missing", "hashes_left_out"):
        if key in first_status:
            status[key] = first_status[key]
    hash_rows = compare(status.get("hashes", []))
    write(common.write, status, hash_rows)
    check_hashes_equal(hash_rows)
    check_leaders(status)  # A group without a leader logs no marker, so it has no hashes either.
    if hashes:
        check_hashes_complete(status, common.limit_s)
    if replicas:
        check_replicas(status)
    return DONE


async def _fetch_with_hashes(fetch_status: Callable[..., Awaitable[FullStatus]]) -> FullStatus:
    """Fetches the status with hashes. If the hashes do not arrive in time, returns a status without hashes.
    That status is fetched shortly before the timeout, so it may show the cause of the delay."""
    deadline = trio.current_effective_deadline() - _TIMEOUT_MARGIN_S
    statuses: list[FullStatus] = []

    async def look_late() -> None:
        await trio.sleep_until(deadline - min(2 * NODE_TIMEOUT_S, (deadline - trio.current_time()) / 2))
        statuses.append(await fetch_status())
        await trio.sleep_until(deadline)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(look_late)
        statuses.append(await fetch_status(hashes=True))
        nursery.cancel_scope.cancel()
    return statuses[-1]


def _leaderless_groups(status: FullStatus) -> Sequence[int]:
    """Returns the groups that have no leader. This includes groups that have no replica on the answering
    node."""
    return status["led"]["leaderless"] if "led" in status else ()


def _is_final(status: FullStatus) -> bool:
    """Whether the command can stop polling. It can stop if all groups have leaders and up-to-date replicas,
    or if at least half of the nodes are down. It keeps polling while a link is broken, because peers take a
    second to connect to a node that has just started."""
    if any(reason["text"].endswith(BROKEN_LINK_TEXT) for reason in status.get("health", ())):
        return False
    all_have_leaders = (
        status["ready"] and not _leaderless_groups(status) and not status.get("led", {}).get("unproven")
    )
    return all_have_leaders or 2 * len(running(status)) <= len(status["nodes"])


def _format_groups(groups: Sequence[int]) -> str:
    return ", ".join(map(str, groups[:LISTED_MAX])) + (" …" if len(groups) > LISTED_MAX else "")


def check_leaders(status: FullStatus) -> None:
    """Raises Failure if a group has no leader, or the node that answers is not ready."""
    if leaderless := _leaderless_groups(status):
        raise Failure(f"no leader in group {_format_groups(leaderless)}", UNAVAILABLE)
    if not status["ready"]:
        why = "it may be starting, or cut off from other nodes or its disk"
        raise Failure(f"node {status['node']} is not ready; {why}: try again, or ask another", UNAVAILABLE)


def check_replicas(status: FullStatus) -> None:
    """Raises Failure if stopping one host could stop a group. If the cluster is too small to prevent that,
    only prints a warning."""
    if "database" in status and not status["database"]["standbys"]:
        raise Failure("no standby could take over at once: start one, or let it catch up", UNAVAILABLE)
    if "led" not in status:
        raise Failure("could not determine whether all replicas are up; try again", UNAVAILABLE)
    if incomplete := status["led"]["incomplete"] or status["led"].get("unproven"):
        text = (
            f"a replica is missing, down, misplaced, cut off or behind in group {_format_groups(incomplete)}"
        )
        cause = "".join(f". {printable(line)}" for line in status.get("awaited", [])[:1])
        raise Failure(f"{text}; stop no node now{cause}", UNAVAILABLE)
    # Only warn: waiting cannot add replicas, so a script that restarts such a cluster would wait forever.
    if (fragile := status["led"].get("fragile")) and "database" not in status:
        notice(f"fewer than 3 copies of group {_format_groups(fragile)}: calls wait while one is stopped")


def compare(hashes: Sequence[Hash]) -> list[Row]:
    """Returns one row for each group: how many replicas sent a hash, and whether all hashes are equal."""
    groups: dict[int, list[Hash]] = {}
    for replica_hash in hashes:
        groups.setdefault(replica_hash["group"], []).append(replica_hash)
    rows: list[Row] = []
    for group, replicas in sorted(groups.items()):
        first = replicas[0]
        equal = all((one["revision"], one["hash"]) == (first["revision"], first["hash"]) for one in replicas)
        rows.append(
            {
                "group": group,
                "revision": first["revision"],
                "rows": first["rows"],
                "replicas": len(replicas),
                "equal": equal,
                "hash": first["hash"],
            }
        )
    return rows


def check_hashes_equal(compared: Sequence[Row]) -> None:
    differing = [str(row["group"]) for row in compared if not row["equal"]]
    if differing:
        raise Failure(f"replicas differ in group {', '.join(differing)}", FAILED)


def check_hashes_complete(status: FullStatus, limit_s: float) -> None:
    """Raises Failure if the hashes of replicas are missing."""
    if "hashes" not in status:
        down = ", ".join(node["name"] for node in status["nodes"] if not node["connected"])
        why = f"these nodes are down: {down}" if down else "a large state takes minutes: raise --timeout"
        raise Failure(f"the hashes did not arrive within {limit_s:g} s; {why}", UNAVAILABLE)
    missing = status.get("hashes_missing", [])
    if missing:
        name_suffixes = {node["node"]: f" ({node['name']})" for node in status.get("nodes", [])}
        names = ", ".join(
            f"group {group} on node {node}{name_suffixes.get(node, '')}"
            for group, node in missing[:LISTED_MAX]
        )
        more = f" and {len(missing) - LISTED_MAX} more" if len(missing) > LISTED_MAX else ""
        why = "the node may be down, or the replica was just restored from a snapshot: try again"
        raise Failure(f"no hash from {names}{more}; {why}", UNAVAILABLE)
    if left_out := status.get("hashes_left_out"):
        raise Failure(f"the hashes of {left_out} replicas did not fit into the answer", UNAVAILABLE)


def write(format: Format, status: FullStatus, compared: Sequence[Row]) -> None:
    """Prints a status: all of it as JSON, otherwise its nodes, groups, settings and compared hashes."""
    if format in ("json", "jsonl"):
        write_answer(format, status)
    elif format == "simple":
        for kind, columns, rows in _simple_tables(status, compared):
            write_rows(format, ("kind", *columns), [{"kind": kind, **row} for row in rows])
    else:
        _write_tables(status, compared)


def _simple_tables(status: FullStatus, hash_rows: Sequence[Row]) -> Iterator[_Table]:
    yield "node", _NODE_COLUMNS, status["nodes"]
    yield "group", _GROUP_COLUMNS, status["groups"]
    if usage := status.get("usage"):
        yield "usage", _USAGE_COLUMNS, [usage]
    if "counts" in status:
        yield "counts", _COUNT_COLUMNS, [status["counts"]]
    yield from database_tables(status.get("database"))
    yield from _cluster_table(status)
    yield from _shared_tables(status, hash_rows)
    if "database" not in status:
        yield "release", _RELEASE_COLUMNS, status["nodes"]
    yield "problem", _PROBLEM_COLUMNS, status.get("health", ())


def _cluster_table(status: FullStatus) -> Iterator[_Table]:
    if status.get("level") is not None:
        yield "cluster", _DATABASE_CLUSTER_COLUMNS if "database" in status else _CLUSTER_COLUMNS, [status]


def _node_table(status: FullStatus) -> _Table:
    """Builds the table of nodes. If a node is up but reports no release, its release is shown as "unknown",
    so that the node does not look down."""
    up = {node["node"] for node in running(status)}
    rows = [
        {**node, "release": node.get("release") or ("unknown" if node["node"] in up else None)}
        for node in status["nodes"]
    ]
    return "node", (*_NODE_COLUMNS, *RELEASE), rows


def _shared_tables(status: FullStatus, hash_rows: Sequence[Row]) -> Iterator[_Table]:
    """The tables that ``table`` and ``simple`` both print. Add a new table here."""
    if backup := status.get("backup"):
        yield "backup", _BACKUP_COLUMNS, [backup]
    if status.get("alarms"):
        yield "alarm", _ALARM_COLUMNS, status["alarms"]
    if "hashes" in status:
        yield "hash", _HASH_COLUMNS, hash_rows


def _write_tables(status: FullStatus, hash_rows: Sequence[Row]) -> None:
    if "health" in status:
        write_line("\n".join([format_title(status), *format_problems(status), ""]))
    nodes = apply_process_name(status["nodes"], status.get("database"))
    names: dict[int | None, str] = {node["node"]: node["name"] for node in nodes}
    groups = [{**group, "leader": names.get(group["leader"], group["leader"])} for group in status["groups"]]
    tables: list[_Table] = [*database_tables(status.get("database"))] or [_node_table(status)]
    tables[1:1] = _cluster_table(status)  # Show the cluster's feature level right below the nodes' levels.
    tables.append(("group", _GROUP_COLUMNS, groups))
    if usage := status.get("usage"):
        process = {"node": names.get(status["node"]), **usage, **status.get("counts", {})}
        tables.append(("usage", _PROCESS_COLUMNS, [process]))
    tables += _shared_tables(status, hash_rows)
    if status.get("waiting"):
        tables.append(("waiting", WAITING, status["waiting"]))
    if status.get("slow"):
        tables.append(("slow", SLOW, status["slow"]))
    for index, (kind, columns, rows) in enumerate(tables):
        if index:
            write_line("")
        if kind == "group":
            write_line(f"groups, as {printable(names.get(status['node'], 'this node'))} sees them:")
        write_rows("table", columns, rows)
