"""Builds the part of an error message that says how to install an optional dependency."""

from __future__ import annotations


def format_install_hint(extra: str) -> str:
    """Returns a hint on how to install a missing extra. The hint does not suggest installing Quorate by name.
    Quorate is not on any package index, so pip would install an unrelated package of that name."""
    return f"install Quorate again with its extra, as in pip install 'ITS-WHEEL-OR-FOLDER[{extra}]'"
