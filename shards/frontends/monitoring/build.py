"""The release that this process runs."""

from __future__ import annotations

from functools import cache


@cache
def release() -> str:
    """Its number; empty if it runs from a folder of sources."""
    from importlib.metadata import PackageNotFoundError, version  # slow to load

    try:
        return version("quorate")
    except PackageNotFoundError:
        return ""
