"""Entries that use every type, operation and option, made from the descriptions of the operations."""

from __future__ import annotations

import random
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import (
    FOLLOWS_MOVES,
    Close,
    Command,
    CommandBatch,
    Delete,
    EndSession,
    Expire,
    FinishDeletion,
    Fire,
    Open,
    Register,
    SessionOp,
    Type,
    encode_batch,
    encode_close,
    encode_command,
    encode_delete,
    encode_end_session,
    encode_entry,
    encode_expire,
    encode_finish_deletion,
    encode_fire,
    encode_open,
    encode_register,
)
from tests.compat.any_arguments import Arguments
from tests.compat.apply_entries import SLOTS, Replica


class Session:
    """A client's session, with its numbers in each slot."""

    def __init__(self, session_id: bytes, number: int) -> None:
        self.id, self.number = session_id, number
        self.sequences: dict[int, int] = {}


class Entries:
    """Makes entries with a replica, whose answers tell ids, tokens and revisions that later entries name."""

    def __init__(self, seed: int, replica: Replica, types: list[int], most: int = 3) -> None:
        self.random: Final = random.Random(seed)
        self.replica: Final = replica
        self.types: Final = types
        self.most: Final = most
        self.now_ms = 1000
        self.sessions: list[Session] = []
        self.primitives: dict[int, list[PrimitiveId]] = {}
        self.arguments: Final = Arguments(self.random)
        self.outcomes: list[tuple[Any, ...]] = []
        self.entries: list[bytes] = []

    # --- Sending ------------------------------------------------------------------------------------

    def _apply(self, record: bytes) -> tuple[int, int, bytes]:
        return self._send(encode_entry(self.now_ms, [record]))

    def _send(self, entry: bytes) -> tuple[int, int, bytes]:
        self.entries.append(entry)
        outcome = self.replica.apply(entry)
        self.outcomes.append(outcome)
        for *_, answer in outcome[1]:
            self.arguments.learn(answer)
        answer = outcome[0][0]
        if answer is None:
            return Code.PENDING, 0, b""
        self.arguments.learn(answer)
        return answer[0], int.from_bytes(answer[1:9], "big"), answer[9:]

    def command(
        self, session: Session, primitive: PrimitiveId, type_: int, op: int, args: list[Any], body: bytes
    ) -> tuple[int, int, bytes]:
        slot = SLOTS[0]
        sequence = session.sequences[slot] = session.sequences.get(slot, 0) + 1
        keep = self.random.randrange(1, 8)
        code, revision, result = self._apply(
            encode_command(
                Command(
                    session.id,
                    session.number,
                    SlotId(slot),
                    1,
                    sequence,
                    max(0, sequence - keep),
                    primitive,
                    0,
                    type_,
                    op,
                    (),
                    args,
                    body,
                )
            )
        )
        if code == Code.SESSION_LOST:
            self.sessions.remove(session)
        return code, revision, result

    def _damaged(self, args: list[Any], body: bytes) -> tuple[list[Any], bytes]:
        """The same with something that no release should accept."""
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

    # --- What happens -------------------------------------------------------------------------------

    def run(self, steps: int) -> None:
        for _ in range(steps):
            self.step()

    def step(self) -> None:
        choose = self.random
        if len(self.sessions) < 3:
            self._register()
            return
        session, what = choose.choice(self.sessions), choose.random()
        if what < 0.02:
            self.sessions.remove(session)
            end = encode_end_session(EndSession(session.id, session.number))
            self._apply(end if choose.random() < 0.5 else encode_expire(Expire(session.id, session.number)))
        elif what < 0.12:
            self.now_ms += choose.choice([0, 10, 600, 5000, 5000, 1_000_000])
            self._apply(encode_fire(Fire(choose.choice([1, 5, 100]))))
        elif what < 0.14:
            self._open()
        elif what < 0.145:
            self._apply(encode_close(Close(session.id, session.number)))
        elif what < 0.155:
            self._delete()
        elif what < 0.16:
            self._register()
        elif what < 0.17:  # Its client has had no answer.
            self._send(choose.choice(self.entries[-20:]))
        elif what < 0.18:
            number = max(1, session.sequences.get(SLOTS[0], 0) - choose.randrange(4))
            op = choose.choice([SessionOp.NOOP, SessionOp.WITHDRAW, SessionOp.WITHDRAW, SessionOp.CANCEL])
            args = [number] if op == SessionOp.WITHDRAW else []
            self.command(session, CATALOG_ID, Type.SESSION, op, args, b"")
        elif what < 0.28:
            self._catalog(session)
        else:
            self._use(session)

    def _register(self) -> None:
        """Registers a client, or one that has a session once more."""
        choose = self.random
        known = choose.choice(self.sessions).id if len(self.sessions) > 2 else choose.randbytes(16)
        count = choose.choice([1, 1, 2, 3]) | choose.choice([0, FOLLOWS_MOVES])
        code, number, _ = self._apply(encode_register(Register(known, count, 10_000)))
        if code == Code.OK and all(session.number != number for session in self.sessions):
            self.sessions = [session for session in self.sessions if session.id != known]
            self.sessions.append(Session(known, number))

    def _open(self) -> None:
        """Opens a partition of a primitive from another slot."""
        type_ = self.random.choice(self.types)
        primitive = PrimitiveId(SlotId(99), Revision(self.random.randrange(1, 100)))
        asked = Revision(self.random.choice(self.arguments.numbers))
        self._apply(encode_open(Open(SlotId(SLOTS[1]), primitive, 1, type_, asked, b"")))

    def _delete(self) -> None:
        """Deletes a partition, or ends the deletion of a partitioned primitive, as a leader does."""
        revision = Revision(self.random.choice([number for number in self.arguments.numbers if number >= 0]))
        if self.random.random() < 0.5:
            self._apply(encode_finish_deletion(FinishDeletion(SlotId(SLOTS[0]), revision)))
            return
        here = [primitive for found in self.primitives.values() for primitive in found]
        if here:
            self._apply(encode_delete(Delete(SlotId(SLOTS[0]), self.random.choice(here), 0)))

    def _catalog(self, session: Session) -> None:
        choose, type_ = self.random, self.random.choice(self.types)
        name = f"{choose.randrange(self.most)}"
        if choose.random() < 0.7:
            name += f" of {type_}"
        if choose.random() < 0.2:
            self.command(session, CATALOG_ID, Type.CATALOG, CatalogOp.DELETE, ["", name, type_], b"")
            return
        config = choose.choice([None, None, b"", (3).to_bytes(8, "big")])
        partitions = choose.choice([0, 0, 0, None, 2])
        args, body = create_arguments("", name, type_, partitions, config)
        code, _, result = self.command(session, CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, args, body)
        if code == Code.OK and int.from_bytes(result[9:11], "big") == 0:
            found = PrimitiveId(SlotId(SLOTS[0]), Revision(int.from_bytes(result[:8], "big")))
            self.primitives.setdefault(result[8], []).append(found)

    def _use(self, session: Session) -> None:
        choose = self.random
        if not self.primitives:
            return
        type_ = choose.choice(sorted(self.primitives))
        primitive = choose.choice(self.primitives[type_][-2:])
        op = choose.choice(sorted(OPERATIONS[type_].commands))
        operation = OPERATIONS[type_].commands[op]
        args, body = self.arguments.of(operation)
        if choose.random() < 0.1:
            args, body = self._damaged(args, body)
        if choose.random() < 0.1:
            self._batch(session, primitive, type_, op, [(args, body), self.arguments.of(operation)])
        else:
            self.command(session, primitive, type_, op, args, body)

    def _batch(
        self,
        session: Session,
        primitive: PrimitiveId,
        type_: int,
        op: int,
        calls: list[tuple[list[Any], bytes]],
    ) -> None:
        slot = SLOTS[0]
        first = session.sequences.get(slot, 0) + 1
        session.sequences[slot] = first + len(calls) - 1
        self._apply(
            encode_batch(
                CommandBatch(
                    session.id,
                    session.number,
                    SlotId(slot),
                    1,
                    first,
                    0,
                    primitive,
                    0,
                    type_,
                    op,
                    (),
                    [args for args, _ in calls],
                    [body for _, body in calls],
                )
            )
        )
