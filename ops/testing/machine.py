"""``quorate.testing.machine``: a state machine of your own, without a cluster."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

from sortedcontainers import SortedDict

from quorate.ops.testing.counted import Counted
from quorate.primitives.errors import ERRORS, Code, QuorateError
from quorate.primitives.host.applier import Applied, Applier
from quorate.primitives.host.catalog import CatalogOp, create_arguments, decode_found
from quorate.primitives.host.history import read_event
from quorate.primitives.host.layout import TARGET
from quorate.primitives.public import publish
from quorate.primitives.registry import machines
from quorate.primitives.types.machine.handle import FailedCall, check_id, read_failed
from quorate.primitives.types.machine.machine import MachineMachine, Op, QueryOp
from quorate.primitives.types.machine.machine_base import StateMachine
from quorate.primitives.types.machine.machine_loading import machine_name, register
from quorate.primitives.types.machine.machine_steps import caught
from quorate.primitives.wire.codec import Key, Value, as_builtins, encode_value, read_key, read_value
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import (
    Answer,
    Command,
    Expire,
    Fire,
    Query,
    Read,
    Register,
    Type,
    decode_answer,
    encode_command,
    encode_entry,
    encode_expire,
    encode_fire,
    encode_register,
)

__tracebackhide__: Final = True
"""Makes pytest show the lines of the test and of the state machine, without those in between."""
_SLOT: Final = SlotId(0)
_EPOCH: Final = 1
_TIMEOUT_MS: Final = 10_000
_FIRES: Final = 100
"""Timers that one entry fires, as in a cluster."""


class _Rows:
    """The rows of a replica, in memory."""

    def __init__(self) -> None:
        self.rows: Final[SortedDict[bytes, bytes]] = SortedDict()

    def get(self, key: bytes) -> bytes | None:
        return self.rows.get(key)

    def scan(
        self, start: bytes = b"", end: bytes | None = None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for key in list(self.rows.irange(start, end, (True, False), reverse)):
            yield key, self.rows[key]

    def put(self, key: bytes, value: bytes) -> None:
        self.rows[key] = value

    def delete(self, key: bytes) -> None:
        self.rows.pop(key, None)

    def write(self, prefix: bytes, rows: Mapping[bytes, bytes | None]) -> None:
        for key, value in rows.items():
            if value is None:
                self.delete(prefix + key)
            else:
                self.put(prefix + key, value)

    def drop(self, first: bytes, last: bytes) -> None:
        for key in list(self.rows.irange(first, last)):
            del self.rows[key]


class _Replica:
    """One copy of the machine. ``restarts``: it goes on from its rows after each entry."""

    def __init__(self, unix_clock: Callable[[], int], *, restarts: bool) -> None:
        self._unix_clock: Final = unix_clock
        self._restarts: Final = restarts
        self.rows: Final = _Rows()
        self.applier = self._open()
        self.applier.initialize([_SLOT], _EPOCH)

    def _open(self) -> Applier:
        return Applier(GroupId(1), self.rows, machines(), unix_clock=self._unix_clock)

    def apply(self, entry: bytes) -> Applied:
        applied = self.applier.apply(entry)
        self.applier.flush(self.rows)
        if self._restarts:
            watched = self.applier.watched
            self.applier = self._open()
            self.applier.watched.update(watched)
        return applied


class Caller:
    """A client of a tested machine, with a session of its own."""

    def __init__(self, machine: TestedMachine) -> None:
        self._machine: Final = machine
        self.id: Final = machine._next_id()
        registered = machine._apply("registration", encode_register(Register(self.id, 1, _TIMEOUT_MS)))
        self.session: Final = int(registered.revision)
        """Its number, as ``self.session`` in the machine."""
        self._sequence = 0

    def call(self, command: str, *arguments: Value) -> Any:
        """Runs a command, and returns its result. Raises ``CommandRefused``, and ``QuorateError`` if the
        command raised another error, which is the ``__cause__``. Then nothing has changed."""
        kind = self._machine.kind
        args: list[Any] = [machine_name(kind), kind.VERSION, command]
        body = encode_value(as_builtins(list(arguments)))
        answer = self._send(
            command, self._machine._primitive, type=MachineMachine.TYPE, op=Op.CALL, args=args, body=body
        )
        return read_value(answer.result)

    def end(self) -> None:
        """Ends its session, as if the client had died. The machine's ``session_ended`` is called if it holds
        something. Raises ``QuorateError`` if that fails."""
        self._machine._apply("session_ended", encode_expire(Expire(self.id, self.session)))
        self._machine.advance(0)

    def _send(
        self, what: str, primitive: PrimitiveId, *, type: int, op: int, args: list[Any], body: bytes
    ) -> Answer:
        self._sequence += 1
        command = Command(
            session_id=self.id,
            number=self.session,
            slot=_SLOT,
            epoch=_EPOCH,
            sequence=self._sequence,
            acknowledged=self._sequence - 1,
            primitive=primitive,
            partition=0,
            type=type,
            op=op,
            exceptions=(),
            args=args,
            body=body,
        )
        return self._machine._apply(what, encode_command(command))


class TestedMachine:
    """A state machine of your own, run by two replicas in memory; see :func:`machine`."""

    __test__ = False  # for pytest

    def __init__(self, kind: type[StateMachine], *, unix_ms: int | None = None) -> None:
        if unix_ms is not None and (type(unix_ms) is not int or unix_ms < 0):
            raise ValueError(f"unix_ms is an int, the milliseconds since 1970, not {unix_ms!r}")
        self._started_ms: Final = int(time.time() * 1000) if unix_ms is None else unix_ms
        self._counted: Final = Counted()
        self.kind = kind
        self.events: Final[list[tuple[Key, Value]]] = []
        """Key and value of each event that it has sent."""
        self._ids = 0
        self._now_ms = 0
        self._replicas: Final = [_Replica(lambda: self.unix_ms, restarts=one) for one in (False, True)]
        self._caller: Final = Caller(self)
        args, body = create_arguments("", "tested", MachineMachine.TYPE, 0, machine_name(kind).encode())
        created = self._caller._send(
            "creation", CATALOG_ID, type=Type.CATALOG, op=CatalogOp.CREATE, args=args, body=body
        )
        self._primitive: PrimitiveId = PrimitiveId(_SLOT, decode_found(created.result).revision)
        for replica in self._replicas:
            replica.applier.watched.add(TARGET.pack(_SLOT, *self._primitive, 0))

    @property
    def unix_ms(self) -> int:
        """The Unix time that the state machine sees. Only :meth:`advance` moves it."""
        return self._started_ms + self._now_ms

    @property
    def kind(self) -> type[StateMachine]:
        """The class that calls name. Set the next version, and the next command upgrades the machine."""
        return self._kind

    @kind.setter
    def kind(self, kind: type[StateMachine]) -> None:
        register(kind)
        self._counted.add(kind)
        self._kind = kind

    def call(self, command: str, *arguments: Value) -> Any:
        """Runs a command from a client that lives as long as this object; see :meth:`Caller.call`."""
        return self._caller.call(command, *arguments)

    def upgrade(self) -> int:
        """Converts the rows for :attr:`kind` without a command. Returns the version that runs now."""
        return int(self._command("upgrade", Op.UPGRADE))

    def failed(self) -> list[FailedCall]:
        """Returns the timers and hooks that have failed, the oldest first."""
        rows: list[tuple[bytes, bytes]] = []
        more = True
        while more:
            args = [rows[-1][0] if rows else b"", PAGE_ROWS_MAX, True]
            page, more = decode_page(self._query("failed", QueryOp.FAILED, args, b""))
            rows += page
        return [read_failed(*row) for row in rows]

    def retry(self, id: int) -> bool:
        """Runs a failed timer or hook again, with :attr:`kind`. Returns False if no failed call has this id.
        If it fails again, it is kept, and this raises like :meth:`call`."""
        return bool(self._command("retry", Op.RETRY, check_id(id)))

    def drop(self, id: int) -> bool:
        """Removes a failed timer or hook. Returns False if no failed call has this id."""
        return bool(self._command("drop", Op.DROP, check_id(id)))

    def _command(self, what: str, op: int, *more: int) -> Value:
        args = [machine_name(self.kind), self.kind.VERSION, *more]
        sent = self._caller._send(what, self._primitive, type=MachineMachine.TYPE, op=op, args=args, body=b"")
        return read_value(sent.result)

    def ask(self, query: str, *arguments: Value) -> Any:
        """Returns the result of a query."""
        args: list[Any] = [machine_name(self.kind), self.kind.VERSION, query]
        body = encode_value(as_builtins(list(arguments)))
        return read_value(self._query(query, QueryOp.ASK, args, body))

    def _query(self, what: str, op: int, args: list[Any], body: bytes) -> bytes:
        record = Query(
            slot=_SLOT,
            epoch=_EPOCH,
            primitive=self._primitive,
            partition=0,
            type=MachineMachine.TYPE,
            op=op,
            read=Read.LINEARIZABLE,
            bound=0,
            args=args,
            body=body,
        )
        with self._counted.counting(), _showing_causes():
            answers = [replica.applier.query(record, self._now_ms) for replica in self._replicas]
            _compare(what, answers)
            return _checked(decode_answer(answers[0])).result

    def client(self) -> Caller:
        """Another client, with a session of its own."""
        return Caller(self)

    def advance(self, seconds: float) -> None:
        """Moves the clocks forward in one jump, then runs the timers that are due. So a timer that sets
        itself again runs once for each jump. Raises ``QuorateError`` if a timer fails: its changes are
        undone, and :meth:`failed` lists it."""
        self._now_ms += math.ceil(seconds * 1000)
        while (due_ms := self._replicas[0].applier.next_deadline_ms) is not None and due_ms <= self._now_ms:
            self._apply("timer", encode_fire(Fire(_FIRES)))

    def _next_id(self) -> bytes:
        self._ids += 1
        return self._ids.to_bytes(16, "big")

    def _apply(self, what: str, record: bytes) -> Answer:
        entry = encode_entry(self._now_ms, [record], unix_ms=self.unix_ms)
        with self._counted.counting(), _showing_causes():
            applied = [replica.apply(entry) for replica in self._replicas]
            _compare(what, [one.answers for one in applied])
            _compare(what, [replica.rows.rows for replica in self._replicas])
            return self._concluded(applied[0])

    def _concluded(self, applied: Applied) -> Answer:
        """Takes the events of an entry and returns its answer, or raises the error in it."""
        comparing = self._replicas[0].applier.comparing
        failures = list(comparing.failures)
        comparing.failures.clear()
        for _, event_id, row in applied.events:
            event = read_event(event_id, row)
            self.events.append((read_key(event.key), read_value(event.value)))
        if failures:
            raise QuorateError(failures[0])
        answer = applied.answers[0]
        return _checked(Answer(Code.OK, Revision(0), b"") if answer is None else decode_answer(answer))


@contextmanager
def _showing_causes() -> Iterator[None]:
    """Chains an error in this block to the one that the machine raised, so that the test shows both."""
    causes: list[Exception] = []
    token = caught.set(causes)
    try:
        yield
    except QuorateError as error:
        if causes:
            raise error from causes[0]
        raise
    finally:
        caught.reset(token)


def _compare(what: str, found: Sequence[object]) -> None:
    if found[0] != found[1]:
        raise AssertionError(
            f"{what} came to different results on two replicas. It must depend on nothing but its arguments "
            "and the machine's tables"
        )


def _checked(answer: Answer) -> Answer:
    if answer.code == Code.OK:
        return answer
    raise ERRORS.get(answer.code, QuorateError)(answer.result.decode())


def machine(kind: type[StateMachine], *, unix_ms: int | None = None) -> TestedMachine:
    """Runs a state machine of your own without a cluster, for its tests::

        def test_a_higher_bid_wins():
            auction = quorate.testing.machine(Auction)
            assert auction.call("bid", "vase", 5)
            assert auction.ask("highest", "vase") == 5

    Two replicas run everything, one of which restarts after each call. If they differ, the call raises
    AssertionError. If the source of the class can be found, it is checked like on the start of a node, and a
    call with more than 100,000 steps is stopped.

    ``unix_ms`` is the Unix time at which the state machine starts; by default the present one.
    """
    return TestedMachine(kind, unix_ms=unix_ms)


publish(Caller, TestedMachine, module="quorate.testing")
