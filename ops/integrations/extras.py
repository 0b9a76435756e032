"""Says how to install a tool that is missing."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def needs(extra: str, *packages: str) -> Iterator[None]:
    """For a block of imports: names the extra that installs the package of the same name, or ``packages``."""
    try:
        yield
    except ModuleNotFoundError as error:
        if error.name not in (extra, *packages):
            raise
        text = f"quorate.{extra} needs the package {error.name}: pip install 'quorate[{extra}]'"
        raise ModuleNotFoundError(text, name=error.name) from error
