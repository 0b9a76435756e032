"""The hooks by which handles and ports take part in transactions.

A transaction runs the ordinary methods of handles, each up to its first request. Meanwhile the port sends
nothing, and passes the request to the step that is being gathered. A method that would need a second command
declares that through one of the functions here, before it sends its first command.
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
        """Whether the step's primitive has partitions, and the transaction may use several of them."""

    def branch(
        self, keys: Sequence[bytes] | None, call: Callable[[int, list[int]], Awaitable[T]]
    ) -> Awaitable[list[T]]:
        """Runs ``call`` as a separate step for each partition that holds some of ``keys``, or for every
        partition if ``keys`` is None. ``call`` gets the partition and the indexes of its keys."""

    def call_outside(self, call: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        """Makes a call that is no part of the transaction."""

    def correct_with(self, correction: Callable[[bytes | None], Awaitable[Request | None]]) -> None:
        """Registers a retry hook. If the step's command fails its condition, the transaction is resent with
        the request that ``correction`` returns, unless it returns None. ``correction`` gets the value that
        earlier steps write, if any."""

    def expect(self, op: int, args: list[Any]) -> None:
        """Announces a query that may follow the method's first query. The transaction includes it if there is
        room. Other queries run after the transaction: see ``late_reads.py``."""

    def depend_on(self, matters: Callable[[StreamEvent], bool]) -> None:
        """Declares which key changes affect the method's result. By default, all do."""

    def former_values(self, keys: Sequence[bytes]) -> Awaitable[dict[int, bytes | None]] | None:
        """Returns the values that ``keys`` had in the transaction, by index, for the keys that have changed
        since; see ``many.fetch_previous_values``. Returns None if the transaction itself has read all
        keys."""

    def refusal_error(self, reason: str) -> Exception:
        """Returns the error to raise for a method that cannot be a step."""

    def condition_error(self) -> Exception:
        """Returns the error to raise for a step whose condition is known not to hold."""


class Gathering:
    """Says whether a port's requests go to a transaction's step or to the cluster. It changes only between
    two awaits of the client's event loop."""

    __slots__ = ("step",)

    def __init__(self) -> None:
        self.step: GatheredStep | None = None
        """The step whose method is running, or None if requests go to the cluster."""


class GatheringPort(Protocol):
    """The part of ``handle.ClientPort`` that this module needs."""

    @property
    def gathering(self) -> Gathering:
        """Says whether the port's requests go to a transaction's step or to the cluster."""


def refuse_in_transaction(port: GatheringPort, reason: str) -> None:
    """Raises ValueError with this reason if the calling method is a step of a transaction."""
    step = port.gathering.step
    if step is not None:
        raise step.refusal_error(reason)


def check_fits_in_step(port: GatheringPort, fitting: int, total: int) -> None:
    """Raises TooLarge if the calling method is a step of a transaction, and one command has room for only
    ``fitting`` of its items."""
    if fitting < total and port.gathering.step is not None:
        raise TooLarge(f"one step of a transaction has room for {fitting} of these {total} items: split it")


def call_outside_transaction(port: GatheringPort, call: Callable[[], Awaitable[T]]) -> Awaitable[T]:
    """Runs ``call``, which either reads to prepare a conditional command, or waits for the rest of a
    command's work. In a transaction, the call runs before all steps or after them."""
    step = port.gathering.step
    return call() if step is None else step.call_outside(call)
