"""Tracks grants that are being handed from the client's task to another thread.

The client acknowledges a grant, such as a queue's element or a lock, once the caller has received the grant.
Until then the client can withdraw the call. If the caller is a task, the client knows when the task has the
grant. The blocking client makes calls for other threads, and a :class:`Delivery` reports when such a thread
has received the result.
"""

from __future__ import annotations

from typing import Final, Protocol

from quorate.primitives.handles.callers import LoopVar
from quorate.router.session.calls import Call
from quorate.router.session.core import SessionCore


class Driver(Protocol):
    """A ``ClientDriver``, as this module uses it."""

    @property
    def core(self) -> SessionCore:
        """The session core."""

    async def await_withdrawal(self, withdrawal: Call | None) -> None:
        """Waits until a call's withdrawal is complete."""


class Delivery:
    """Collects the grants that one task's calls get on behalf of another thread. The grants are acknowledged
    if that thread takes them, and withdrawn if it does not."""

    __slots__ = ("_grants",)

    def __init__(self) -> None:
        self._grants: list[tuple[Driver, Call]] = []

    @property
    def is_empty(self) -> bool:
        """Whether no grant waits to be acknowledged or withdrawn."""
        return not self._grants

    def add_grant(self, driver: Driver, call: Call) -> None:
        self._grants.append((driver, call))

    def acknowledge(self) -> None:
        """Acknowledges all collected grants, because the receiver has taken them."""
        grants, self._grants = self._grants, []
        for driver, call in grants:
            driver.core.collect(call)

    async def withdraw(self) -> None:
        """Withdraws all calls, and waits until their grants are released. That may take a second."""
        grants, self._grants = self._grants, []
        withdrawals = [(driver, driver.core.withdraw(call)) for driver, call in grants]
        for driver, withdrawal in withdrawals:
            await driver.await_withdrawal(withdrawal)


DELIVERY: Final[LoopVar[Delivery]] = LoopVar("quorate delivery")
"""The :class:`Delivery` that collects the current task's grants. None means that the task uses its grants
itself, and does not hand them to another thread."""
