"""Keeps progress lines out of the output that tests compare. Timers print them, so a busy host has more."""

from __future__ import annotations

import math
import re

_LINE = re.compile(
    r"^(quorate: )?\d+( of \d+)? "
    r"(seeds|steps|calls checked|rows verified|groups saved|primitives \w+ed|replicas changed|\w+ moved)"
    r"(, .*)?\n",
    re.MULTILINE,
)
_CAUSE = re.compile(r"^quorate: waiting: .*\n", re.MULTILINE)


def silence_progress() -> None:
    """Stops the timers of commands that run in this process."""
    from quorate.ops.cli import progress
    from quorate.ops.commands.tools import check

    progress.EVERY_S = check.PROGRESS_S = math.inf


def without_progress(stderr: str) -> str:
    """The standard error of a command that ran in another process, without its progress lines."""
    return _LINE.sub("", stderr)


def as_if_quick(output: str) -> str:
    """The output of a slow command without its progress lines, and without the causes of its wait."""
    return _CAUSE.sub("", without_progress(output))
