"""Records that a leader proposes, and the requests that wait for their answers.

A record first waits in the queue, then becomes part of an entry. Each request is answered exactly once. The
leader stores an entry's requests under the entry's index, together with its term. If an entry of another term
is committed at that index, or if the leadership is lost, the requests are answered ``LOST``. That means that
their outcome is unknown, not that they failed.

An entry waits for all earlier ones, however slow the links are. So while many bytes are uncommitted, large
commands stay in the queue, and small commands of other clients enter the log first.

A command with a deferred reply, such as a lock that must wait, is stored under its session's number, its slot
and its sequence number. A client that repeats such a command over another connection or node no longer waits
for the reply to the first copy. But the leader cannot tell which copy is the newest, because a node that was
paused may forward an old copy late. So the reply goes to every connection over which a copy came, addressed
to the last copy on that connection. For a queue's TAKE, the leader forgets a connection when it closes, so
that the leader knows whether the element was sent to any client (see ``undelivered.py``).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Iterator
from typing import Final

from quorate.primitives.wire.limits import LARGE_BYTES
from quorate.primitives.wire.records import (
    Command,
    CommandBatch,
    EndSession,
    Move,
    Record,
    Register,
    SessionOp,
    Type,
    encode_entry,
)
from quorate.raftgroup.ordering import Ordering
from quorate.raftgroup.types import Index
from quorate.shards.replica.group.undelivered import takes_element
from quorate.shards.replica.interfaces.requests import NodePart, Origin, ProposedEntry

ENTRY_BYTES_MAX: Final = 1 << 20
"""The maximum size of the records in one entry. A single larger record gets an entry of its own."""
ENTRY_COMMANDS_MAX: Final = 64
"""The maximum number of commands in one entry. A node can send answers between two entries, so small entries
are answered sooner."""
PROPOSALS_MAX: Final = 16384
PROPOSAL_BYTES_MAX: Final = 64 << 20
UNCOMMITTED_LARGE_BYTES: Final = 2 << 20
"""While this many bytes are uncommitted, records of ``LARGE_BYTES`` or more stay in the queue."""
_HELD_MAX: Final = 1024
"""If the queue has more records than this, small records no longer overtake large ones, because searching the
queue in each round would be too slow."""
WAIT_MS_MIN: Final = 50
WAIT_MS_MAX: Final = 2000
"""The upper bound on the retry delay that the leader suggests to clients when the queue is full.
``WAIT_MS_MIN`` is the lower bound."""
ROUTES_MAX: Final = 16
"""The most connections that one deferred reply is sent to. Beyond this number, the oldest connection is
forgotten."""

Proposal = tuple[bytes, Record, Origin]
"""A queued proposal: (encoded record, decoded record, address for the answer)."""


class Waiters:
    """Remembers where a group's leader must send answers. It covers records that the leader has proposed but
    not yet applied, and applied commands that wait for a deferred reply."""

    __slots__ = ("_attending", "_deferred", "_entries", "_synced_index", "_takes", "no_ops")

    def __init__(self) -> None:
        self._entries: dict[Index, ProposedEntry] = {}
        self._deferred: dict[int, dict[tuple[int, int], tuple[Origin, ...]]] = {}
        """The requests that wait for a deferred reply, by session number and then by (slot, sequence)."""
        self._attending: dict[int, dict[tuple[int, int], tuple[Origin, ...]]] = {}
        """The unanswered ATTEND commands, keyed like ``_deferred``. A client that holds a lock or a similar
        primitive sends ATTEND so that it is notified if the primitive is deleted. These commands are stored
        separately because they do not count as waiting calls."""
        self._takes: dict[tuple[int, int], dict[tuple[int, int, int], None]] = {}
        """For each (node, connection): the commands that wait to take an element from a queue, as (session
        number, slot, sequence number)."""
        self._synced_index = Index(0)
        """The last entry that this node is known to have on disk."""
        self.no_ops = 0
        """The number of no-op entries from this leader's term that have been applied. The indexes that
        ``propose`` returns do not count no-ops, so ``proposed index == log index - no_ops``."""

    def add(self, index: Index, entry: ProposedEntry) -> None:
        """Remembers the requests of the entry proposed at ``index``."""
        self._entries[index] = entry

    def on_written(self, index: Index, now_us: int) -> None:
        """Records, for latency metrics, that the proposed entry at ``index`` was appended to this node's log
        at ``now_us``."""
        entry = self._entries.get(Index(index - self.no_ops))
        if entry is not None:
            entry.written_us = now_us

    def record_run_time(self, proposed_us: int, run_us: int) -> None:
        """Records, for latency metrics, that users' state machines ran for ``run_us`` in the engine round
        that began at ``proposed_us``. The time is stored in that round's entries. A round reads the clock
        only once, so this time would otherwise be counted as part of the sync."""
        for entry in self._entries.values():
            if entry.proposed_us == proposed_us:
                entry.run_us = run_us

    def on_synced(self, last: Index, now_us: int) -> None:
        """Records, for latency metrics, that the proposed entries up to the index ``last`` became durable on
        this node at ``now_us``."""
        index = last = Index(last - self.no_ops)
        while index > self._synced_index:
            entry = self._entries.get(index)
            if entry is None:
                break
            entry.synced_us = now_us
            index = Index(index - 1)
        self._synced_index = last

    def pop(self, index: Index) -> ProposedEntry | None:
        """Removes and returns the records and waiting requests of the committed entry at ``index``, which is
        about to be applied. None if this leader did not propose that entry."""
        return self._entries.pop(Index(index - self.no_ops), None)

    def add_deferred(self, number: int, command: Command, origin: Origin) -> None:
        """Remembers that ``origin`` waits for the deferred reply to ``command``, which has been applied.
        ``number`` is the number of the command's session in this group. If the client retries the command,
        the reply goes to each connection that it used (at most ``ROUTES_MAX``), addressed to the latest
        request on that connection."""
        is_attend = command.type == Type.SESSION and command.op == SessionOp.ATTEND
        by_session = self._attending if is_attend else self._deferred
        waiting = by_session.setdefault(number, {})
        key = command.slot, command.sequence
        if origin.connection == NodePart.NONE:
            waiting.setdefault(key, ())
            return
        route = origin[:2]
        others = [other for other in waiting.get(key, ()) if other[:2] != route]
        waiting[key] = (*others[1 - ROUTES_MAX :], origin)
        if takes_element(command):
            self._forget_takes(number, key, others[: 1 - ROUTES_MAX])
            self._takes.setdefault((origin.node, origin.connection), {})[number, key[0], key[1]] = None

    def _forget_takes(self, number: int, key: tuple[int, int], origins: Iterable[Origin]) -> None:
        for origin in origins if self._takes else ():
            route = origin.node, origin.connection
            takes = self._takes.get(route)
            if takes is not None:
                takes.pop((number, key[0], key[1]), None)
                if not takes:
                    del self._takes[route]

    def drop_takes(
        self, routes: Iterable[tuple[int, int]], nodes: Collection[int]
    ) -> list[tuple[int, Origin]]:
        """Handles closed connections for commands that wait to take an element from a queue: forgets those
        connections as reply addresses. ``routes`` lists single connections as (node, connection). ``nodes``
        lists nodes whose connections have all closed. Returns (session number, reply address) for each
        affected command. The commands themselves keep waiting in their queues."""
        dropped: list[tuple[int, Origin]] = []
        if self._takes:
            node_routes = [route for route in self._takes if route[0] in nodes] if nodes else []
            for route in [*routes, *node_routes]:
                for number, slot, sequence in self._takes.pop(route, {}):
                    waiting = self._deferred[number]
                    origins = waiting[slot, sequence]
                    dropped += [(number, origin) for origin in origins if origin[:2] == route]
                    waiting[slot, sequence] = tuple([origin for origin in origins if origin[:2] != route])
        return dropped

    def answerable_calls(self, number: int) -> set[tuple[int, int]]:
        """Returns the session's commands that wait for a deferred reply and still have an open connection to
        receive it. Each command is given as (slot, sequence number). ``number`` identifies the session."""
        return {key for key, origins in self._deferred.get(number, {}).items() if origins}

    def iter_unapplied(self) -> Iterator[tuple[Record, Origin]]:
        """Yields the records that this leader has proposed and not yet applied, each with the address for its
        answer."""
        for entry in self._entries.values():
            yield from zip(entry.records, entry.origins, strict=True)

    def iter_session_slots(self) -> Iterator[tuple[int, int]]:
        """Yields the session's number and the slot of each command that waits for a deferred reply."""
        for number, waiting in self._deferred.items():
            for slot, _ in waiting:
                yield number, slot

    def calls(self) -> Iterator[tuple[int, int, int]]:
        """Yields (session number, slot, sequence) for each command that waits for a deferred reply."""
        for number, waiting in self._deferred.items():
            for slot, sequence in waiting:
                yield number, slot, sequence

    @property
    def deferred(self) -> int:
        """How many commands wait for a deferred reply."""
        return sum(len(waiting) for waiting in self._deferred.values())

    def pop_deferred(self, number: int, slot: int, sequence: int) -> tuple[Origin, ...]:
        """Removes and returns the addresses to which the reply to a waiting command must be sent. The command
        is identified by its session's ``number``, its slot and its sequence number."""
        receivers: tuple[Origin, ...] = ()
        for by_session in (self._deferred, self._attending):
            waiting = by_session.get(number)
            if waiting is not None and (slot, sequence) in waiting:
                origins = waiting.pop((slot, sequence))
                self._forget_takes(number, (slot, sequence), origins)
                if not waiting:
                    del by_session[number]
                receivers += origins
        return receivers

    def pop_session(self, number: int) -> Iterator[Origin]:
        """Removes and yields the origins of all commands of the session ``number`` that wait for a deferred
        reply. Call it when the session has ended."""
        for by_session in (self._deferred, self._attending):
            for key, origins in by_session.pop(number, {}).items():
                self._forget_takes(number, key, origins)
                yield from origins

    def pop_slots(self, slots: Container[int]) -> list[Origin]:
        """Removes and returns the requests that wait for a deferred reply in any of ``slots``. Call it when
        those slots have moved to another group."""
        origins: list[Origin] = []
        for by_session in (self._deferred, self._attending):
            for number, waiting in list(by_session.items()):
                for key in [key for key in waiting if key[0] in slots]:
                    self._forget_takes(number, key, waiting[key])
                    origins.extend(waiting.pop(key))
                if not waiting:
                    del by_session[number]
        return origins

    def clear(self) -> list[Origin]:
        """Removes and returns the origins of all requests that wait for their entry to be applied, or for a
        deferred reply. Call it when this replica stops leading."""
        origins = [origin for entry in self._entries.values() for origin in entry.origins]
        for number in [*self._deferred, *self._attending]:
            origins.extend(self.pop_session(number))
        self._entries.clear()
        self._synced_index = Index(0)
        self.no_ops = 0
        return origins


class Proposals:
    """A leader's bounded queue of records that wait to enter the log. Several records are packed into each
    log entry."""

    __slots__ = (
        "_arrivals",
        "_bytes",
        "_keeps_order",
        "_queue",
        "_timestamped_count",
        "is_holding",
        "waiting",
    )

    def __init__(self) -> None:
        self._queue: list[Proposal] = []
        self._bytes = 0
        self._arrivals: deque[tuple[int, int]] = deque()
        """The arrival times of the records that had to stay in the queue, oldest first, as (count of records,
        time in µs)."""
        self._timestamped_count = 0
        """The number of records, counted from the front of the queue, whose arrival time is in
        ``_arrivals``."""
        self._keeps_order = False
        """Whether the queue is strictly first in, first out, so that small records cannot overtake large
        ones. The flag is reset when the queue is empty."""
        self.is_holding = False
        """Whether large records are kept in the queue until fewer bytes of the log are uncommitted."""
        self.waiting = 0
        """The number of records at the end of the queue that cannot be proposed yet. The first of them is a
        call to a user's state machine, and that call has not run yet."""

    def __len__(self) -> int:
        return len(self._queue)

    def __iter__(self) -> Iterator[Proposal]:
        return iter(self._queue)

    @property
    def is_full(self) -> bool:
        """Whether the queue has reached its limit of records or bytes, so that clients' records must be
        refused. The leader may still add its own records, such as the expiry of a session."""
        return len(self._queue) >= PROPOSALS_MAX or self._bytes >= PROPOSAL_BYTES_MAX

    def wait_ms(self, now_us: int) -> int:
        """Returns the retry delay to suggest to a client when the queue is full. It is the time for which the
        oldest record has waited, kept between ``WAIT_MS_MIN`` and ``WAIT_MS_MAX``."""
        waited_ms = (now_us - self._arrivals[0][1]) // 1000 if self._arrivals else 0
        return min(max(waited_ms, WAIT_MS_MIN), WAIT_MS_MAX)

    def add(self, data: bytes, record: Record, origin: Origin) -> None:
        """Appends a record to the queue for the log. ``data`` is the encoded form of ``record``, and
        ``origin`` gets the answer."""
        self._queue.append((data, record, origin))
        self._bytes += len(data)

    def add_first(self, data: bytes, record: Record, origin: Origin) -> None:
        """Like :meth:`add`, but puts the record ahead of all queued records."""
        self._queue.insert(0, (data, record, origin))
        self._bytes += len(data)

    def replace(self, prepared: list[Proposal]) -> None:
        """Replaces the queued records with ``prepared``. That list has a rewritten version of each queued
        record, in the same order, and may have additional records in between."""
        self._queue = prepared
        self._bytes = sum(len(data) for data, _, _ in prepared)

    def keep_order(self) -> None:
        """Makes the queue strictly first in, first out until it is empty."""
        self._keeps_order = True

    def withdraw(self, has_ended: Callable[[Origin], bool]) -> None:
        """If any queued record came from a client connection that has closed, makes the queue strictly first
        in, first out until it is empty. ``has_ended`` tests whether an origin's connection has closed. No
        record is removed.

        Usually small records may be proposed ahead of large ones. But the connection may have been closed
        because its user lost a permission. If that user's large write were delayed, it could overwrite later
        writes of other users.
        """
        if any(has_ended(origin) for _, _, origin in self._queue):
            self._keeps_order = True

    def propose_queued(
        self,
        replica: Ordering,
        log_time_ms: int,
        waiters: Waiters,
        now_us: int = 0,
        level: int = 0,
        unix_ms: int = 0,
    ) -> None:
        """Packs queued records into entries, proposes as many entries as ``replica`` accepts, and registers
        their requests with ``waiters``. ``now_us`` is the arrival time of the records added since the last
        call. The entries carry the feature level ``level`` and the time ``unix_ms``, unless these are 0."""
        queue = self._queue
        self.is_holding = False
        if self._timestamped_count and len(queue) > self._timestamped_count:
            if self._must_hold_large(replica):
                self._overtake(replica, log_time_ms, waiters, now_us, level, unix_ms=unix_ms)
            self._record_arrival_times(now_us)
        while len(queue) > self.waiting:
            if self._bytes >= LARGE_BYTES and self._must_hold_large(replica):
                if not self._timestamped_count:
                    self._overtake(replica, log_time_ms, waiters, now_us, level, unix_ms=unix_ms)
                    self._record_arrival_times(now_us)
                self.is_holding = bool(queue)
                return
            size = count = commands = 0
            is_tied = False
            for data, record, origin in queue:
                if type(record) is Move:  # A step of a slot move needs an entry of its own.
                    commands = ENTRY_COMMANDS_MAX
                commands += len(record.bodies) if type(record) is CommandBatch else 1
                is_full = commands > ENTRY_COMMANDS_MAX or size + len(data) > ENTRY_BYTES_MAX
                if (count and is_full and not is_tied) or count == len(queue) - self.waiting:
                    break
                # The leader splits a call of a user's state machine into several commands. They must share
                # an entry with the following record, which answers the call.
                is_tied = origin.connection == NodePart.NONE and type(record) is Command
                size += len(data)
                count += 1
            datas: list[bytes] = []
            records: list[Record] = []
            origins: list[Origin] = []
            for position in range(count):
                data, record, origin = queue[position]
                datas.append(data)
                records.append(record)
                origins.append(origin)
            index = replica.propose(encode_entry(log_time_ms, datas, level, unix_ms))
            if index is None:  # Too much is uncommitted: the records stay in the queue.
                if not self._timestamped_count:
                    self._record_arrival_times(now_us)
                return
            del queue[:count]
            self._bytes -= size
            arrived_us = self._take_arrival(count) if self._timestamped_count else now_us
            waiters.add(index, ProposedEntry(replica.term, records, origins, arrived_us, now_us))
        if queue:
            self._record_arrival_times(now_us)
        else:
            self._keeps_order = False

    def _must_hold_large(self, replica: Ordering) -> bool:
        """Whether large records must stay in the queue for now, because many bytes of the log are
        uncommitted. Small records of other clients may then overtake them.

        The cluster's own records, such as the expiry of a session or a step of a slot move, must neither be
        delayed nor reordered. So the result is False while such a record is queued.
        """
        if replica.uncommitted_bytes < UNCOMMITTED_LARGE_BYTES:
            return False
        if self._keeps_order or len(self._queue) > _HELD_MAX:
            return False
        return all(origin.connection >= 0 and session_of(record) for _, record, origin in self._queue)

    def _overtake(
        self, replica: Ordering, log_time_ms: int, waiters: Waiters, now_us: int, level: int, unix_ms: int
    ) -> None:
        """Proposes newly arrived small records ahead of the large records. The large records stay in the
        queue until more of the log is committed. A record never overtakes an earlier record of its own
        connection or session. The arguments are the same as for :meth:`propose_queued`."""
        queue = self._queue
        while True:
            blocked: set[object] = set()
            chosen: list[int] = []
            commands = 0
            for position, (data, record, origin) in enumerate(queue):
                route, session = (origin.node, origin.connection), session_of(record)
                if (
                    position < self._timestamped_count
                    or len(data) >= LARGE_BYTES
                    or route in blocked
                    or session in blocked
                ):
                    blocked.add(route)
                    blocked.add(session)
                    continue
                commands += len(record.bodies) if type(record) is CommandBatch else 1
                if chosen and commands > ENTRY_COMMANDS_MAX:
                    break
                chosen.append(position)
            if not chosen:
                return
            index = replica.propose(
                encode_entry(log_time_ms, [queue[at][0] for at in chosen], level, unix_ms)
            )
            if index is None:
                return
            records, origins = [queue[at][1] for at in chosen], [queue[at][2] for at in chosen]
            waiters.add(index, ProposedEntry(replica.term, records, origins, now_us, now_us))
            for position in chosen[::-1]:
                self._bytes -= len(queue.pop(position)[0])

    def _record_arrival_times(self, now_us: int) -> None:
        """Records ``now_us`` as the arrival time of all queued records that have no arrival time yet."""
        if len(self._queue) > self._timestamped_count:
            self._arrivals.append((len(self._queue) - self._timestamped_count, now_us))
            self._timestamped_count = len(self._queue)

    def _take_arrival(self, count: int) -> int:
        """Removes the arrival times of the ``count`` oldest records, which have just left the queue for the
        log. Returns the earliest of these times, in µs."""
        arrivals = self._arrivals
        first_us = arrivals[0][1]
        self._timestamped_count -= count
        while count:
            record_count, arrived_us = arrivals.popleft()
            if record_count > count:
                arrivals.appendleft((record_count - count, arrived_us))
                break
            count -= record_count
        return first_us

    def clear(self) -> list[Origin]:
        """Empties the queue, and returns the requests that were in it."""
        origins = [origin for _, _, origin in self._queue]
        self._queue.clear()
        self._arrivals.clear()
        self._bytes = self._timestamped_count = self.waiting = 0
        self._keeps_order = self.is_holding = False
        return origins


def session_of(record: Record) -> bytes:
    """The session id in a client's record; empty for other records."""
    if type(record) is Command or type(record) is CommandBatch:
        return record.session_id
    if type(record) is Register or type(record) is EndSession:
        return record.session_id
    return b""
