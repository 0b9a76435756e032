"""A client's lease with one group. This text explains why a holder learns of a lost lock before another
client gets the lock.

Locks and other grants belong to a registration (``registrations.py``). The group frees them when its leader
has not heard from the client for the session timeout (``shards/replica/group/leases.py``). That client may be
partitioned, so no message can warn it. So the client keeps its own deadline, which is always earlier than
the leader's. With a timeout of 10 s:

     0.0 s   the client sends a keepalive (``keepalives.py``)
     0.3 s   the leader receives it, and counts from here
     0.6 s   the confirmation arrives: the client counts from 0.0 s. Then the network fails
     5.0 s   *suspended*: the client still holds its locks, and tries other nodes
     9.8 s   *lost*: the client cancels the blocks that hold the locks
    10.3 s   the leader proposes the session's end. That entry frees the locks, and a later one grants them

Four rules ensure that the client's deadline comes first:

1. The client counts from when it *sent* the confirmed request. Counting from the reply would be wrong: a
   delayed reply would extend the lease beyond the leader's.
2. The leader confirms only after a quorum has shown that it still leads (``shards/replica/group/reads.py``).
   So any later leader is elected after the keepalive was sent, and it restarts the lease at its election.
3. The client shortens its lease by 2 %, because clocks run at different rates. The clocks need not be
   synchronized.
4. A lost lease stays lost, even if a confirmation follows: the holder may have been told already.

At the deadline, ``SessionCore.poll`` reports the lease as lost, and the driver cancels each ``LeaseGuard``
(``router/client/holds.py``). A paused process misses that poll. So every use of a lease reads the clock
again, and that clock runs while the host sleeps. A process can still be paused between a check and its next
action. Only a fencing token protects against that.

``joins.py`` keeps this guarantee while a slot moves. ``router/client/holds.py`` keeps it while a lock is
deleted. ``pins.py`` says for how long the client keeps a lease.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import InvariantViolation
from quorate.primitives.handles.handle import LeaseState
from quorate.router.session.settings import SessionSettings


class LeaseClock:
    """The client's own record of how long its lease with one group is valid. Times are in milliseconds of the
    clock that the driver passes to the session."""

    __slots__ = (
        "_lease_ms",
        "_settings",
        "_suspended_after_ms",
        "confirmed_ms",
        "group",
        "hold_count",
        "is_lost",
        "number",
        "watchers",
    )

    def __init__(self, settings: SessionSettings, group: int, number: int, sent_ms: int) -> None:
        self.group: Final = group
        self.number: Final = number
        self.confirmed_ms = sent_ms
        """When the last confirmed request was sent."""
        self.is_lost = False
        """Whether the lease was lost as of the last check. Call :meth:`is_alive` for the current state."""
        self.hold_count = 0
        """How many grants, such as locks, are held under the lease."""
        self.watchers: set[Any] = set()
        """The guards to notify when the lease is lost. The driver notifies them."""
        self._settings: Final = settings
        self._lease_ms = settings.lease_ms
        self._suspended_after_ms = settings.keepalive_ms + 2 * settings.keepalive_urgent_ms

    def successor(self, group: int) -> LeaseClock:
        """Returns a separate lease for a slot that moves to ``group``, with this lease's current deadline.
        Later confirmations by the source group do not extend it, since the target group never hears of
        them."""
        return LeaseClock(self._settings, group, self.number, self.confirmed_ms)

    @property
    def is_in_use(self) -> bool:
        """Whether a grant is held under the lease, or a watcher waits to be told of the lease's loss."""
        return self.hold_count > 0 or bool(self.watchers)

    def hold(self) -> None:
        self.hold_count += 1

    def release(self) -> None:
        if self.hold_count == 0:
            raise InvariantViolation("a lease was released more often than held")
        self.hold_count -= 1

    @property
    def deadline_ms(self) -> int:
        """The time at which the lease expires, unless it is renewed before then."""
        return self.confirmed_ms + self._lease_ms

    def is_alive(self, now_ms: int) -> bool:
        """Whether the lease is valid at ``now_ms``. A lost lease never becomes valid again."""
        if not self.is_lost and now_ms >= self.confirmed_ms + self._lease_ms:
            self.is_lost = True
        return not self.is_lost

    def lose(self) -> None:
        """Marks the lease as lost, because the group reported the session's end or the client ended it."""
        self.is_lost = True

    def confirm(self, now_ms: int, sent_ms: int) -> None:
        """Extends the lease, because the group has confirmed a request that was sent at ``sent_ms``. A lost
        lease stays lost."""
        if self.is_alive(now_ms) and sent_ms > self.confirmed_ms:
            self.confirmed_ms = sent_ms

    def state(self, now_ms: int) -> str:
        """Returns ``lost`` if the lease has ended, ``suspended`` if it is still valid but its confirmation is
        overdue, and otherwise ``connected``."""
        if not self.is_alive(now_ms):
            return LeaseState.LOST
        return LeaseState.SUSPENDED if now_ms >= self.suspension_time_ms() else LeaseState.CONNECTED

    def suspension_time_ms(self) -> int:
        """Returns the time from which the lease counts as suspended (still valid, but overdue for
        confirmation), unless the group confirms it before."""
        return self.confirmed_ms + self._suspended_after_ms + 1

    def remaining_ms(self, now_ms: int) -> int:
        """Time until the lease is lost unless it is confirmed; 0 once it is lost."""
        return max(0, self.deadline_ms - now_ms) if self.is_alive(now_ms) else 0


class SlotLease:
    """The lease under which the client holds grants, such as locks, in one slot. If the slot moves to another
    group, this object switches to the slot's lease in that group."""

    __slots__ = ("_hold_count", "_is_pinned", "_watchers", "clock")

    def __init__(self, clock: LeaseClock) -> None:
        self.clock = clock
        """The lease of the registration that currently covers the slot."""
        self._hold_count = 0
        self._is_pinned = False
        self._watchers: set[Any] | None = None
        """None instead of an empty set, which would take most of an idle slot's memory."""

    def hold(self) -> None:
        self._hold_count += 1
        self.clock.hold()

    def release(self) -> None:
        self.clock.release()
        self._hold_count -= 1

    def pin(self) -> None:
        """Keeps the lease in use until it is lost or the client closes. Safe to call more than once."""
        if not self._is_pinned:
            self._is_pinned = True
            self.hold()

    def watch(self, watcher: Any) -> None:
        """Registers ``watcher`` to be notified when the lease is lost."""
        if self._watchers is None:
            self._watchers = set()
        self._watchers.add(watcher)
        self.clock.watchers.add(watcher)

    def unwatch(self, watcher: Any) -> None:
        if self._watchers is not None:
            self._watchers.discard(watcher)
            self._watchers = self._watchers or None
        self.clock.watchers.discard(watcher)

    def follow(self, clock: LeaseClock) -> None:
        """Switches to another lease after the slot has moved. ``clock`` is the :class:`LeaseClock` that
        tracks the lease in the slot's new group. The slot's count of grants and its watchers move from the
        previous clock to ``clock``."""
        previous, self.clock = self.clock, clock
        previous.hold_count -= self._hold_count
        clock.hold_count += self._hold_count
        if self._watchers is not None:
            previous.watchers -= self._watchers
            clock.watchers |= self._watchers
