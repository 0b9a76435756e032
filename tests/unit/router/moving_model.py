"""A model cluster whose slots move between groups, by the rules that clients see.

Slots move in cells. A cell is a real applier with the rows of its slots, which never change when it moves.
The groups translate at their border: which registration a session number in a slot stands for, and under
which number the cell knows it.
"""

from __future__ import annotations

from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.wire.ids import GROUP_SLOT, GroupId, Revision
from quorate.primitives.wire.limits import SESSION_TIMEOUT_MS_MAX
from quorate.primitives.wire.position import REVISION_GAP
from quorate.primitives.wire.records import (
    FOLLOWS_MOVES,
    Command,
    CommandBatch,
    EndSession,
    Expire,
    Kind,
    Register,
    decode_answer,
    decode_query,
    decode_record,
    encode_answer,
    encode_batch,
    encode_command,
    encode_expire,
    encode_register,
)
from quorate.router.shardmap import ShardMap
from tests.helpers.router_model import ModelCluster, ModelConnection, ModelGroup


class Lease:
    """A registration of a session with a group."""

    def __init__(self, number: int, register: Register, now_ms: int) -> None:
        self.number = number
        self.session_id = register.session_id
        self.count = register.count
        self.timeout_ms = register.timeout_ms
        self.heard_ms = now_ms
        self.is_alive = True
        self.left_at = 0
        """The first version of the map by which a keepalive is confirmed."""
        self.barred: set[int] = set()
        """Slots that it can never use, since they came with a row under its number."""

    def serves(self, slot: int, number: int) -> bool:
        """Whether it is the one that its client means by this number, in a slot without a row."""
        return self.number == number and slot not in self.barred


class Cell(ModelGroup):
    """Slots that move together."""

    def __init__(self, slots: list[int], owner: MovingGroup) -> None:
        super().__init__(GroupId(0), slots, owner.nodes)
        self.owner = owner
        self.epoch = 1
        self.is_frozen = False
        self.leases: dict[int, Lease] = {}
        """By the number of a session of the cell: the registration that it depends on."""
        self.used: dict[tuple[int, int, bytes], int] = {}
        """The session of the cell that a client means by (slot, incarnation, session id). An ended one
        is kept until the cell moves."""
        self.own: dict[tuple[Lease, int], int] = {}
        """By slot: the sessions of registrations that clients made in the present group."""
        self.waiting: list[tuple[ModelConnection, int, bytes]] = []
        """Requests that came while the cell was frozen."""

    def replica(self, node: int) -> Applier | None:
        return self.applier if node in self.owner.nodes else None


class MovingGroup(ModelGroup):
    """A group that owns cells, which share its revisions."""

    def __init__(self, group: GroupId, nodes: list[int], leader: int) -> None:
        super().__init__(group, [], nodes)
        self.leader = leader
        self.revision = 0
        self.own: dict[bytes, Lease] = {}
        """The last registration that each session made itself."""
        self.leases: list[Lease] = []


class MovingCluster(ModelCluster):
    """Move cells with :meth:`freeze`, :meth:`activate` and :meth:`publish`, in this order."""

    def __init__(self, nodes: int = 3, groups: int = 3, cells: int = 12) -> None:
        super().__init__(nodes, groups)
        self.moving = {group: MovingGroup(group, old.nodes, old.leader) for group, old in self.groups.items()}
        self.groups = dict(self.moving)
        self.cells: list[Cell] = []
        self.cell_of: dict[int, Cell] = {}
        for group, owner in self.moving.items():
            slots = self.map.slots_of(group)
            count = cells // groups
            for at in range(count):
                cell = Cell(slots[at::count], owner)
                self.cells.append(cell)
                self.cell_of.update(dict.fromkeys(cell.slots, cell))

    # --- Moves ----------------------------------------------------------------------------------------

    def freeze(self, cell: Cell) -> None:
        """The source serves the cell no more."""
        cell.is_frozen = True
        self.streams.slots_left(cell.slots)

    def thaw(self, cell: Cell) -> None:
        """The move was given up."""
        cell.is_frozen = False
        self._bury(cell)
        waiting, cell.waiting = cell.waiting, []
        for connection, request, record in waiting:
            if record[0] == Kind.QUERY:
                self._query(connection, request, cell.owner, record)
                continue
            answer = self._apply(cell.owner, record, (connection, request))
            if answer is not None:
                connection.answer(request, answer)

    def activate(self, cell: Cell, target_id: int) -> None:
        """The target owns the cell from here on. Each live session with something in it gets a lease
        there."""
        target = self.moving[GroupId(target_id)]
        target.revision = max(target.revision, cell.owner.revision + REVISION_GAP)
        inherited: dict[Lease, Lease] = {}
        for number, former in cell.leases.items():
            if former.is_alive:
                former.left_at = self.map.version + 1
                if former not in inherited:
                    register = Register(former.session_id, 0, former.timeout_ms)
                    inherited[former] = Lease(0, register, self.now_ms)
                cell.leases[number] = inherited[former]
        target.leases += inherited.values()
        cell.used = {used: number for used, number in cell.used.items() if cell.leases[number].is_alive}
        for slot, used, session_id in cell.used:
            if session_id in target.own and target.own[session_id].number == used:
                target.own[session_id].barred.add(slot)
        cell.own.clear()
        cell.owner = target
        cell.epoch += 1

    def publish(self, cell: Cell) -> None:
        """Clients learn the new owner."""
        old = self.map
        owners, epochs = list(old.owners), list(old.epochs)
        for slot in cell.slots:
            owners[slot], epochs[slot] = cell.owner.id, cell.epoch
        self.map = ShardMap(old.version + 1, old.cluster_id, old.salt, old.nodes, old.groups, owners, epochs)
        cell.is_frozen = False
        self._bury(cell)
        deferred, cell.deferred = cell.deferred, {}
        waiting, cell.waiting = cell.waiting, []
        for connection, request in [*deferred.values(), *((at, request) for at, request, _ in waiting)]:
            connection.answer(request, encode_answer(Code.WRONG_SLOT, 0))

    def move(self, cell: Cell, target: int) -> None:
        """The whole move at once."""
        self.freeze(cell)
        self.activate(cell, target)
        self.publish(cell)

    # --- Requests -------------------------------------------------------------------------------------

    def holder(self, group: int, slot: int) -> ModelGroup:
        return self.cell_of[slot]

    def shown_revision(self, group: int, applier: Applier) -> int:
        return self.moving[GroupId(group)].revision

    def serves(self, group: int, applier: Applier, slot: int, epoch: int) -> bool:
        cell = self.cell_of[slot]
        return cell.owner.id == group and cell.epoch == epoch and not cell.is_frozen

    def _read(self, connection: ModelConnection, request: int, group: ModelGroup, query: Any) -> bool:
        return False  # The leader answers everything.

    def _is_served(self, group: ModelGroup, origin: tuple[ModelConnection, int], record: bytes) -> bool:
        """Whether the group serves the record's slot now. If not, the request waits or is refused."""
        asked: Any = decode_query(record) if record[0] == Kind.QUERY else decode_record(record)
        cell = self.cell_of[asked.slot]
        if cell.is_frozen:
            cell.waiting.append((*origin, record))
        elif cell.owner is group and cell.epoch == asked.epoch:
            return True
        else:
            origin[0].answer(origin[1], encode_answer(Code.WRONG_SLOT, 0))
        return False

    def _query(self, connection: ModelConnection, request: int, group: ModelGroup, record: bytes) -> None:
        if self._is_served(group, (connection, request), record):
            query = decode_query(record)
            cell = self.cell_of[query.slot]
            super()._open(cell, query)
            answer = decode_answer(cell.applier.query(query._replace(epoch=1)))
            connection.answer(request, encode_answer(answer.code, cell.owner.revision, answer.result))

    def _open(self, group: ModelGroup, asked: Any) -> None:
        """Partitions open once the slot's cell is known."""

    def _apply(
        self, group: ModelGroup, record: bytes, origin: tuple[ModelConnection, int] | None
    ) -> bytes | None:
        if isinstance(group, Cell):
            return self._apply_in(group, record, origin)
        assert isinstance(group, MovingGroup) and origin is not None
        decoded = decode_record(record)
        if isinstance(decoded, Register):
            return self._register(group, decoded)
        if isinstance(decoded, EndSession):
            return self._end(group, decoded)
        assert isinstance(decoded, Command | CommandBatch)
        if not self._is_served(group, origin, record):
            return None
        cell = self.cell_of[decoded.slot]
        if not decoded.sequence:
            assert isinstance(decoded, Command)
            code = self._join(cell, decoded)
            self._count(group)
            return encode_answer(code, group.revision)
        number = self._session_in(cell, decoded.slot, decoded.number, decoded.session_id)
        if number is None:
            self._count(group)
            return encode_answer(Code.SESSION_LOST, group.revision)
        super()._open(cell, decoded)
        if isinstance(decoded, Command):
            command = decoded._replace(session_id=_id(cell, number), number=number, epoch=1)
            return self._apply_in(cell, encode_command(command), origin)
        batch = decoded._replace(session_id=_id(cell, number), number=number, epoch=1)
        return self._apply_in(cell, encode_batch(batch), origin)

    def _apply_in(
        self, cell: Cell, record: bytes, origin: tuple[ModelConnection, int] | None
    ) -> bytes | None:
        owner, context = cell.owner, cell.applier._context
        context.revision = Revision(max(context.revision, owner.revision))
        answer = super()._apply(cell, record, origin)
        owner.revision = context.revision
        self.streams.pump(owner)
        return answer

    def _count(self, group: MovingGroup) -> None:
        """Counts a record that concerns no cell."""
        group.revision += 1
        self.streams.pump(group)

    # --- Sessions -------------------------------------------------------------------------------------

    def _session_in(self, cell: Cell, slot: int, number: int, session_id: bytes) -> int | None:
        """The cell's own session for a client's number in a slot; None if that registration has ended."""
        own, known = cell.owner.own.get(session_id), cell.used.get((slot, number, session_id))
        if own is not None and own.is_alive and own.number == number and (own, slot) in cell.own:
            return cell.own[own, slot]
        if known is not None:
            return known if cell.leases[known].is_alive else None
        if own is None or not own.is_alive or not own.serves(slot, number):
            return None
        return self._begin_row(cell, slot, own, number)

    def _begin_row(self, cell: Cell, slot: int, own: Lease, incarnation: int) -> int:
        register = Register((len(cell.leases) + 1).to_bytes(16, "big"), 1, SESSION_TIMEOUT_MS_MAX)
        answer = self._apply_in(cell, encode_register(register), None)
        assert answer is not None
        row = decode_answer(answer).revision
        cell.own[own, slot] = cell.used[slot, incarnation, own.session_id] = row
        cell.leases[row] = own
        return row

    def _join(self, cell: Cell, join: Command) -> int:
        slot, session_id, own = join.slot, join.session_id, cell.owner.own.get(join.session_id)
        if own is None or not own.is_alive or own.number != join.number:
            return Code.SESSION_LOST
        wanted = slot, join.args[0], session_id
        if (own, slot) in cell.own:
            present = next(used for used, row in cell.used.items() if row == cell.own[own, slot])
            if present >= wanted:
                return Code.OK if present == wanted else Code.CONDITION
            given_up = cell.leases[cell.used.pop(present)] = Lease(0, Register(session_id, 0, 0), 0)
            given_up.is_alive = False
            self._bury(cell)
        row = cell.used.get(wanted)
        cell.used.pop((slot, own.number, session_id), None)
        if row is None or not cell.leases[row].is_alive:
            self._begin_row(cell, slot, own, join.args[0])
        else:
            cell.own[own, slot] = cell.used[wanted] = row
            cell.leases[row] = own
        return Code.OK

    def _register(self, group: MovingGroup, register: Register) -> bytes:
        assert register.count & FOLLOWS_MOVES
        self._count(group)
        former = group.own.get(register.session_id)
        if former is not None:
            if former.count == register.count:
                code = Code.OK if former.is_alive else Code.SESSION_LOST
                return encode_answer(code, former.number if former.is_alive else group.revision)
            if former.count > register.count:
                return encode_answer(Code.REGISTRATION_OLD, group.revision)
            if former.is_alive:
                self._release(group, former)
                self._count(group)
        lease = group.own[register.session_id] = Lease(group.revision, register, self.now_ms)
        group.leases.append(lease)
        return encode_answer(Code.OK, lease.number)

    def lease_of(self, session_id: bytes, group: int, number: int, slot: int) -> Lease | None:
        """The registration that a client names. In a slot without a row, that is its own in the group."""
        owner = self.moving[GroupId(group)] if slot == GROUP_SLOT else self.cell_of[slot].owner
        known = None if slot == GROUP_SLOT else self.cell_of[slot].used.get((slot, number, session_id))
        if known is not None:
            return self.cell_of[slot].leases[known]
        own = owner.own.get(session_id)
        return own if own is not None and own.serves(slot, number) else None

    def _end(self, group: MovingGroup, end: EndSession) -> bytes:
        if end.slot != GROUP_SLOT and self.cell_of[end.slot].owner is not group:
            return encode_answer(Code.WRONG_SLOT, 0)
        lease = self.lease_of(end.session_id, group.id, end.number, end.slot)
        self._count(group)
        if lease is None or not lease.is_alive:
            return encode_answer(Code.SESSION_LOST, group.revision)
        self._release(group, lease)
        return encode_answer(Code.OK, group.revision)

    def _release(self, group: MovingGroup, lease: Lease) -> None:
        """Ends a registration, with all that it holds."""
        lease.is_alive = False
        group.leases.remove(lease)
        for cell in self.cells:
            if cell.owner is group and not cell.is_frozen:
                self._bury(cell)

    def _bury(self, cell: Cell) -> None:
        """Releases what ended registrations hold in a cell."""
        for number, lease in cell.leases.items():
            if not lease.is_alive and cell.applier.session(number) is not None:
                self._apply_in(cell, encode_expire(Expire(_id(cell, number), number)), None)

    def keepalive(self, node: int, session_id: bytes, asked: list[list[int]]) -> list[Any]:
        confirmed: list[list[int]] = []
        gone: list[list[int]] = []
        moving: list[list[int]] = []
        for group_id, number, slot, version in asked:
            if not self.moving[GroupId(group_id)].leader:
                continue
            lease = self.lease_of(session_id, group_id, number, slot)
            if slot != GROUP_SLOT and self.cell_of[slot].owner.id != group_id:
                moving.append([group_id, number, slot])
            elif lease is None or not lease.is_alive:
                gone.append([group_id, number, slot])
            elif version < lease.left_at or self._frozen(lease):
                lease.heard_ms = self.now_ms
                awaited = [lease.left_at, *self._frozen(lease)] if slot == GROUP_SLOT else []
                moving.append([group_id, number, slot, *awaited])
            else:
                lease.heard_ms = self.now_ms
                confirmed.append([group_id, number, 1, slot])
        return [confirmed, gone, moving] if moving else [confirmed, gone]

    def _frozen(self, lease: Lease) -> list[int]:
        """One slot of each frozen cell that has something of the registration, with its published epoch."""
        slots = [cell.slots[0] for cell in self.cells if cell.is_frozen and lease in cell.leases.values()]
        return [number for slot in slots for number in (slot, self.map.epoch(slot))]

    def lead(self, group_id: int, node: int) -> None:
        group = self.moving[GroupId(group_id)]
        if group.leader == node:
            return
        group.leader = node
        for lease in group.leases:
            lease.heard_ms = self.now_ms
        for cell in [cell for cell in self.cells if cell.owner is group]:
            deferred, cell.deferred = cell.deferred, {}
            waiting, cell.waiting = cell.waiting, []
            for connection, request in [*deferred.values(), *((at, request) for at, request, _ in waiting)]:
                connection.answer(request, encode_answer(Code.LOST, 0))

    def tick(self) -> None:
        for group in self.moving.values():
            for lease in list(group.leases) if group.leader else ():
                if self.now_ms >= lease.heard_ms + lease.timeout_ms:
                    self._release(group, lease)


def _id(cell: Cell, number: int) -> bytes:
    """The id of one of the cell's own sessions."""
    session = cell.applier.session(number)
    assert session is not None
    return bytes(session.session_id)
