"""The hooks through which a handle's methods become steps of a transaction.

To collect (gather) its steps, a transaction runs each handle method until the method makes its first request.
The client's port does not send that request, but passes it to the transaction. If a method would need a
second command, it must say so before its first command, through one of the functions here.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol, TypeVar

from quorate.primitives.errors import TooLarge
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import StreamEvent
from quorate.primitives.wire.records import Answer

T = TypeVar("T")
Request = tuple[list[Any], bytes]
"""The arguments and the body of a command."""


class GatheredStep(Protocol):
    """Receives the requests of a handle's method that runs as a step of a transaction."""

    def command(
        self, ref: Reference, op: int, args: list[Any], body: bytes, grants: bool, *, key: bytes | None
    ) -> Awaitable[Answer]:
        """Makes a command part of the transaction, and waits for its answer."""

    def query(
        self, ref: Reference, op: int, args: list[Any], body: bytes, key: bytes | None
    ) -> Awaitable[Answer]:
        """Makes a query part of the transaction, and waits for its answer."""

    @property
    def may_branch(self) -> bool:
        """Whether the step may be split into one step for each partition. That requires a partitioned
        primitive, and a transaction that may span several partitions."""

    def branch(
        self, keys: Sequence[bytes] | None, call: Callable[[int, list[int]], Awaitable[T]]
    ) -> Awaitable[list[T]]:
        """Runs ``call`` as a separate step for each partition that holds some of ``keys``, or for every
        partition if ``keys`` is None. ``call`` gets the partition and the indexes of its keys."""

    def call_outside(self, call: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        """Makes a call outside the transaction."""

    def correct_with(self, correction: Callable[[bytes | None], Awaitable[Request | None]]) -> None:
        """Registers a hook that can retry the step. If the step's condition fails, ``correction`` is called,
        and the transaction is resent with the request that it returns. If it returns None, there is no retry.
        Its argument is the value that earlier steps of the transaction write, or None."""

    def expect(self, op: int, args: list[Any]) -> None:
        """Announces a further query that the method may make after its first one. The transaction includes
        that query if there is room. Any query that is not included runs after the transaction; see
        ``late_reads.py``."""

    def depend_on(self, matters: Callable[[StreamEvent], bool]) -> None:
        """Declares which changes affect the method's result: those for which ``matters`` returns true. By
        default, all changes do."""

    def previous_values(self, keys: Sequence[bytes]) -> Awaitable[dict[int, bytes | None]] | None:
        """Looks up which of ``keys`` have changed since the transaction, and returns the values that they had
        at the time of the transaction. The result is keyed by index in ``keys``; see
        ``many.fetch_previous_values``. Returns None if the transaction itself has read all keys."""

    def refusal_error(self, reason: str) -> Exception:
        """Returns the error to raise for a method that cannot be a step."""

    def condition_error(self) -> Exception:
        """Returns the error to raise for a step whose condition is known not to hold."""


class Gathering:
    """The switch that routes a port's requests either to a transaction's step or to the cluster. It changes
    only in synchronous code on the client's event loop."""

    __slots__ = ("step",)

    def __init__(self) -> None:
        self.step: GatheredStep | None = None
        """The step whose method is running, or None if requests go to the cluster."""


class GatheringPort(Protocol):
    """The part of ``handle.ClientPort`` that this module needs."""

    @property
    def gathering(self) -> Gathering:
        """The switch that routes the port's requests either to a transaction's step or to the cluster."""


def refuse_in_transaction(port: GatheringPort, reason: str) -> None:
    """Raises ValueError with this reason if the calling method is a step of a transaction."""
    step = port.gathering.step
    if step is not None:
        raise step.refusal_error(reason)


def check_fits_in_step(port: GatheringPort, fitting: int, total: int) -> None:
    """Raises TooLarge if the calling method is a step of a transaction and its items do not fit into one
    command. ``fitting`` is the number of items that fit, out of ``total``."""
    if fitting < total and port.gathering.step is not None:
        raise TooLarge(f"one step of a transaction has room for {fitting} of these {total} items: split it")


def call_outside_transaction(port: GatheringPort, call: Callable[[], Awaitable[T]]) -> Awaitable[T]:
    """Runs ``call`` as an ordinary call, even if the calling method is a step of a transaction. It then runs
    before or after the whole transaction. Use it for a read that prepares a conditional command, or to wait
    for work that a command has started."""
    step = port.gathering.step
    return call() if step is None else step.call_outside(call)
