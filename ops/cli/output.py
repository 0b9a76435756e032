"""Prints results to standard output in the formats ``table``, ``json``, ``jsonl`` and ``simple``.

A command returns either a single record or a sequence of rows. Rows from a stream are printed as they come;
``table`` prints them in pages of :data:`PAGE_ROWS`.
"""

from __future__ import annotations

import re
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeVar

from quorate.ops.cli.exits import CONDITION, DONE, FAILED, USAGE, Failure, notice, one_line
from quorate.ops.cli.tables import TextTable, find_numeric_columns, printable, terminal_width
from quorate.ops.cli.values import show, to_json
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.unreadable import Unreadable
from quorate.router.small_files import check_file_writable

if TYPE_CHECKING:
    from rich.table import Table

Format = Literal["table", "json", "jsonl", "simple"]
T = TypeVar("T")
Row = Mapping[str, Any]

PAGE_ROWS: Final = 1000
"""The number of rows in one page of a table."""
_NEEDS_QUOTING: Final = re.compile(r'^"|[\x00-\x1f\x7f-\x9f\u2028\u2029]')
"""Matches the texts that the ``simple`` format must quote. These are texts that contain a control character,
such as a tab or newline, or that begin with a quotation mark."""


def format_cell(value: Any) -> str:
    """Formats a value for a table cell: yes or no, a dash for None, lists with commas."""
    if value is None:
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return ", ".join(map(format_cell, value)) if isinstance(value, list) else show(value)


class Column(NamedTuple):
    """A column of a table with its own format or title."""

    name: str
    show: Callable[[Any], str] = format_cell
    title: str | None = None


Columns = Sequence[str | Column]


@dataclass(frozen=True, slots=True)
class Answer:
    """A result that is one record. The ``table`` and ``simple`` formats print the record's fields if
    ``parts`` is true. Otherwise they print the line ``plain``, or nothing if ``plain`` is None. If ``plain``
    has several columns, the ``simple`` format needs a quoted version of it; see :func:`answer_in_columns`."""

    record: Row
    plain: str | None = None
    code: int = DONE
    parts: bool = False
    simple: str | None = None


@dataclass(frozen=True, slots=True)
class Rows:
    """A result with many rows. The ``table`` and ``simple`` formats print only the given ``columns``."""

    columns: Columns
    rows: AsyncIterator[Row] | Sequence[Row]
    code: int = DONE


Result = Answer | Rows


def answer_with(**record: Any) -> Answer:
    """Returns an answer that has the keyword arguments as its fields. The ``table`` and ``simple`` formats
    print only the value of the last field."""
    return Answer(record, show([*record.values()][-1]))


def answer_in_columns(record: Row, columns: Sequence[str], rows: Sequence[Row], code: int = DONE) -> Answer:
    """Returns an answer that is printed as ``record`` in the JSON formats. The ``table`` and ``simple``
    formats print ``rows`` instead, with tabs between the columns."""
    plain = "\n".join(["\t".join(_cells(columns, row)) for row in rows])
    return Answer(record, plain or None, code, simple=format_simple_rows(columns, rows) or None)


def met(record: Row, done: bool, *, as_: str = "done", otherwise: int = CONDITION) -> Answer:
    """Returns the answer of a conditional command. The exit code is ``DONE`` if ``done`` is true, and
    ``otherwise`` if not. ``done`` is also added to the record, in the field named by ``as_``."""
    return Answer({**record, as_: done}, code=DONE if done else otherwise)


async def first(rows: AsyncIterator[T], limit: int | None) -> AsyncIterator[T]:
    """Yields the first ``limit`` rows, or all rows if ``limit`` is None."""
    count = 0
    try:
        async for row in rows:
            yield row
            count += 1
            if count == limit:
                return
    finally:
        if isinstance(rows, AsyncGenerator):
            await rows.aclose()


async def write_result(format: Format, result: Result) -> int:
    """Prints a result. Returns the exit code."""
    if isinstance(result, Answer):
        write_one(format, result)
    elif isinstance(result.rows, Sequence):
        write_rows(format, result.columns, result.rows)
    elif not await write_stream(format, result.columns, result.rows):
        return FAILED
    return result.code


def write_one(format: Format, answer: Answer) -> None:
    """Prints a result that is one record."""
    if answer.parts:
        write_record(format, answer.record)
    elif format == "simple" and answer.simple is not None:
        write_line(answer.simple)
    else:
        write_answer(format, answer.record, answer.plain)


def check_writable(file: Path, what: str = "the page") -> None:
    """Raises Failure if ``file`` cannot be written. Call this before starting long work. An existing file is
    not changed."""
    try:
        check_file_writable(file)
    except OSError as error:
        raise Failure(f"{what} cannot be written: {one_line(error)}", USAGE) from None


def write_line(text: str) -> None:
    """Prints a line of data."""
    sys.stdout.write(text + "\n")


def write_answer(format: Format, answer: Row, plain: str | None = None) -> None:
    """Prints one answer. The JSON formats print the whole answer. The other formats print the line ``plain``,
    if it is given."""
    if format == "json":
        write_line(to_json(answer, indent=2))
    elif format == "jsonl":
        write_line(to_json(answer))
    elif plain is not None:
        write_line(plain)


def write_record(format: Format, record: Row) -> None:
    """Prints the fields of a record: as a table of two columns, or as lines ``name<TAB>value``."""
    if format in ("json", "jsonl"):
        write_answer(format, record)
    elif format == "simple":
        for name, value in record.items():
            write_line(f"{name}\t{quote_cell(show(value))}")
    else:
        table = TextTable(["", ""], sys.stdout.write, header=False, room=terminal_width())
        table.add([name, format_cell(value)] for name, value in record.items())


def write_rows(format: Format, columns: Columns, rows: Sequence[Row]) -> None:
    """Prints rows. The ``table`` and ``simple`` formats show only the given ``columns``."""
    if format == "json":
        write_line(to_json(list(rows), indent=2))
    elif format == "jsonl":
        for row in rows:
            write_line(to_json(row))
    elif format == "simple":
        for row in rows:
            write_line("\t".join(_format_simple_cell(column, row) for column in columns))
    else:
        table = TextTable(_titles(columns), sys.stdout.write, room=terminal_width())
        table.add(_cells(columns, row) for row in rows)


@dataclass(frozen=True, slots=True)
class Live:
    """Describes how to format rows that arrive one by one. The ``table`` format prints ``line(row)``. The
    ``simple`` format prints ``simple(row)`` if that function is given, and the row's ``columns``
    otherwise."""

    line: Callable[[Row], str]
    columns: Columns = ()
    simple: Callable[[Row], str] | None = None


class LiveWriter:
    """Prints each row as soon as it arrives. Use it as a context manager, so that it can write the closing
    bracket of JSON output."""

    def __init__(self, format: Format, live: Live) -> None:
        self._format: Final = format
        self._live: Final = live
        self._count = 0

    async def write(self, row: Row) -> None:
        if not _check_decoded(row):
            return
        if self._format == "table":
            write_line(self._live.line(row))
        elif self._format == "simple" and self._live.simple is not None:
            write_line(self._live.simple(row))
        elif self._format == "json":
            sys.stdout.write((",\n  " if self._count else "[\n  ") + to_json(row))
        else:
            write_rows(self._format, self._live.columns, [row])
        sys.stdout.flush()
        self._count += 1

    def __enter__(self) -> LiveWriter:
        return self

    def __exit__(self, *raised: object) -> None:
        if self._format == "json":
            write_line("\n]" if self._count else "[]")


async def write_stream(format: Format, columns: Columns, rows: AsyncIterator[Row]) -> bool:
    """Prints rows as they come. Returns False if a row could not be decoded, and reports that row on standard
    error."""
    is_complete = True
    has_rows = False
    page: list[Row] = []
    max_width = terminal_width()
    table = TextTable(_titles(columns), sys.stdout.write, room=max_width) if format == "table" else None
    async for row in rows:
        if not _check_decoded(row):
            is_complete = False
        elif table is not None:
            page.append(row)
            if len(page) == PAGE_ROWS:
                table.add(_cells(columns, one) for one in page)
                page.clear()
        elif format == "json":
            sys.stdout.write((",\n  " if has_rows else "[\n  ") + to_json(row))
            has_rows = True
        else:
            write_rows(format, columns, [row])
    if table is not None:
        table.add(_cells(columns, one) for one in page)
    elif format == "json":
        write_line("\n]" if has_rows else "[]")
    return is_complete


def _check_decoded(row: Row) -> bool:
    """Returns whether all values of ``row`` could be decoded. Reports the first undecodable value on standard
    error."""
    for name, value in row.items():
        if isinstance(value, Unreadable):
            key = row.get("key")
            where = "" if name == "key" or key is None else f"{printable(show(key))}: "
            stored = f" (its bytes: {value.data.hex()})" if name == "key" else ""
            notice(f"{where}{printable(str(value))}{stored}")
            return False
    return True


def quote_cell(text: str) -> str:
    """Quotes ``text`` for a column of the ``simple`` format. It becomes a JSON string if it contains a
    control character such as a tab or newline, or begins with a quotation mark. So a program that reads the
    output must JSON-decode exactly those columns that begin with a quotation mark."""
    return to_json(text) if _NEEDS_QUOTING.search(text) else text


def _format_simple_cell(column: str | Column, row: Row) -> str:
    value = row.get(column if isinstance(column, str) else column.name)
    if isinstance(column, Column) and isinstance(value, list):
        value = ",".join(map(show, value))
    return quote_cell(value) if isinstance(value, str) else to_json(value)


def _titles(columns: Columns) -> list[str]:
    return [column if isinstance(column, str) else column.title or column.name for column in columns]


def _cells(columns: Columns, row: Row) -> list[str]:
    return [
        show(row.get(column, "")) if isinstance(column, str) else column.show(row.get(column.name))
        for column in columns
    ]


def format_simple_rows(columns: Columns, rows: Sequence[Row]) -> str:
    return "\n".join("\t".join(_format_simple_cell(column, row) for column in columns) for row in rows)


def make_table(columns: Columns, rows: Sequence[Row]) -> Table:
    """Builds a table for the ``rich`` library."""
    from rich import box
    from rich.table import Table
    from rich.text import Text

    cells = [_cells(columns, row) for row in rows]
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False, show_edge=False)
    for title, is_numeric in zip(_titles(columns), find_numeric_columns(len(columns), cells), strict=True):
        table.add_column(title, overflow="fold", justify="right" if is_numeric else "left")
    for row in cells:
        table.add_row(*(Text(printable(cell)) for cell in row))
    return table


def print_position(position: Position | None) -> None:
    """Prints a position to standard error. The user can pass it to ``watch --position`` or ``--read
    causal:``."""
    if position is not None:
        sys.stderr.write(f"position: {position}\n")
