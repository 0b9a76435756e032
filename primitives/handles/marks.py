"""Marks the methods of handles and grants that make a single request.

A thread's marked calls may overlap, in the Python client (``router/blocking/order.py``) and in the generated
Java client. A method without a mark runs alone, which is always correct.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

F = TypeVar("F")

READ: Final = "read"
WRITE: Final = "write"
WAIT: Final = "wait"
"""The kind of a write that may wait for other clients. It starts in order, but does not delay later calls."""
READ_AND_WAIT: Final = "read_and_wait"
"""The kind of a call that begins with a read and may then wait for other clients, as in ``WAIT``."""
ALONE: Final = "alone"
"""The kind of a method without a mark."""


def single_request(kind: str, *, taskless: bool = False) -> Callable[[F], F]:
    """Marks a method with the kind of its request, and returns the same function.

    A ``taskless`` method waits only for the cluster, so a blocking client runs it without a task: see
    ``router/blocking/taskless.py``. A task is always correct, so only frequent calls need this."""

    def mark(method: Any) -> Any:
        method.request_kind, method.is_taskless = kind, taskless
        return method

    return mark


def get_request_kind(method: object) -> str:
    """Returns the kind with which a method is marked, or ``ALONE``."""
    return getattr(method, "request_kind", ALONE)
