"""Carries the numbers of deleted primitives through an export and an import, so that they do not repeat.

A deleted primitive leaves a high-water mark under its name and type; see ``host/partitions/numbering.py``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from itertools import batched
from typing import Final, NamedTuple

from quorate.ops.transfer.lines import Fields, Line
from quorate.ops.transfer.sources import LiveSource
from quorate.primitives import registry
from quorate.primitives.errors import Deleted
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.handles.many import PARTITIONS_AT_ONCE
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.partitions.numbering import NameMark
from quorate.primitives.host.requests import command
from quorate.primitives.replicated.sorted_entries import NUMBER_MAX
from quorate.primitives.replicated.transfer import ADVANCE_OP
from quorate.primitives.types.log import machine as log
from quorate.primitives.wire.records import Type
from quorate.primitives.wire.together import make_full_name, split_name

_IN_FLIGHT: Final = 128
_SEQUENTIAL_NAMES: Final = ("sorted_map", "sorted_set", "tree")


class Mark(NamedTuple):
    """The high-water mark of a deleted primitive in an export."""

    name: str
    type_name: str
    type: int
    number: int


def mark_lines(marks: Iterable[NameMark], exported: Mapping[tuple[str, int], float]) -> Iterator[Line]:
    """Yields the lines for the marks, ordered by name. ``exported`` maps the name and type of each exported
    primitive to the highest mark that the primitive's own lines make unnecessary."""
    type_names = registry.names_by_number()
    highest = {(mark.name, mark.type): mark.mark for mark in sorted(marks, key=lambda mark: mark.mark)}
    for (name, type_), number in sorted(highest.items()):
        if number > exported.get((name, type_), 0):
            together, own_name = split_name(name)
            line: Line = {"deleted": own_name, "type": type_names[type_], "mark": number}
            yield line if together is None else line | {"together": together}


@cache
def _types_with_marks() -> dict[str, int]:
    return {machine.NAME: number for number, machine in registry.machines().items() if machine.NUMBERS_LEVEL}


def parse_mark(fields: Fields) -> Mark:
    """Converts a line that :func:`mark_lines` yielded, and validates it as a leader would."""
    types, type_name = _types_with_marks(), fields.take("type", str)
    if type_name not in types:
        raise ValueError(
            f"the type {type_name!r:.60} has no mark; expected one of {', '.join(sorted(types))}"
        )
    name = make_full_name(fields.take("together", str, None), fields.take("deleted", str))
    mark = Mark(name, type_name, types[type_name], fields.take("mark", int))
    command(Type.CATALOG, CatalogOp.RAISE_MARK).measure(["", name, mark.type, mark.number], b"")
    return mark


async def raise_marks(cluster: LiveSource, marks: list[Mark]) -> None:
    """Makes the numbers of each name continue from its mark. It lowers no number, creates no primitive and
    removes no entry, so it can be repeated."""
    remaining = list(marks)

    async def raise_remaining() -> None:
        while remaining:
            await _raise_mark(cluster, remaining.pop())

    if marks:
        await run_concurrently([raise_remaining] * min(_IN_FLIGHT, len(marks)))


async def _raise_mark(cluster: LiveSource, mark: Mark) -> None:
    # The catalog comes first, so that a primitive that is created after the lookup starts from the mark.
    await cluster.raise_mark(mark.name, mark.type, mark.number)
    primitive = await cluster.find(mark.name)
    if primitive is None or primitive.found.type != mark.type:
        return
    op = log.Op.SKIP if mark.type_name == "log" else ADVANCE_OP
    number = min(mark.number, NUMBER_MAX) if mark.type_name in _SEQUENTIAL_NAMES else mark.number
    advance = partial(cluster.client.command, primitive.ref, op, [number], b"")
    with suppress(Deleted):  # The next primitive of that name starts from the mark.
        for batch in batched(range(primitive.found.partitions or 1), PARTITIONS_AT_ONCE, strict=False):
            await run_concurrently([partial(cluster.call, partial(advance, partition=one)) for one in batch])
