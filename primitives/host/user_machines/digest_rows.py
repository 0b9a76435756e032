"""Maintains the *digest row* of a user's state machine, which says whether the state machine is stopped.

Each state machine that a command has changed has this row, so a node also uses the rows to list its state
machines. Effects never change a digest, and a call never stops a state machine. But stored data may have rows
in these states:

- *Stopped:* a COMPARE record has found that replicas differed. The state machine refuses commands until it is
  deleted, and a timer reminds the replicas to report it.
- *Halted:* a replica gave up a call, and no COMPARE record has stopped the state machine yet. It refuses
  commands too. A timer repeats until the leader has logged such a record.
- *Armed:* the digest has changed. A timer saves it as a *checkpoint*, and repeats until the leader has logged
  that checkpoint in a COMPARE record.

These rows, timers and records are replicated, so all replicas must treat them alike.
"""

from __future__ import annotations

import struct
from typing import Any, Final

from xxhash import xxh3_64_digest

from quorate.primitives.errors import Code
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.partitions.instances import Instance
from quorate.primitives.host.rows.layout import HOST_TARGET, TARGET, HostTimer
from quorate.primitives.host.rows.tables import BufferedTable
from quorate.primitives.host.user_machines.reports import MachineReports, StoppedMachine
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.ids import PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import Compare, encode_answer
from quorate.primitives.wire.together import quote_for_shell

CHECK_MS: Final = 3000
"""The delay before a checkpoint, in log time. If no leader logs the checkpoint, it is repeated after the same
delay."""
REMIND_STOPPED_MS: Final = 30_000
"""The interval at which a timer reminds replicas of a stopped state machine. The reminder lets a node report
the stop again after a restart."""
DUE_RECORDS_MAX: Final = 1024
HALTED_TEXT: Final = (
    "the machine is being stopped, because a call took too much CPU time or a node has --stop-machine; "
    "`quorate status` has the details. This call may have taken effect on other replicas"
)
"""The error text for calls to a state machine that is halted, but not stopped yet."""

_STATE: Final = struct.Struct(">B8sQ8s")
"""The layout of a state machine's digest row: flags, the current digest, the log time of the last checkpoint,
and that checkpoint's digest. If the state machine is stopped, the names and digests of the differing nodes
follow."""
_DIGEST_START: Final = 1
_DIGEST_END: Final = 9
"""The offsets of the digest in the row. They are two numbers, because compiled code cannot index bytes with a
stored ``slice`` object."""
_IS_ARMED: Final = 1
"""Flag: the timer of the next checkpoint is armed."""
_IS_LOGGED: Final = 2
"""Flag: a leader has written the last checkpoint's digest to the group's log."""
_IS_STOPPED: Final = 4
_ZERO_DIGEST: Final = bytes(8)
_HALTED: Final = b"\xff" * 8
"""The digest of a halted state machine."""
_REASON_MARKER: Final = b"reason"
"""A marker that takes the place of the digest in a (node name, digest) pair. It means that the first item is
not a node name, but the reason why a replica halted the state machine."""
_EARLIER_HALT_TEXT: Final = "a call was interrupted or skipped before a restart or a recovery"
_DIVERGED_TEXT: Final = "its replicas came to different results: "
NEW_DIGEST_ROW: Final = _STATE.pack(0, _ZERO_DIGEST, 0, _ZERO_DIGEST)
_CHECKPOINT_TIMER: Final = bytes((HostTimer.COMPARE, 0))
_REMINDER_TIMER: Final = bytes((HostTimer.COMPARE, 1))


class DigestRows:
    """Reads and updates the digest rows of a group's user-written state machines."""

    __slots__ = ("_context", "_instances", "_owned_slots", "_reports", "_tables", "due_records")

    def __init__(self, context: HostContext, reports: MachineReports) -> None:
        self._context: Final = context
        self._tables: Final = context.tables
        self._instances: Final = context.instances
        self._owned_slots: Final = context.slots.epochs
        self._reports: Final = reports
        self.due_records: Final[list[Compare]] = []
        """The COMPARE records that this replica logs if it is the leader. In each, the node name of the last
        digest is still empty. Not replicated."""

    def explain_stop(self, instance: Instance) -> bytes:
        """Returns the error text that tells a caller why a user's state machine refuses commands, for example
        because its replicas have diverged."""
        row = instance.digest or NEW_DIGEST_ROW
        if not row[0] & _IS_STOPPED:
            return HALTED_TEXT.encode()
        stopped = self._record_stopped(instance, row)
        seconds = max(0, self._context.log_time_ms - stopped.at_ms) // 1000
        digests = unpack(row[_STATE.size :])
        reason = _find_stop_reason(digests)
        if not reason:
            reason = _DIVERGED_TEXT + _describe_differences(digests)
            reason += f". Something in its class {stopped.kind} depends on the node"
        name_arguments = quote_for_shell(*self._reports.find_name(instance))
        return (
            f"the machine {stopped.name} was stopped {seconds} s ago, because {reason}. Queries "
            f"still answer: save what you need, correct the class, restart the nodes with it, delete the "
            f"machine (quorate primitive delete {name_arguments}) and create it anew"
        ).encode()

    def update(self, instance: Instance, outcome: bytes) -> None:
        """Adds to the digest the rows that the host has just changed without effects, as when it opens a
        partition, and the ``outcome`` of that change."""
        row = instance.digest or NEW_DIGEST_ROW
        parts = [row[_DIGEST_START:_DIGEST_END], outcome]
        for table, key, _ in self._tables.undo:
            if isinstance(table, BufferedTable):
                parts.append(table.prefix)
                if not table.is_host:  # Keys of bookkeeping rows depend on what else the group does.
                    parts.append(key)
                parts.append(table.overlay.get(key) or b"")
        digest = xxh3_64_digest(b"".join(parts))
        if not row[0] & _IS_ARMED:
            self._arm(self._context.log_time_ms + CHECK_MS, _CHECKPOINT_TIMER + instance.target)
        self._tables.allow_host()
        instance.set_digest(bytes((row[0] | _IS_ARMED,)) + digest + row[_DIGEST_END:])

    def _arm(self, deadline_ms: int, payload: bytes) -> None:
        self._tables.allow_host()
        self._context.timers.arm_unnumbered(deadline_ms, HOST_TARGET, payload)

    def on_timer(self, payload: bytes) -> None:
        """Handles the timer of a checkpoint, or the reminder of a stopped state machine."""
        slot, primitive_slot, revision, partition = TARGET.unpack_from(payload, len(_CHECKPOINT_TIMER))
        key = (slot, PrimitiveId(SlotId(primitive_slot), Revision(revision)), partition)
        instance = self._instances.find(key)
        row = None if instance is None else instance.digest
        if instance is None or row is None:
            self._reports.stopped.pop(key, None)
            return
        if row[0] & _IS_STOPPED:
            self._record_stopped(instance, row)
            if payload.startswith(_REMINDER_TIMER):
                self._arm(self._context.log_time_ms + REMIND_STOPPED_MS, payload)
            return
        flags, digest, at_ms, checkpoint_digest = _STATE.unpack(row)
        if digest != _HALTED and flags & _IS_LOGGED and digest == checkpoint_digest:
            instance.set_digest(_STATE.pack(_IS_LOGGED, digest, at_ms, checkpoint_digest))
            return
        at_ms = self._context.log_time_ms
        self._arm(at_ms + CHECK_MS, payload)
        digests = [("", digest)]
        if digest == _HALTED:
            digests.insert(0, (_EARLIER_HALT_TEXT, _REASON_MARKER))
        else:
            instance.set_digest(_STATE.pack(_IS_ARMED, digest, at_ms, digest))
        if len(self.due_records) < DUE_RECORDS_MAX:
            self.due_records.append(Compare(SlotId(slot), key[1], partition, at_ms, digests))

    def compare(self, record: Compare) -> bytes:
        """Applies a COMPARE record, and returns the encoded answer. If the record's digests differ from each
        other, it stops the state machine. Otherwise it marks the checkpoint as logged."""
        slot, primitive, partition, at_ms, digests = record
        revision = self._context.revision
        if slot not in self._owned_slots:
            return encode_answer(Code.WRONG_SLOT, revision)
        key = (slot, primitive, partition)
        instance = self._instances.find(key)
        row = None if instance is None else instance.digest
        if instance is None or row is None:
            return encode_answer(Code.UNKNOWN_PRIMITIVE, revision)
        self._tables.begin()
        if instance.moved is not self._context.moved:
            self._context.enter(instance.moved)
        if len({digest for _, digest in digests}) > 1:
            self._stop(instance, row, record)
        elif digests and not row[0] & _IS_STOPPED:
            flags, digest, checkpoint_ms, checkpoint_digest = _STATE.unpack(row)
            if at_ms == checkpoint_ms:
                instance.set_digest(_STATE.pack(flags | _IS_LOGGED, digest, checkpoint_ms, checkpoint_digest))
        return encode_answer(Code.OK, revision)

    def _stop(self, instance: Instance, row: bytes, record: Compare) -> None:
        """Stops a state machine, and stores the digests of ``record`` in its row."""
        at_ms, digest_by_node = record.at_ms, dict(record.digests)
        if row[0] & _IS_STOPPED:
            at_ms = _STATE.unpack_from(row)[2]
            digest_by_node = {**digest_by_node, **dict(unpack(row[_STATE.size :]))}
        else:
            self._arm(self._context.log_time_ms + REMIND_STOPPED_MS, _REMINDER_TIMER + instance.target)
        digests = [[name, digest] for name, digest in sorted(digest_by_node.items())]
        stopped_row = _STATE.pack(_IS_STOPPED, _ZERO_DIGEST, at_ms, _ZERO_DIGEST) + pack(digests)
        instance.set_digest(stopped_row)
        if stopped_row != row:
            previous_report = self._reports.stopped.pop(instance.key, None)
            if self._record_stopped(instance, stopped_row) == previous_report:
                self._reports.newly_stopped.pop()

    def _record_stopped(self, instance: Instance, row: bytes) -> StoppedMachine:
        """Returns the description of a user's state machine that was stopped, for example because its
        replicas diverged. The first call decodes the reason from the stored ``row``, and queues the
        description for the node's log messages and status."""
        stopped = self._reports.stopped.get(instance.key)
        if stopped is None:
            digests = unpack(row[_STATE.size :])
            stopped = StoppedMachine(
                self._reports.name(instance),
                instance.config.decode(errors="replace"),
                _find_stop_reason(digests) or _describe_differences(digests),
                _STATE.unpack_from(row)[2],
                _find_stop_reason(digests) or _DIVERGED_TEXT + _describe_differences(digests),
            )
            self._reports.stopped[instance.key] = stopped
            self._reports.newly_stopped.append(stopped)
        return stopped


def is_deleted_or_stopped(instance: Instance | None) -> bool:
    """Whether a log entry has deleted or stopped the primitive, so that its timers and holds are dropped."""
    return instance is None or (instance.digest or NEW_DIGEST_ROW)[0] & _IS_STOPPED != 0


def refuses_calls(instance: Instance) -> bool:
    """Whether a user's state machine is stopped or halted."""
    row = instance.digest or NEW_DIGEST_ROW
    return row[0] & _IS_STOPPED != 0 or row[_DIGEST_START:_DIGEST_END] == _HALTED


def _find_stop_reason(digests: list[list[Any]]) -> str:
    """Returns the most specific reason that a replica gave for stopping a user's state machine, or an empty
    string.

    Each item of ``digests`` is either ``[node name, that node's hash of the state machine]`` or
    ``[text of a reason, _REASON_MARKER]``. Only the second form counts here.
    """
    reasons = [
        (name != _EARLIER_HALT_TEXT, str(name)) for name, digest in digests if digest == _REASON_MARKER
    ]
    return max(reasons)[1] if reasons else ""


def _describe_differences(digests: list[list[Any]]) -> str:
    """Returns a message that says which nodes' replicas of a state machine differ, given each node's name and
    hash."""
    nodes: dict[bytes, list[str]] = {}
    for name, digest in digests:
        nodes.setdefault(digest, []).append(name)
    minority, *others = sorted(nodes.values(), key=len)
    if len(others) == 1 and len(others[0]) > 1:
        return (
            f"{_format_list(minority)} {'differ' if len(minority) > 1 else 'differs'} "
            f"from {_format_list(others[0])}"
        )
    return f"{_format_list([name for name, _ in digests])} differ"


def _format_list(names: list[str]) -> str:
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))
