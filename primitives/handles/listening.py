"""The interface through which the holders of a primitive learn what other clients do to their grants."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, runtime_checkable

from quorate.primitives.handles.reference import Reference


@runtime_checkable
class ListeningLease(Protocol):
    """A lease of a client that can wait for notices in the background. A simulated client cannot."""

    def listen(self, ref: Reference, op: int, on_notice: Callable[[bytes], None]) -> None:
        """Passes notices to ``on_notice``, which must not raise, until the lease has no holds left.

        A notice is the result of the deferred command ``op`` of the pinned primitive ``ref``. Its argument is
        the revision of the previous notice, or 0. The client sends one such command for all holders, and only
        once it has held something there for a while. A notice must repeat what earlier ones said and is still
        true, since a new holder gets only the latest."""
