"""Leases as handles use them: the present state, and a guard that cancels a block when the lease is lost.

``router/session/leases.py`` explains why that happens before another client can get the lock.
"""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType
from typing import Final

from quorate.primitives.handles.handle import Cancellable
from quorate.router.session.leases import SlotLease

Clock = Callable[[], int]
"""Returns milliseconds of a clock that runs while the host sleeps."""
Guards = dict["LeaseGuard", None]
"""The entered guards of a client, in their order."""


class HeldLease:
    """The client's lease for a partition, with the group that owns it. A lost lease stays lost."""

    __slots__ = ("_clock", "_guards", "_lease")

    def __init__(self, lease: SlotLease, clock: Clock, guards: Guards) -> None:
        self._guards: Final = guards
        self._lease: Final = lease
        self._clock: Final = clock

    @property
    def state(self) -> str:
        """``connected``, ``suspended`` or ``lost``, checked at this call."""
        return self._lease.clock.state(self._clock())

    def remaining(self) -> float:
        """Seconds until the lease is lost unless it is renewed; 0 once it is lost."""
        return self._lease.clock.remaining_ms(self._clock()) / 1000

    def guard(self, scope: Cancellable) -> LeaseGuard:
        """Returns a context manager that cancels ``scope`` when the lease is lost, and then sets its
        ``lost``."""
        return LeaseGuard(self._lease, self._clock, scope, self._guards)

    def hold(self) -> None:
        """Keeps the lease alive for one more thing that is held."""
        self._lease.hold()

    def release(self) -> None:
        self._lease.release()


class LeaseGuard:
    """Cancels a scope when a lease is lost, while it is entered."""

    __slots__ = ("_clock", "_guards", "_lease", "_scope", "lost")

    def __init__(self, lease: SlotLease, clock: Clock, scope: Cancellable, guards: Guards) -> None:
        self._guards: Final = guards
        self._lease: Final = lease
        self._clock: Final = clock
        self._scope: Final = scope
        self.lost = False
        """Whether the lease was lost before the guard was left."""

    def lose(self) -> None:
        self.lost = True
        self._scope.cancel()

    def __enter__(self) -> LeaseGuard:
        """Starts watching. Cancels the scope at once if the lease is already lost."""
        self._lease.watch(self)
        self._guards[self] = None
        if not self._lease.clock.is_alive(self._clock()):
            self.lose()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stops watching. Lets exceptions pass."""
        self._lease.unwatch(self)
        self._guards.pop(self, None)
        if not self._lease.clock.is_alive(self._clock()):
            self.lost = True
