"""Answers administrators' questions about a group's state, in pieces of limited size."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from itertools import islice
from typing import Final

from quorate.primitives.host.clients.deduplication import DeduplicationTable, Target
from quorate.primitives.host.context import HOLDER, HostContext
from quorate.primitives.host.partitions.catalog import decode_listing_row, is_listed
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.rows.layout import (
    ATTENDED,
    GROUP_NAMES,
    TARGET,
    HostTable,
    decode_target,
    prefix_end,
)
from quorate.primitives.host.slots import Slots
from quorate.primitives.host.timers import is_user_timer
from quorate.primitives.host.user_machines.digest_rows import is_deleted_or_stopped
from quorate.primitives.replicated.machine import View
from quorate.primitives.wire.claims import Claim
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import U16, U32, U64


class Inspection:
    """Gives administrators read-only access to a group's state. Use it only while no log entry is being
    applied."""

    __slots__ = ("_context", "_instances", "_sessions", "_slots", "_tables")

    def __init__(self, context: HostContext) -> None:
        self._slots: Final = context.slots
        self._context: Final = context
        self._tables: Final = context.tables
        self._sessions: Final = context.sessions
        self._instances: Final = context.instances

    def sessions_of(self, session_id: bytes) -> list[int]:
        """Returns the session numbers under which this group knows the live session ``session_id``. There can
        be several, because a slot that moves here brings its own entry for each session that used it."""
        return [session.number for session in self._sessions.find_by_family(session_id)]

    def sessions_after(self, number: int) -> Iterator[int]:
        """Iterates over the numbers of live sessions above ``number``, ascending."""
        return (session_number for session_number in self._sessions.alive if session_number > number)

    def count_holdings(self, number: int, rows_max: int) -> int:
        """Returns how many things the live session ``number`` holds, such as locks, claimed tasks and places
        in wait queues. At most ``rows_max`` partitions are counted."""
        session = self._sessions.alive.get(number)
        if session is None:
            return 0
        total = 0
        for slot, dedup in session.dedups.items():
            start = U64.pack(dedup.session)
            holdings = self._instances.slot_table(slot, HostTable.HOLDING)
            for _, count in islice(holdings.scan(start, prefix_end(start)), rows_max):
                total += U32.unpack(count)[0]
                rows_max -= 1
        return total

    def list_user_machines(self, slots: Slots) -> list[Instance]:
        """Returns the user-written state machines that have been called at least once and are not stopped.
        Reads every slot."""
        digests = [self._instances.slot_table(slot, HostTable.DIGEST) for slot in slots.list_owned()]
        instances = [self._instances.find(decode_target(key)) for table in digests for key, _ in table.scan()]
        return [
            instance for instance in instances if instance is not None and not is_deleted_or_stopped(instance)
        ]

    def find_with_holds_or_timers(self, slots: Slots) -> set[Target]:
        """Returns the partitions in which a session holds something, and those in which a user-written state
        machine has armed a timer. Scans all holds and all timers."""
        tables = [slots.timers, *(moved.timers for moved in slots.moved.values())]
        keys = {
            decode_target(row[: TARGET.size])
            for table in tables
            for handle, row in table.rows()
            if is_user_timer(handle)
        }
        used_slots = {slot for session in self._sessions.alive.values() for slot in session.dedups}
        for slot in used_slots:
            for key, _ in self._instances.slot_table(slot, HostTable.HOLDING).scan():
                keys.add(decode_target(U16.pack(slot) + key[U64.size :]))
        return keys

    def count_waiting(self, number: int) -> int:
        """Returns how many commands of a live session wait for a deferred reply, such as the grant of a
        lock."""
        session = self._sessions.alive.get(number)
        dedups = [] if session is None else list(session.dedups.values())
        return sum([target[2] < ATTENDED for dedup in dedups for target in _load_pending(dedup).values()])

    def held(self, numbers: Iterable[int], start: bytes, ids_max: int) -> tuple[list[bytes], bytes | None]:
        """Lists one page of the primitives in which the given live sessions wait or hold something, such as a
        lock. ``numbers`` are the session numbers. Returns up to ``ids_max`` encoded primitive ids, and the
        cursor to pass as ``start`` for the next page (None at the end). Only the last page has fewer than
        ``ids_max`` ids."""
        alive = self._sessions.alive
        # Sort in the order of the rows, which does not change when a JOIN passes a slot to another
        # registration.
        places = [(slot, dedup.session) for number in numbers for slot, dedup in alive[number].dedups.items()]
        primitive_ids: dict[bytes, None] = {}
        for slot, number in sorted(places):
            slot_key, session_key = U16.pack(slot), U64.pack(number)
            if slot_key + session_key < start[: U16.size + U64.size]:
                continue
            first = max(slot_key + session_key, start)[U16.size :]
            for key, _ in self._instances.slot_table(slot, HostTable.HOLDING).scan(
                first, prefix_end(session_key)
            ):
                if len(primitive_ids) >= ids_max:
                    return list(primitive_ids), slot_key + key
                _, primitive_slot, revision, _ = HOLDER.unpack(key)
                primitive_ids[PrimitiveId(SlotId(primitive_slot), Revision(revision)).to_bytes()] = None
        return list(primitive_ids), None

    def count_names(self, names_max: int) -> tuple[int, bool]:
        """Returns the number of primitives' names in the group, up to ``names_max``, and whether there are
        more."""
        catalog = self._instances.find((GROUP_SLOT, CATALOG_ID, 0))
        if catalog is None:
            return 0, False
        self._tables.begin_query()
        count = sum(1 for _ in islice(catalog.table(GROUP_NAMES).scan(), names_max + 1))
        return min(count, names_max), count > names_max

    def count_namespaces(
        self, start: bytes, names_max: int, namespaces_max: int
    ) -> tuple[dict[str, int], bytes | None]:
        """Counts the group's primitives by namespace, one page at a time. The page begins at the cursor
        ``start``, and ends after ``names_max`` names or ``namespaces_max`` namespaces. Returns the counts and
        the next page's cursor, which is None at the end."""
        counts: dict[str, int] = {}
        catalog = self._instances.find((GROUP_SLOT, CATALOG_ID, 0))
        if catalog is None:
            return counts, None
        self._tables.begin_query()
        for key, row in catalog.table(GROUP_NAMES).scan(start):
            if not names_max or len(counts) >= namespaces_max:
                return counts, key
            if is_listed(self._context, row):
                namespace = key[: key.index(b"\0")].decode()
                counts[namespace] = counts.get(namespace, 0) + 1
            names_max -= 1
        return counts, None

    def list_pinned(
        self, types: Container[int], start: bytes, names_max: int, found_max: int
    ) -> tuple[list[tuple[str, str, int, Target]], bytes | None]:
        """Lists the namespace, name, type and partition of each pinned primitive whose type is in ``types``.
        Pages work as in :meth:`count_namespaces`, and also end after ``found_max`` such primitives."""
        primitives: list[tuple[str, str, int, Target]] = []
        catalog = self._instances.find((GROUP_SLOT, CATALOG_ID, 0))
        if catalog is None:
            return primitives, None
        self._tables.begin_query()
        for key, row in catalog.table(GROUP_NAMES).scan(start):
            if not names_max or len(primitives) == found_max:
                return primitives, key
            names_max -= 1
            slot, revision, type_, _ = decode_listing_row(row)
            if type_ in types and slot in self._slots.epochs:  # Otherwise the slot is arriving, or has left.
                namespace, _, name = key.decode().partition("\0")
                primitives.append(
                    (namespace, name, type_, (slot, PrimitiveId(SlotId(slot), Revision(revision)), 0))
                )
        return primitives, None

    def open_view(self, target: Target) -> View | None:
        """Returns a view of a partition, valid until the next call; None if the group does not have it."""
        instance = self._instances.find(target)
        if instance is None:
            return None
        self._context.begin(instance, 0, 0)
        self._tables.begin_query()
        return self._context

    def get_offset_ms(self, slot: int) -> int:
        """Returns by how many milliseconds a slot's log time is ahead of the group's log time."""
        moved = self._slots.moved.get(slot)
        return 0 if moved is None else moved.offset_ms

    def get_session_id(self, slot: int, number: int) -> bytes:
        """Returns the id of the live session that has this number in a slot."""
        moved = self._slots.moved.get(slot)
        return (self._sessions.alive if moved is None else moved.sessions.alive)[number].id

    def list_held_partitions(self, waiting: Iterable[tuple[int, int]], rows_max: int) -> list[Target]:
        """Returns up to ``rows_max`` partitions in which sessions wait or hold something, such as a lock.
        ``waiting`` says where to search, as pairs of a session number and a slot."""
        partitions: dict[Target, None] = {}
        for number, slot in waiting:
            session = self._sessions.alive.get(number)
            dedup = None if session is None else session.dedups.get(slot)
            if dedup is None:
                continue
            start = U64.pack(dedup.session)
            for key, _ in self._instances.slot_table(slot, HostTable.HOLDING).scan(start, prefix_end(start)):
                _, primitive_slot, revision, partition = HOLDER.unpack(key)
                partitions[slot, PrimitiveId(primitive_slot, Revision(revision)), partition] = None
                if len(partitions) == rows_max:
                    return list(partitions)
        return list(partitions)

    def iter_awaited_ids(self, calls: Iterable[tuple[int, int, int]]) -> Iterator[PrimitiveId]:
        """Yields the id of the primitive on which each of the ``calls`` waits for a deferred reply. A call is
        given as (session number, slot, sequence number). Calls that do not wait are skipped."""
        for number, slot, sequence in calls:
            session = self._sessions.alive.get(number)
            dedup = None if session is None else session.dedups.get(slot)
            target = None if dedup is None else _load_pending(dedup).get(sequence)
            if target is not None:
                yield target[1]

    def list_held_by(self, session_id: bytes, rows_max: int) -> list[Target]:
        """Returns up to ``rows_max`` partitions in which the session ``session_id`` waits or holds something,
        such as a lock."""
        sessions = self._sessions.find_by_family(session_id)
        places = ((session.number, slot) for session in sessions for slot in session.dedups)
        return self.list_held_partitions(places, rows_max)

    def claims(self, target: Target, claims_max: int) -> list[tuple[bytes, Claim]]:
        """Returns the first ``claims_max`` holders and waiters of a partition (see :meth:`Machine.claims`),
        each with the id of its session."""
        instance, view = self._instances.find(target), self.open_view(target)
        if instance is None or view is None:
            return []
        claims = islice(instance.machine.claims(view), claims_max)
        return [(self.get_session_id(target[0], claim.session), claim) for claim in claims]

    def type_of(self, target: Target) -> int:
        """Returns the type of a partition's primitive; 0 if the group does not have the partition."""
        instance = self._instances.find(target)
        return 0 if instance is None else instance.type


def _load_pending(dedup: DeduplicationTable) -> dict[int, Target]:
    """Returns the waiting commands of a deduplication table, by sequence number. Loads the table first if
    necessary, as for a slot that has moved here."""
    if not dedup.is_loaded:
        dedup.load_all()
    return dedup.pending
