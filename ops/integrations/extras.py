"""Tells the user how to install the missing optional dependency of an integration."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from quorate.router.extras import format_install_hint


@contextmanager
def needs(extra: str, *packages: str) -> Iterator[None]:
    """Wraps a block of imports. If the package named ``extra``, or one of ``packages``, is missing, re-raises
    the error with instructions to install that extra."""
    try:
        yield
    except ModuleNotFoundError as error:
        if error.name not in (extra, *packages):
            raise
        text = f"quorate.{extra} needs the package {error.name}: {format_install_hint(extra)}"
        raise ModuleNotFoundError(text, name=error.name) from error
