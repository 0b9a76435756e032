"""``quorate group``: Raft groups and their leaders.

```console
$ quorate group ls -w jsonl | wc -l
5
$ quorate group show 1 | grep leader
leader         n1
$ quorate group move-leader 1 n1
$ quorate group move-leader 1 n7; echo "exit code $?"
quorate: group 1 has no replica on node n7; its replicas are on n1
exit code 1
```

`add`, `remove`, `merge` and `split` wait until the slots have moved. The change continues if you interrupt
the command, or if its `--timeout` expires (exit code 4). Do not repeat `add` or `split` then, because that
creates more groups. See [More or fewer groups](docs/run/change.md#add-or-remove-groups).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from quorate.ops.cli.arguments import Flag, NodeName, Positive, Whole
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer, retry_until_final
from quorate.ops.cli.exits import DONE, NOT_FOUND, UNAVAILABLE, Failure, UsageError, notice
from quorate.ops.cli.output import Answer, Column, Row, write_line, write_record, write_result, write_rows
from quorate.ops.cli.program import App
from quorate.ops.cli.values import show_bytes
from quorate.ops.commands.cluster.changes import UNFINISHED_MOVES, run_change
from quorate.ops.commands.cluster.slot import node_name, replicas_of
from quorate.ops.commands.cluster.waits import changing, reading
from quorate.primitives.wire.ids import GroupId
from quorate.router.client.client import Client
from quorate.router.shardmap import ShardMap
from quorate.router.wire.answers import GroupReport
from quorate.shards.engine.admin.outcome import DATABASE_REFUSALS
from quorate.shards.frontends.monitoring.leader_moves import move_leadership

app: Final = App("group", help="Raft groups: inspect, add, remove, split, merge.")

_GROUP_COLUMNS: Final = (
    "group",
    Column("leader"),
    Column("replicas"),
    Column("term"),
    Column("first"),
    Column("commit"),
    Column("applied"),
    Column("sessions"),
    Column("primitives"),
)
_REPLICA_COLUMNS: Final = ("replica", "node", Column("match"), Column("behind"), Column("snapshot"))
_BYTE_FIELDS: Final = ("overlay_bytes", "cache_bytes")
_LEADING_FIELDS: Final = (
    "group",
    "leader",
    "term",
    "revision",
    "first",
    "commit",
    "applied",
    "last",
    "sessions",
    "primitives",
)
_HIDDEN_FIELDS: Final = ("role", "replicas", "needs_snapshot", "more_primitives")
"""The fields that ``group show`` omits from the group's record, because the table of replicas shows them."""
_UNFINISHED_CREATION: Final = f"{UNFINISHED_MOVES}; the same command again would create further groups"


@app.command
async def ls(*, common: CommonOptions = DEFAULTS) -> int:
    """List all groups, as reported by their leaders.

    It waits up to 3 s for an election. Exit code 5: the leader of a group did not answer.
    """
    async with reading(common) as client:
        fetch_rows = partial(_fetch_rows, client)
        rows = await retry_until_final(
            await fetch_rows(), lambda rows: not _groups_without_answer(rows), fetch_rows
        )
        if process := await _active_process_name(client, common):
            rows = [{**row, "leader": row["leader"] and process, "replicas": [process]} for row in rows]
        write_rows(common.write, _GROUP_COLUMNS, rows)
        if missing := _groups_without_answer(rows):
            raise Failure(
                f"no leader answered for group {', '.join(missing)}: look for nodes that are down with "
                "`quorate status`, or try again",
                UNAVAILABLE,
            )
    return DONE


@app.command
async def show(group: Whole, /, *, common: CommonOptions = DEFAULTS) -> int:
    """Print a group and its replicas, as reported by its leader.

    It waits for an election until --timeout expires. Exit code 3: there is no such group. 5: its leader did
    not answer.

    Parameters
    ----------
    group
        The group's number.
    """
    async with reading(common) as client:
        shard_map = await client.shard_map()
        _check_group(shard_map, group)
        report: GroupReport = await administer(client, "group", group)
        process = await _active_process_name(client, common)
    replicas = [
        {
            "replica": replica["replica"],
            "node": process or node_name(shard_map, replica["node"]),
            "match": replica["match"],
            "behind": None if replica["match"] is None else report["last"] - replica["match"],
            "snapshot": replica["replica"] in report["needs_snapshot"],
        }
        for replica in report["replicas"]
    ]
    record: dict[str, Any] = {**report, "leader": process or node_name(shard_map, report["leader"])}
    if "sequencer" in report:
        record["sequencer"] = node_name(shard_map, report["sequencer"])
    if common.write in ("json", "jsonl"):
        return await write_result(common.write, Answer({**record, "replicas": replicas}))
    names = [
        *_LEADING_FIELDS,
        *(name for name in sorted(record) if name not in (*_LEADING_FIELDS, *_HIDDEN_FIELDS)),
    ]
    fields = {name: record[name] for name in names}
    if common.write == "table":
        fields |= {name: show_bytes(fields[name]) for name in _BYTE_FIELDS if fields.get(name) is not None}
    write_record(common.write, fields)
    if common.write == "table":
        write_line("")
    write_rows(common.write, _REPLICA_COLUMNS, replicas)
    return DONE


@app.command
async def move_leader(group: Whole, node: NodeName, /, *, common: CommonOptions = DEFAULTS) -> int:
    """Make a node the leader of a group, and wait until it leads.

    The balancer moves the leadership back after a few seconds, unless `quorate pause` has stopped it. The
    command is refused on PostgreSQL.

    Exit code 3: there is no such group. 5: the node's replica lags so far that writes would wait for it.

    Parameters
    ----------
    group
        The group's number.
    node
        The node's name or number.
    """
    async with changing(common) as client:
        shard_map = await client.shard_map()
        _check_group(shard_map, group)
        if len(shard_map.nodes) == 1 and "database" in await client.status():
            raise Failure(DATABASE_REFUSALS["group-transfer"])
        target_node = _resolve_replica_node(shard_map, group, node)
        moved = await move_leadership(client, partial(administer, client), group, target_node)
        preferred_node = shard_map.groups[GroupId(group)].replicas[0][1]
        if target_node != preferred_node and not (await administer(client, "cluster"))["paused"]:
            notice(
                f"the balancer soon moves the leadership back to {node_name(shard_map, preferred_node)}; "
                "`quorate pause` prevents that"
            )
    name = node_name(shard_map, target_node)
    return await write_result(common.write, Answer({"group": group, "leader": name, "moved": moved}))


@app.command
async def add(count: Positive = 1, /, *, background: Flag = False, common: CommonOptions = DEFAULTS) -> int:
    """Create groups, and move an even share of the slots to them.

    Parameters
    ----------
    count
        Number of new groups.
    background
        Do not wait until the slots have moved.
    """
    return await run_change(
        common, "group-add", [count], background=background, unfinished=_UNFINISHED_CREATION
    )


@app.command
async def remove(*groups: Whole, background: Flag = False, common: CommonOptions = DEFAULTS) -> int:
    """Move the slots of groups to all others, then remove the groups.

    Parameters
    ----------
    groups
        The groups' numbers.
    background
        Do not wait until the groups are gone.
    """
    if not groups:
        raise UsageError("which group? Name at least one")
    return await run_change(common, "group-remove", [-1, *groups], background=background)


@app.command
async def merge(
    group: Whole, into: Whole, /, *, background: Flag = False, common: CommonOptions = DEFAULTS
) -> int:
    """Move all slots of a group to another one, then remove the group.

    Parameters
    ----------
    group
        The group to remove.
    into
        The group that gets its slots.
    background
        Do not wait until the group is gone.
    """
    return await run_change(common, "group-remove", [into, group], background=background)


@app.command
async def split(group: Whole, /, *, background: Flag = False, common: CommonOptions = DEFAULTS) -> int:
    """Create a group, and move half of this group's slots to it.

    Parameters
    ----------
    group
        The group's number.
    background
        Do not wait until the slots have moved.
    """
    return await run_change(
        common, "group-split", [group], background=background, unfinished=_UNFINISHED_CREATION
    )


def _check_group(shard_map: ShardMap, group: int) -> None:
    if group not in shard_map.groups:
        raise Failure(f"there is no group {group}; `quorate group ls` lists them", NOT_FOUND)


def _resolve_replica_node(shard_map: ShardMap, group: int, text: str) -> int:
    """Returns the id of the node whose name or number is ``text``. Raises Failure if that node has no replica
    of the group."""
    for _, node in shard_map.groups[GroupId(group)].replicas:
        if text in (node_name(shard_map, node), str(node)):
            return node
    names = ", ".join(str(name) for name in replicas_of(shard_map, group))
    raise Failure(f"group {group} has no replica on node {text}; its replicas are on {names}")


async def _active_process_name(client: Client, common: CommonOptions) -> str:
    """Returns the name of the active process of a database-backed cluster, which tables show instead of the
    node's name. Returns "" for other clusters and other output formats."""
    if common.write != "table" or len((await client.shard_map()).nodes) > 1:
        return ""
    status = await client.status()
    return status["database"]["name"] if "database" in status else ""


async def _fetch_rows(client: Client) -> list[Row]:
    """Fetches the rows that ``group ls`` prints."""
    shard_map = await client.shard_map()
    return [_build_row(shard_map, one) for one in await client.admin("groups")]


def _groups_without_answer(rows: Sequence[Row]) -> list[str]:
    """The groups for which no leader answered."""
    return [str(row["group"]) for row in rows if "error" in row]


def _build_row(shard_map: ShardMap, report: GroupReport) -> Row:
    """Builds a row of ``group ls``. If the group's leader did not answer, the fields that the leader reports
    are null."""
    return {
        **report,
        "leader": node_name(shard_map, report.get("leader")),
        "replicas": replicas_of(shard_map, report["group"]),
    }
