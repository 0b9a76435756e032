"""Says how to install a tool that is missing."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from quorate.router.extras import how_to_add


@contextmanager
def needs(extra: str, *packages: str) -> Iterator[None]:
    """For a block of imports: names the extra that installs the package of the same name, or ``packages``."""
    try:
        yield
    except ModuleNotFoundError as error:
        if error.name not in (extra, *packages):
            raise
        text = f"quorate.{extra} needs the package {error.name}: {how_to_add(extra)}"
        raise ModuleNotFoundError(text, name=error.name) from error
