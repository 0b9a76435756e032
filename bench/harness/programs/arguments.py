"""The arguments and messages of measurements."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any, Final

from quorate.bench.load.runs.results import try_to_write

NUMBER_MAX: Final = 1000.0


def say(text: str) -> None:
    """Prints a message on standard error."""
    sys.stderr.write(text + "\n")
    sys.stderr.flush()


def option(parser: argparse.ArgumentParser, flag: str, text: str, **more: Any) -> None:
    """Adds an option. Its help ends with its default."""
    shown = " (%(default)s)" if more.get("default") is not None else ""
    parser.add_argument(flag, help=text + shown, **more)


# --- Types for argparse. Each raises ArgumentTypeError ------------------------------------------------


def numbers(text: str) -> list[float]:
    """Numbers above 0, separated by commas."""
    try:
        found = [float(part) for part in text.split(",")]
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r}: expected numbers separated by commas") from None
    if not all(0 < one <= NUMBER_MAX for one in found):
        raise argparse.ArgumentTypeError(f"{text!r}: expected numbers above 0, at most {NUMBER_MAX:g}")
    return found


def number(text: str) -> float:
    """A number above 0."""
    found = numbers(text)
    if len(found) != 1:
        raise argparse.ArgumentTypeError(f"{text!r}: expected one number")
    return found[0]


def counts(text: str) -> list[int]:
    """Whole numbers above 0, separated by commas."""
    try:
        found = [int(part) for part in text.split(",")]
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r}: expected whole numbers separated by commas") from None
    if not all(one > 0 for one in found):
        raise argparse.ArgumentTypeError(f"{text!r}: expected numbers above 0")
    return found


def count(text: str) -> int:
    """A whole number above 0."""
    found = counts(text)
    if len(found) != 1:
        raise argparse.ArgumentTypeError(f"{text!r}: expected a whole number")
    return found[0]


def seeds(text: str) -> range:
    """A seed, or the first and the last one."""
    first, _, last = text.partition("-")
    if not first.isdecimal() or not (last or first).isdecimal() or int(last or first) < int(first):
        raise argparse.ArgumentTypeError(f"{text!r} is not a range of seeds like 0-99")
    return range(int(first), int(last or first) + 1)


def new_file(text: str) -> Path:
    """A file that can be written. It is checked before the measurement, not after it."""
    path = Path(text)
    try:
        try_to_write(path)
    except OSError as error:
        raise argparse.ArgumentTypeError(f"{text} cannot be written: {error.strerror}") from None
    return path


def directory(text: str) -> Path:
    """A directory that exists."""
    if not Path(text).is_dir():
        raise argparse.ArgumentTypeError(f"there is no directory {text}")
    return Path(text)
