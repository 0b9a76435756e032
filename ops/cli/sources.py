"""Reads values and lines from a file (``@FILE``) or from standard input (``-``)."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Iterator
from typing import Final

from quorate.ops.cli.exits import UsageError, notice, one_line
from quorate.ops.cli.program import Verbatim
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.router.small_files import NotText, decode_text

READ_MAX: Final = 16 * VALUE_BYTES_MAX
"""The maximum number of bytes to read. It is larger than the limit on values, because a value's JSON can be
several times as long as its stored form."""
_STANDARD_INPUT: Final = ("-", "@-")


class Source:
    """Bytes that were read from a file or standard input. ``name`` identifies the source in messages."""

    def __init__(self, name: str, data: bytes) -> None:
        self.name: Final = name
        self.data: Final = data
        if not data:
            raise UsageError(f"{name} is empty; to store empty text, type ''")
        if len(data) > READ_MAX:
            raise UsageError(f"{name} is too large: a value can have at most {VALUE_BYTES_MAX:,} bytes")

    def text(self) -> str:
        """Decodes the bytes. Drops the final newline, so that the output of ``get`` can be stored again.
        Raises UsageError."""
        try:
            return decode_text(self.data).removesuffix("\n").removesuffix("\r")
        except NotText as error:
            raise UsageError(f"{self.name}, {error}, or add --value-as bytes to store its bytes") from None


def is_stdin(typed: str | None) -> bool:
    """Whether an argument means standard input."""
    return typed in _STANDARD_INPUT and not isinstance(typed, Verbatim)


def read_source(typed: str) -> Source | None:
    """Reads the file or standard input that the argument ``typed`` names. Returns None if the argument is a
    literal value. Every argument after ``--`` is a literal value. Raises UsageError."""
    if isinstance(typed, Verbatim) or typed == "@":
        return None
    if is_stdin(typed):
        return Source("standard input", _read_stdin("value"))
    if not typed.startswith("@"):
        return None
    try:
        return Source(typed[1:], _read(typed[1:]))
    except (OSError, ValueError) as error:  # ValueError means an invalid file name.
        hint = f"to store the text {typed}, add --text"
        raise UsageError(f"cannot read the value: {one_line(error)}; {hint}") from None


def read_lines(typed: str, what: str) -> tuple[str, Iterator[str]]:
    """Reads lines from standard input (``-``) or a file (``@FILE``). ``what`` names the content in messages,
    for example "steps". Returns the name of the source, and its lines. Raises UsageError."""
    is_file = typed not in _STANDARD_INPUT
    name = typed[1:] if is_file else "standard input"
    if not name:
        raise UsageError(f"@ names no file; write @FILE, or - to read the {what} from standard input")
    try:
        data = _read(name) if is_file else _read_stdin(what)
    except (OSError, ValueError) as error:  # ValueError means an invalid file name.
        raise UsageError(f"cannot read the {what}: {one_line(error)}") from None
    if len(data) > READ_MAX:
        raise UsageError(f"{name} is too large: the {what} can have at most {READ_MAX:,} bytes")
    try:
        lines = io.StringIO(decode_text(data), newline=None)
    except NotText as error:
        raise UsageError(f"{name}, {error}") from None
    return name, (line.removesuffix("\n") for line in lines)


def _read(name: str) -> bytes:
    with open(os.path.expanduser(name), "rb") as file:
        return file.read(READ_MAX + 1)


def _read_stdin(what: str) -> bytes:
    if sys.stdin is None:
        raise UsageError(f"cannot read the {what}: standard input is closed")
    if sys.stdin.isatty():
        notice(f"type the {what}, then Ctrl-D on a new line")
    return sys.stdin.buffer.read(READ_MAX + 1)
