"""Keeps progress lines out of the output that tests compare. Timers print them, so a busy host has more."""

from __future__ import annotations

import math
import re

_LINE = re.compile(
    r"^(quorate: )?\d+( of \d+)? "
    r"(calls checked|rows verified|groups saved|primitives deleted|\w+ moved)(, .*)?\n",
    re.MULTILINE,
)


def silence_progress() -> None:
    """Stops the timers of commands that run in this process."""
    from quorate.ops.cli import progress
    from quorate.ops.commands.tools import check

    progress.EVERY_S = check.PROGRESS_S = math.inf


def without_progress(stderr: str) -> str:
    """The standard error of a command that ran in another process, without its progress lines."""
    return _LINE.sub("", stderr)
