"""Command-line options and progress messages of the benchmark and test programs."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any, Final

NUMBER_MAX: Final = 1000.0


def say(text: str) -> None:
    """Prints a message on standard error."""
    print(text, file=sys.stderr, flush=True)


def show(text: str) -> None:
    """Prints a result on standard output, and flushes it so that a pipe gets it at once."""
    print(text, flush=True)


def option(parser: argparse.ArgumentParser, flag: str, text: str, **more: Any) -> None:
    """Adds an option to ``parser``, and appends the default value to its help text."""
    default_note = " (%(default)s)" if more.get("default") is not None else ""
    parser.add_argument(flag, help=text + default_note, **more)


# --- Types for argparse. Each raises ArgumentTypeError ------------------------------------------------


def numbers(text: str) -> list[float]:
    """Parses a comma-separated list of positive numbers."""
    try:
        values = [float(part) for part in text.split(",")]
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r}: expected numbers separated by commas") from None
    if not all(0 < one <= NUMBER_MAX for one in values):
        raise argparse.ArgumentTypeError(f"{text!r}: expected numbers above 0, at most {NUMBER_MAX:g}")
    return values


def number(text: str) -> float:
    """Parses one positive number."""
    values = numbers(text)
    if len(values) != 1:
        raise argparse.ArgumentTypeError(f"{text!r}: expected one number")
    return values[0]


def counts(text: str) -> list[int]:
    """Parses a comma-separated list of positive integers."""
    try:
        values = [int(part) for part in text.split(",")]
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r}: expected whole numbers separated by commas") from None
    if not all(one > 0 for one in values):
        raise argparse.ArgumentTypeError(f"{text!r}: expected numbers above 0")
    return values


def count(text: str) -> int:
    """Parses one positive integer."""
    values = counts(text)
    if len(values) != 1:
        raise argparse.ArgumentTypeError(f"{text!r}: expected a whole number")
    return values[0]


def seeds(text: str) -> range:
    """Parses one seed, or an inclusive range of seeds such as ``0-99``."""
    first, _, last = text.partition("-")
    if not first.isdecimal() or not (last or first).isdecimal() or int(last or first) < int(first):
        raise argparse.ArgumentTypeError(f"{text!r} is not a range of seeds like 0-99")
    return range(int(first), int(last or first) + 1)


def minutes(text: str) -> float:
    """Parses a positive number of minutes, up to one day."""
    try:
        value = float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of minutes") from None
    if not 0 < value <= 24 * 60:
        raise argparse.ArgumentTypeError("the minutes must be above 0 and at most 1440")
    return value


def make_list_parser(choices: Collection[str], what: str) -> Callable[[str], list[str]]:
    """Returns an argparse type that parses a comma-separated list of names from ``choices``."""

    def parse_names(text: str) -> list[str]:
        for name in text.split(","):
            if name not in choices:
                raise argparse.ArgumentTypeError(f"unknown {what} {name!r}: one of {', '.join(choices)}")
        return text.split(",")

    return parse_names


def directory(text: str) -> Path:
    """Parses the path of an existing directory."""
    if not Path(text).is_dir():
        raise argparse.ArgumentTypeError(f"there is no directory {text}")
    return Path(text)
