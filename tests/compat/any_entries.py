"""Entries that use every type, operation and option, made from the descriptions of the operations."""

from __future__ import annotations

import random
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.wire import records
from quorate.primitives.wire.attempt_records import NodeOp
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.operations import Operation
from quorate.primitives.wire.records import FOLLOWS_MOVES, LETS_GO, SessionOp, Type
from quorate.primitives.wire.takeovers import family_of, generation_of, make_session_id
from quorate.primitives.wire.transaction_records import NAME_LOOKUP, Part, PartKind, encode_parts
from tests.compat.any_arguments import Arguments
from tests.compat.apply_entries import SLOTS, Outcome
from tests.compat.log_writer import SLOT, TYPES, Log, Session, Writer, call

LEVEL_OF_1_3: Final = 16
_COMMIT_ALL: Final = 15
"""``CatalogOp.COMMIT_ALL``. This module also runs on release 1.3, which lacks the name."""


class Entries(Writer):
    """Makes random entries. Answers tell the ids, tokens and revisions that later entries name.

    Below level 16 it leaves out what the level lacks, as a leader did. From there on it leaves out nothing,
    so a replica must refuse the operations of later levels as the last release does.
    """

    def __init__(self, seed: int, level: int) -> None:
        super().__init__(level)
        self.random: Final = random.Random(seed)
        self.arguments: Final = Arguments(self.random)
        self.sessions: list[Session] = []
        self.prepared: list[list[Any]] = []
        self._type = TYPES["map"]

    def append(self, *encoded: bytes, log: Log | None = None) -> Outcome:
        outcome = super().append(*encoded, log=log)
        for answer in (*[deferred[-1] for deferred in outcome.deferred], *filter(None, outcome.answers)):
            self.arguments.learn(answer)
        return outcome

    def has(self, level: int) -> bool:
        return level <= self.level or self.level >= LEVEL_OF_1_3

    def run(self, steps: int) -> None:
        actions = [
            # The weight, the level that the records need, and the action.
            (500, 1, self._use),
            (90, 1, self._catalog),
            (100, 1, self._fire),
            (12, 1, self._end),
            (10, 1, self._open),
            (10, 1, self._delete),
            (6, 1, self._register),
            (10, 1, self._repeat),
            (25, 1, self._use_session),
            (2, 2, self._move),
            (50, 3, self._call),
            (50, 7, self._transact),
            (10, 13, self._mark_unsent),
            (30, 14, self._prepare),
            (10, 14, self._commit),
            (40, 14, self._finish),
            (8, 16, self._take_over),
            (10, 17, self._commit_all),
        ]
        for _ in range(steps):
            find = self.log.applier.session_table.find_for_client
            self.sessions = [one for one in self.sessions if find(SLOT, one.id, one.number) is not None]
            if len(self.sessions) < 3:
                secret = self.random.randbytes(16)
                may_be_taken = self.has(16) and self.random.random() < 0.5
                self._register(Session(make_session_id(secret, 0) if may_be_taken else secret, 0))
                continue
            weights = [weight * self.has(level) for weight, level, _ in actions]
            self.random.choices(actions, weights)[0][2](self.random.choice(self.sessions))

    # --- Sessions -----------------------------------------------------------------------------------

    def _register(self, session: Session) -> Session:
        """Registers a new client, or a known one again."""
        flags = [0, FOLLOWS_MOVES, FOLLOWS_MOVES | LETS_GO][: 1 + self.has(2) + self.has(8)]
        self.sessions.append(
            self.register(session.id, self.random.choice([1, 1, 2, 3]) | self.random.choice(flags))
        )
        return self.sessions[-1]

    def _end(self, session: Session) -> None:
        if self.random.random() < 0.5:  # Only the group knows the number of a session that a move brought.
            known = self.random.choice(self.log.applier.sessions)
            self.propose(records.Expire(known.session_id, known.number))
        else:
            self.propose(self.random.choice([records.EndSession, records.Close])(session.id, session.number))

    def _use_session(self, session: Session) -> None:
        ops = [SessionOp.NOOP, SessionOp.WITHDRAW, SessionOp.WITHDRAW, SessionOp.CANCEL]
        op = self.random.choice(ops + [SessionOp.ATTEND, SessionOp.LET_GO] * self.has(8))
        args = [self._recent_sequence(session)] if op == SessionOp.WITHDRAW else []
        part = self._choose_primitive()
        primitive = CATALOG_ID if part is None else PrimitiveId(SLOT, part.created)
        self.propose(self.make_command(session, primitive, Type.SESSION, op, args, b"", 6))

    def _recent_sequence(self, session: Session) -> int:
        return max(1, self.next_sequence(session) - self.random.randint(1, 4))

    def _mark_unsent(self, session: Session) -> None:
        self.propose(records.Unsent(SLOT, self.epoch, session.number, [self._recent_sequence(session)]))

    def _take_over(self, session: Session) -> None:
        if family_of(session.id):
            taker = make_session_id(session.id, generation_of(session.id) + self.random.randrange(3))
            self.propose(records.TakeOver(taker))
            self.sessions.append(Session(taker, session.number))

    def _repeat(self, _: Session) -> None:
        """Logs a recent command again, as if its client had no answer."""
        entry = self.random.choice(self.log.entries[-20:])
        record = records.decode_record(records.decode_entry(entry)[1][0])
        if isinstance(record, records.Command | records.CommandBatch) and record.type != TYPES["machine"]:
            self.propose(record)

    def _move(self, session: Session) -> None:
        self.move()
        if self.has(8):
            own = self._register(session)
            join = self.make_command(own, CATALOG_ID, Type.SESSION, SessionOp.JOIN, [session.number], b"")
            self.propose(join._replace(sequence=0, acknowledged=0))

    # --- Names and timers ---------------------------------------------------------------------------

    def _fire(self, _: Session) -> None:
        self.now_ms += self.random.choice([0, 0, 10, 10, 600, 600, 600, 5000, 5000, 5000, 40_000])
        self.now_ms += 1_000_000 * (self.random.random() < 0.03)
        # See old_rules.py for what a replay cannot reproduce if more timers are due than a record may fire.
        may_cut = self.level >= LEVEL_OF_1_3 or TYPES["machine"] not in self.primitives
        self.fire(self.random.choice([1, 5, 100, 100]) if may_cut else 1000)

    def _choose_type(self) -> int:
        return self.random.choice([one for one in TYPES.values() if self.has(OPERATIONS[one].level)])

    def _open(self, _: Session) -> None:
        """Opens a partition of a primitive from another slot."""
        type_, asked = self._choose_type(), self.random.choice(self.arguments.numbers)
        if not OPERATIONS[type_].has_class:
            primitive = PrimitiveId(99, self.random.randint(1, self.log.applier.revision + 20))
            self.propose(records.Open(SLOTS[1], primitive, 1, type_, asked, b""))

    def _delete(self, _: Session) -> None:
        """Deletes a partition, or ends the deletion of a partitioned primitive, as a leader does."""
        part = self._choose_primitive()
        if part is None or self.random.random() < 0.5:
            self.propose(records.FinishDeletion(SLOT, self.random.choice(self.arguments.numbers)))
        else:
            self.propose(records.Delete(SLOT, PrimitiveId(SLOT, part.created), 0))

    def _catalog(self, session: Session) -> None:
        choose, type_ = self.random, self._choose_type()
        name = f"{choose.randrange(3)}" + f" of {type_}" * (choose.random() < 0.8)
        if choose.random() < 0.25:
            self.catalog(session, CatalogOp.DELETE, ["", name, type_])
        else:
            config = choose.choice([None, None, None, b"", (3).to_bytes(8, "big")])
            self.create(session, name, type_, choose.choice([0, 0, 0, 0, None, 2]), config)

    # --- Calls --------------------------------------------------------------------------------------

    def _choose_primitive(self, type_: int = 0) -> Part | None:
        """Mostly stays with one type, so that calls meet the ids and tokens of recent answers."""
        if self.random.random() < 0.1:
            self._type = self._choose_type()
        type_, applier = type_ or self._type, self.log.applier
        known = self.primitives.get(type_, [])
        live = [primitive for primitive in known if applier.has_partition(SLOT, primitive, 0)]
        found = live[-2:] if self.random.random() < 0.97 else known
        return Part(self.random.choice(found).revision, type_, 0, 0, [], b"") if found else None

    def _choose_step(self, kind: int) -> Part | None:
        part = self._choose_primitive()
        if part is None or OPERATIONS[part.type].has_class:
            return None
        described = OPERATIONS[part.type]
        operations = described.queries if kind == PartKind.QUERY else described.commands
        op = self.random.choice([op for op, one in sorted(operations.items()) if self.is_usable(one)])
        args, body = self.choose_arguments(operations[op])
        return part._replace(op=op, kind=kind, args=args, body=body)

    def is_usable(self, operation: Operation) -> bool:
        if self.level >= LEVEL_OF_1_3:
            return True
        # ROWS shows the layout of rows, which a replay may change.
        return self.has(operation.level_of([])) and operation.name != "ROWS"

    def choose_arguments(self, operation: Operation) -> tuple[list[Any], bytes]:
        while True:
            args, body = self.arguments.of(operation)
            if self.random.random() < 0.05:
                args, body = self._damage(args, body)
            if self.has(operation.level_of(args)):
                return args, body

    def _damage(self, args: list[Any], body: bytes) -> tuple[list[Any], bytes]:
        """Returns the same with something that no release should accept."""
        choose, args = self.random, list(args)
        wrong = choose.choice([None, -1, 1 << 63, (1 << 64) - 1, 77, "text", b"", b"\3", [1], True, 0.5])
        if args and choose.random() < 0.7:
            args[choose.randrange(len(args))] = wrong
        elif args and choose.random() < 0.5:
            args.pop()
        elif choose.random() < 0.5:
            args.append(wrong)
        else:
            body = choose.choice([b"", b"\1", body * 2])
        return args, body

    def _use(self, session: Session) -> None:
        part = self._choose_step(PartKind.COMMAND)
        if part is None:
            self.create(session, f"{self.random.randrange(3)} of {self._type}", self._type)
            return
        if self.random.random() < 0.1:
            args, body = self.choose_arguments(OPERATIONS[part.type].commands[part.op])
            part = part._replace(args=[part.args, args], body=[part.body, body])  # A batch.
        self.send(session, part, self.random.randrange(1, 8))

    def _call(self, session: Session) -> None:
        machine = self._choose_primitive(TYPES["machine"])
        if machine is None:
            self.create(session, "seats", TYPES["machine"])
            return
        methods = ["book", "book", "free", "free_later", "keep", "fail"]
        part, other = [
            call(machine, self.random.choice(methods), self.random.choice("abc")) for _ in range(2)
        ]
        if self.random.random() < 0.1:
            part = part._replace(args=[part.args, other.args], body=[part.body, other.body])
        self.send(session, part)

    # --- Transactions -------------------------------------------------------------------------------

    def _choose_steps(self, *, across_groups: bool = False) -> list[Part]:
        kinds = self.random.choices([PartKind.COMMAND, PartKind.QUERY, PartKind.GRANT], [3, 2, 1], k=3)
        parts = [part for part in map(self._choose_step, kinds[self.random.randrange(3) :]) if part]
        if across_groups and self.has(16) and self.random.random() < 0.2:
            args = ["", f"{self.random.randrange(3)}", self._type]
            parts.append(Part(NAME_LOOKUP, Type.CATALOG, CatalogOp.IS_ABSENT, PartKind.QUERY, args, b""))
        return parts

    def _transact(self, session: Session) -> None:
        if parts := self._choose_steps():
            self.transact(session, *parts)

    def _prepare(self, session: Session) -> None:
        if parts := self._choose_steps(across_groups=True):
            prepared = self.prepare(session, *parts)
            if self.log.outcomes[-1].answers[0][0] == Code.OK:
                self.prepared.append(prepared)

    def _commit(self, session: Session) -> None:
        if parts := self._choose_steps(across_groups=True):
            ticket = [self.epoch, self.log.applier.revision - self.random.choice([0, 0, 2])]
            args = [self.next_number(), *ticket, *range(20, self.random.choice([20, 21, 23]))]
            self.catalog(session, CatalogOp.COMMIT, args, encode_parts(parts))

    def _commit_all(self, session: Session) -> None:
        if parts := self._choose_steps():
            is_absent = Part(
                NAME_LOOKUP, Type.CATALOG, CatalogOp.IS_ABSENT, PartKind.QUERY, ["", "", 16], b""
            )
            own, other = encode_parts(parts), encode_parts([is_absent])
            args = [SLOT, self.epoch, len(own), SLOTS[1], 1, len(other)]
            self.catalog(session, _COMMIT_ALL, args, own + other)

    def _finish(self, _: Session) -> None:
        choose, what = self.random, self.random.random()
        decided = sorted(self.log.applier.two_phase.decisions.get(SLOT, ()))
        if what < 0.05:
            self.node(*choose.choice([(NodeOp.PAUSE, b"backup", 500), (NodeOp.RESUME, b"backup")]))
        elif what < 0.15:
            attempt = choose.choice([bytes(24), *decided])
            self.node(NodeOp.RESOLVE, SLOT, attempt, self.epoch, self.log.applier.revision)
        elif what < 0.25 and decided:
            self.node(NodeOp.FORGET, SLOT, body=b"".join(decided))
        elif what < 0.35:
            self.finish_all(commits=choose.random() < 0.8)
        elif self.prepared:
            prepared = self.prepared.pop(choose.randrange(len(self.prepared)))
            for _ in range(choose.choice([1, 1, 2])):
                self.finish(prepared, commits=what < 0.85)

    def finish_all(self, *, commits: bool = True) -> None:
        if self.prepared:
            self.node(NodeOp.FINISH_ALL, SLOT, commits, body=b"".join(one[0] for one in self.prepared))
            self.prepared.clear()
