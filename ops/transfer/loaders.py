"""Converts the exported lines of each primitive type into the commands that restore them. Does no I/O.

All these commands are idempotent, except those that append to a queue, a list or a log.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple

from quorate.ops.transfer.lines import Fields, unquote_int
from quorate.ops.transfer.readers import OUTCOME_NAMES, SESSION_TYPES
from quorate.primitives import registry
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.replicated.transfer import ADVANCE_OP
from quorate.primitives.types.barrier import machine as barrier
from quorate.primitives.types.counter import machine as counter
from quorate.primitives.types.counter_map import machine as counter_map
from quorate.primitives.types.etcd import machine as etcd
from quorate.primitives.types.etcd import wire
from quorate.primitives.types.etcd.machine_revisions import REVISION_DIVISOR
from quorate.primitives.types.kv import machine as kv
from quorate.primitives.types.latch import machine as latch
from quorate.primitives.types.list import machine as lists
from quorate.primitives.types.log import machine as log
from quorate.primitives.types.machine import machine as machines
from quorate.primitives.types.map import machine as maps
from quorate.primitives.types.multimap import machine as multimap
from quorate.primitives.types.queue import machine as queue
from quorate.primitives.types.rate_limit import machine as rate_limit
from quorate.primitives.types.semaphore import machine as semaphore
from quorate.primitives.types.set import machine as sets
from quorate.primitives.types.tree import machine as tree
from quorate.primitives.types.value import machine as values
from quorate.primitives.types.work_queue import machine as work_queue
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.limits import INT_MAX, PARTITIONS_DEFAULT
from quorate.primitives.wire.records import U64
from quorate.primitives.wire.together import make_full_name

_KV_PUT: Final = 32
_ID_BLOCK: Final = 1024
RENUMBERED: Final = {"queue": 1, "etcd": REVISION_DIVISOR}
"""The types whose numbers an export lacks: a queue's positions and etcd's revisions. They continue at the
revision that creates the primitive, divided by this number, as they do after a restore."""


class Write(NamedTuple):
    """A command that the import sends to a primitive."""

    op: int
    args: list[Any]
    body: bytes = b""


class Entry(NamedTuple):
    """The commands that restore one line of the export, in the order in which to send them."""

    writes: list[Write]
    key: bytes = b""
    """The key that selects the partition. Except in a multimap, an entry replaces one with the same key."""
    lease: tuple[int, int] | None = None
    """The exported lease of the entry, as (id, time to live in ms). Only entries of a key space (kv or etcd)
    can have one."""
    line: bytes = b""
    """In a work queue, a task's sequence or key, or the lane whose limits these are. The entries of one line
    are loaded in order."""


@dataclass
class Plan:
    """The settings and commands with which an import creates a primitive."""

    name: str
    type_name: str
    type: int
    partitions: int
    config: bytes = b""
    version: int = 0
    """The version of the user's state machine class."""
    entries: int = 0
    next_index: int = 0
    """For a log, the index of the next entry in the file, unless its line has another."""
    task_ids: dict[int, int] = field(default_factory=dict)
    """For a work queue, the ids of the tasks so far: a bit mask for each block of ``_ID_BLOCK`` ids."""
    level: int = LEVEL_MIN
    """The feature level that the commands need."""
    before: list[Write] = field(default_factory=list)
    after: list[Write] = field(default_factory=list)
    """The commands to send to each partition after the entries. ``before`` has those to send ahead of the
    entries."""


def parse_plan(fields: Fields) -> Plan:
    """Builds the plan from the line that describes a primitive."""
    together, type_name = fields.take("together", str, None), fields.take("type", str)
    if type_name not in LOADERS:
        raise ValueError(f"unknown type {type_name!r:.60}; expected one of {', '.join(sorted(LOADERS))}")
    handle = registry.load_handle_class(type_name)
    type_spec = OPERATIONS[handle.TYPE]
    partitions = fields.take(
        "partitions", int, PARTITIONS_DEFAULT if type_spec.partitioned and not together else 0
    )
    plan = Plan(make_full_name(together, fields.take("primitive", str)), type_name, handle.TYPE, partitions)
    plan.level = type_spec.level
    if type_spec.has_class:
        plan.config = fields.data(handle.SETTING)
    if type_spec.has_capacity:
        if (number := fields.take(handle.SETTING, int, None)) is not None:
            if not 0 < number <= INT_MAX:
                raise ValueError(f'"{handle.SETTING}" is {number}; expected 1 to {INT_MAX}')
            plan.config = U64.pack(number)
        op = next(op for op, operation in type_spec.commands.items() if operation.name == "CONFIGURE")
        plan.after += [Write(op, [unquote_int(value)]) for value in fields.take("configured", list, [])]
    if type_name in RENUMBERED:
        plan.level = type_spec.commands[ADVANCE_OP].level
    elif ADVANCE_OP in type_spec.commands and (
        position := fields.take("first" if type_name == "log" else "last", int, 0)
    ):
        plan.before.append(Write(ADVANCE_OP, [position]))
        plan.next_index = position
    _add_state(plan, fields)
    return plan


def _add_state(plan: Plan, fields: Fields) -> None:
    match plan.type_name:
        case "counter":
            plan.after.append(Write(counter.Op.SET, [fields.take("value", int)]))
        case "latch":
            plan.after.append(Write(latch.Op.RESET, [fields.take("remaining", int)]))
        case "semaphore":
            plan.after.append(Write(semaphore.Op.RESIZE, [fields.take("total", int)]))
        case "barrier" if fields.take("broken", bool, False):
            plan.after.append(Write(barrier.Op.ABORT, []))
        case "kv" if fields.has("keep_ms"):
            plan.before.append(Write(kv.Op.KEEP, [fields.take("keep_ms", int)]))
        case "log":
            limits = [fields.take(name, int, 0) for name in ("keep_entries", "keep_bytes", "keep_ms")]
            plan.after.append(Write(log.Op.RETAIN, limits))
            if fields.has("next"):
                plan.after.append(Write(log.Op.SKIP, [fields.take("next", int)]))
        case "work_queue":
            if fields.has("rate") or fields.has("running"):
                plan.before.append(Write(work_queue.Op.SET_LIMITS, _take_limits(fields, None)))
            if fields.take("paused", bool, False):
                plan.before.append(Write(work_queue.Op.PAUSE, [True]))
        case "machine":
            plan.version = fields.take("version", int)
            if plan.version:
                args = [plan.config.decode(), plan.version, "", encode_key("")]
                plan.before.append(Write(machines.Op.LOAD, args, encode_value(None)))


def _load_map(plan: Plan, fields: Fields) -> Entry:
    key, ttl_ms = fields.key(), fields.take_ttl_ms()
    members = dict.fromkeys(Fields(member).key() for member in fields.take("members", list, []))
    value = encode_value(fields.take("value", int) - len(members)) if members else fields.value()
    put = Write(maps.Op.PUT_MANY, [ttl_ms, key, len(value)], value)
    return Entry([put, *(Write(maps.Op.ADD_ONCE, [key, member, ttl_ms]) for member in members)], key)


def _load_set(plan: Plan, fields: Fields) -> Entry:
    key = fields.key()
    return Entry([Write(sets.Op.ADD_ALL, [fields.take_ttl_ms(), key])], key)


def _load_value(plan: Plan, fields: Fields) -> Entry:
    if plan.entries:
        raise ValueError("a value has only one entry")
    return Entry([Write(values.Op.SET, [fields.take_ttl_ms(), 0, 0], fields.value())])


def _load_counter_map(plan: Plan, fields: Fields) -> Entry:
    key = fields.key()
    return Entry([Write(counter_map.Op.SET, [key, fields.take("value", int)])], key)


def _load_multimap(plan: Plan, fields: Fields) -> Entry:
    key, value = fields.key(), fields.value()
    return Entry([Write(multimap.Op.PUT, [key, len(value)], value)], key)


def _load_rate_limit(plan: Plan, fields: Fields) -> Entry:
    key = fields.key()
    return Entry([Write(rate_limit.Op.LOAD, [key, fields.take_ttl_ms()])], key)


def _load_tree(plan: Plan, fields: Fields) -> Entry:
    path, value = encode_key("\0".join([*fields.take("path", list), ""])), fields.value()
    if not tree.is_path(path):
        raise ValueError('"path" is not a list of names, such as ["config", "db"]')
    # The node may already exist without a value, if one of its children was loaded first. So also send a SET.
    create = Write(tree.Op.CREATE, [path, tree.Flag.RECURSIVE], value)
    return Entry([create, Write(tree.Op.SET, [path, 0, 0], value)], path)


def _load_by_append(op: int, plan: Plan, fields: Fields) -> Entry:
    value = fields.value()
    return Entry([Write(op, [len(value)], value)])


def _load_queue(plan: Plan, fields: Fields) -> Entry:
    if plan.config == U64.pack(plan.entries):  # The queue holds more elements than its initial capacity.
        plan.before.append(Write(queue.Op.CONFIGURE, [0]))
        plan.after = plan.after or [Write(queue.Op.CONFIGURE, [plan.entries])]
    return _load_by_append(queue.Op.OFFER_MANY, plan, fields)


def _load_log(plan: Plan, fields: Fields) -> Entry:
    if fields.has("consumer"):
        return Entry([Write(log.Op.SAVE, [fields.data("consumer"), fields.take("next", int), False])])
    index, value = fields.take("index", int, plan.next_index), fields.value()
    if index < plan.next_index:
        raise ValueError(f'"index" is {index}; expected at least {plan.next_index}')
    plan.next_index = index + 1
    return Entry([Write(log.Op.LOAD, [index, len(value)], value)])


def _take_limits(fields: Fields, unlimited: int | None) -> list[Any]:
    defaults = {"rate": 0, "per_ms": 1000, "burst": 1, "running": unlimited}
    return [fields.take(name, int, default) for name, default in defaults.items()]


def _load_outcome(fields: Fields) -> Entry:
    name = fields.take("outcome", str)
    if name not in OUTCOME_NAMES:
        raise ValueError(f'"outcome" is {name!r:.60}; expected one of {", ".join(OUTCOME_NAMES)}')
    args = [fields.take("id", int), OUTCOME_NAMES.index(name), fields.take("ttl_ms", int)]
    has_result = fields.has("value") or fields.has("value_cbor") or fields.has("value_unreadable")
    result = fields.value() if has_result else b""
    return Entry([Write(work_queue.Op.LOAD_OUTCOME, [*args, len(result)] if result else args, result)])


def _take_task_id(plan: Plan, fields: Fields) -> int:
    id: int = fields.take("id", int)
    block, bit = divmod(id, _ID_BLOCK)
    mask = plan.task_ids.get(block, 0)
    if mask >> bit & 1:
        raise ValueError(f"an earlier task has the id {id}: give each task its own")
    plan.task_ids[block] = mask | 1 << bit
    return id


def _load_work_queue(plan: Plan, fields: Fields) -> Entry:
    if fields.has("lane_limits"):
        lane = fields.data("lane_limits")
        return Entry([Write(work_queue.Op.LIMIT_LANE, [lane, *_take_limits(fields, -1)])], line=lane or b"*")
    if fields.has("outcome"):
        return _load_outcome(fields)
    args = [_take_task_id(plan, fields), fields.take("priority", int, 0), fields.take("attempts", int, 0)]
    if fields.take("dead", bool, False):
        args += [None, 0, fields.data("error")]
    else:
        args += [fields.take("delay_ms", int, 0), fields.take_ttl_ms(), b""]
    key = fields.key() if fields.has("key") else b""
    lane, sequence = (fields.data(name) if fields.has(name) else b"" for name in ("lane", "sequence"))
    keep_ms = fields.take("keep_ms", int, 0)
    if lane or sequence or keep_ms:
        write = Write(work_queue.Op.LOAD_WITH, [*args, key, lane, sequence, keep_ms], fields.value())
    else:
        write = Write(work_queue.Op.LOAD, [*args, key] if key else args, fields.value())
    return Entry([write], line=sequence or key)


def _take_lease(fields: Fields) -> tuple[int, int] | None:
    ttl_ms = fields.take_ttl_ms()
    return (fields.take("lease", int, 0), ttl_ms) if ttl_ms else None


def _load_kv(plan: Plan, fields: Fields) -> Entry:
    key, value = fields.key(), fields.value()
    return Entry(
        [Write(kv.Op.TRANSACT, [0, 1, _KV_PUT, key, b"", 0, len(value)], value)], key, _take_lease(fields)
    )


def _load_etcd(plan: Plan, fields: Fields) -> Entry:
    key = fields.data("key")
    if not 0 < len(key) <= wire.KEY_BYTES_MAX:
        raise ValueError(f"a key of {len(key)} bytes; expected 1 to {wire.KEY_BYTES_MAX}")
    return Entry(
        [Write(etcd.Op.TRANSACT, [], wire.encode_put(key, fields.data("value"), 0))], key, _take_lease(fields)
    )


def build_grant(plan: Plan, ttl_ms: int) -> Write:
    """Returns the command that creates a lease in a key space. The command's result ends with the lease's
    id."""
    if plan.type_name == "kv":
        return Write(kv.Op.GRANT, [ttl_ms])
    return Write(etcd.Op.GRANT, [0, (ttl_ms + 999) // 1000])


def with_lease(plan: Plan, put: Write, lease: int) -> Write:
    """Returns a copy of a key space's put command that attaches the key to ``lease``."""
    if plan.type_name == "kv":
        return put._replace(args=[*put.args[:-2], lease, len(put.body)])
    [step] = wire.decode_transaction(put.body).then
    return put._replace(body=wire.encode_put(step.key, step.value, lease))


def _load_machine(plan: Plan, fields: Fields) -> Entry:
    table = fields.take("table", str)
    if not table.isidentifier():
        raise ValueError(f"{table!r:.60} is not the name of a table")
    key = fields.key()
    load = Write(machines.Op.LOAD, [plan.config.decode(), plan.version, table, key], fields.value())
    return Entry([load], table.encode() + b"\0" + key)


def _reject_entry(plan: Plan, fields: Fields) -> Entry:
    raise ValueError(f"the type {plan.type_name} has no entries")


LOADERS: Final[dict[str, Callable[[Plan, Fields], Entry]]] = {
    "map": _load_map,
    "sorted_map": _load_map,
    "set": _load_set,
    "sorted_set": _load_set,
    "value": _load_value,
    "counter_map": _load_counter_map,
    "multimap": _load_multimap,
    "rate_limit": _load_rate_limit,
    "tree": _load_tree,
    "queue": _load_queue,
    "list": partial(_load_by_append, lists.Op.APPEND),
    "log": _load_log,
    "work_queue": _load_work_queue,
    "kv": _load_kv,
    "etcd": _load_etcd,
    "machine": _load_machine,
    **dict.fromkeys(
        ("counter", "id_generator", "latch", "semaphore", "barrier", *SESSION_TYPES), _reject_entry
    ),
}
"""Maps a type's name to the function that converts an entry's line into commands."""
