"""The error-message hint on how to install an optional dependency."""

from __future__ import annotations


def format_install_hint(extra: str) -> str:
    """Returns the hint on how to install a missing extra. It does not tell pip to install Quorate by name:
    Quorate is on no package index, so pip would install whatever package has that name there."""
    return f"install Quorate again with its extra, as in pip install 'ITS-WHEEL-OR-FOLDER[{extra}]'"
