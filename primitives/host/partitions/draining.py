"""Postpones the deletion of a partition until its holders have released their grants.

A holder relies on the time that its lease has promised. So if something is held in a partition, a deletion
only marks the partition as *draining*. The partition's state machine grants nothing more, and accepts
releases as before. The log entry that ends the last hold deletes the partition.

A client that holds something for a while sends ATTEND, whose reply is deferred until the deletion begins. The
client sends LET_GO when its program has released the grants, or when the time that the lease promised is
over. A client that registers without the flag ``LETS_GO`` sends neither. It keeps its grants until it
releases them, or deletes the primitive itself.

If the primitive has contents, as a map does, the caller of a deletion waits until the deletion is done. The
partitions of a map do not know who that caller is. So a client without the flag that holds a grant and
deletes the map would wait for itself forever. To prevent that, such a deletion waits for that client at most
``TIMEOUTS_WAITED`` times its session timeout. It waits for any other holder until that holder releases its
grants.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.clients.deduplication import Target
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.execution import Execution
from quorate.primitives.host.partitions.deleting import Deleting
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.rows.layout import (
    ATTENDED,
    HOST_TARGET,
    TARGET_TIMER,
    HostTimer,
    Mark,
    decode_target,
)
from quorate.primitives.host.two_phase.reservations import Reservations
from quorate.primitives.replicated.machine import OK, Result
from quorate.primitives.wire.records import LETS_GO, U64, SessionOp, encode_answer

TIMEOUTS_WAITED: Final = 2
CHECK_MS: Final = 1000
"""How often a deletion checks whether it has waited long enough for a holder."""

_STEP_NOTIFY: Final = 0
_STEP_EVICT: Final = 1


class PartitionDrainer:
    """Postpones the deletion of a partition until all sessions have released their grants in it, such as
    locks."""

    __slots__ = ("_deleting", "_execution", "_instances", "_reservations", "_sessions", "_tables")

    def __init__(self, execution: Execution, deleting: Deleting, reservations: Reservations) -> None:
        context = execution.context
        self._reservations: Final = reservations
        self._execution: Final = execution
        self._sessions: Final = context.sessions
        self._instances: Final = context.instances
        self._tables: Final = context.tables
        self._deleting: Final = deleting

    def apply_holder_op(self, op: int, key: Target, session: int, sequence: int) -> tuple[int, bytes]:
        """Executes a command of a client that holds grants in the partition ``key``. Returns the code and the
        encoded answer.

        ``op`` is one of two operations. ATTEND asks to be notified: its reply is deferred until the
        partition's deletion begins. LET_GO releases the session's grants, so that a pending deletion can
        finish.
        """
        context = self._execution.context
        instance = self._instances.find(key)
        is_draining = instance is not None and self._drain_start_ms(instance) >= 0
        if op == SessionOp.ATTEND:
            code = Code.UNKNOWN_PRIMITIVE if instance is None or is_draining else Code.PENDING
            return code, encode_answer(code, context.revision)
        if instance is None or not is_draining:
            return Code.OK, encode_answer(Code.OK, context.revision)
        return self._execution.execute(instance, session, sequence, _release_grants, instance, session)

    def finish(self) -> None:
        """Finishes the pending deletions of partitions whose last grant was released by the record being
        applied."""
        context = self._execution.context
        changed, context.draining = context.draining, []
        for key in changed:
            # This partition is checked again when its reservation ends.
            if self._reservations.is_reserved(key):
                continue
            instance = self._instances.find(key)
            if (
                instance is not None
                and self._drain_start_ms(instance) >= 0
                and self._find_holder(instance) is None
            ):
                self._deleting.on_drained(instance)

    def on_timer(self, payload: bytes) -> None:
        """Handles the timer of a partition whose deletion waits for sessions to release their grants.

        The timer first notifies these sessions of the deletion, one batch each time it fires. A second phase
        follows if the primitive stores data besides grants, as a map does. In that phase, the timer checks
        regularly for clients without the flag ``LETS_GO``, which cannot be notified. Their grants are
        released by force after a timeout.
        """
        _, step, target = TARGET_TIMER.unpack_from(payload)
        key = decode_target(target)
        instance = self._instances.find(key)
        if instance is None:
            return
        if step == _STEP_NOTIFY:
            cursor = self._deleting.dismiss_waiters(
                (key[0], key[1], key[2] | ATTENDED), payload[TARGET_TIMER.size :]
            )
            if cursor is not None:
                self._arm(0, TARGET_TIMER.pack(HostTimer.DRAIN, _STEP_NOTIFY, target) + cursor)
                return
        if not instance.machine.HOLDS_ONLY:
            after_ms = 0 if self._evict(instance) else CHECK_MS
            self._arm(after_ms, TARGET_TIMER.pack(HostTimer.DRAIN, _STEP_EVICT, target))

    def _evict(self, instance: Instance) -> bool:
        """Finds the first session that blocks a partition's deletion, and forcibly releases a batch of its
        grants. Returns whether any release was made.

        Two conditions must hold. The client's version of Quorate must be too old to give up grants on
        request. And the deletion must have waited for ``TIMEOUTS_WAITED`` times the session's timeout.
        """
        number = self._find_holder(instance)
        session = None if number is None else self._sessions.find_in_slot(instance.key[0], number)
        if session is None or session.count & LETS_GO:
            return False
        waited_ms = self._execution.context.log_time_ms - self._drain_start_ms(instance)
        if waited_ms < TIMEOUTS_WAITED * session.info.timeout_ms:
            return False
        return isinstance(self._execution.run(instance, 0, 0, _release_grants, instance, number), tuple)

    def _arm(self, after_ms: int, payload: bytes) -> None:
        context = self._execution.context
        self._tables.begin()
        context.timers.arm(context.log_time_ms + after_ms, HOST_TARGET, payload)

    def _find_holder(self, instance: Instance) -> int | None:
        context = self._execution.context
        context.begin(instance, 0, 0)
        self._tables.begin_query()
        return instance.machine.find_blocking_holder(context)

    def _drain_start_ms(self, instance: Instance) -> int:
        """Returns the log time at which the partition's deletion began to wait for grants to be released.
        Returns -1 if no deletion waits."""
        mark = self._execution.context.mark_of(instance)
        return -1 if mark is None or mark[0] != Mark.DRAINING else int(U64.unpack_from(mark, 1)[0])


def _release_grants(context: HostContext, instance: Instance, session: int) -> Result:
    """Releases a batch of a live session's grants in the partition ``instance``, as if the session had ended.
    Returns OK if all are released, or the code CONDITION if the call must be repeated."""
    return OK if instance.machine.session_ended(context, session) else (Code.CONDITION, b"")
