"""Provides mypyc's ``mypyc_attr`` decorator as a no-op at run time, so that ``mypy_extensions`` need not be
installed."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

__all__ = ["mypyc_attr"]

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr
else:

    def mypyc_attr(**_: bool) -> Callable[[type], type]:
        """Returns a decorator that leaves the class unchanged."""
        return lambda decorated: decorated
