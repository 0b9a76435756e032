"""The schedule of a cluster's automatic backups, as given in the nodes' settings."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final, NamedTuple

from quorate.ops.cli.exits import Failure
from quorate.ops.cli.values import parse_seconds, parse_whole

EVERY_S_MIN: Final = 60.0
_PLAN_PATTERN: Final = re.compile(
    r"(?P<directory>.+?)(?:\s+every\s+(?P<every>\S+))?(?:\s+keep\s+(?P<keep>\S+))?"
)
_MISTYPED_SCHEDULE: Final = re.compile(
    r"\s(?:every|keep)[\s=:]*\d|\severy\s.*\b(?:minute|hour|day|night|week)s?\b|[,;]$", re.IGNORECASE
)
"""Matches a directory name that is probably a mistyped schedule."""


class Plan(NamedTuple):
    """When to save backups, and where."""

    directory: Path
    every_s: float = 86_400.0
    keep: int = 7
    """How many backups the directory keeps."""


def parse_plan(text: str) -> Plan:
    """Parses ``DIR every 24h keep 7``; the interval and the number may be left out. Raises Failure."""
    match = _PLAN_PATTERN.fullmatch(text.strip())
    try:
        if match is None:
            raise ValueError("the directory is missing")
        directory = Path(match["directory"]).expanduser()
        if not directory.is_absolute():
            raise ValueError(f"{directory} is no full path")
        if _MISTYPED_SCHEDULE.search(match["directory"].rpartition("/")[2]):
            raise ValueError(f"{directory.name!r} would be the directory (if it is, end it with a slash)")
        plan = Plan(directory)
        if match["every"] is not None:
            plan = plan._replace(every_s=parse_seconds(match["every"]))
        if match["keep"] is not None:
            plan = plan._replace(keep=parse_whole(match["keep"]))
        if plan.every_s < EVERY_S_MIN or plan.keep < 1:
            raise ValueError("the shortest interval is a minute, and at least one backup is kept")
    except (ValueError, RuntimeError) as error:
        raise Failure(f"--backup {text!r}: {error}; expected 'DIR every 24h keep 7'") from None
    return plan
