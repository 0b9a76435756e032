"""Writes an export file. The end marker is written last, and only if everything else has succeeded."""

from __future__ import annotations

import math
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import aclosing, nullcontext
from difflib import get_close_matches
from typing import Final, NamedTuple

from quorate.ops.cli.exits import CONDITION, NOT_FOUND, Failure, notice
from quorate.ops.cli.progress import Progress
from quorate.ops.transfer.importing import CHECKPOINT_NAME
from quorate.ops.transfer.lines import FORMAT, VERSION, Line, encode_line
from quorate.ops.transfer.marks import mark_lines
from quorate.ops.transfer.readers import READERS, Partition
from quorate.ops.transfer.sources import Primitive, Source
from quorate.primitives import registry
from quorate.primitives.errors import PermissionDenied, QuorateError
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.replicated.settings import split_values
from quorate.primitives.wire.together import format_name, split_name

_NAMESPACES_SHOWN: Final = 20


class Selection(NamedTuple):
    """The primitives to export."""

    namespace: str
    names: Sequence[str] = ()
    """Their full names. If there are none, all primitives whose names begin with ``prefix`` are selected."""
    prefix: str = ""
    without_timers: bool = False
    """Whether to export state machines even if they lose timers or holds."""


async def write_export(source: Source, selection: Selection) -> None:
    """Exports primitives to standard output, as it reads them."""
    output, export = sys.stdout, Export(source, selection)  # A progress bar redirects ``sys.stdout``.
    # At a terminal, a bar would overwrite the lines.
    await export.read(lambda line: output.write(f"{encode_line(line)}\n"), shows_progress=not output.isatty())
    output.flush()
    await export.report()


class Export:
    """One pass over the selected primitives."""

    def __init__(self, source: Source, selection: Selection) -> None:
        self._source: Final = source
        self._selection: Final = selection
        self._left_out: Final[Counter[str]] = Counter()
        self._warnings: Final[list[str]] = []
        self._primitives = self._entries = self._deleted = 0
        self._is_empty = False
        self._has_marks = False

    async def read(self, write: Callable[[Line], object], *, shows_progress: bool) -> None:
        """Calls ``write`` with each line. The high-water marks of the selected names follow the
        primitives."""
        source, (namespace, named, prefix, _) = self._source, self._selection
        for name in named:
            if await source.find(name) is None:
                raise Failure(
                    f"there is no primitive {format_name(name)} in {_describe_namespace(namespace)}",
                    NOT_FOUND,
                )
        names = named or await source.names(prefix)
        exported: dict[tuple[str, int], float] = {}
        write({"format": FORMAT, "version": VERSION, "namespace": namespace})
        progress = Progress("primitives exported", len(names), guesses=False)
        with progress if shows_progress else nullcontext():
            for name in names:
                if CHECKPOINT_NAME.search(name):
                    self._left_out["checkpoints of imports"] += 1
                elif (primitive := await source.find(name)) is not None and (
                    description := await self._read_primitive(primitive, write, progress)
                ):
                    # A pinned primitive has started from its name's mark. An unused partition has not.
                    covered = description.get("last", 0) if primitive.found.partitions else math.inf
                    exported[name, primitive.found.type] = covered
                progress.advance(f"{self._entries} entries")
        marks = await source.marks(prefix)
        selected = set(names)
        for line in mark_lines(
            [mark for mark in marks or () if not named or mark.name in selected], exported
        ):
            write(line)
            self._deleted += 1
        write({"end": True, "primitives": self._primitives, "entries": self._entries})
        self._has_marks, self._is_empty = marks is not None, not names and not self._deleted

    async def _read_primitive(
        self, primitive: Primitive, write: Callable[[Line], object], progress: Progress
    ) -> Line | None:
        """Writes a primitive's lines. Returns the first, or None if the primitive is left out."""
        description = await _describe(self._source, primitive)
        is_machine = description["type"] == "machine"
        partition = Partition(self._source, primitive.ref, self._left_out, self._warnings)
        lines = READERS[description["type"]](partition)
        async with aclosing(lines):
            try:
                description |= await anext(lines)
            except PermissionDenied:
                if self._selection.names or not is_machine:
                    raise
                self._left_out["state machines, which need the right admin"] += 1
                return None
            if is_machine:
                await self._check_timers(primitive)
            write(description)
            self._primitives += 1
            async for line in lines:
                write(line)
                self._entries += 1
                if self._entries % 1000 == 0:
                    progress.show_status(f"{self._entries} entries")
        return description

    async def _check_timers(self, machine: Primitive) -> None:
        if self._selection.without_timers:
            self._left_out["state machines whose timers and holds, if any, are omitted"] += 1
        elif kinds := await self._source.find_pending_calls(machine.ref):
            raise Failure(
                f"the state machine {format_name(machine.ref.name)} has {' and '.join(kinds)}, which an "
                "export cannot carry: use `quorate snapshot save`, export only other primitives, or accept "
                "their loss with --without-timers",
                CONDITION,
            )

    async def report(self) -> None:
        """Tells the user what :meth:`read` has exported, and what it has left out."""
        for warning in self._warnings:
            notice(warning)
        namespace = self._selection.namespace
        totals = f"primitives: {self._primitives}, entries: {self._entries}"
        if self._deleted:
            totals += f", deleted names: {self._deleted}"
        notice(f"exported {_describe_namespace(namespace)} ({totals})")
        counts = "".join(f"; {kind}: {count}" for kind, count in self._left_out.items())
        if not self._has_marks:
            counts += (
                "; the numbers of deleted primitives, which need `quorate cluster upgrade` or --snapshot"
            )
        notice(f"left out: revisions, history, and what sessions hold, such as locks and memberships{counts}")
        if self._is_empty:
            await _explain_emptiness(self._source, namespace)


def _describe_namespace(namespace: str) -> str:
    return f"the namespace {namespace!r}" if namespace else "the default namespace"


async def _explain_emptiness(source: Source, namespace: str) -> None:
    """Warns if the namespace does not exist, since a misspelt URL otherwise looks like a success."""
    warning_prefix = f"warning: the export is empty, because {_describe_namespace(namespace)}"
    try:
        existing = await source.namespaces()
    except (QuorateError, Failure) as error:  # The export is complete, so this must not fail it.
        notice(
            f"{warning_prefix} does not exist or has no matching primitive that you may read; "
            f"cannot list the namespaces: {error}"
        )
        return
    if namespace in existing:
        return
    # Similar names come first, so that a long list does not hide the one that was meant.
    ordered = list(dict.fromkeys(get_close_matches(namespace, existing) + existing))
    names_text = ", ".join(repr(name) if name else "the default one" for name in ordered[:_NAMESPACES_SHOWN])
    if len(ordered) > _NAMESPACES_SHOWN:
        names_text += f" and {len(ordered) - _NAMESPACES_SHOWN} more"
    advice = (
        f"choose one with the path of --url: {names_text}" if names_text else "no namespace has a primitive"
    )
    notice(f"{warning_prefix} does not exist; {advice}")


async def _describe(source: Source, primitive: Primitive) -> Line:
    catalog_entry, name = primitive.found, primitive.ref.name
    type_name = registry.names_by_number().get(catalog_entry.type, "")
    if type_name not in READERS:
        raise Failure(f"this release cannot export the type of {format_name(name)}: use that of the nodes")
    together, own_name = split_name(name)
    line: Line = {"primitive": own_name, "type": type_name}
    if together is not None:
        line["together"] = together
    type_info = OPERATIONS[catalog_entry.type]
    if type_info.partitioned:
        line["partitions"] = catalog_entry.partitions
    if catalog_entry.config:
        setting = (
            catalog_entry.config.decode() if type_info.has_class else int.from_bytes(catalog_entry.config)
        )
        line[registry.load_handle_class(type_name).SETTING] = setting
    if type_info.has_capacity and (later_settings := await source.settings(name)):
        line["configured"] = [int.from_bytes(value) for value in split_values(later_settings)]
    return line
