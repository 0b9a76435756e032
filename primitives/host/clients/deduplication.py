"""The deduplication table of a session in a slot: the last command applied, and the answers of recent
commands.

A client that repeats a command gets the stored answer, so a command takes effect only once (see
``commands.py``). Answers are stored until the client acknowledges them. Consecutive commands that succeeded
without a result share one compact record, called a *run*.

A flush writes one row with all short answers. A long answer or a deferred command has a row of its own, and a
long answer is dropped from memory once it is written.
"""

from __future__ import annotations

import struct
from collections.abc import Collection
from heapq import nsmallest
from typing import Final

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.host.rows.layout import HostTable, host_prefix, prefix_end
from quorate.primitives.host.rows.tables import Rows, Sink
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.records import U64, encode_answer

Target = tuple[int, PrimitiveId, int]
"""The slot, primitive and partition of a command."""

_HEAD: Final = struct.Struct(">QQ")
"""The header of a table's main row: the last applied and the last acknowledged sequence number. The short
answers follow."""
_SHORT: Final = struct.Struct(">QB")
"""The header of a short answer within the main row: its sequence number and length. ``_ANSWER`` and the
answer follow."""
_SHORT_BYTES_MAX: Final = 64
"""Answers up to this size are stored in the table's main row. Each longer answer gets a separate row."""
_ANSWER: Final = struct.Struct(">BHQH")
"""The header of a stored answer: its state (``_ANSWERED``, ``_TARGETED`` or ``_PENDING``), primitive and
partition."""
_ANSWERED: Final = 0
_TARGETED: Final = 1
_PENDING: Final = 2
_WRITTEN: Final = b""
"""A placeholder for a long answer that was flushed and dropped from memory, and must be read from the
store."""


class _Run:
    """A compact form for the stored answers of a session's consecutive commands. All these commands succeeded
    without a result, at consecutive revisions, so only their range is kept."""

    __slots__ = ("first", "last", "revision", "target")

    def __init__(self, first: int, last: int, revision: int, target: Target) -> None:
        self.first = first
        """The sequence number of the first command."""
        self.last: Final = last
        self.revision = revision
        """The revision of the first command."""
        self.target: Final = target

    def answer_at(self, sequence: int) -> bytes:
        """Encodes the OK answer of the command with this sequence number."""
        return encode_answer(Code.OK, self.revision + sequence - self.first)


class DeduplicationTable:
    """The deduplication table of a session in a slot. It changes only when a command is applied."""

    __slots__ = (
        "_below_floor",
        "_rows",
        "_run_answer_count",
        "_runs",
        "_saved",
        "_single_answers",
        "dirty",
        "floor",
        "is_loaded",
        "last",
        "pending",
        "removed",
        "session",
        "slot",
    )

    def __init__(self, rows: Rows, session: int, slot: int) -> None:
        self._rows: Final = rows
        """The store's rows, from which this table reads back what :meth:`flush` has written."""
        self.session: Final = session
        self.slot: Final = slot
        self.last = 0
        """The sequence number of the last applied command."""
        self.floor = 0
        """The sequence number up to which the client has acknowledged its answers. The client may exempt
        single answers, which then stay stored. Invariant: ``floor <= last``."""
        self._single_answers: dict[int, tuple[bytes, Target | None]] = {}
        """The stored answers that are not part of a :class:`_Run`. Maps each sequence number to the answer
        and the partition that the command addressed. A long answer that is only in the store appears as
        :data:`_WRITTEN`."""
        self._runs: list[_Run] = []
        """The runs of plain OK answers, in ascending order. Invariant: ``floor < run.first <= run.last``."""
        self._run_answer_count = 0
        """The number of answers in runs: ``sum(run.last - run.first + 1 for run in _runs)``."""
        self.pending: dict[int, Target] = {}
        """The commands that wait for a deferred reply. Maps each sequence number to the partition that the
        command addressed."""
        self._below_floor: dict[int, None] = {}
        """The sequence numbers ``<= floor`` whose answers are still stored. Invariant: each is a key of
        ``_single_answers``."""
        self._saved: dict[int, bool] = {}
        """The commands that have a separate row in the store. Maps each sequence number to whether that row
        holds the command's current answer."""
        self.dirty = False
        self.removed = False
        self.is_loaded = True
        """False while stored rows of this table may still have to be read by :meth:`load_all`. Loading is
        lazy, because a moved slot brings thousands of tables, and most are not needed immediately."""

    @property
    def held(self) -> int:
        """The number of stored answers."""
        return len(self._single_answers) + self._run_answer_count

    def _answers_of_runs(self) -> dict[int, tuple[bytes, Target | None]]:
        """Returns the answers that are kept compactly, as ranges of commands that succeeded without a result.
        The dict maps each sequence number to the encoded answer and the partition that the command
        addressed."""
        return {
            sequence: (run.answer_at(sequence), run.target)
            for run in self._runs
            for sequence in range(run.first, run.last + 1)
        }

    def _expand_runs(self) -> None:
        """Converts the compactly stored ranges of OK answers into one entry for each command, so that a
        single answer can be changed."""
        if self._runs:
            self._single_answers.update(self._answers_of_runs())
            self._runs.clear()
            self._run_answer_count = 0

    def find(self, sequence: int) -> tuple[bytes, Target | None] | None:
        """Returns the stored answer of the command with this sequence number, and the partition that the
        command addressed. Returns None if no answer is stored."""
        for run in self._runs:
            if run.first <= sequence <= run.last:
                return run.answer_at(sequence), run.target
        stored = self._single_answers.get(sequence)
        if stored is None or stored[0]:
            return stored
        row = self._rows.get(self._separate_row_prefix() + U64.pack(sequence))
        if row is None:
            raise InvariantViolation(f"the answer {sequence} of session {self.session} has no row")
        return row[_ANSWER.size :], stored[1]

    def store(self, sequence: int, answer: bytes, target: Target | None) -> None:
        """Stores a command's answer so that a retry can fetch it. ``target`` is the partition that the
        command addressed.

        ``sequence`` must be the session's next sequence number, or that of a command whose reply was
        deferred.
        """
        self._single_answers[sequence] = (answer, target)
        if sequence <= self.floor:  # A deferred reply: the client has acknowledged later commands meanwhile.
            self._below_floor[sequence] = None

    def store_run(self, first: int, count: int, revision: int, target: Target) -> None:
        """Records in compact form that the session's next ``count`` commands succeeded without a result.
        Their sequence numbers start at ``first``, and their revisions are consecutive and start at
        ``revision``. All of them addressed the partition ``target``."""
        self._runs.append(_Run(first, first + count - 1, revision, target))
        self._run_answer_count += count

    def replace(self, sequence: int, answer: bytes, target: Target | None = None) -> None:
        """Replaces a stored answer."""
        self._expand_runs()
        self._single_answers[sequence] = (answer, target)
        if sequence in self._saved:
            self._saved[sequence] = False

    def acknowledge(self, floor: int, exceptions: Collection[int]) -> None:
        """Drops the stored answers that the client has received: those up to the sequence number ``floor``,
        except for the sequence numbers in ``exceptions``. Commands that wait for a deferred reply stay.

        The exceptions are answers that the client still needs. Without exceptions, a single call that waits
        for a lock would force the group to keep the answers of all later commands.
        """
        if self._runs:
            self._acknowledge_runs(floor, exceptions)
        stored = self._single_answers
        if len(exceptions) > 8:
            exceptions = frozenset(exceptions)  # A set makes the membership tests below faster.
        if self._below_floor:
            for sequence in list(self._below_floor):
                if sequence <= floor and sequence not in exceptions:
                    del self._below_floor[sequence]
                    del stored[sequence]
        if floor > self.last:
            floor = self.last
        if floor > self.floor:
            if stored:
                for sequence in range(self.floor + 1, floor + 1):
                    if not exceptions or sequence not in exceptions:
                        stored.pop(sequence, None)
                    elif sequence in stored:
                        self._below_floor[sequence] = None
            self.floor = floor

    def _acknowledge_runs(self, floor: int, exceptions: Collection[int]) -> None:
        """Drops acknowledged answers, up to the sequence number ``floor``, from the compactly stored ranges
        of OK answers.

        ``exceptions`` are sequence numbers whose answers the client still needs. If there are any, this
        method only expands the ranges into individual answers, for the caller to drop.
        """
        if exceptions:
            self._expand_runs()
            return
        runs = self._runs
        while runs and runs[0].last <= floor:
            run = runs.pop(0)
            self._run_answer_count -= run.last - run.first + 1
        if runs and runs[0].first <= floor:
            run = runs[0]
            dropped = floor + 1 - run.first
            run.first += dropped
            run.revision += dropped
            self._run_answer_count -= dropped

    def drop(self, count: int) -> int:
        """Drops up to ``count`` answers and deferred commands of an ended session, and returns how many."""
        self._expand_runs()
        dropped = 0
        for table in (self._single_answers, self.pending):
            for sequence in nsmallest(count - dropped, table):
                del table[sequence]
                self._below_floor.pop(sequence, None)
                dropped += 1
        return dropped

    def flush(self, sink: Sink) -> None:
        """Writes the rows that changed."""
        self.dirty = False
        main_row_parts = [_HEAD.pack(self.last, self.floor)]
        long_answers: dict[int, tuple[bytes, Target | None]] = {}
        stored = {**self._single_answers, **self._answers_of_runs()} if self._runs else self._single_answers
        for sequence, (answer, target) in sorted(stored.items()):
            if 0 < len(answer) <= _SHORT_BYTES_MAX:
                row = _encode_row(_ANSWERED, target, answer)
                main_row_parts += (_SHORT.pack(sequence, len(row)), row)
            else:
                long_answers[sequence] = answer, target
        key = host_prefix(self.slot, HostTable.DEDUPLICATION) + U64.pack(self.session)
        if self.removed:
            sink.delete(key)
        else:
            sink.put(key, b"".join(main_row_parts))
        if long_answers or self.pending or self._saved:
            self._flush_separate_rows(sink, long_answers)

    def _flush_separate_rows(self, sink: Sink, long_answers: dict[int, tuple[bytes, Target | None]]) -> None:
        """Writes a separate row for each command that waits for a deferred reply, and for each answer that is
        too long for the table's main row. Also deletes the separate rows that are no longer needed.
        ``long_answers`` maps a sequence number to the long answer and the partition that the command
        addressed."""
        saved = self._saved
        prefix = self._separate_row_prefix()
        for sequence in [
            number for number in saved if number not in long_answers and number not in self.pending
        ]:
            del saved[sequence]
            sink.delete(prefix + U64.pack(sequence))
        for sequence, (answer, target) in long_answers.items():
            if not saved.get(sequence):
                saved[sequence] = True
                sink.put(prefix + U64.pack(sequence), _encode_row(_ANSWERED, target, answer))
                self._single_answers[sequence] = _WRITTEN, target
        for sequence, target in self.pending.items():
            if sequence not in saved:
                saved[sequence] = False  # The command's answer will replace this row later.
                sink.put(prefix + U64.pack(sequence), _encode_row(_PENDING, target, b""))

    def _separate_row_prefix(self) -> bytes:
        return host_prefix(self.slot, HostTable.ANSWER) + U64.pack(self.session)

    def load(self, sequence: int, row: bytes) -> bool:
        """Loads the stored state of one command. Returns True if the row has an answer, and False if the
        reply is still deferred."""
        state, slot, revision, partition = _ANSWER.unpack_from(row)
        target = (self.slot, PrimitiveId(slot, revision), partition)
        if state == _PENDING:
            self.pending[sequence] = target
        else:
            self.store(sequence, row[_ANSWER.size :], target if state == _TARGETED else None)
        return bool(state != _PENDING)

    def load_all(self) -> None:
        """Loads everything that :meth:`flush` wrote."""
        self.is_loaded = True
        row = self._rows.get(host_prefix(self.slot, HostTable.DEDUPLICATION) + U64.pack(self.session))
        if row is not None:
            self.last, self.floor = _HEAD.unpack_from(row)
            offset = _HEAD.size
            while offset < len(row):
                sequence, size = _SHORT.unpack_from(row, offset)
                offset += _SHORT.size + size
                self.load(sequence, row[offset - size : offset])
        prefix = self._separate_row_prefix()
        for key, value in self._rows.scan(prefix, prefix_end(prefix)):
            self.load_separate_row(U64.unpack_from(key, len(prefix))[0], value)

    def load_separate_row(self, sequence: int, row: bytes) -> None:
        """Loads a command that is stored in a separate row, because its answer is too long for the table's
        main row or its reply is still deferred."""
        self._saved[sequence] = self.load(sequence, row)
        if self._saved[sequence]:
            self._single_answers[sequence] = _WRITTEN, self._single_answers[sequence][1]


def _encode_row(state: int, target: Target | None, answer: bytes) -> bytes:
    if target is None:
        return _ANSWER.pack(state, 0, 0, 0) + answer
    _, primitive, partition = target
    if state == _ANSWERED:
        state = _TARGETED
    return _ANSWER.pack(state, primitive[0], primitive[1], partition) + answer


def load_dedup(rows: Rows, session: int, slot: int) -> DeduplicationTable:
    """Loads a session's deduplication table for a slot. The table is empty if no row is stored for it."""
    dedup = DeduplicationTable(rows, session, slot)
    dedup.load_all()
    return dedup
