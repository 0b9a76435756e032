"""Keeps a group's log time, the clock that deadlines refer to. Also limits how fast a node fires expired
timers.

Log time is a replicated clock, in milliseconds. It may run late, but never early. A leader computes it as a
base plus the monotonic time since its election. The base is the highest of three values. The first is the log
time in the new leader's own log. The second is the time in the last heartbeat that it received in the term of
its last entry. The third is the time that it saved before the node restarted (see
``shards/storage/store/log_times.py``). The leader ignores heartbeats from other terms, since the entries of
those terms may be gone.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import time_of_entry
from quorate.raftgroup.types import EntryKind, Index, LogReader, Term

INITIAL_TIMER_LIMIT: Final = 100
TIMERS_MAX: Final = 1000
ROWS_WANTED: Final = 1000
"""The target for the number of rows written by one FIRE record, the log record that fires expired timers.
Applying such a record then takes a few milliseconds on each replica."""
OUTAGE_MS: Final = 1000
"""It counts as an outage if a leader is suspended, or applies no entry, for this long."""
_SCAN_BYTES: Final = 1 << 16


def last_log_time_ms(log: LogReader, last: Index, applied: Index, applied_ms: int) -> int:
    """The highest log time in the log up to the index ``last``. Log time never falls, so this is the time of
    the last entry that carries one. ``applied_ms`` is the log time at the index ``applied``, where the
    backward search stops."""
    index = last
    while index > applied:
        entry = log.entries(index, Index(index + 1), _SCAN_BYTES)[0]
        if entry.kind == EntryKind.NORMAL:
            return max(time_of_entry(entry.data), applied_ms)
        index = Index(index - 1)
    return applied_ms


def find_last_timed_entry(log: LogReader, last: Index) -> tuple[Term, Index]:
    """Returns the (term, index) of the last entry, up to the index ``last``, that carries a log time. Only
    entries with records carry one. If the log has no such entry, returns the (term, index) of the last entry
    that compaction has removed."""
    index, first = last, log.first_index()
    while index >= first:
        entry = log.entries(index, Index(index + 1), _SCAN_BYTES)[0]
        if entry.kind == EntryKind.NORMAL:
            return entry.term, index
        index = Index(index - 1)
    return log.term(index) if index else Term(0), index


class LogTime:
    """One replica's knowledge of its group's log time."""

    __slots__ = ("_base_ms", "_elected_ms", "_heard_term", "_quiesced_ms", "_quiesced_term", "heard_ms")

    def __init__(self) -> None:
        self._heard_term = Term(0)
        self.heard_ms = 0
        """The highest log time heard from the leader of the newest term."""
        self._quiesced_term = Term(0)
        self._quiesced_ms = 0
        """The log time in the last heartbeat before the group last quiesced."""
        self._base_ms = 0
        self._elected_ms = 0

    def on_heartbeat(self, term: Term, log_time_ms: int) -> None:
        """Records the log time in a heartbeat from the leader of ``term``."""
        if term > self._heard_term:
            self._heard_term, self.heard_ms = term, log_time_ms
        elif term == self._heard_term and log_time_ms > self.heard_ms:
            self.heard_ms = log_time_ms

    def on_elected(self, now_ms: int, last_term: Term, log_ms: int) -> None:
        """Starts the log time on a replica that becomes leader at ``now_ms``. The time resumes from the
        latest log time that the replica knows. ``last_term`` is the term of the last entry in the replica's
        log. ``log_ms`` is the highest log time in that log."""
        self._base_ms, self._elected_ms = max(log_ms, self.heartbeat_time_ms(last_term)), now_ms

    def heartbeat_time_ms(self, last_term: Term) -> int:
        """The log time in the last heartbeat received, if the leader of the term ``last_term`` sent it;
        otherwise 0."""
        return self.heard_ms if self._heard_term == last_term else 0

    def on_quiesced(self) -> None:
        """Remembers the log time of the leader's last heartbeat, because the group is quiescing and
        heartbeats will stop. When the group wakes, this follower adds the elapsed time to that value."""
        self._quiesced_term, self._quiesced_ms = self._heard_term, self.heard_ms

    def on_wake(self, quiesced_ms: int) -> None:
        """On a follower that wakes: advances its estimate of the log time by ``quiesced_ms``, the time for
        which the group was quiesced. If a heartbeat woke the group and brought the current log time, the time
        is not counted twice."""
        if self._quiesced_term == self._heard_term:
            self.heard_ms = max(self.heard_ms, self._quiesced_ms + quiesced_ms)

    def now_ms(self, now_ms: int) -> int:
        """On a leader: the log time at the monotonic time ``now_ms``."""
        return self._base_ms + now_ms - self._elected_ms

    def to_monotonic_ms(self, log_time_ms: int) -> int:
        """On a leader: the monotonic time at which the log time is ``log_time_ms``."""
        return log_time_ms - self._base_ms + self._elected_ms


class Uptime:
    """Tracks how long a leader has served without an outage. Clients cannot renew the leases of key spaces
    during an outage, so those leases get a grace period afterwards; see
    ``primitives/replicated/lease_grace.py``. All times are monotonic."""

    __slots__ = ("_applied", "_progress_ms", "since_ms")

    def __init__(self) -> None:
        self.since_ms = 0
        self._progress_ms = 0
        """The last time at which the leader applied an entry or had no entry left to apply."""
        self._applied = Index(0)

    def on_resumed(self, now_ms: int) -> None:
        """Restarts the leader's uptime at ``now_ms``. Call it when the leader has just been elected, or when
        its process resumes after being suspended."""
        self.since_ms = self._progress_ms = now_ms

    def check(self, now_ms: int, applied: Index, written: Index, *, holds_requests: bool) -> None:
        """Restarts the leader's uptime if the leader has made no progress for ``OUTAGE_MS``. Call this in
        each round of the group.

        The leader makes no progress while its applied index ``applied`` stands still below its last log index
        ``written``, or while it delays requests for a slot move (``holds_requests``).
        """
        if not holds_requests and (applied != self._applied or applied >= written):
            self._applied, self._progress_ms = applied, now_ms
        elif now_ms - self._progress_ms >= OUTAGE_MS:
            self.since_ms = now_ms


class TimerScheduler:
    """Makes the groups of a node take turns in working off their backlogs of expired timers.

    Removing a large map takes thousands of timers, each of which removes a slice. If all groups did so in the
    same rounds, every client's call would wait for all those slices.
    """

    __slots__ = ("_waiting", "holder")

    def __init__(self) -> None:
        self.holder: GroupId | None = None
        """The group whose turn it is to fire timers."""
        self._waiting: dict[GroupId, None] = {}

    def ask(self, group: GroupId) -> bool:
        """Returns whether it is the group's turn to fire timers. If not, queues the group for a turn."""
        if group == self.holder:
            return True
        self._waiting[group] = None
        return False

    def is_waiting(self, group: GroupId) -> bool:
        """Whether the group has a backlog of expired timers, and is queued for its turn to fire them."""
        return group in self._waiting

    def remove_group(self, group: GroupId) -> None:
        """Removes a group from the queue of groups that take turns in firing expired timers, because this
        node no longer has a replica of it."""
        self._waiting.pop(group, None)
        if self.holder == group:
            self.holder = None

    def pass_turn(self) -> GroupId | None:
        """Ends the current group's turn to fire expired timers. Returns the group that has the next turn;
        None if no group waits."""
        self.holder = None
        if self._waiting:
            self.holder = next(iter(self._waiting))
            del self._waiting[self.holder]
        return self.holder


def next_timer_limit(limit: int, fired: int, rows: int) -> int:
    """Returns how many expired timers the leader's next log record may fire, so that applying it writes about
    ``ROWS_WANTED`` rows. The previous record was allowed ``limit`` timers, fired ``fired`` of them, and wrote
    ``rows`` rows."""
    if rows > ROWS_WANTED:
        return max(1, fired * ROWS_WANTED // rows)
    return min(2 * limit, TIMERS_MAX) if fired >= limit and 2 * rows < ROWS_WANTED else limit
