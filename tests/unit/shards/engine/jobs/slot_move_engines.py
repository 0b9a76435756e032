"""Slots that move between groups of three engines, and a client that speaks in records."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.types.counter.machine import NUMBER, CounterMachine
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.counter.machine import QueryOp as CounterQuery
from quorate.primitives.types.lock.machine import LockMachine
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.lock.machine import QueryOp as LockQuery
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.types.map.machine import Op as MapOp
from quorate.primitives.types.map.machine import QueryOp as MapQuery
from quorate.primitives.wire.ids import CATALOG_ID, SYSTEM_GROUP, GroupId, NodeId, PrimitiveId, SlotId
from quorate.primitives.wire.records import (
    FOLLOWS_MOVES,
    Answer,
    Command,
    Query,
    Read,
    Register,
    Type,
    decode_answer,
    encode_command,
    encode_query,
    encode_register,
)
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.system.records import begin_move_record
from quorate.shards.replica.system.state import ClusterState
from tests.helpers.stepped_engines import Engines

A, B = GroupId(1), GroupId(2)
_PART = -1000
"""Stands for the test where parts of a node have their numbers."""
_AGAIN = frozenset((Code.NOT_LEADER, Code.WRONG_SLOT, Code.LOST, Code.UNAVAILABLE, Code.OVERLOADED))


class Stage(Engines):
    """Two data groups on three nodes, in a cluster whose slots can move."""

    def __init__(self) -> None:
        self._numbers = count(1)
        self._asked: dict[int, Callable[[Answer], None]] = {}
        super().__init__(groups=2)
        self.run(100)

    def run(self, ms: int) -> None:
        """Advances time. A message takes a millisecond, and nodes sleep as long as they want."""
        self.sleep(ms)

    def start(self, number: int) -> None:
        super().start(number)
        self.wakes_ms[NodeId(number)] = self.clock.now_ms
        self.up[NodeId(number)]._answer_handlers[_PART] = self._answered

    def _answered(self, origin: Origin, answer: bytes) -> None:
        take = self._asked.pop(origin.request, None)
        if take is not None:
            take(decode_answer(answer))

    def send(self, group: GroupId, record: bytes, take: Callable[[Answer], None]) -> None:
        """Sends a record by some node. ``take`` gets the answer, unless the node crashes."""
        number = next(self._numbers)
        self._asked[number] = take
        node = next(iter(self.up))
        self.up[node].routing.route(Origin(node, _PART, number), group, record)

    def ask(self, group: GroupId, record: bytes) -> Answer:
        """Sends a record, and runs until it is answered."""
        answers: list[Answer] = []
        self.send(group, record, answers.append)
        for _ in range(1000):
            if answers:
                return answers[0]
            self.run(5)
        raise AssertionError("no answer")

    @property
    def state(self) -> ClusterState:
        """Group 0's state as the node knows it that has seen most of it."""
        states = [engine.cluster for engine in self.up.values() if engine.cluster is not None]
        return max(states, key=lambda state: state.shard_map.version)

    def begin_move(self, source: GroupId, target: GroupId, slots: Sequence[int]) -> int:
        """Has group 0 list a move. Returns its id."""
        number = self.state.next_move
        record = begin_move_record(number, source, target, slots)
        while self.state.next_move == number:
            answer = self.ask(SYSTEM_GROUP, record)
            if answer.code in _AGAIN:  # After a crash group 0 may have no leader yet.
                self.run(50)
            else:
                assert answer.code == Code.OK, answer
        return number

    def move(self, source: GroupId, target: GroupId, slots: Sequence[int]) -> None:
        """Moves slots, and runs until all nodes know."""
        self.begin_move(source, target, slots)
        self.finish_moves()

    def finish_moves(self) -> None:
        """Runs until no move is under way, and no slot is frozen."""
        for _ in range(2000):
            self.run(5)
            if self.are_settled():
                return
        moves = [engine.moves.describe() for engine in self.up.values()]
        raise AssertionError(f"moves without end: {moves}")

    def are_settled(self) -> bool:
        """Whether no node knows of an unfinished move."""
        return all(
            engine.cluster is not None
            and not engine.cluster.moves
            and not any(driver.applier.slots.frozen for driver in engine.groups.values())
            for engine in self.up.values()
        )

    def owners(self, slot: int) -> set[GroupId]:
        """The groups whose leader serves the slot."""
        return {
            group
            for engine in self.up.values()
            for group, driver in engine.groups.items()
            if driver.leads and any(driver.applier.owns(slot, epoch) for epoch in range(1, 100))
        }

    def check_replicas(self) -> None:
        """Compares the rows that each group's replicas have written, at the same entry."""
        for group in (A, B):
            found: set[tuple[int, int]] = set()
            for _ in range(100):
                found = {
                    (
                        self.disks[node].live.applied[group][0],
                        self.disks[node].live.state(group, engine.groups[group].epoch).sum,
                    )
                    for node, engine in self.up.items()
                }
                if len(found) == 1:
                    break
                self.run(50)
            assert len(found) == 1, (group, found)

    def slots_of(self, group: GroupId, number: int) -> list[int]:
        """Some slots of a group, by the newest map."""
        shard_map = self.state.shard_map
        found = (slot for slot in range(16384) if shard_map.group(SlotId(slot)) == group)
        return [slot for slot, _ in zip(found, range(number), strict=False)]


class Caller:
    """A client with one primitive in one slot. It repeats each command until it knows the outcome, like the
    real one."""

    def __init__(
        self, stage: Stage, slot: int, type: int, name: str, timeout_ms: int = 60_000, session: bytes = b""
    ) -> None:
        """``session``: the id of a session that has something in other slots; a new one unless given."""
        self.stage = stage
        self.slot = SlotId(slot)
        self.id = session or next(stage._numbers).to_bytes(16, "big")
        self.type = type
        self.sequence = 0
        self.done = 0
        """Commands with an answer."""
        self.answers: dict[int, Answer] = {}
        self.longest_ms = 0
        """The longest time that a command took."""
        self._commands: dict[int, tuple[int, int, tuple[Any, ...]]] = {}
        """Commands without an answer: when each was sent, what was acknowledged then, and the rest."""
        self._again: set[int] = set()
        group = stage.state.shard_map.group(self.slot)
        answer = stage.ask(group, encode_register(Register(self.id, 1 | FOLLOWS_MOVES, timeout_ms)))
        assert answer.code == Code.OK
        self.number = int(answer.revision)
        args, body = create_arguments("", name, type, 0, None)
        created = self.finish(self._send(CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, args, body))
        assert created.code == Code.OK, created
        self.primitive = PrimitiveId(self.slot, decode_catalog_entry(created.result).revision)

    def send(self, op: int, *args: object, body: bytes = b"") -> int:
        """Sends a command, and returns its number."""
        return self._send(self.primitive, self.type, op, list(args), body)

    def _send(self, primitive: PrimitiveId, type: int, op: int, args: list[object], body: bytes = b"") -> int:
        self.sequence += 1
        self._commands[self.sequence] = (
            self.stage.clock.now_ms,
            self.done,
            (primitive, 0, type, op, (), args, body),
        )
        self._try(self.sequence)
        return self.sequence

    def _try(self, sequence: int) -> None:
        """Sends a command to the slot's owner, as far as known."""
        _, acknowledged, rest = self._commands[sequence]
        shard_map = self.stage.state.shard_map
        epoch = shard_map.epoch(self.slot)
        command = Command(self.id, self.number, self.slot, epoch, sequence, acknowledged, *rest)
        group = shard_map.group(self.slot)
        self.stage.send(group, encode_command(command), partial(self._answered, sequence))

    def _answered(self, sequence: int, answer: Answer) -> None:
        if answer.code in _AGAIN:
            self._again.add(sequence)
        elif sequence in self._commands:
            began_ms = self._commands.pop(sequence)[0]
            self.answers[sequence] = answer
            self.longest_ms = max(self.longest_ms, self.stage.clock.now_ms - began_ms)

    def repeat(self) -> None:
        """Sends again what was refused, in order."""
        again, self._again = self._again, set()
        for sequence in sorted(again & self._commands.keys()):
            self._try(sequence)

    def finish(self, sequence: int) -> Answer:
        """Runs until a command is answered."""
        for turn in range(4000):
            if sequence in self.answers:
                self.done = max(self.done, sequence)
                return self.answers[sequence]
            if turn % 400 == 399:  # Its node may have crashed with the answer.
                self._again.update(self._commands)
            self.repeat()
            self.stage.run(5)
        raise AssertionError(f"no answer to {sequence}")

    def do(self, op: int, *args: object) -> Answer:
        """Sends a command, and runs until it is answered."""
        return self.finish(self.send(op, *args))

    def ask(self, op: int, *args: object) -> Answer:
        """Sends a linearizable query, and runs until it is answered."""
        for _ in range(100):
            shard_map = self.stage.state.shard_map
            query = Query(
                self.slot,
                shard_map.epoch(self.slot),
                self.primitive,
                0,
                self.type,
                op,
                Read.LINEARIZABLE,
                0,
                list(args),
                b"",
            )
            answer = self.stage.ask(shard_map.group(self.slot), encode_query(query))
            if answer.code not in _AGAIN:
                return answer
            self.stage.run(5)
        raise AssertionError("no answer")


class Counting(Caller):
    """Counts, one command after the other."""

    def __init__(self, stage: Stage, slot: int, session: bytes = b"") -> None:
        super().__init__(stage, slot, CounterMachine.TYPE, f"counter {slot}", session=session)
        self.count = 0

    def add(self) -> None:
        """Adds one, and compares with the commands so far."""
        answer = self.do(CounterOp.ADD, 1)
        assert answer.code == Code.OK, answer
        self.count += 1
        assert NUMBER.unpack(answer.result) == (self.count,)

    def read(self) -> int:
        """The number that the group has."""
        answer = self.ask(CounterQuery.GET)
        assert answer.code == Code.OK, answer
        return int(NUMBER.unpack(answer.result)[0])


class Filling(Caller):
    """Fills a map, with several commands under way."""

    def __init__(self, stage: Stage, slot: int) -> None:
        super().__init__(stage, slot, MapMachine.TYPE, f"map {slot}")
        self.rows = 0

    def put(self, number: int) -> None:
        """Puts further rows, with a few hundred bytes in each."""
        sequences = [
            self.send(MapOp.PUT, b"\x00%d" % key, body=b"%d" % key * 60)
            for key in range(self.rows, self.rows + number)
        ]
        self.rows += number
        for sequence in sequences:
            assert self.finish(sequence).code == Code.OK

    def check(self) -> None:
        """Compares every row."""
        for key in range(self.rows):
            answer = self.ask(MapQuery.GET, b"\x00%d" % key)
            assert answer.code == Code.OK
            assert answer.result.endswith(b"%d" % key * 60)


class Locking(Caller):
    """Takes a lock."""

    def __init__(self, stage: Stage, slot: int, timeout_ms: int = 60_000) -> None:
        super().__init__(stage, slot, LockMachine.TYPE, "lock", timeout_ms)

    def acquire(self) -> int:
        """Asks for the lock. The answer comes when this session has it."""
        return self.send(LockOp.ACQUIRE)

    def is_held(self) -> bool:
        """Whether any session has it."""
        return self.ask(LockQuery.HOLDER).code == Code.OK
