"""Marks the methods of handles and grants that make a single request.

The blocking Python client (``router/blocking/order.py``) and the generated Java client may run several marked
calls from one thread concurrently. A method without a mark runs alone, which is always safe.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

F = TypeVar("F")

READ: Final = "read"
WRITE: Final = "write"
WAIT: Final = "wait"
"""The request kind of a write that may wait for other clients, such as acquiring a lock. The call starts in
order, but later calls do not wait for it to finish."""
READ_AND_WAIT: Final = "read_and_wait"
"""The request kind of a call that begins with a read, and may then wait for other clients like a ``WAIT``
call."""
ALONE: Final = "alone"
"""The request kind of an unmarked method. Such a call never overlaps with the thread's other calls."""


def single_request(kind: str, *, taskless: bool = False) -> Callable[[F], F]:
    """Returns a decorator that marks a method with the kind of its request.

    A ``taskless`` method waits only for the cluster, so a blocking client runs it without a task: see
    ``router/blocking/taskless.py``. This is only an optimization, so use it for frequent calls."""

    def mark(method: Any) -> Any:
        method.request_kind, method.is_taskless = kind, taskless
        return method

    return mark


def get_request_kind(method: object) -> str:
    """Returns the kind with which a method is marked, or ``ALONE``."""
    return getattr(method, "request_kind", ALONE)
