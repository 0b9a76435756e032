"""Asks whether a file exists, where a wrong "no" would lose data."""

from __future__ import annotations

from pathlib import Path


def exists_or_raise(path: Path) -> bool:
    """Like ``path.exists()``, but raises OSError if the answer is unknown, as without the right to search a
    folder or on a failing disk. ``Path.exists`` returns False then."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True
