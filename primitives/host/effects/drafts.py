"""The context in which the leader runs the calls of a user's state machine. It changes no replicated state.

A draft has ``Tables`` of its own, which read from the state machine's applied state. So a call has the same
limits and scans as in a replica. The effects that are not applied yet stay in these tables' write buffers.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator
from typing import Final, NoReturn

from quorate.primitives.host.clients.sessions import SessionTable
from quorate.primitives.host.effects.applying import stamp_of
from quorate.primitives.host.effects.due import SESSION_KEYS, TIMER_KEYS
from quorate.primitives.host.effects.records import BOOKKEEPING_TABLE, TIMER_COUNT_KEY, Action, Payload
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.rows.tables import BufferedTable, Tables
from quorate.primitives.replicated.machine import Context, Result, RowsExceeded, Table, TableView
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.records import U64

_HANDLE: Final = struct.Struct(">QQ")
_FIRST_TIMER: Final = 3 << 62
"""The number from which a draft counts its timers. The highest bit marks the timers of user-written state
machines; see ``timers.py``."""
_HANDLE_BYTES_MAX: Final = 64
_CACHE_BYTES: Final = 1 << 20
_APPLIED_CALLS_KEPT: Final = 64
"""The number of already applied calls whose rows a draft may keep in its write buffers. Above this number,
the draft rebuilds the buffers. Rebuilding takes time, so it is not done after each call."""


class _AppliedRows:
    """The applied rows of a state machine, keyed by the table's number followed by the row's key."""

    __slots__ = ("instance",)

    def __init__(self, instance: Instance) -> None:
        self.instance = instance

    def get(self, key: bytes) -> bytes | None:
        return self.instance.table(key[0]).get(key[1:])

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        number = start[:1]
        last = end[1:] if end is not None and end[:1] == number else None
        for key, row in self.instance.table(start[0]).scan(start[1:], last, reverse=reverse):
            yield number + key, row


class Draft(Context):
    """The leader's prediction of a state machine's state: the applied state plus the effects that are not
    applied yet. The leader runs calls in this context."""

    __slots__ = (
        "_actions",
        "_alive",
        "_applied",
        "_applied_in_buffers",
        "_due_change_counts",
        "_rows_max",
        "_sessions",
        "_tables",
        "_tables_by_number",
        "_unapplied",
        "applied_stamp",
        "failure",
        "name",
        "stamp",
    )

    def __init__(self, instance: Instance, name: str, sessions: SessionTable, rows_max: int) -> None:
        self.name: Final = name
        self._applied: Final = _AppliedRows(instance)
        self._sessions: Final = sessions
        self._rows_max: Final = rows_max
        self._tables = self._new_tables()
        self._tables_by_number: dict[int, BufferedTable] = {}
        self.stamp = self.applied_stamp = stamp_of(instance)
        """``stamp`` is the state's hash after all effects, applied or not. ``applied_stamp`` is the hash that
        the effects applied so far should have produced."""
        self._unapplied: Final[deque[tuple[Payload, bytes]]] = deque()
        """The effects of each call that is not applied yet, with the stamp after that call."""
        self._applied_in_buffers = 0
        """The number of already applied calls whose rows are still in the write buffers."""
        self._due_change_counts: Final[dict[bytes, int]] = {}
        """Maps the key of each due call (a pending timer or hook) to the number of unapplied effects that
        change or remove that call."""
        self._actions: list[tuple[int, bytes, bytes]] = []
        self._alive: dict[int, None] = {}
        self.failure = ""
        """The message that the current call passed to :meth:`log_failure`."""
        self.sequence, self.served_ms = 0, -1

    def _new_tables(self) -> Tables:
        return Tables(self._applied, rows_a_command_max=self._rows_max, cache_bytes_max=_CACHE_BYTES)

    # --- For the runner -----------------------------------------------------------------------------

    @property
    def instance(self) -> Instance:
        """The state machine's applied state."""
        return self._applied.instance

    @property
    def is_applied(self) -> bool:
        """Whether no effects are left to apply."""
        return not self._unapplied

    def begin(self, instance: Instance, session: int) -> None:
        """Prepares the draft for a call. ``instance`` is passed again because the group's cache may have
        replaced the object since the last call."""
        self._applied.instance = instance
        if self._applied_in_buffers > max(_APPLIED_CALLS_KEPT, len(self._unapplied)):
            self._rebuild()
        self.session, self.failure = session, ""
        self._actions, self._alive = [], {}
        self._tables.begin()

    def _rebuild(self) -> None:
        """Replaces the tables with ones that have only the unapplied effects in their buffers."""
        self._tables.close()
        self._tables, self._tables_by_number, self._applied_in_buffers = self._new_tables(), {}, 0
        for payload, _ in self._unapplied:
            self._tables.allow(len(payload.rows))
            for key, row in payload.rows.items():
                if row is None:
                    self.table(key[0]).delete(key[1:])
                else:
                    self.table(key[0]).put(key[1:], row)

    def has_exceeded(self) -> bool:
        """Whether the call has exceeded a row limit, even if it caught the error. If the call hit a storage
        error, raises that error."""
        failure = self._tables.failure
        if failure is not None and not isinstance(failure, (RowsExceeded, RecursionError)):
            raise failure
        return failure is not None

    def start_over(self) -> None:
        """Undoes the call's changes so far, and resets its limits."""
        self.has_exceeded()
        try:
            self._tables.rollback()
        except KeyError:  # The call hit Python's recursion limit in the middle of a write.
            self._rebuild()
        self._tables.begin()
        self._actions = []

    def add_action(self, action: int, first: bytes = b"", second: bytes = b"") -> None:
        """Adds an effect to the call; see :class:`Action`."""
        self._actions.append((action, first, second))

    def build_payload(self, result: bytes) -> Payload:
        """Returns the effects of the call."""
        rows: dict[bytes, bytes | None] = {}
        for table, key, _ in self._tables.undo:
            # The key may be missing after an interrupted write; see start_over.
            if isinstance(table, BufferedTable) and key in table.overlay:
                rows[table.prefix + key] = table.overlay[key]
        return Payload(result, rows, self._actions, list(self._alive))

    def add_unapplied(self, payload: Payload, stamp: bytes) -> None:
        """Records a call's effects as unapplied, so that later calls see them."""
        if payload.rows or payload.actions:
            self.stamp = stamp
        self._unapplied.append((payload, self.stamp))
        self._count_changes(payload, 1)

    def on_applied(self, calls: int) -> None:
        """Drops the effects of the oldest ``calls`` calls, which the group has now applied."""
        for _ in range(calls):
            payload, self.applied_stamp = self._unapplied.popleft()
            self._count_changes(payload, -1)
        self._applied_in_buffers += calls

    def _count_changes(self, payload: Payload, change: int) -> None:
        for action, first, _ in payload.actions:
            if action == Action.DISARM:
                key = TIMER_KEYS + first
            elif action == Action.UNHOLD:
                key = SESSION_KEYS + first
            elif action == Action.REMOVE_DUE:
                key = first
            else:
                continue
            count = self._due_change_counts.pop(key, 0) + change
            if count:
                self._due_change_counts[key] = count

    def due_row(self, key: bytes) -> bytes | None:
        """Returns the row of a due call (a pending timer or hook). Returns None if the call is gone, or if
        unapplied effects may remove it."""
        return None if key in self._due_change_counts else self.instance.table(BOOKKEEPING_TABLE).get(key)

    def close(self) -> None:
        """Releases the draft's memory without waiting for the garbage collector."""
        self._tables.close()

    # --- For the state machine ----------------------------------------------------------------------

    @property
    def primitive(self) -> PrimitiveId:
        return self.instance.key[1]

    @property
    def partition(self) -> int:
        return self.instance.key[2]

    @property
    def config(self) -> bytes:
        return self.instance.config

    def table(self, number: int) -> Table:
        table = self._tables_by_number.get(number)
        if table is None:
            table = self._tables_by_number[number] = self._tables.table(bytes((number,)))
        return table

    def view(self, number: int) -> TableView:
        return self.table(number)

    def allow_more_rows(self, rows: int, scanned: int | None = None) -> None:
        self._tables.allow(rows, scanned)

    def log_failure(self, text: str) -> None:
        self.failure = text

    def is_alive(self, session: int) -> bool:
        is_alive = self._sessions.is_alive_in(self.instance.key[0], session)
        if is_alive:
            # Convert to int: user code may pass a float, which replicas could not decode.
            self._alive[int(session)] = None
        return is_alive

    def arm(self, deadline_ms: int, payload: bytes) -> bytes:
        """Arms a timer and returns its handle. The call has no revision yet, so the handle uses a counter
        that the state machine stores."""
        self._tables.take(True)
        self._tables.allow(1, 0)
        own_table = self.table(BOOKKEEPING_TABLE)
        row = own_table.get(TIMER_COUNT_KEY)
        count = 1 if row is None else U64.unpack(row)[0] + 1
        own_table.put(TIMER_COUNT_KEY, U64.pack(count))
        handle = _HANDLE.pack(deadline_ms, _FIRST_TIMER + count) + self.instance.target
        self.add_action(Action.ARM, handle, payload)
        return handle

    def disarm(self, handle: bytes) -> None:
        if len(handle) <= _HANDLE_BYTES_MAX:
            self.add_action(Action.DISARM, handle)

    def emit(
        self, kind: int, key: bytes, value: bytes = b"", *, previous: bytes = b"", kept: bool = False
    ) -> bytes:
        """Records a watch event. Returns empty bytes instead of an event id, since the event gets its id only
        when the effects are applied."""
        self._tables.take(True)
        self.add_action(Action.EMIT, bytes((kind,)) + key, value)
        return b""

    def hold(self) -> None:
        if not self.session:
            raise RuntimeError("only a session can hold something")
        self._tables.take(True)
        self.add_action(Action.HOLD)

    def unhold(self, session: int) -> None:
        self.add_action(Action.UNHOLD, U64.pack(session))

    # --- Only built-in types use the rest of a context ----------------------------------------------

    def list_ended_sessions(self) -> list[int]:
        _raise_built_in_only()

    def get_event_value(self, event_id: bytes) -> bytes | None:
        _raise_built_in_only()

    def changes_after(self, revision: int) -> Iterator[tuple[bytes, int]]:
        _raise_built_in_only()

    def defer(self) -> bytes:
        _raise_built_in_only()

    def answer(self, waiter: bytes, result: Result) -> None:
        _raise_built_in_only()

    def hold_again(self, session: int, count: int) -> None:
        _raise_built_in_only()

    def begin_holder_change(self) -> bool:
        _raise_built_in_only()

    def release(self, event_id: bytes) -> None:
        _raise_built_in_only()

    def trim_history(self, revision: int, *, keeps_last: bool = False) -> None:
        _raise_built_in_only()


def _raise_built_in_only() -> NoReturn:
    raise TypeError("a draft serves only users' state machines")
