"""Applies the logged effects of calls, on every replica. No user code runs here."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.effects.due import REMIND_MS, TIMER_KEYS, DueCalls
from quorate.primitives.host.effects.records import (
    BOOKKEEPING_TABLE,
    FIRST_STAMP,
    HEAD,
    PART_KEYS,
    STAMP_KEY,
    Action,
    MachineOp,
    Payload,
    decode_payload,
    next_stamp,
)
from quorate.primitives.host.execution import Execution
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.rows.layout import HostTimer, decode_target
from quorate.primitives.host.rows.tables import HOST_WRITES_PER_ROW
from quorate.primitives.host.user_machines.digest_rows import NEW_DIGEST_ROW
from quorate.primitives.host.user_machines.failing import Failing
from quorate.primitives.replicated.machine import Result
from quorate.primitives.wire.limits import ROWS_PER_COMMAND_MAX
from quorate.primitives.wire.records import U32, U64, Internal, encode_answer


def stamp_of(instance: Instance) -> bytes:
    """Returns the stamp of a state machine's applied state: a hash of all effects that have changed it."""
    return instance.table(BOOKKEEPING_TABLE).get(STAMP_KEY) or FIRST_STAMP


class EffectsApplier:
    """Applies effects to the state machines of a group, unless they are stale."""

    __slots__ = ("_context", "_due", "_execution", "_failing", "_instances", "_owned_epochs", "_tables")

    def __init__(self, execution: Execution, due: DueCalls, failing: Failing) -> None:
        context = execution.context
        self._execution: Final = execution
        self._context: Final = context
        self._tables: Final = context.tables
        self._instances: Final = context.instances
        self._owned_epochs: Final = context.slots.epochs
        self._due: Final = due
        self._failing: Final = failing

    def apply(
        self, instance: Instance, session: int, sequence: int, args: list[Any], body: bytes
    ) -> tuple[int, bytes]:
        """Applies a command for a user-written state machine, and returns the status code and the encoded
        answer. If the code is OUT_OF_ORDER, the caller must not consume the command's sequence number."""
        if args or not body:
            return self._refuse_as_stale()
        expected_stamp, stamp, caller, code, parts = HEAD.unpack_from(body)
        data = self._join_parts(instance, parts) if parts else body[HEAD.size :]
        if (
            caller != session
            or stamp != next_stamp(expected_stamp, data)
            or self.is_stale(instance, expected_stamp)
        ):
            return self._refuse_as_stale()
        payload = decode_payload(data)
        self._context.begin(instance, session, sequence)
        for number in payload.alive:
            if not self._context.is_alive(number):
                return self._refuse_as_stale()
        return self._execution.execute(
            instance, session, sequence, self._write_effects, payload, stamp, code, parts
        )

    def is_stale(self, instance: Instance, expected_stamp: bytes) -> bool:
        """Whether the state machine's state has changed since the effects were computed."""
        return expected_stamp != stamp_of(instance)

    def apply_internal(self, record: Internal) -> bytes:
        """Applies an internal record for a user's state machine, and returns its answer."""
        instance = None
        if record.op in (MachineOp.EFFECTS, MachineOp.PART):
            key = decode_target(record.args[0])
            instance = self._instances.find(key) if key[0] in self._owned_epochs else None
        if instance is None:
            return self._refuse_as_stale()[1]
        if record.op == MachineOp.EFFECTS:
            return self.apply(instance, 0, 0, [], record.body)[1]
        self._context.begin(instance, 0, 0)
        instance.table(BOOKKEEPING_TABLE).put(PART_KEYS + U32.pack(record.args[1]), record.body)
        self._context.arm_host_timer(HostTimer.DUE, instance, REMIND_MS)
        return encode_answer(Code.OK, self._context.revision)

    def _refuse_as_stale(self) -> tuple[int, bytes]:
        return Code.OUT_OF_ORDER, encode_answer(Code.OUT_OF_ORDER, self._context.revision)

    def _join_parts(self, instance: Instance, parts: int) -> bytes:
        table = instance.table(BOOKKEEPING_TABLE)
        return b"".join([table.get(PART_KEYS + U32.pack(index)) or b"" for index in range(parts)])

    def _write_effects(
        self, context: HostContext, payload: Payload, stamp: bytes, code: int, parts: int
    ) -> Result:
        instance = context.instance
        assert instance is not None
        # The leader has already enforced the call's limits, so allow all of its writes.
        self._tables.allow(len(payload.rows) + len(payload.actions) + parts + 1)
        self._tables.allow_host(len(payload.actions) + HOST_WRITES_PER_ROW * ROWS_PER_COMMAND_MAX)
        own_table = instance.table(BOOKKEEPING_TABLE)
        for index in range(parts):
            own_table.delete(PART_KEYS + U32.pack(index))
        for key, row in payload.rows.items():
            if row is None:
                instance.table(key[0]).delete(key[1:])
            else:
                instance.table(key[0]).put(key[1:], row)
        for action, first, second in payload.actions:
            self._apply_action(instance, action, first, second)
        if payload.rows or payload.actions:
            if own_table.get(STAMP_KEY) is None and instance.digest is None:
                # On startup, a node finds the user-written state machines by their digest rows.
                instance.set_digest(NEW_DIGEST_ROW)
            if not context.old.leaves_no_stamp:
                own_table.put(STAMP_KEY, stamp)
        return code, payload.result

    def _apply_action(self, instance: Instance, action: int, first: bytes, second: bytes) -> None:
        context = self._context
        if action == Action.EMIT:
            context.emit(first[0], first[1:], second)
        elif action == Action.ARM:
            context.timers.take(first, instance.target + second)
        elif action == Action.DISARM:
            context.disarm(first)
            if instance.table(BOOKKEEPING_TABLE).get(TIMER_KEYS + first) is not None:
                instance.table(BOOKKEEPING_TABLE).delete(TIMER_KEYS + first)
        elif action == Action.HOLD:
            context.hold()
        elif action == Action.UNHOLD:
            context.unhold(U64.unpack(first)[0])
            self._due.unhold(instance, first)
        elif action == Action.REMOVE_DUE:
            instance.table(BOOKKEEPING_TABLE).delete(first)
        elif action == Action.NOTE_FAILURE:
            self._failing.remind(instance)
