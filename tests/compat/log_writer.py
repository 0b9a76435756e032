"""Writes the logs of two groups, as their leaders and clients would. It works with release 1.3 too."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.effects.runner import is_call
from quorate.primitives.host.levels import Levels
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.wire import records
from quorate.primitives.wire.attempt_records import NodeOp, attempt_id, encode_node_record
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.records import FIXED_REVISIONS, FOLLOWS_MOVES, Answer, MoveStep, Type
from quorate.primitives.wire.transaction_records import Part, encode_parts
from tests.compat.apply_entries import SLOTS, Outcome, Replica
from tests.compat.logged_machine import NAME

SLOT: Final = SLOTS[0]
"""The slot of all primitives. It moves between the groups."""
TYPES: Final = {NAMES[type_]: type_ for type_ in OPERATIONS if type_ > Type.SYSTEM}
LEVEL_OF_STAMPS: Final = 5
LEVEL_OF_UNIX_TIME: Final = 14
LEVEL_OF_EFFECTS: Final = 16


@dataclass(eq=False)
class Session:
    id: bytes
    number: int


class Log(Replica):
    """A group that keeps its entries and their outcomes."""

    def __init__(self, slots: Sequence[int], level: int) -> None:
        # Release 1.3 must be told the level of entries that carry none.
        super().__init__(slots, **{"levels": Levels(level, level)} if level < LEVEL_OF_STAMPS else {})
        self.slots = list(slots)
        self.entries: list[bytes] = []
        self.outcomes: list[Outcome] = []

    def apply(self, entry: bytes) -> Outcome:
        self.entries.append(entry)
        self.outcomes.append(super().apply(entry))
        return self.outcomes[-1]


class Writer:
    """Logs records at the feature level ``level``, which a caller may raise."""

    def __init__(self, level: int) -> None:
        self.level = level
        self.logs = [Log(SLOTS, level), Log([9], level)]
        self.epoch = 1
        self.now_ms = 1000
        self.primitives: dict[int, list[PrimitiveId]] = {}
        """The pinned primitives that were ever created, by type."""
        self._numbers = 0

    @property
    def log(self) -> Log:
        """The group that has ``SLOT``."""
        return self.logs[(self.epoch - 1) % 2]

    # --- The leader ---------------------------------------------------------------------------------

    def append(self, *encoded: bytes, log: Log | None = None) -> Outcome:
        stamp = self.level if self.level >= LEVEL_OF_STAMPS else 0
        return (log or self.log).apply(records.encode_entry(self.now_ms, encoded, stamp, self._unix_ms))

    @property
    def _unix_ms(self) -> int:
        has_time = self.level >= LEVEL_OF_UNIX_TIME and self.log.applier.has_user_machines
        return 1_800_000_000_000 + self.now_ms if has_time else 0

    def propose(self, record: Any) -> Answer | None:
        """Logs a record, and what the leader logs because of it. Returns None if the reply is deferred."""
        applier = self.log.applier
        if self.level < LEVEL_OF_EFFECTS:
            answer = self.append(encode(record)).answers[0]
            while applier.comparing.due_records:
                self.append(records.encode_compare(applier.comparing.due_records.pop()))
        else:
            answer = self._run_call(record) if is_call(record) else self.append(encode(record)).answers[0]
            while applier.runner.has_due:
                for due in applier.runner.take_due():
                    self._run_call(due)
        return None if answer is None else records.decode_answer(answer)

    def _run_call(self, call: Any) -> bytes | None:
        runner = self.log.applier.runner
        (effects,) = runner.run([call], [], self.now_ms, self._unix_ms)
        answer = self.append(*map(records.encode_request, effects)).answers[-1]
        runner.on_applied(effects)
        return answer

    def fire(self, count: int = 100) -> None:
        flag = FIXED_REVISIONS if self.log.applier.has_user_machines else 0
        self.propose(records.Fire(count | flag, self.now_ms % 20_000 if self.level >= 9 else -1))

    def advance(self, ms: int = 0) -> None:
        """Lets time pass, and fires all timers that are due."""
        self.now_ms += ms
        while (due_ms := self.log.applier.next_deadline_ms) is not None and due_ms <= self.now_ms:
            self.fire()

    def expire(self, session: Session) -> None:
        self.propose(records.Expire(session.id, session.number))

    def node(self, op: int, *args: Any, body: bytes = b"") -> None:
        self.append(encode_node_record(op, list(args), body))

    def move(self) -> None:
        """Moves ``SLOT`` to the other group."""
        source, target, slots = self.log, self.logs[self.epoch % 2], {SLOT: self.epoch}

        def step(log: Log, kind: int, number: int = 0, body: bytes = b"") -> None:
            outcome = self.append(encode(records.Move(kind, self.epoch, 1, number, body)), log=log)
            assert outcome.answers[0][0] == Code.OK

        export = source.applier.moves.export(self.epoch, 1, slots)
        step(source, MoveStep.FREEZE, 0, records.encode_slots(slots))
        while not export.is_complete:
            if (body := export.stage(4000)) is not None:
                step(target, MoveStep.STAGE, export.chunks - 1, body)
        step(target, MoveStep.ACTIVATE, export.chunks, export.encode_activation())
        step(source, MoveStep.RELEASE, self.epoch)
        self.epoch += 1

    # --- Clients ------------------------------------------------------------------------------------

    def next_number(self) -> int:
        self._numbers += 1
        return self._numbers

    def register(self, session_id: bytes = b"", count: int = 1 | FOLLOWS_MOVES) -> Session:
        session_id = session_id or self.next_number().to_bytes(16, "big")
        return Session(session_id, self.propose(records.Register(session_id, count, 10_000)).revision)

    def next_sequence(self, session: Session) -> int:
        found = self.log.applier.session_table.find_for_client(SLOT, session.id, session.number)
        return 1 if found is None or SLOT not in found.dedups else found.dedups[SLOT].last + 1

    def make_command(
        self,
        session: Session,
        primitive: PrimitiveId,
        type_: int,
        op: int,
        args: Any,
        body: Any,
        kept: int = 1,
    ) -> Any:
        """Returns a command that leaves ``kept`` answers unacknowledged. With a list of bodies, a batch."""
        sequence = self.next_sequence(session)
        kind = records.CommandBatch if isinstance(body, list) else records.Command
        head = session.id, session.number, SLOT, self.epoch, sequence, max(0, sequence - kept)
        return kind(*head, primitive, 0, type_, op, (), args, body)

    def catalog(self, session: Session, op: int, args: list[Any], body: bytes = b"") -> Answer | None:
        return self.propose(self.make_command(session, CATALOG_ID, Type.CATALOG, op, args, body))

    def create(
        self, session: Session, name: str, type_: int, partitions: int | None = 0, config: bytes | None = None
    ) -> Part | None:
        """Returns a step without an operation for the pinned primitive of that name, if there is one."""
        config = NAME.encode() if OPERATIONS[type_].has_class else config
        answer = self.catalog(
            session, CatalogOp.CREATE, *create_arguments("", name, type_, partitions, config)
        )
        if (
            answer is None
            or answer.code != Code.OK
            or (entry := decode_catalog_entry(answer.result)).partitions
        ):
            return None
        known = self.primitives.setdefault(entry.type, [])
        if PrimitiveId(SLOT, entry.revision) not in known:
            known.append(PrimitiveId(SLOT, entry.revision))
        return Part(entry.revision, entry.type, 0, 0, [], b"")

    def send(self, session: Session, part: Part, kept: int = 1) -> Answer | None:
        """Sends a step as a command of its own."""
        primitive = PrimitiveId(SLOT, part.created)
        return self.propose(
            self.make_command(session, primitive, part.type, part.op, part.args, part.body, kept)
        )

    def transact(self, session: Session, *parts: Part) -> Answer | None:
        return self.catalog(session, CatalogOp.TRANSACT, [], encode_parts(parts))

    def prepare(self, session: Session, *parts: Part) -> list[Any]:
        """Returns the attempt's id, and the numbers by which FINISH finds the stored answer."""
        number, sequence = self.next_number(), self.next_sequence(session)
        self.catalog(session, CatalogOp.PREPARE, [number, 1, 1, 0], encode_parts(parts))
        return [attempt_id(session.id, number), session.number, sequence]

    def finish(self, prepared: list[Any], *, commits: bool = True) -> None:
        self.node(NodeOp.FINISH, SLOT, prepared[0], commits, *prepared[1:])


_ENCODERS: Final = {
    records.Register: records.encode_register,
    records.TakeOver: records.encode_take_over,
    records.EndSession: records.encode_end_session,
    records.Expire: records.encode_expire,
    records.Close: records.encode_close,
    records.Unsent: records.encode_unsent,
    records.Fire: records.encode_fire,
    records.Open: records.encode_open,
    records.Delete: records.encode_delete,
    records.FinishDeletion: records.encode_finish_deletion,
    records.Move: records.encode_move,
}


def encode(record: Any) -> bytes:
    return _ENCODERS.get(type(record), records.encode_request)(record)


def step(primitive: Part, name: str, *args: Any, body: bytes = b"") -> Part:
    """Returns the call of the operation ``name`` on a primitive from :meth:`Writer.create`."""
    described = OPERATIONS[primitive.type]
    for kind, operations in enumerate((described.commands, described.queries)):
        for op, operation in operations.items():
            if operation.name == name:
                return primitive._replace(op=op, kind=kind, args=list(args), body=body)
    raise KeyError(name)


def call(machine: Part, method: str, *arguments: Any) -> Part:
    """Returns the call of a command of ``logged_machine.py``."""
    return step(machine, "CALL", NAME, 1, method, body=encode_value(list(arguments)))
