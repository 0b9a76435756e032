"""Tracks, on a group's leader, when the leases of the group's sessions expire.

A session holds its locks until the group applies an EXPIRE record for it. The leader proposes that record
when it has had no keepalive for the session's timeout. The client tracks its own deadline
(``router/session/leasing/leases.py``). Neither keepalives nor deadlines are logged, and no clocks are
compared. Yet the holder's deadline always comes before another client can get the lock, by three rules:

1. The client counts from when it *sent* the last confirmed keepalive, and takes 2 % off for clock drift. The
   leader counts from when that keepalive *arrived*, which is later.
2. The leader confirms a keepalive only after a ReadIndex round that began after its arrival (``reads.py``).
   So any successor is elected after that arrival, and a successor restarts all leases at its election.
3. Once the leader has proposed EXPIRE, it no longer confirms the lease. A successor may inherit that record,
   but a ReadIndex round makes it apply all inherited entries before it confirms anything.

For example, with a timeout of 10 s, a keepalive leaves at 0 s, arrives at 0.3 s and is confirmed. Then the
network fails. The client gives up its locks at 9.8 s by its own clock. The leader proposes EXPIRE at 10.3 s.
If a new leader is elected at 6 s, that leader proposes EXPIRE at 16 s. A lease may end late, but never early.

At the leader a lease is in one of three states:

- *live*: keepalives renew it, and are confirmed.
- *closing*: an administrator has ended the session, or its user has lost a right. Keepalives are answered
  "gone". The locks stay for one more timeout, because the client may not get that answer.
- *expiring*: EXPIRE is proposed. Keepalives get no answer, because the record may yet be lost with this
  leadership, and the session would then live on.

It is tempting, but wrong, for the leader to confirm a keepalive at once from its own memory. A leader that
does not know that it was deposed would keep confirming, while its successor hears no keepalive, ends the
session and grants the lock again. A slot move has the same risk, with the target group as the successor: see
``Reads._serve_confirm``.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from typing import Final


class LeaderLeases:
    """Tracks when the lease of each session in a group expires. Only the group's leader does this, in
    memory."""

    __slots__ = (
        "_closing",
        "_deadlines",
        "_elected_ms",
        "_expiring",
        "_renewed_ms",
        "inherits_dead_sessions",
        "unconfirmed",
    )

    def __init__(self) -> None:
        self._renewed_ms: dict[int, int] = {}
        """When each lease was last renewed, by session number. Leases that are not listed count from the
        election."""
        self._deadlines: list[tuple[int, int, int]] = []
        """A heap of (deadline, session number, timeout). A renewal does not update the heap, so that
        keepalives are cheap. A deadline in the heap may thus be too early; :meth:`pop_expired` corrects such
        a deadline."""
        self._expiring: set[int] = set()
        self._closing: set[int] = set()
        self._elected_ms = 0
        self.inherits_dead_sessions = False
        """Whether all stored sessions belong to clients that ended with the node's previous run. If so, this
        replica expires those sessions as soon as it first leads. Without this rule, the sessions would never
        expire if every run of the node were shorter than their timeout."""
        self.unconfirmed: Final[set[int]] = set()
        """The sessions whose keepalives could not be confirmed, because they have state in slots that are
        moving."""

    def on_elected(self, now_ms: int, sessions: Iterable[tuple[int, bytes, int]]) -> None:
        """Gives every session a full new lease from ``now_ms``, because this replica has become leader. Each
        item of ``sessions`` is (session number, session id, timeout in ms)."""
        self._elected_ms = now_ms
        self._renewed_ms.clear()
        self._expiring.clear()
        self._closing.clear()
        self._deadlines = [(now_ms + timeout_ms, number, timeout_ms) for number, _, timeout_ms in sessions]
        heapq.heapify(self._deadlines)

    def mark_closing(self, now_ms: int, number: int) -> None:
        """Stops renewing the lease of the session ``number``, which is being ended by force, for example by
        an administrator. The lease expires a full timeout from now, because until then the client may rely on
        a renewal that was already confirmed."""
        self._closing.add(number)
        self._renewed_ms[number] = now_ms

    def on_inherited_applied(self, now_ms: int, sessions: Iterable[tuple[int, bytes, int]]) -> None:
        """Starts the leases that a new leader missed at its election, because it had not yet applied the
        sessions' registrations. Call it once the leader has applied all entries of previous leaders.
        ``sessions`` has all live sessions, as (session number, session id, timeout in ms)."""
        tracked = self._expiring.union(number for _, number, _ in self._deadlines)
        for number, _, timeout_ms in sessions:
            if self.inherits_dead_sessions:
                self.on_registered(now_ms - timeout_ms, number, timeout_ms)
            elif number not in tracked:
                self.on_registered(now_ms, number, timeout_ms)
        self.inherits_dead_sessions = False

    def on_deposed(self) -> None:
        """Forgets all leases, when the leadership is lost."""
        # From now on, the stored sessions may include those of live clients from this run.
        self.inherits_dead_sessions = False
        self._renewed_ms.clear()
        self._expiring.clear()
        self._closing.clear()
        self._deadlines.clear()
        self.unconfirmed.clear()

    def on_registered(self, now_ms: int, number: int, timeout_ms: int) -> None:
        """Starts a lease of ``timeout_ms`` for the session ``number``, which has just registered with the
        group or repeated its registration."""
        self._renewed_ms[number] = now_ms
        heapq.heappush(self._deadlines, (now_ms + timeout_ms, number, timeout_ms))

    def on_keepalive(self, now_ms: int, number: int) -> None:
        """Renews the lease of a session that sent a keepalive."""
        if number not in self._closing:
            self._renewed_ms[number] = now_ms

    def heard_ms(self, number: int) -> int:
        """Returns the monotonic time at which the current lease of the session ``number`` began. That is the
        session's last renewal or, if there was none, this leader's election."""
        return self._renewed_ms.get(number, self._elected_ms)

    def on_paused(self, gap_ms: int) -> None:
        """Extends all leases by ``gap_ms``. The node's process was suspended for that long, and could not
        read keepalives.

        This is safe, because a client times its lease from when it sent its last confirmed keepalive, and so
        gives up its locks first. The only cost is that a dead client's locks are released ``gap_ms`` later.
        """
        self._elected_ms += gap_ms
        for number in self._renewed_ms:
            self._renewed_ms[number] += gap_ms

    def on_session_ended(self, number: int) -> None:
        """Forgets the lease of a session that has ended."""
        self._renewed_ms.pop(number, None)
        self._expiring.discard(number)
        self._closing.discard(number)
        self.unconfirmed.discard(number)

    def is_expiring(self, number: int) -> bool:
        """Whether the session is about to end, so that its lease must not be confirmed."""
        return number in self._expiring or number in self._closing

    def is_closing(self, number: int) -> bool:
        """Whether the session ``number`` is being ended by force, because an administrator has asked for that
        or its user has lost a right."""
        return number in self._closing

    @property
    def due_ms(self) -> int | None:
        """The earliest time at which a lease may expire; None if there are no leases."""
        return self._deadlines[0][0] if self._deadlines else None

    def is_due(self, now_ms: int) -> bool:
        """Whether a lease may have expired by ``now_ms``, so that :meth:`pop_expired` should be called."""
        return bool(self._deadlines) and self._deadlines[0][0] <= now_ms

    def pop_expired(self, now_ms: int) -> list[int]:
        """Returns the numbers of the sessions whose leases have expired by ``now_ms``. Each session is
        returned only once. The caller must propose the records that end these sessions."""
        numbers: list[int] = []
        deadlines = self._deadlines
        while deadlines and deadlines[0][0] <= now_ms:
            _, number, timeout_ms = heapq.heappop(deadlines)
            deadline_ms = self._renewed_ms.get(number, self._elected_ms) + timeout_ms
            if deadline_ms > now_ms:
                heapq.heappush(deadlines, (deadline_ms, number, timeout_ms))
            elif number not in self._expiring:  # A session that registered again is in the heap twice.
                self._expiring.add(number)
                numbers.append(number)
        return numbers
