"""Closes the parent's files in forked child processes, such as workers of ``multiprocessing``.

A child shares every open file of its parent. If the child kept them open, the data directory would stay
locked, and the node's ports would stay in use, even after the parent had closed them or was killed.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final

_close_in_child: Final[set[Callable[[], object]]] = set()


def close_in_children(close: Callable[[], object]) -> None:
    """Calls ``close`` in every child that is forked from now on."""
    _close_in_child.add(close)


def cancel_close_in_children(close: Callable[[], object]) -> None:
    """Unregisters a callback of :func:`close_in_children`. Call it when the parent process closes the files
    itself, so that later children do not close them again."""
    _close_in_child.discard(close)


def _close_files() -> None:
    for close in _close_in_child:
        close()
    _close_in_child.clear()


os.register_at_fork(after_in_child=_close_files)
