"""Groups that exchange slots, beside groups that never do, for the tests of slot moves.

Clients send the same commands to both, and the answers must agree. Since revisions differ between the two,
each pair of revisions at the same place must always meet again. Every group has two replicas, which flush and
restart when they like.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier, ApplierLimits, ApplyResult
from quorate.primitives.host.moving.export import SlotExport
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, lookup_query
from quorate.primitives.host.partitions.history import HistoryLimits
from quorate.primitives.host.rows.layout import (
    GROUP_NAMES,
    HOST_ID,
    HostTable,
    host_prefix,
    table_prefix,
    timer_slot,
)
from quorate.primitives.registry import machines
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, GroupId, PrimitiveId, SlotId
from quorate.primitives.wire.records import (
    FOLLOWS_MOVES,
    Command,
    CommandBatch,
    EndSession,
    Expire,
    Fire,
    Move,
    MoveStep,
    Query,
    Register,
    Type,
    decode_answer,
    encode_batch,
    encode_command,
    encode_end_session,
    encode_entry,
    encode_expire,
    encode_fire,
    encode_move,
    encode_register,
    encode_slots,
    needs_flush,
)
from tests.helpers.local_group import MemoryRows, answers_of

INCARNATION = 0x2B7E
"""Makes revisions recognizable in any bytes."""
_REVISION = re.compile(rb"[\x2b\xab]\x7e\x00\x00[\s\S]{4}")
_BOUND = 1 << 63
"""Added to a session's number in the rows of entries that end with it."""
LIMITS = ApplierLimits(history=HistoryLimits(events_max=12, bytes_max=1 << 20, age_ms=60_000))


class Replica:
    """One replica: its written rows, and the entries applied since."""

    def __init__(self) -> None:
        self.rows = MemoryRows()
        self.applier = Applier(GroupId(1), self.rows, machines(), limits=LIMITS)
        self.entries: list[tuple[bytes, ApplyResult]] = []

    def apply(self, data: bytes) -> ApplyResult:
        if needs_flush(data):
            self.flush()
        applied = self.applier.apply(data)
        self.entries.append((data, applied))
        return applied

    def flush(self) -> None:
        self.applier.flush(self.rows)
        self.entries.clear()

    def restart(self) -> None:
        """Goes on from the written rows, and applies later entries again."""
        self.applier = Applier(GroupId(1), self.rows, machines(), limits=LIMITS)
        for data, applied in self.entries:
            assert self.applier.apply(data) == applied


class Group:
    """A group whose log time is ``base_ms`` ahead of the clock."""

    def __init__(self, slots: list[int], base_ms: int, replicas: int = 2) -> None:
        self.base_ms = base_ms
        self.replicas = [Replica() for _ in range(replicas)]
        for replica in self.replicas:
            replica.applier.initialize(slots, incarnation=INCARNATION)
            replica.flush()

    @property
    def applier(self) -> Applier:
        return self.replicas[0].applier

    def apply(self, now_ms: int, *records: bytes) -> ApplyResult:
        data = encode_entry(now_ms + self.base_ms, records)
        first, *others = [replica.apply(data) for replica in self.replicas]
        assert all(other == first for other in others), "replicas differ"
        return first

    def state(self) -> dict[bytes, bytes]:
        """All rows, which are the same on every replica."""
        states = []
        for replica in self.replicas:
            replica.flush()
            states.append(dict(replica.rows.scan()))
        assert all(state == states[0] for state in states), "replicas differ"
        return states[0]


@dataclass
class Numbering:
    """A client's commands in a slot under one number."""

    session_id: bytes
    slot: int
    number: int
    """The one that the client uses."""
    still: tuple[bytes, int]
    """Id and number of the session in the group that never moves anything."""
    there: int = 0
    """The session's number in the slot's rows."""
    sequence: int = 0
    alive: bool = True
    sent: dict[int, tuple[Any, ...]] = field(default_factory=dict)
    """The last commands by sequence, to be sent again."""
    waiting: set[int] = field(default_factory=set)


@dataclass
class Client:
    session_id: bytes
    follows: bool
    count: dict[int, int] = field(default_factory=dict)
    """By group: the number of registrations."""
    own: dict[int, int] = field(default_factory=dict)
    """By group: the number of the present one."""
    numberings: dict[int, Numbering] = field(default_factory=dict)
    used: set[tuple[int, int]] = field(default_factory=set)
    """Slots with numbers under which it sent commands there."""


@dataclass(frozen=True)
class Seen:
    """A revision that a client has seen, as an argument: in the still group, and in the other."""

    still: int
    moving: int


class Comparison:
    """Says whether bytes from both sides mean the same."""

    def __init__(self) -> None:
        self.pairs: dict[tuple[int, int], int] = {}
        """By slot and revision in the still group: the one in the others."""
        self._back: dict[tuple[int, int], int] = {}
        self.sessions: dict[tuple[int, int], Numbering] = {}
        """By slot and session in the still group."""

    def pair(self, slot: int, still: int, moving: int) -> None:
        session = self.sessions.get((slot, still & ~_BOUND))
        if session is not None:
            assert session.there == moving & ~_BOUND, "another session"
            return
        assert self.pairs.setdefault((slot, still), moving) == moving
        assert self._back.setdefault((slot, moving), still) == still

    def same(self, slot: int, still: bytes, moving: bytes) -> None:
        found = list(_REVISION.finditer(still))
        assert _REVISION.sub(b"", still) == _REVISION.sub(b"", moving), (still, moving)
        for one, other in zip(found, _REVISION.finditer(moving), strict=True):
            assert one.start() == other.start()
            self.pair(slot, int.from_bytes(one.group()), int.from_bytes(other.group()))


@dataclass
class Moving:
    """A move under way."""

    id: int
    source: int
    target: int
    slots: dict[int, int]
    attempt: int = 1
    export: SlotExport | None = None
    bodies: list[bytes] = field(default_factory=list)
    is_frozen: bool = False


class World:
    """Groups that exchange slots, and for each slot a group that keeps it."""

    def __init__(self, groups: int, slots: int, clients: int) -> None:
        self.now_ms = 1000
        self.owner = {slot: slot % groups for slot in range(slots)}
        self.epochs = dict.fromkeys(range(slots), 1)
        self.groups = [
            Group([slot for slot, owner in self.owner.items() if owner == at], 7000 * at)
            for at in range(groups)
        ]
        self.still = {
            slot: Group([slot], self.groups[owner].base_ms, 1) for slot, owner in self.owner.items()
        }
        self.clients = [Client(bytes([at]) * 16, follows=at > 0) for at in range(clients)]
        self.compared = Comparison()
        self.by_number: dict[tuple[int, int], Numbering] = {}
        """By slot and the session's number in its rows."""
        self.deferred: dict[tuple[int, int, int], bytes] = {}
        """Deferred replies by slot, number in the slot and sequence."""
        self.deferred_still: dict[tuple[int, int, int], bytes] = {}
        self.primitives: dict[tuple[int, int], tuple[PrimitiveId, PrimitiveId]] = {}
        """By slot and type: the ids on both sides."""
        self.moves: list[Moving] = []
        self.logged: list[tuple[int, bytes]] = []
        """The steps for targets so far, which may come again at any time."""
        self.ids = 0

    # -- entries -------------------------------------------------------------------------------------------

    def apply(self, at: int, *records: bytes) -> ApplyResult:
        """Applies an entry in a moving group, and takes its deferred replies and ended sessions."""
        group = self.groups[at]
        before = self._registrations(group)
        applied = group.apply(self.now_ms, *records)
        now = self._registrations(group)
        for registration, slot, sequence, answer in applied.deferred:
            there = (now.get(registration) or before[registration])[slot]
            self.deferred[slot, there, sequence] = answer
        for registration in applied.ended:
            for slot, there in before[registration].items():
                if self.owner[slot] == at:
                    self._ended(self.by_number[slot, there])
            for client in self.clients:
                if client.own.get(at) == registration:
                    del client.own[at]
        return applied

    def _registrations(self, group: Group) -> dict[int, dict[int, int]]:
        """The live sessions of a group with their numbers in slots."""
        return {
            number: {slot: dedup.session for slot, dedup in session.dedups.items()}
            for number, session in group.applier._alive.items()
        }

    def apply_still(self, slot: int, *records: bytes) -> ApplyResult:
        applied = self.still[slot].apply(self.now_ms, *records)
        for number, _, sequence, answer in applied.deferred:
            self.deferred_still[slot, number, sequence] = answer
        return applied

    def _ended(self, numbering: Numbering) -> None:
        if numbering.alive:
            numbering.alive = False
            self.apply_still(numbering.slot, encode_expire(Expire(*numbering.still)))
            for client in self.clients:
                if client.numberings.get(numbering.slot) is numbering:
                    del client.numberings[numbering.slot]

    def is_frozen(self, slot: int) -> bool:
        return any(move.is_frozen and slot in move.slots for move in self.moves)

    def settle(self) -> None:
        """Fires everything that is due, and compares the deferred replies."""
        for at, group in enumerate(self.groups):
            while (
                due_ms := group.applier.next_deadline_ms
            ) is not None and due_ms <= self.now_ms + group.base_ms:
                self.apply(at, encode_fire(Fire(100)))
        for slot, still in self.still.items():
            while (
                due_ms := still.applier.next_deadline_ms
            ) is not None and due_ms <= self.now_ms + still.base_ms:
                self.apply_still(slot, encode_fire(Fire(100)))
        for numbering in self.by_number.values():
            slot = numbering.slot
            if not self.is_frozen(slot):
                for sequence in list(numbering.waiting):
                    still = self.deferred_still.get((slot, numbering.still[1], sequence))
                    moving = self.deferred.get((slot, numbering.there, sequence))
                    assert (still is None) == (moving is None), (numbering, sequence, still, moving)
                    if still is not None and moving is not None:
                        numbering.waiting.discard(sequence)
                        self.compare_answers(slot, still, moving)

    def compare_answers(self, slot: int, still: bytes | None, moving: bytes | None) -> None:
        assert (still is None) == (moving is None), (still, moving)
        if still is None or moving is None:
            return
        one, other = decode_answer(still), decode_answer(moving)
        assert one.code == other.code, (one, other)
        if one.code < Code.SESSION_LOST:
            self.compared.pair(slot, one.revision, other.revision)
        self.compared.same(slot, one.result, other.result)

    # -- clients -------------------------------------------------------------------------------------------

    def register(self, client: Client, at: int) -> int:
        count = client.count[at] = client.count.get(at, 0) + 1
        record = Register(client.session_id, count | (FOLLOWS_MOVES if client.follows else 0), 10_000)
        (answer,) = self.apply(at, encode_register(record)).answers
        assert answer is not None and answer[0] == Code.OK
        client.own[at] = decode_answer(answer).revision
        return client.own[at]

    def numbering(self, client: Client, slot: int) -> Numbering:
        """The client's numbering in the slot. A new one never has a number that it used there before."""
        numbering = client.numberings.get(slot)
        if numbering is None:
            at = self.owner[slot]
            number = client.own.get(at) or self.register(client, at)
            if (slot, number) in client.used:
                number = self.register(client, at)
            client.used.add((slot, number))
            self.ids += 1
            session_id = self.ids.to_bytes(16, "big")
            (answer,) = self.apply_still(slot, encode_register(Register(session_id, 1, 10_000))).answers
            assert answer is not None
            still = session_id, int(decode_answer(answer).revision)
            numbering = client.numberings[slot] = Numbering(client.session_id, slot, number, still)
            self.compared.sessions[slot, still[1]] = numbering
        return numbering

    def command(
        self, client: Client, slot: int, type: int, op: int, args: list[Any], body: bytes = b""
    ) -> None:
        """Sends a command to both sides, and compares the answers."""
        numbering = self.numbering(client, slot)
        numbering.sequence += 1
        numbering.sent[numbering.sequence] = (type, op, args, body)
        numbering.sent.pop(numbering.sequence - 4, None)
        self.send(numbering, numbering.sequence)

    def send(self, numbering: Numbering, sequence: int) -> None:
        """Sends a command for the first time or again."""
        slot, at = numbering.slot, self.owner[numbering.slot]
        type, op, args, body = numbering.sent[sequence]
        ids = (CATALOG_ID, CATALOG_ID) if type <= Type.CATALOG else self.primitives[slot, type]
        acknowledged = max(0, sequence - 4)
        exceptions = tuple(sorted(at for at in numbering.waiting if at <= acknowledged))
        answers = []
        for session_id, number, epoch, primitive, side in (
            (*numbering.still, 1, ids[0], "still"),
            (numbering.session_id, numbering.number, self.epochs[slot], ids[1], "moving"),
        ):
            resolved = [getattr(arg, side) if isinstance(arg, Seen) else arg for arg in args]
            record = encode_command(
                Command(
                    session_id,
                    number,
                    SlotId(slot),
                    epoch,
                    sequence,
                    acknowledged,
                    primitive,
                    0,
                    type,
                    op,
                    exceptions,
                    resolved,
                    body,
                )
            )
            applied = self.apply_still(slot, record) if side == "still" else self.apply(at, record)
            answers.append(applied.answers[0])
        self._note(numbering)
        self.compare_answers(slot, *answers)
        if answers[0] is None:
            numbering.waiting.add(sequence)

    def create(self, client: Client, slot: int, type: int) -> None:
        """Creates the primitive of a type in a slot."""
        args, body = create_arguments("", f"{slot}/{type}", type, 0, None)
        self.command(client, slot, Type.CATALOG, CatalogOp.CREATE, args, body)
        ids = []
        for group, epoch in ((self.still[slot], 1), (self.groups[self.owner[slot]], self.epochs[slot])):
            answer = decode_answer(
                group.applier.query(lookup_query(SlotId(slot), epoch, "", f"{slot}/{type}"))
            )
            assert answer.code == Code.OK
            ids.append(PrimitiveId(SlotId(slot), int.from_bytes(answer.result[:8])))  # type: ignore[arg-type]
        self.primitives[slot, type] = ids[0], ids[1]

    def delete(self, client: Client, slot: int, type: int) -> None:
        """Deletes that primitive."""
        self.command(client, slot, Type.CATALOG, CatalogOp.DELETE, ["", f"{slot}/{type}", type])

    def batch(
        self, client: Client, slot: int, type: int, op: int, commands: list[tuple[list[Any], bytes]]
    ) -> None:
        """Sends commands in one record."""
        numbering = self.numbering(client, slot)
        first = numbering.sequence + 1
        for args, body in commands:
            numbering.sequence += 1
            numbering.sent[numbering.sequence] = (type, op, args, body)
            numbering.sent.pop(numbering.sequence - 4, None)
        answers = []
        for session_id, number, epoch, side in (
            (*numbering.still, 1, 0),
            (numbering.session_id, numbering.number, self.epochs[slot], 1),
        ):
            record = encode_batch(
                CommandBatch(
                    session_id,
                    number,
                    SlotId(slot),
                    epoch,
                    first,
                    max(0, first - 4),
                    self.primitives[slot, type][side],
                    0,
                    type,
                    op,
                    tuple(sorted(numbering.waiting)),
                    [args for args, _ in commands],
                    [body for _, body in commands],
                )
            )
            applied = self.apply(self.owner[slot], record) if side else self.apply_still(slot, record)
            assert applied.answers[0] is not None
            answers.append(answers_of(applied.answers[0]))
        self._note(numbering)
        for still, moving in zip(*answers, strict=True):
            self.compare_answers(slot, still, moving)

    def _note(self, numbering: Numbering) -> None:
        """Notes the session's number in the slot."""
        slot = numbering.slot
        sessions = self.groups[self.owner[slot]].applier.session_table
        found = sessions.find_for_client(slot, numbering.session_id, numbering.number)
        if found is not None and numbering.alive:
            numbering.there = found.dedups[slot].session
            self.by_number[slot, numbering.there] = numbering

    def query(self, slot: int, type: int, op: int, args: list[Any], body: bytes = b"") -> None:
        """Asks both sides, and compares the answers."""
        ids = self.primitives[slot, type]
        answers = []
        for group, epoch, primitive in (
            (self.still[slot], 1, ids[0]),
            (self.groups[self.owner[slot]], self.epochs[slot], ids[1]),
        ):
            asked = Query(SlotId(slot), epoch, primitive, 0, type, op, 0, 0, args, body)
            answer = decode_answer(group.applier.query(asked))
            answers.append(answer)
        assert answers[0].code == answers[1].code, answers
        self.compared.same(slot, answers[0].result, answers[1].result)

    def close(self, client: Client) -> None:
        """The client ends everything that it has."""
        for numbering in list(client.numberings.values()):
            at = self.owner[numbering.slot]
            if not numbering.alive:  # One registration may have several slots.
                continue
            if (
                client.own.get(at) != numbering.number
                and numbering.there
                and not self.is_frozen(numbering.slot)
            ):
                record = EndSession(client.session_id, numbering.number, numbering.slot)
                (answer,) = self.apply(at, encode_end_session(record)).answers
                assert answer is not None and answer[0] == Code.OK
        for at, number in list(client.own.items()):
            self.apply(at, encode_end_session(EndSession(client.session_id, number)))

    def expire(self, at: int, number: int) -> None:
        """A leader heard nothing of a session."""
        session = self.groups[at].applier.session(number)
        assert session is not None
        self.apply(at, encode_expire(Expire(session.session_id, number)))

    # -- moves ---------------------------------------------------------------------------------------------

    def begin_move(self, slots: list[int], target: int) -> Moving:
        source = self.owner[slots[0]]
        self.ids += 1
        move = Moving(self.ids, source, target, {slot: self.epochs[slot] for slot in slots})
        self.moves.append(move)
        return move

    def log(
        self, move: Moving, step: int, number: int = 0, body: bytes = b"", attempt: int | None = None
    ) -> int:
        """Logs a step at the group that it is for. Returns the answer's code."""
        at = move.source if step in (MoveStep.FREEZE, MoveStep.THAW, MoveStep.RELEASE) else move.target
        record = encode_move(Move(step, move.id, move.attempt if attempt is None else attempt, number, body))
        if at == move.target:
            self.logged.append((at, record))
        (answer,) = self.apply(at, record).answers
        assert answer is not None
        return answer[0]

    def export(self, move: Moving) -> SlotExport:
        """The export at the source's leader. A new one has a higher attempt."""
        if move.export is None:
            move.attempt += 1
            move.bodies.clear()
            move.export = self.groups[move.source].applier.moves.export(move.id, move.attempt, move.slots)
        return move.export

    def copy(self, move: Moving, bytes_max: int = 300) -> bool:
        """Stages the next chunk. Returns whether there was one."""
        export = self.export(move)
        body = export.stage(bytes_max)
        if body is None:
            return False
        move.bodies.append(body)
        assert self.log(move, MoveStep.STAGE, len(move.bodies) - 1, body) == Code.OK
        return True

    def freeze(self, move: Moving) -> None:
        self.export(move)
        assert self.log(move, MoveStep.FREEZE, 0, encode_slots(move.slots)) == Code.OK
        move.is_frozen = True

    def abort(self, move: Moving) -> None:
        """Refuses the attempt, and serves the slots again."""
        assert self.log(move, MoveStep.REFUSE) == Code.OK
        if move.is_frozen:
            frozen = self.groups[move.source].applier.slots.frozen[move.id]
            assert self.log(move, MoveStep.THAW, attempt=frozen.attempt) == Code.OK
        move.is_frozen = False
        if move.export is not None:
            self.groups[move.source].applier.moves.end_export(move.export)
        move.export = None

    def activate(self, move: Moving) -> None:
        """Sends the rest and hands over the slots. The leader of the source must be the one that froze
        them."""
        self.groups[move.source].replicas[0].flush()
        export = self.export(move)
        while not export.is_complete:
            self.copy(move, 3000)
        self.groups[move.source].apply(self.now_ms)  # So that its log time is the present.
        assert self.log(move, MoveStep.ACTIVATE, export.chunks, export.encode_activation()) == Code.OK
        for slot in move.slots:
            self.owner[slot] = move.target
            self.epochs[slot] += 1
        move.is_frozen = False
        for client in self.clients:
            if not client.follows:
                for slot in move.slots:
                    client.numberings.pop(slot, None)

    def release(self, move: Moving) -> None:
        assert self.log(move, MoveStep.RELEASE, 7) == Code.OK
        self.moves.remove(move)

    # -- the end -------------------------------------------------------------------------------------------

    def compare_state(self) -> None:
        """Compares histories and the machines' rows of all slots."""
        for (slot, _type), (still_id, moving_id) in self.primitives.items():
            found = []
            for group, primitive in (
                (self.still[slot], still_id),
                (self.groups[self.owner[slot]], moving_id),
            ):
                history = group.applier.history(slot, primitive, 0)
                if history is None:
                    found.append([])
                    continue
                found.append(list(history.after(history.floor)))
            count = min(map(len, found))
            for one, other in zip(*(events[len(events) - count :] for events in found), strict=True):
                assert one.kind == other.kind
                self.compared.same(
                    slot, one.event_id[:8] + one.key + one.value, other.event_id[:8] + other.key + other.value
                )
        for slot, group in self.still.items():
            still, moving = (_shapes(one.state(), slot) for one in (group, self.groups[self.owner[slot]]))
            assert still == moving, slot
        for at, group in enumerate(self.groups):
            state = group.state()
            assert not group.applier.session_table.ending, "sessions are not cleaned up"
            for table in (HostTable.FROZEN, HostTable.STAGED, HostTable.CLAIMED):
                assert not [key for key in state if key.startswith(host_prefix(GROUP_SLOT, table))], table
            timers = host_prefix(GROUP_SLOT, HostTable.TIMER)
            timed = {timer_slot(row) for key, row in state.items() if key.startswith(timers)} - {GROUP_SLOT}
            assert all(self.epochs[slot] == 1 for slot in timed), "timers are left behind"
            names = table_prefix(GROUP_SLOT, CATALOG_ID, 0, GROUP_NAMES)
            listed = sorted(key[len(names) :] for key in state if key.startswith(names))
            assert listed == sorted(
                f"\0{slot}/{type}".encode()
                for (slot, type), (_, primitive) in self.primitives.items()
                if self.owner[slot] == at and group.applier.has_partition(slot, primitive, 0)
            )
            slots = {int.from_bytes(key[:2]) for key in state} - {GROUP_SLOT}
            assert all(self.owner[slot] == at for slot in slots), "rows are left behind"


def _shapes(state: dict[bytes, bytes], slot: int) -> list[tuple[bytes, int, int]]:
    """Table and sizes of each row of the machines in a slot."""
    return sorted(
        (key[12:15], len(key), len(row))
        for key, row in state.items()
        if key[:2] == slot.to_bytes(2, "big") and key[2:12] != HOST_ID.to_bytes()
    )


def hand_over(appliers: list[Applier], rows: list[MemoryRows], slot: int = 0) -> None:
    """Moves a slot from the first group to the second."""
    source, target = appliers

    def log(applier: Applier, step: int, number: int = 0, body: bytes = b"") -> None:
        (answer,) = applier.apply(encode_entry(1000, [encode_move(Move(step, 1, 1, number, body))])).answers
        assert answer is not None
        assert answer[0] == Code.OK

    export = source.moves.export(1, 1, {slot: 1})
    log(source, MoveStep.FREEZE, 0, encode_slots({slot: 1}))
    source.flush(rows[0])
    while not export.is_complete:
        body = export.stage(1000)
        if body is not None:
            log(target, MoveStep.STAGE, export.chunks - 1, body)
    target.flush(rows[1])
    log(target, MoveStep.ACTIVATE, export.chunks, export.encode_activation())
