"""``quorate.testing.machine``: tests your own state machine without a cluster."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Concatenate, Final, overload

from sortedcontainers import SortedDict

from quorate.primitives.errors import Code, QuorateError, make_error
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.host.partitions.history import read_event
from quorate.primitives.host.rows.layout import TARGET
from quorate.primitives.levels import LEVEL
from quorate.primitives.public import publish
from quorate.primitives.registry import machines
from quorate.primitives.replicated.interruption import WATCHDOG
from quorate.primitives.types.machine.base import StateMachine
from quorate.primitives.types.machine.calls import caught
from quorate.primitives.types.machine.handle import FailedCall, check_id, decode_failed_call
from quorate.primitives.types.machine.handle_calls import P, Returned, prepare_call
from quorate.primitives.types.machine.loading import register
from quorate.primitives.types.machine.machine import MachineMachine, Op, QueryOp
from quorate.primitives.wire.codec import Key, Value, read_key, read_value
from quorate.primitives.wire.durations import Duration, to_seconds
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, PrimitiveId, SlotId
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import (
    Answer,
    Command,
    Expire,
    Fire,
    Query,
    Read,
    Record,
    Register,
    Type,
    decode_answer,
    encode_entry,
    encode_expire,
    encode_fire,
    encode_register,
    encode_request,
)
from quorate.shards.runtime.process.machine_watchdog import make_test_watchdog

__tracebackhide__: Final = True
"""Hides this module's frames in pytest's tracebacks, so that they show only the test and the state
machine."""
_SLOT: Final = SlotId(0)
_EPOCH: Final = 1
_TIMEOUT_MS: Final = 10_000
_TIMERS_PER_ENTRY: Final = 100
"""The maximum number of timers that one log entry fires, as in a cluster."""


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


class Caller:
    """A client of a tested machine, with a session of its own."""

    def __init__(self, machine: TestedMachine) -> None:
        self._machine: Final = machine
        self.id: Final = machine._next_id()
        answer = machine._apply([encode_register(Register(self.id, 1, _TIMEOUT_MS))])
        self.session: Final = int(answer.revision)
        """The session's number, which the state machine sees as ``self.session``."""
        self._sequence = 0

    @overload
    def call(
        self, command: Callable[Concatenate[Any, P], Returned], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Returned: ...
    @overload
    def call(self, command: str, /, *arguments: Value, **keywords: Value) -> Any: ...
    def call(self, command: Callable[..., Any] | str, /, *arguments: Any, **keywords: Any) -> Any:
        """Runs a command, and returns its result. Raises ``CommandRefused`` if the command refuses. If the
        command raises another error, raises ``QuorateError`` with that error as its ``__cause__``. After an
        error, the state is unchanged."""
        kind = self._machine.kind
        callee, body = prepare_call(kind, command, arguments, keywords)
        args: list[Any] = [kind.NAME, kind.VERSION, callee.name]
        answer = self._send(
            self._machine._primitive, type=MachineMachine.TYPE, op=Op.CALL, args=args, body=body
        )
        return callee.read_result(answer.result)

    def end(self) -> None:
        """Ends this client's session, as if the client had died. The machine's ``session_ended`` is called if
        the session holds something. Raises ``QuorateError`` if that call fails."""
        self._machine._apply([encode_expire(Expire(self.id, self.session))])
        self._machine.advance(0)

    def _send(self, primitive: PrimitiveId, *, type: int, op: int, args: list[Any], body: bytes) -> Answer:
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
        return self._machine._run(command)


class TestedMachine:
    """Runs your own state machine in memory, as a leader would run it; see :func:`machine`."""

    __test__ = False  # for pytest

    def __init__(self, kind: type[StateMachine], *, unix_ms: int | None = None) -> None:
        if unix_ms is not None and (type(unix_ms) is not int or unix_ms < 0):
            raise ValueError(f"unix_ms is an int, the milliseconds since 1970, not {unix_ms!r}")
        self._started_ms: Final = int(time.time() * 1000) if unix_ms is None else unix_ms
        self._watchdog: Final = make_test_watchdog()
        self.kind = kind
        self.events: Final[list[tuple[Key, Value]]] = []
        """The key and value of each event that the state machine has sent."""
        self._ids = 0
        self._now_ms = 0
        self._rows: Final = _Rows()
        self._applier: Final = Applier(GroupId(1), self._rows, machines(), unix_clock=lambda: self.unix_ms)
        self._applier.initialize([_SLOT], _EPOCH)
        self._caller: Final = Caller(self)
        args, body = create_arguments("", "tested", MachineMachine.TYPE, 0, kind.NAME.encode())
        create_answer = self._caller._send(
            CATALOG_ID, type=Type.CATALOG, op=CatalogOp.CREATE, args=args, body=body
        )
        self._primitive: PrimitiveId = PrimitiveId(_SLOT, decode_catalog_entry(create_answer.result).revision)
        self._applier.watched.add(TARGET.pack(_SLOT, *self._primitive, 0))

    @property
    def unix_ms(self) -> int:
        """The Unix time that the state machine sees. Only :meth:`advance` moves it."""
        return self._started_ms + self._now_ms

    @property
    def kind(self) -> type[StateMachine]:
        """The state machine class that runs the calls. To test an upgrade, set it to the class of the next
        version. The next command then upgrades the machine."""
        return self._kind

    @kind.setter
    def kind(self, kind: type[StateMachine]) -> None:
        register(kind)
        self._kind = kind

    @overload
    def call(
        self, command: Callable[Concatenate[Any, P], Returned], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Returned: ...
    @overload
    def call(self, command: str, /, *arguments: Value, **keywords: Value) -> Any: ...
    def call(self, command: Callable[..., Any] | str, /, *arguments: Any, **keywords: Any) -> Any:
        """Runs a command as the default client, whose session lasts as long as this object; see
        :meth:`Caller.call`."""
        return self._caller.call(command, *arguments, **keywords)

    def upgrade(self) -> int:
        """Upgrades the stored rows to the version of :attr:`kind`, without running a command. Returns the
        version that now runs."""
        return int(self._command(Op.UPGRADE))

    def failed(self) -> list[FailedCall]:
        """Returns the timers and hooks that have failed, the oldest first."""
        rows: list[tuple[bytes, bytes]] = []
        has_more = True
        while has_more:
            args = [rows[-1][0] if rows else b"", PAGE_ROWS_MAX, True]
            page, has_more = decode_page(self._query(QueryOp.FAILED, args, b""))
            rows += page
        return [decode_failed_call(*row) for row in rows]

    def retry(self, id: int) -> bool:
        """Runs a failed timer or hook again, using the current :attr:`kind`. Returns False if no failed call
        has this id. If the call fails again, it stays in the list of failed calls, and this method raises as
        :meth:`call` does."""
        return bool(self._command(Op.RETRY, check_id(id)))

    def drop(self, id: int) -> bool:
        """Removes a failed timer or hook. Returns False if no failed call has this id."""
        return bool(self._command(Op.DROP, check_id(id)))

    def _command(self, op: int, *extra_args: int) -> Value:
        args = [self.kind.NAME, self.kind.VERSION, *extra_args]
        answer = self._caller._send(self._primitive, type=MachineMachine.TYPE, op=op, args=args, body=b"")
        return read_value(answer.result)

    @overload
    def ask(
        self, query: Callable[Concatenate[Any, P], Returned], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Returned: ...
    @overload
    def ask(self, query: str, /, *arguments: Value, **keywords: Value) -> Any: ...
    def ask(self, query: Callable[..., Any] | str, /, *arguments: Any, **keywords: Any) -> Any:
        """Returns the result of a query."""
        callee, body = prepare_call(self.kind, query, arguments, keywords)
        args: list[Any] = [self.kind.NAME, self.kind.VERSION, callee.name]
        return callee.read_result(self._query(QueryOp.ASK, args, body))

    def _query(self, op: int, args: list[Any], body: bytes) -> bytes:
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
        with self._guard_calls():
            return _raise_if_error(decode_answer(self._applier.query(record, self._now_ms))).result

    def client(self) -> Caller:
        """Another client, with a session of its own."""
        return Caller(self)

    def advance(self, seconds: Duration) -> None:
        """Moves the clocks forward, and runs each timer at its due time. Raises ``QuorateError`` if a timer
        fails. The timer's changes are then undone, and :meth:`failed` lists it."""
        applier, end_ms = self._applier, self._now_ms + math.ceil(to_seconds(seconds) * 1000)
        try:
            while True:
                if due := applier.runner.take_due():
                    self._run(*due)
                elif (due_ms := applier.next_deadline_ms) is not None and due_ms <= end_ms:
                    self._now_ms = max(self._now_ms, due_ms)
                    self._apply([encode_fire(Fire(_TIMERS_PER_ENTRY))])
                else:
                    return
        finally:
            self._now_ms = end_ms

    def _next_id(self) -> bytes:
        self._ids += 1
        return self._ids.to_bytes(16, "big")

    def _run(self, *calls: Record) -> Answer:
        """Runs calls as a leader does, and applies their effects. Returns the last answer, or raises the
        first error."""
        applier = self._applier
        with self._guard_calls():
            for record in calls:
                (records,) = applier.runner.run([record], [], self._now_ms, self.unix_ms)
                answer = self._apply([encode_request(one) for one in records])
                applier.runner.on_applied(records)
            failures = list(applier.reports.failures)
            applier.reports.failures.clear()
            if failures:
                raise QuorateError(failures[0])
            return _raise_if_error(answer) if isinstance(record, Command) else answer

    def _apply(self, records: list[bytes]) -> Answer:
        """Applies one log entry, and adds its events to ``events``. Returns the answer to the entry's last
        record."""
        result = self._applier.apply(encode_entry(self._now_ms, records, LEVEL))
        self._applier.flush(self._rows)
        for _, event_id, row in result.events:
            event = read_event(event_id, row)
            self.events.append((read_key(event.key), read_value(event.value)))
        return decode_answer(result.answers[-1] or b"")

    @contextmanager
    def _guard_calls(self) -> Iterator[None]:
        """Limits the CPU time of the calls in this block. If the block raises ``QuorateError``, sets the
        state machine's original exception as its cause, so that the test shows both."""
        causes: list[Exception] = []
        caught_token, watchdog_token = caught.set(causes), WATCHDOG.set(self._watchdog)
        try:
            yield
        except QuorateError as error:
            if causes:
                raise error from causes[0]
            raise
        finally:
            WATCHDOG.reset(watchdog_token)
            caught.reset(caught_token)


def _raise_if_error(answer: Answer) -> Answer:
    if answer.code == Code.OK:
        return answer
    raise make_error(answer.code, answer.result)


def machine(kind: type[StateMachine], *, unix_ms: int | None = None) -> TestedMachine:
    """Runs a state machine of your own without a cluster, for its tests::

        def test_a_higher_bid_wins():
            auction = quorate.testing.machine(Auction)
            assert auction.call(Auction.bid, "vase", 5)
            assert auction.ask(Auction.highest, "vase") == 5

    Each call runs once, through the same code as on a leader, and with the same limits of rows and CPU time.

    ``unix_ms`` is the Unix time at which the state machine starts; by default the current time.
    """
    return TestedMachine(kind, unix_ms=unix_ms)


publish(Caller, TestedMachine, module="quorate.testing")
