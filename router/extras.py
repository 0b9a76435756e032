"""Says how to add an optional dependency."""

from __future__ import annotations


def how_to_add(extra: str) -> str:
    """The remedy for a missing extra. It does not give pip Quorate's name: Quorate is on no package index, so
    pip would install whatever has that name there."""
    return f"install Quorate again with its extra, as in pip install 'ITS-WHEEL-OR-FOLDER[{extra}]'"
