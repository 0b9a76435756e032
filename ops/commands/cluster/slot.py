"""``quorate slot``: the groups and nodes that hold each slot, name and key.

```console
$ quorate slot map -w simple | cut -f 1,3,4
0	n1	n1
1	n1	n1
2	n1	n1
3	n1	n1
4	n1	n1
$ quorate slot map --ranges -w jsonl | head -1
{"first": 0, "last": ..., "group": ..., "epoch": 1, "leader": "n1"}
$ quorate map put placed sky blue --partitions 4 > revision
$ quorate slot locate placed -w simple | wc -l
4
$ quorate slot locate placed sky -w jsonl
{"partition": ..., "slot": ..., "group": ..., "leader": "n1", "replicas": ["n1"]}
```

## slot map

Most ranges have a single slot, because consecutive slots
[go to different groups](docs/develop/architecture.md#where-partitions-lie).

## locate

This is the same command as [`slot locate`](#slot-locate).
"""

from __future__ import annotations

from itertools import groupby
from typing import Final

from quorate.ops.cli.arguments import Flag, KeyKind, PrimitiveName, Ranges, Whole
from quorate.ops.cli.common import DEFAULTS, NAMING, CommonOptions, Naming
from quorate.ops.cli.exits import DONE, NOT_FOUND
from quorate.ops.cli.output import Column, Row, write_rows
from quorate.ops.cli.program import App
from quorate.ops.cli.values import parse_key
from quorate.ops.commands.cluster.changes import run_change
from quorate.ops.commands.cluster.waits import reading
from quorate.primitives.wire.codec import Key, encode_key
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.router.shardmap import ShardMap
from quorate.router.slots import partition_of_key, slot_of_name
from quorate.router.wire.answers import PrimitiveDescription

app: Final = App("slot", help="Slots: find the group and node of a name or key, move slots.")

_GROUP_COLUMNS: Final = ("group", "slots", Column("leader"), Column("replicas"))
_LOCATION_COLUMNS: Final = (Column("partition"), "slot", "group", Column("leader"), Column("replicas"))
_RANGE_COLUMNS: Final = ("first", "last", "group", "epoch", Column("leader"))


@app.command
async def map_(*, ranges: Flag = False, common: CommonOptions = DEFAULTS) -> int:
    """List the groups with their share of the 16,384 slots, their leaders and their replicas.

    The answering node may not know the leader of a group of which it has no replica. `quorate group ls` asks
    the leaders themselves.

    Parameters
    ----------
    ranges
        List ranges of slots instead, each with its group and epoch.
    """
    async with reading(common) as client:
        shard_map = await client.shard_map()
    if ranges:
        write_rows(common.write, _RANGE_COLUMNS, _slot_range_rows(shard_map))
    else:
        groups = [
            {"group": group, "slots": len(shard_map.slots_of(group)), **_nodes_of(shard_map, group)}
            for group in sorted(shard_map.groups)
        ]
        write_rows(common.write, _GROUP_COLUMNS, groups)
    return DONE


@app.command
async def locate(
    name: PrimitiveName, key: str | None = None, /, *, key_as: KeyKind = "text", common: Naming = NAMING
) -> int:
    """Print the slots, groups and nodes that hold a primitive, or one of its keys.

    If the name does not exist, print where it would be registered, with exit code 3.

    Parameters
    ----------
    name
        The primitive's name.
    key
        Only the partition of this key or element.
    key_as
        Type of KEY: text, a 64-bit integer, or bytes in hexadecimal.
    """
    name = common.full_name(name)
    parsed_key = None if key is None else parse_key(key, key_as)
    async with reading(common) as client:
        info: PrimitiveDescription | None = await client.admin("primitive-info", name)
        shard_map = await client.shard_map()
        if info is None:
            locations = [_location_row(shard_map, slot_of_name(shard_map.salt, client.namespace, name), None)]
        else:
            locations = locate_partitions(shard_map, info, parsed_key)
    write_rows(common.write, _LOCATION_COLUMNS, locations)
    return NOT_FOUND if info is None else DONE


@app.command
async def move(
    slots: Ranges, group: Whole, /, *, background: Flag = False, common: CommonOptions = DEFAULTS
) -> int:
    """Move slots to another group. Their keys stay available.

    Parameters
    ----------
    slots
        The slots, such as 17 or 0-99,200.
    group
        The number of the group that gets them.
    background
        Do not wait until the slots have moved.
    """
    bounds = [bound for first_and_last in slots for bound in first_and_last]
    return await run_change(common, "slot-move", [group, *bounds], background=background)


def _nodes_of(shard_map: ShardMap, group: GroupId) -> Row:
    leader = node_name(shard_map, shard_map.leaders.get(group))
    return {"leader": leader, "replicas": replicas_of(shard_map, group)}


def _slot_range_rows(shard_map: ShardMap) -> list[Row]:
    rows: list[Row] = []
    first = 0
    for (group, epoch), run in groupby(zip(shard_map.owners, shard_map.epochs, strict=True)):
        end = first + sum(1 for _ in run)
        leader = node_name(shard_map, shard_map.leaders.get(shard_map.group(first)))
        rows.append({"first": first, "last": end - 1, "group": group, "epoch": epoch, "leader": leader})
        first = end
    return rows


def node_name(shard_map: ShardMap, node: int | None) -> str | None:
    """Returns a node's name, or its number as text if the shard map lacks the node. Returns None if ``node``
    is None."""
    if node is None:
        return None
    info = shard_map.nodes.get(NodeId(node))
    return str(node) if info is None else info.name


def replicas_of(shard_map: ShardMap, group: int) -> list[str | None]:
    """The names of the nodes that have a replica of the group."""
    return [node_name(shard_map, node) for _, node in shard_map.groups[GroupId(group)].replicas]


def _location_row(shard_map: ShardMap, slot: int, partition: int | None) -> Row:
    group = shard_map.group(slot)
    return {"partition": partition, "slot": slot, "group": group, **_nodes_of(shard_map, group)}


def locate_partitions(shard_map: ShardMap, info: PrimitiveDescription, key: Key | None = None) -> list[Row]:
    """Returns the slot, group and nodes of each of a primitive's partitions, or only of the partition that
    holds ``key``."""
    partitions = info["partitions"]
    if key is not None and not info["pinned"]:
        index = partition_of_key(shard_map.salt, encode_key(key), len(partitions))
        partitions = partitions[index : index + 1]
    return [_location_row(shard_map, one["slot"], one["partition"]) for one in partitions]
