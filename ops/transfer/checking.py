"""The first pass of an import. It converts the whole file to commands, and validates them as a leader would.

The commands go into a temporary file. So the input may be a pipe, and cannot change between the passes.
"""

from __future__ import annotations

import hashlib
import json
import marshal
import re
from collections.abc import Iterator
from typing import IO, Any, Final

from quorate.ops.cli.exits import Failure
from quorate.ops.cli.progress import Progress
from quorate.ops.transfer.lines import FORMAT, VERSION, Fields, Line
from quorate.ops.transfer.loaders import LOADERS, Entry, Plan, Write, parse_plan
from quorate.ops.transfer.marks import Mark, parse_mark
from quorate.primitives.errors import TooLarge
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments
from quorate.primitives.host.requests import command
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.primitives.wire.operations import Refused
from quorate.primitives.wire.records import U32, Type
from quorate.primitives.wire.together import format_name
from quorate.router.small_files import NotText, decode_lines

BATCH_ENTRIES: Final = 2000
_BATCH_BYTES: Final = 4 << 20
_LINE_MAX: Final = 64 << 20
_SEPARATORS_MAX: Final = 3 * VALUE_BYTES_MAX
"""The most commas and opening brackets in a line. Each stored byte of a value makes at most two of them."""
_MEMBERS: Final = re.compile(
    r""""members"\s*+:\s*+\[(?:\s*+\{\s*+"key\w*+"\s*+:\s*+(?:"(?:[^"\\]++|\\.)*+"|-?\d++)\s*+\}\s*+,?)*+\]"""
)
"""Matches the list of a map entry's members, which may be larger than any value."""
_NOT_AN_EXPORT_ERROR: Final = (
    f'not an export: expected {{"format": "{FORMAT}", ...}}, as `quorate export` writes it'
)
_PRETTY_JSON_ERROR: Final = (
    "the object continues on the next line, as in pretty-printed JSON; "
    "put each object on one line with `jq -c . FILE`"
)
_JSON_ARRAY_ERROR: Final = (
    "a JSON array; if it holds an export, put each object on one line with `jq -c '.[]' FILE`"
)


def _dict_without_duplicates(pairs: list[tuple[str, Any]]) -> Line:
    line = dict(pairs)
    if len(line) < len(pairs):
        raise ValueError("an object has two fields with the same name")
    return line


_decode: Final = json.JSONDecoder(object_pairs_hook=_dict_without_duplicates).decode


def _check_item_count(text: str) -> None:
    """Raises TooLarge if a line has more items than any value. Parsing such a line could take gigabytes."""
    if (
        len(text) > _SEPARATORS_MAX
        and sum(map(_MEMBERS.sub("", text, count=1).count, ",[{")) > _SEPARATORS_MAX
    ):
        raise TooLarge(
            f"a value in a line of {len(text)} characters is too large; at most {VALUE_BYTES_MAX} bytes are "
            "stored, so split it into several entries"
        )


class CheckedFile:
    """A validated export file, converted to commands. The commands are stored in ``spool``, which must be an
    empty temporary file."""

    def __init__(self, spool: IO[bytes]) -> None:
        self.plans: Final[dict[str, Plan]] = {}
        self.marks: Final[list[Mark]] = []
        self.digest: Final = hashlib.sha256()
        """A hash that identifies the file's content. It does not depend on the file's encoding or line
        endings."""
        self._spool: Final = spool
        self._offsets: Final[dict[str, int]] = {}
        self._line_number = 0
        """The number of the line that is being read."""

    def read(self, stream: IO[bytes], name: str) -> None:
        """Validates the export and stores its commands. Raises Failure with the number of the invalid
        line."""
        try:
            with Progress("lines checked", guesses=False) as progress:
                self._read(self._lines(stream, progress))
        except json.JSONDecodeError as error:
            reason = f"truncated, or not JSON ({error.msg.removesuffix(' at')} at column {error.colno})"
        except NotText as error:
            raise Failure(f"{name}, {error}; nothing was imported") from None
        except UnicodeError:  # A JSON escape can spell half of a surrogate pair.
            reason = "not valid UTF-8 or UTF-16"
        except RecursionError:
            reason = "nested too deeply"
        except Refused as error:
            reason = error.text
        except (ValueError, TypeError, TooLarge) as error:
            reason = str(error)
        else:
            return
        raise Failure(f"{name}, line {max(1, self._line_number)}: {reason}; nothing was imported")

    def batches(self, plan: Plan) -> Iterator[list[Entry]]:
        """The entries of a primitive, in batches of a bounded size."""
        self._spool.seek(self._offsets[plan.name])
        batch: list[Entry] = []
        size = 0
        for count in range(1, plan.entries + 1):
            data = self._spool.read(U32.unpack(self._spool.read(U32.size))[0])
            writes, *fields = marshal.loads(data)
            batch.append(Entry([Write(*write) for write in writes], *fields))
            size += len(data)
            if len(batch) == BATCH_ENTRIES or size >= _BATCH_BYTES or count == plan.entries:
                yield batch
                batch, size = [], 0

    def _lines(self, stream: IO[bytes], progress: Progress) -> Iterator[Fields]:
        lines = decode_lines(stream, _LINE_MAX)
        for line in lines:
            self._line_number += 1
            progress.advance()
            if len(line) > _LINE_MAX:
                raise ValueError(f"longer than {_LINE_MAX} characters")
            if text := line.strip():
                if not self.plans and not text.startswith("{"):
                    raise ValueError(_JSON_ARRAY_ERROR if text.startswith("[") else _NOT_AN_EXPORT_ERROR)
                _check_item_count(text)
                self.digest.update(text.encode())
                try:
                    decoded = _decode(text)
                except json.JSONDecodeError as error:
                    # A truncated line is followed by the end of the file or by another object. Anything else
                    # suggests pretty-printed JSON.
                    if error.pos == len(text) and not next(filter(str.strip, lines), "{").startswith("{"):
                        raise ValueError(_PRETTY_JSON_ERROR) from None
                    raise
                yield Fields(decoded)

    def _read(self, lines: Iterator[Fields]) -> None:
        header = next(lines, None)
        if header is None or header.take("format", None, None) != FORMAT:
            raise ValueError("the file is empty" if header is None else _NOT_AN_EXPORT_ERROR)
        if (version := header.take("version", int)) != VERSION:
            raise ValueError(
                f"the format has version {version}, not {VERSION}: use the release that wrote it"
            )
        plan: Plan | None = None
        for fields in lines:
            if fields.take("end", bool, False):
                self._check_counts(fields)
                if next(lines, None) is not None:
                    raise ValueError("more follows the end of the export: import one export at a time")
                return
            if fields.has("deleted"):
                plan = None
                self.marks.append(parse_mark(fields))
            elif plan is None or fields.has("primitive"):
                plan = self._add_plan(parse_plan(fields))
            else:
                self._add_entry(plan, LOADERS[plan.type_name](plan, fields))
            fields.finish()
        raise ValueError('no line with "end" follows: the file is truncated, or its export failed')

    def _add_plan(self, plan: Plan) -> Plan:
        if plan.name in self.plans:
            raise ValueError(f"{format_name(plan.name)} is in the file twice")
        args, body = create_arguments("", plan.name, plan.type, plan.partitions, plan.config)
        command(Type.CATALOG, CatalogOp.CREATE).measure(args, body)
        _check_writes(plan, plan.before + plan.after)
        self.plans[plan.name] = plan
        self._offsets[plan.name] = self._spool.tell()
        return plan

    def _add_entry(self, plan: Plan, entry: Entry) -> None:
        _check_writes(plan, entry.writes)
        data = marshal.dumps(([tuple(write) for write in entry.writes], *entry[1:]))
        self._spool.write(U32.pack(len(data)) + data)
        plan.entries += 1

    def _check_counts(self, fields: Fields) -> None:
        counts = {"primitives": len(self.plans), "entries": sum(plan.entries for plan in self.plans.values())}
        for field_name, count in counts.items():
            if (expected := fields.take(field_name, int, count)) != count:
                raise ValueError(
                    f"the export had {expected} {field_name}, and the file has {count}: if you edited it, "
                    f'remove "{field_name}" from this line'
                )
        fields.finish()


def _check_writes(plan: Plan, writes: list[Write]) -> None:
    """Raises ``Refused`` for an invalid command. Raises the plan's feature level to that of the commands."""
    for write in writes:
        operation = command(plan.type, write.op)
        operation.measure(write.args, write.body)
        plan.level = max(plan.level, operation.level_of(write.args))
