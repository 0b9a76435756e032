"""Writes an export file. The end marker is written last, and only if everything else has succeeded."""

from __future__ import annotations

import math
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import nullcontext
from difflib import get_close_matches
from typing import Final

from quorate.ops.cli.exits import NOT_FOUND, Failure, notice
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


async def write_export(source: Source, namespace: str, names: Sequence[str], prefix: str) -> None:
    """Exports primitives to standard output. If ``names`` is empty, exports all primitives whose names begin
    with ``prefix``. The high-water marks of the same names follow the primitives."""
    namespace_text = _describe_namespace(namespace)
    for name in names:
        if await source.find(name) is None:
            raise Failure(f"there is no primitive {format_name(name)} in {namespace_text}", NOT_FOUND)
    are_named = bool(names)
    names = names or await source.names(prefix)
    output = sys.stdout  # A progress bar redirects it to standard error.

    def write(line: Line) -> None:
        output.write(f"{encode_line(line)}\n")

    left_out: Counter[str] = Counter()
    exported: dict[tuple[str, int], float] = {}
    primitives = entries = deleted = 0
    write({"format": FORMAT, "version": VERSION, "namespace": namespace})
    progress = Progress("primitives exported", len(names), guesses=False)
    with nullcontext() if output.isatty() else progress:  # At a terminal, a bar would overwrite the lines.
        for name in names:
            if CHECKPOINT_NAME.search(name):
                left_out["checkpoints of imports"] += 1
            elif (primitive := await source.find(name)) is not None:
                description = await _describe(source, primitive)
                lines = READERS[description["type"]](Partition(source, primitive.ref, left_out))
                try:
                    description |= await anext(lines)
                except PermissionDenied:
                    if are_named or description["type"] != "machine":
                        raise
                    left_out["state machines, which need the right admin"] += 1
                    progress.advance()
                    continue
                write(description)
                # A pinned primitive has started from its name's mark. An unused partition has not.
                covered = description.get("last", 0) if primitive.found.partitions else math.inf
                exported[name, primitive.found.type] = covered
                primitives += 1
                async for line in lines:
                    write(line)
                    entries += 1
                    if entries % 1000 == 0:
                        progress.show_status(f"{entries} entries")
            progress.advance(f"{entries} entries")
    marks = await source.marks(prefix)
    selected = set(names)
    for line in mark_lines(
        [mark for mark in marks or () if not are_named or mark.name in selected], exported
    ):
        write(line)
        deleted += 1
    write({"end": True, "primitives": primitives, "entries": entries})
    output.flush()
    deleted_text = f", deleted names: {deleted}" if deleted else ""
    notice(f"exported {namespace_text} (primitives: {primitives}, entries: {entries}{deleted_text})")
    counts = "".join(f"; {kind}: {count}" for kind, count in left_out.items())
    if marks is None:
        counts += "; the numbers of deleted primitives, which need `quorate cluster upgrade` or --snapshot"
    notice(f"left out: revisions, history, and what sessions hold, such as locks and memberships{counts}")
    if not names and not deleted:
        await _explain_emptiness(source, namespace)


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
