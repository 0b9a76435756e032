"""Asks the user at a terminal before a command deletes data."""

from __future__ import annotations

import sys

from quorate.ops.cli.exits import CONDITION, Failure


def can_ask() -> bool:
    """Whether the command runs at a terminal. A command that runs in a script never asks for confirmation."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def confirm(question: str) -> None:
    """Asks the question if there is a terminal. Raises Failure unless the answer is yes."""
    if can_ask():
        sys.stderr.write(f"{question} [y/N] ")
        sys.stderr.flush()
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            raise Failure("nothing was deleted", CONDITION)
