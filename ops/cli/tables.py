"""Prints plain-text tables page by page, so that a long listing starts at once and needs little memory."""

from __future__ import annotations

import re
import shutil
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Final
from unicodedata import combining, east_asian_width

_NUMBER: Final = re.compile(r"-?[0-9.]+( ?[A-Za-z%/]{1,5})?|-")
"""Matches the cells that are right-aligned: numbers, with or without a unit, and the dash that stands for
None."""
_COLUMN_WIDTH_MIN: Final = 8
"""Minimum width of a column in a terminal."""


def width_of(text: str) -> int:
    """The width of ``text`` in a terminal."""
    if text.isascii():
        return len(text)
    return sum(0 if combining(one) else 2 if east_asian_width(one) in "WF" else 1 for one in text)


def printable(text: str) -> str:
    """Returns ``text`` with its control characters escaped, because they could move a terminal's cursor."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else repr(character)[1:-1] for character in text)


def terminal_width() -> int | None:
    """The width of the terminal, or None if standard output is not a terminal."""
    return shutil.get_terminal_size().columns if sys.stdout.isatty() else None


def find_numeric_columns(columns: int, rows: Sequence[Sequence[str]]) -> list[bool]:
    """For each column, whether it has only numbers."""
    return [bool(rows) and all(_NUMBER.fullmatch(row[column]) for row in rows) for column in range(columns)]


class TextTable:
    """A table that is printed page by page. The first page determines the width of each column, and which
    columns are numeric. Later pages can only widen the columns. If ``room`` is given, cells are wrapped so
    that the table fits that width."""

    def __init__(
        self,
        titles: Sequence[str],
        write: Callable[[str], object],
        *,
        header: bool = True,
        room: int | None = None,
    ) -> None:
        self._titles: Final = titles
        self._write: Final = write
        self._header: Final = header
        self._gap: Final = "   " if header else "  "
        self._max_width: Final = room
        self._widths = [width_of(title) if header else 0 for title in titles]
        self._is_numeric: list[bool] | None = None

    def add(self, rows: Iterable[Sequence[str]]) -> None:
        """Prints a page."""
        page = [[printable(cell) for cell in row] for row in rows]
        for row in page:
            for column, cell in enumerate(row):
                if len(cell) > self._widths[column] or not cell.isascii():
                    self._widths[column] = max(self._widths[column], width_of(cell))
        if self._max_width is not None:
            self._fit(self._max_width)
        if self._is_numeric is None:
            self._is_numeric = find_numeric_columns(len(self._titles), page)
            if self._header:
                self._write_row(self._titles)
                self._write("─" * (sum(self._widths) + len(self._gap) * (len(self._widths) - 1)) + "\n")
        for row in page:
            self._write_row(row)

    def _fit(self, room: int) -> None:
        """Narrows the widest columns until the table fits."""
        room -= len(self._gap) * (len(self._widths) - 1)
        while (excess := sum(self._widths) - room) > 0:
            widest = max(self._widths)
            if widest <= _COLUMN_WIDTH_MIN:
                return
            second = max((width for width in self._widths if width < widest), default=0)
            column = self._widths.index(widest)
            self._widths[column] = max(widest - excess, min(second, widest - 1), _COLUMN_WIDTH_MIN)

    def _write_row(self, cells: Sequence[str]) -> None:
        assert self._is_numeric is not None
        pairs = list(zip(cells, self._widths, strict=True))
        if self._max_width is None or all(width_of(cell) <= width for cell, width in pairs):
            padded = []
            for (cell, width), is_numeric in zip(pairs, self._is_numeric, strict=True):
                space = " " * (width - width_of(cell))
                padded.append(space + cell if is_numeric else cell + space)
            self._write(self._gap.join(padded).rstrip() + "\n")
            return
        folded = [_fold(cell, width) for cell, width in pairs]
        for line_index in range(max(map(len, folded))):
            self._write_row([parts[line_index] if line_index < len(parts) else "" for parts in folded])


def _fold(text: str, width: int) -> list[str]:
    """Splits ``text`` into pieces of at most ``width`` terminal columns."""
    pieces = [""]
    used_width = 0
    for character in text:
        char_width = width_of(character)
        if used_width + char_width > width:
            pieces.append("")
            used_width = 0
        pieces[-1] += character
        used_width += char_width
    return pieces
