"""The types of arguments and options, with their parsers.

A command that declares ``key: KeyArgument`` and ``value: ValueArgument`` gets the parsed key and value, and
automatically gains the options that control how they are parsed (``--key-as``, ``--text``).
"""

from __future__ import annotations

from enum import Enum
from pathlib import Path
from typing import Annotated, Any, Final, Literal

from cyclopts import Group

from quorate.ops.cli.output import Format
from quorate.ops.cli.program import Offers, Parameter, at_most_one, read_by
from quorate.ops.cli.values import parse_read, parse_seconds, parse_whole, show_seconds
from quorate.primitives.handles.handle import ReadLevel
from quorate.primitives.wire.codec import Key

GLOBAL: Final = Group("Global options", sort_key=90)


class Meaning(Enum):
    """How to parse an argument after all options are known."""

    KEY = "key"
    VALUE = "value"
    ELEMENT = "element"
    """A key that, like a value, can come from a file or from standard input."""


class Absent(Enum):
    """The type of :data:`ABSENT`."""

    ABSENT = "absent"


ABSENT: Final = Absent.ABSENT
"""The default of an optional value argument. None cannot be the default, because None is a valid value."""


def _parse_positive(text: str) -> int:
    number = parse_whole(text)
    if number < 1:
        raise ValueError(f"{text}: expected a number above 0")
    return number


def _parse_seconds_or_zero(text: str) -> float:
    return 0.0 if text in ("0", "0s") else parse_seconds(text)


def _parse_words(text: str) -> tuple[str, ...]:
    words = tuple(part.strip() for part in text.split(","))
    if not all(words):
        raise ValueError(f"{text!r}: expected names separated by commas")
    return words


def _parse_numbers(text: str) -> tuple[int, ...]:
    return tuple(parse_whole(part) for part in text.split(","))


def _parse_counts(text: str) -> tuple[int, ...]:
    return tuple(_parse_positive(part) for part in text.split(","))


def _parse_whole_or_auto(text: str) -> int | str:
    try:
        return text if text == "auto" else parse_whole(text)
    except ValueError as error:
        raise ValueError(f"{error}; expected a number, or auto") from None


def _parse_counts_or_auto(text: str) -> tuple[int | str, ...]:
    return tuple(part if part == "auto" else _parse_positive(part) for part in text.split(","))


def _parse_ranges(text: str) -> tuple[tuple[int, int], ...]:
    ranges = []
    for part in text.split(","):
        first, _, last = part.strip().partition("-")
        ranges.append((parse_whole(first), parse_whole(last or first)))
    return tuple(ranges)


def _parse_rate(text: str) -> float:
    try:
        rate = float(text)
    except ValueError:
        rate = 0.0
    if not 0 < rate < float("inf"):
        raise ValueError(f"{text}: expected a number of calls per second above 0")
    return rate


def _parse_revision(text: str) -> int:
    number = parse_whole(text)
    if number < 0:
        raise ValueError(f"{text}: a revision cannot be negative")
    return number


def _parse_non_empty(text: str) -> str:
    if not text:
        raise ValueError("an empty value would mean everything; leave it out for that")
    return text


def _parse_cluster(text: str) -> str:
    if not text:
        raise ValueError("an empty value names no cluster; name one, or leave the option out for the default")
    return text


def _parse_target(text: str) -> Path:
    if not text:
        raise ValueError("an empty name is no file or directory; name one, as . for the current directory")
    return Path(text)


def _parse_destination(text: str) -> Path:
    if text.endswith("/") and not Path(text).is_dir():  # Path drops the slash, and a file would be written.
        raise ValueError(f"there is no directory {text}; create it, or name a file")
    return _parse_target(text)


def _parse_file(text: str) -> Path:
    if not text:
        raise ValueError("an empty name is no file; name one, or leave the option out for the default")
    return Path(text)


NON_EMPTY: Final = read_by(_parse_non_empty)
"""Rejects an empty value. Use it for arguments that restrict a command's scope. Otherwise an unset shell
variable would make the command apply to everything."""

CONDITIONS: Final = Group("Conditions", help="at most one", validator=at_most_one, sort_key=50)

Condition = Parameter(group=CONDITIONS)
"""Puts an option in the ``CONDITIONS`` group. At most one option of that group may be given."""

Whole = Annotated[int, read_by(parse_whole, "N")]
"""A 64-bit integer."""
Positive = Annotated[int, read_by(_parse_positive, "N")]
Words = Annotated[tuple[str, ...], read_by(_parse_words, "NAME,…")]
Numbers = Annotated[tuple[int, ...], read_by(_parse_numbers, "N,…")]
Counts = Annotated[tuple[int, ...], read_by(_parse_counts, "N,…")]
"""Numbers above 0."""
WholeOrAuto = Annotated[int | Literal["auto"], read_by(_parse_whole_or_auto, "N|auto")]
CountsOrAuto = Annotated[tuple[int | str, ...], read_by(_parse_counts_or_auto, "N|auto,…")]
Ranges = Annotated[Any, read_by(_parse_ranges, "N-M,…")]
"""Numbers and ranges of numbers, as a tuple of pairs. The type does not say so, because cyclopts would give a
positional tuple all spare arguments."""
Rate = Annotated[float, read_by(_parse_rate, "N")]
Revision = Annotated[int, read_by(_parse_revision, "N")]
Seconds = Annotated[float, read_by(parse_seconds, "DURATION"), Parameter(show_default=show_seconds)]
SecondsOrZero = Annotated[float, read_by(_parse_seconds_or_zero, "DURATION")]
Directory = Annotated[Path, read_by(_parse_target), Parameter(metavar="DIR")]
"""A directory. An empty name, as from an unset shell variable, is an error and does not mean the current
directory."""
Target = Annotated[Path, read_by(_parse_target), Parameter(metavar="DIR|FILE")]
"""A directory or a file. An empty name is an error."""
Destination = Annotated[Path, read_by(_parse_destination), Parameter(metavar="DIR|FILE")]
"""A directory that exists, or a file to write."""
GivenFile = Annotated[Path, read_by(_parse_file, "FILE")]
"""A credentials file, such as a certificate or token. An empty name is an error rather than the default."""
GivenFileName = Annotated[str, read_by(lambda text: str(_parse_file(text)), "FILE")]
"""Like ``GivenFile``, but parsed to a ``str`` instead of a ``Path``."""
NodeName = Annotated[str, Offers("node")]
ContextName = Annotated[str, Parameter(metavar="NAME"), Offers("context")]
GivenCluster = read_by(_parse_cluster)
"""A parameter for options that select the cluster. It rejects an empty value, instead of falling back to the
default cluster."""
PrimitiveName = Annotated[str, Offers("primitive")]
UserName = Annotated[str, Offers("user")]
RoleName = Annotated[str, Offers("role")]
TokenId = Annotated[str, Offers("token")]
SessionId = Annotated[str, Offers("session")]
NamespaceName = Annotated[str, Offers("namespace")]
HostPort = Annotated[str, Parameter(metavar="HOST:PORT")]
Flag = bool
KeyArgument = Annotated[Key, Meaning.KEY]
Prefix = Annotated[KeyArgument, NON_EMPTY]
"""A prefix of keys."""
ValueArgument = Annotated[Any, Meaning.VALUE]
CommandLine = Annotated[str, Parameter(metavar="-- COMMAND ...")]
"""The type of a ``*command`` parameter, which holds another program's name and arguments."""
ElementArgument = Annotated[Key, Meaning.ELEMENT]
ValueKind = Literal["auto", "json", "text", "bytes"]
KeyKind = Literal["text", "int", "hex"]
ReadOption = Annotated[ReadLevel, read_by(parse_read, "LEVEL"), Parameter(group=GLOBAL, show_default=False)]
FormatOption = Annotated[Format, Parameter(name=["--write", "-w"])]
GlobalFormat = Annotated[FormatOption, Parameter(group=GLOBAL)]
"""The output format option, listed among the global options in help."""
OutputFile = Annotated[Path | None, Parameter(name=["--output", "-o"])]
