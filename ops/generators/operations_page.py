"""Writes ``docs/reference/operations.generated.md`` from the ``OPERATIONS`` of the state machines, and from
the types of the answers to admin requests."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from quorate.ops.generators.model import REFERENCE
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.primitives.wire.operations import Argument, Flags, Operation, Operations
from quorate.router.wire import answers

HEAD: Final = """\
# Operations

<!-- Written by `make generated` from the OPERATIONS of each type in primitives/. Do not edit. -->

This page lists the commands and queries of each type, for authors of clients. Read the
[client protocol](protocol.md) first: it explains records and the [data formats](protocol.md#data-formats).

- A heading has the type's number and name. A row of its table begins with the operation's number and name.
- `key` and `element` are encoded keys, as byte strings. `ttl` is a time to live in ms, or 0 for none.
- Values are in the body. If there are several, the arguments give their lengths in the same order.
- *Answer* is the result of OK, and says when the code is CONDITION. Any operation may also fail.
- *Level* is the [feature level](../run/upgrade.md) below which a command is answered UPGRADE_NEEDED.
- Unless its section says otherwise, a type cannot be partitioned, takes no configuration and has no
  [events](protocol.md#events).
"""
ADMIN: Final = """\
## Admin operations

An [ADMIN frame](protocol.md#status-and-administration) names one of these operations, followed by its
arguments. Session ids are byte strings in arguments, and hexadecimal text in values.

| operation | arguments | value |
|---|---|---|
| `replicas` | | a list of *group reports*, one for each replica on this node |
| `group` | group | a *group report* |
| `group-transfer` | group, node id | true if the transfer has begun, false if that node leads already |
| `sessions` | group, session number | a *session page* of up to 50 registrations with higher numbers |
| `session` | group, session id | a list of the session's *registrations* in the group |
| `session-end` | group, session id | true if the session exists |
| `contended` | group | a list of up to 100 *partitions* for which sessions wait |
| `held` | group, session id | the same for those in which the session holds or waits |
| `claims` | group, slot, slot of the id, revision, partition | a list of the partition's *claims* |
| `name` | group, slot of the id, revision | `[namespace, name]`, or `[]` if another group has the name |
| `namespaces` | group, start | a map with `namespaces` and `following` |
| `observe` | node id, boot, entry | an *observation* of that node |
| `clients` | node id, session id, … | by session id, each *client* that is connected to that node |
| `busiest` | node id | a map with the busiest `primitives`, `keys` and `sessions` |
| `backup` | group, transfer, piece | a piece of the group's state, as bytes |

- `group-transfer` is answered UNAVAILABLE if that node's replica lacks more than 256 entries.
- `session-end` stops the renewal of the session's lease, so the session ends after its timeout.
- `namespaces` counts one page of the group's names by namespace, so a namespace can be on several pages.
  Start with empty bytes, and continue with `following` until that is null.
- `observe` returns the journal after `entry` if `boot` is the node's current one. Send an empty text first.
- `busiest` estimates `calls_s` for each item from samples of the last 10 to 20 s.
- For `backup`, choose a number for the transfer and fetch the pieces in order, from 0. An empty piece means
  that you must start again under another number.

The values in italics are maps with these keys:
"""
ADMIN_VALUE_TYPES: Final = (
    (
        "group report",
        answers.GroupReport,
        "`first` and `last` are log indexes. Each of the `replicas` has `replica`, `node` and `match`."
        " `primitives` is counted up to 1,000, and then `more_primitives` is true. Only NOPaxos has a"
        " `sequencer`, which is a node id.",
    ),
    ("session page", answers.SessionPage, "`behind` is the number to continue after, or null."),
    (
        "registration",
        answers.Registration,
        "`holdings` counts what it holds or waits for, and `waiting` only the latter.",
    ),
    (
        "partition",
        answers.ClaimedPartition,
        "`id` is the primitive's id. `name` is its namespace and name, or null if another group has them."
        " There are up to 100 `claims`: first the holders, then the waiters in order.",
    ),
    (
        "claim",
        answers.Claim,
        "`what` is a text such as `2 permits`, and `key` is that of a map's lock. A later claim of the same"
        " session has another `number`.",
    ),
    ("observation", answers.NodeObservation, "`waiting` counts the waiting calls by group."),
    ("client", answers.SessionClient, ""),
)
"""The map types that admin operations return, each as (name, type, notes)."""
POWERS: Final = {str(2**63 - 1): "2⁶³ - 1", str(2**63): "2⁶³", str(2**42): "2⁴²", str(2**32): "2³²"}


def format_arguments(operation: Operation) -> str:
    """Formats the argument lists that an operation accepts."""
    names = [argument.name for argument in operation.arguments]
    if not operation.each:
        return " or ".join(f"`[{', '.join(names[:count])}]`" for count in operation.counts)
    repeated_names = ", ".join(argument.name for argument in operation.each)
    names.append(f"({repeated_names})…" if len(operation.each) > 1 else f"{repeated_names}…")
    return f"`[{', '.join(names)}]`, {operation.least} to {operation.most:,} times"


def format_levels(operation: Operation, type_level: int) -> str:
    """Formats the feature level that an operation needs. If some of its arguments or flags need a higher
    level, adds that level and their names."""
    level = max(operation.level, type_level)
    if operation.later_level <= level:
        return str(level)
    newer_parts = []
    for count, argument in enumerate(operation.arguments, 1):
        if operation.level_of([0] * count) > level:
            newer_parts.append(f"`{argument.name}`")
        elif isinstance(argument, Flags):
            newer_parts += [f"flag {flag}" for flag in argument.flags if flag & argument.later]
    if not newer_parts or operation.level_of([]) > level:
        return str(operation.later_level)
    return f"{level}; {operation.later_level} with {' or '.join(newer_parts)}"


def format_range(argument: Argument) -> str:
    """Describes the values that an argument may have, with large numbers written as powers of two."""
    return re.sub(r"\d+", lambda number: POWERS.get(number[0], number[0]), argument.expected)


def table_row(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |"


def type_section(type_operations: Operations) -> Iterator[str]:
    """Yields the lines about one type: its notes, its operations, and the ranges of their arguments."""
    if type_operations.partitioned:
        yield "This type may be partitioned.\n"
    if type_operations.doc:
        yield inspect.cleandoc(type_operations.doc) + "\n"
    yield "| operation | arguments | meaning and body | answer | level |\n|---|---|---|---|---|"
    operations_by_range: dict[tuple[str, str], list[str]] = {}
    for kind, operations in (("command", type_operations.commands), ("query", type_operations.queries)):
        for op, operation in sorted(operations.items()):
            title = f"{kind} {op} {operation.name}{' (deferred)' if operation.deferred else ''}"
            level = format_levels(operation, type_operations.level)
            yield table_row(title, format_arguments(operation), operation.doc, operation.answer, level)
            ranges = [(f"`{one.name}`", format_range(one)) for one in (*operation.arguments, *operation.each)]
            if operation.body_bytes_max != VALUE_BYTES_MAX:
                ranges.append(("the body", f"up to {operation.body_bytes_max:,} bytes"))
            for argument_range in ranges:
                operations_by_range.setdefault(argument_range, []).append(operation.name)
    if operations_by_range:
        yield "\n| argument | permitted | in |\n|---|---|---|"
        for argument_range, names in sorted(operations_by_range.items()):
            yield table_row(*argument_range, ", ".join(dict.fromkeys(names)))


def admin_values() -> Iterator[str]:
    """Yields a list item for each entry of ``ADMIN_VALUE_TYPES``, with the keys of its type."""
    for name, kind, notes in ADMIN_VALUE_TYPES:
        keys = ", ".join(f"`{key}`" for key in kind.__annotations__)
        yield textwrap.fill(f"- *{name}*: {keys}. {notes}", 120, subsequent_indent="  ")


def files() -> dict[Path, str]:
    lines = [HEAD]
    for number, type_operations in sorted(OPERATIONS.items()):
        lines += [f"## {number} {NAMES[number]}\n", *type_section(type_operations), ""]
    lines += [ADMIN, *admin_values(), ""]
    return {REFERENCE / "operations.generated.md": "\n".join(lines)}
