"""Runs the transactions of etcd key spaces, by etcd's rules.

All checks are evaluated first, including those of nested transactions. Then the steps run one after the
other, and each sees what the earlier ones did. All their changes share one revision.

From feature level 9 on there are *large* transactions, too. They have more steps, remove more ranges, and may
come with verdicts on ranges that are too long to scan: see ``machine_verdicts.py``.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.replicated.versions import (
    REMOVALS_MAX,
    Busy,
    Passing,
    between,
    claim,
    cleaning,
    delete,
    delete_at_once,
    find,
    put,
    value_of,
)
from quorate.primitives.types.etcd import machine_leases as etcd_leases
from quorate.primitives.types.etcd import machine_revisions as etcd_revisions
from quorate.primitives.types.etcd.machine_entries import (
    encoded,
    end_of,
    holds,
    is_bound,
    is_empty,
    numbers_of,
    read_range,
)
from quorate.primitives.types.etcd.machine_verdicts import Verdicts, emptiness
from quorate.primitives.types.etcd.wire import (
    CLEANING,
    END,
    HEAD,
    KEY_BYTES_MAX,
    LARGE_WIDTH_MAX,
    MANY,
    PUT_PART,
    REMOVED_PART,
    WIDTH_MAX,
    EtcdCheck,
    EtcdDelete,
    EtcdFlag,
    EtcdPut,
    EtcdRange,
    EtcdTransaction,
    Refusal,
    Refused,
    encode_outcome,
)
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import REQUEST_BYTES_MAX, ROWS_A_COMMAND_MAX
from quorate.primitives.wire.records import U64

PUT_ROWS: Final = 6
"""The maximum number of rows that a put touches."""
DELETE_ROWS: Final = 4
ROWS_MAX: Final = ROWS_A_COMMAND_MAX - 30
"""The number of rows that all steps together may touch. The rest of the command's limit is for the revision,
and for ranges that are removed at once."""
_PASSED_MAX: Final = 3000
"""The number of entries that a command may scan."""
_READ_MAX: Final = 20_000
"""The number of entries that a read-only transaction may scan, unless it is a large one."""
_CHECKED_MAX: Final = 1000
"""The number of entries that a transaction's checks may scan. Beyond it, they use the verdicts that the
client has computed."""
LARGE_REMOVALS_MAX: Final = 256
"""The number of range deletions that may wait for their cleanup after a large transaction."""
_LARGE_SINGLES_MAX: Final = 1000
"""A large transaction deletes this many entries of its ranges one by one, plus one for each range."""
_ANSWER_BYTES_MAX: Final = 2 * REQUEST_BYTES_MAX
_NONE_DELETED: Final = U64.pack(0)
_PUT_FLAGS: Final = EtcdFlag.PREVIOUS | EtcdFlag.KEEP_VALUE | EtcdFlag.KEEP_LEASE
_RANGE_FLAGS: Final = EtcdFlag.KEYS_ONLY | EtcdFlag.COUNT_ONLY | EtcdFlag.REVERSE | EtcdFlag.UNCOUNTED


# --- What etcd refuses whatever the state is --------------------------------------------------------------


def check(transaction: EtcdTransaction, width_max: int = WIDTH_MAX) -> None:
    """Raises :class:`Refused` for a transaction that etcd refuses whatever the state is."""
    _check_steps(transaction, width_max)
    for steps in (transaction.then, transaction.otherwise):
        if len(steps) > 1 or (steps and type(steps[0]) is EtcdTransaction):
            _check_overlaps(steps)


def _check_steps(transaction: EtcdTransaction, width_max: int) -> None:
    checks, then, otherwise = transaction
    width = max(len(checks), len(then), len(otherwise))
    if width > width_max:
        raise Refused(Refusal.TOO_MANY_STEPS)
    for one in checks:
        _check_key(one.key, one.range_end)
    for steps in (then, otherwise):
        for step in steps:
            if type(step) is EtcdPut:
                _check_key(step.key, b"")
                if len(step.key) > KEY_BYTES_MAX:
                    raise Refused(Refusal.TOO_LARGE)
                flags = step.flags
                if flags & EtcdFlag.KEEP_VALUE and step.value:
                    raise Refused(Refusal.VALUE_PROVIDED)
                if flags & EtcdFlag.KEEP_LEASE and step.lease:
                    raise Refused(Refusal.LEASE_PROVIDED)
                if flags & ~_PUT_FLAGS:
                    raise ValueError("unknown flags of a put")
            elif type(step) is EtcdTransaction:
                _check_steps(step, width_max - width)
            elif type(step) is EtcdRange:
                check_range(step)
            else:
                _check_key(step.key, step.range_end)
                if step.flags & ~EtcdFlag.PREVIOUS:
                    raise ValueError("unknown flags of a delete")


def check_range(asked: EtcdRange) -> None:
    """Raises :class:`Refused` for a range with an empty key or a bound that is too long, and ValueError for
    unknown flags."""
    _check_key(asked.key, asked.range_end)
    if asked.flags & ~_RANGE_FLAGS:
        raise ValueError("unknown flags of a range")


def _check_key(key: bytes, range_end: bytes) -> None:
    if not key:
        raise Refused(Refusal.EMPTY_KEY)
    if not is_bound(key) or not is_bound(range_end):
        raise Refused(Refusal.TOO_LARGE)


class _Changed:
    """The keys and ranges that a transaction's steps put or remove, for detecting duplicates."""

    __slots__ = ("put", "ranges", "removed")

    def __init__(self) -> None:
        self.put: Final[dict[bytes, None]] = {}
        self.removed: Final[set[bytes]] = set()
        self.ranges: Final[list[tuple[bytes, bytes]]] = []

    def check_put(self, key: bytes) -> None:
        """Raises :class:`Refused` if another step puts or removes the key."""
        if key in self.put or key in self.removed:
            raise Refused(Refusal.DUPLICATE_KEY)
        for start, end in self.ranges:
            if start <= key < end:
                raise Refused(Refusal.DUPLICATE_KEY)


def _check_overlaps(steps: tuple[Any, ...]) -> _Changed:
    """Refuses steps that put a key twice, or that both put and remove it.

    Like etcd, it misses two cases: a put into a deleted range that has no upper bound, and a nested
    transaction that removes a key which an earlier nested one puts."""
    changed = _Changed()
    for step in steps:
        if type(step) is EtcdDelete:
            if step.range_end:
                changed.ranges.append((step.key, step.range_end))
            else:
                changed.removed.add(step.key)
    for step in steps:
        if type(step) is not EtcdTransaction:
            continue
        branches = [_check_overlaps(step.then), _check_overlaps(step.otherwise)]
        for branch in branches:
            for key in branch.put:
                changed.check_put(key)
        for branch in branches:
            changed.put.update(branch.put)
            changed.removed.update(branch.removed)
            changed.ranges.extend(branch.ranges)
    for step in steps:
        if type(step) is EtcdPut:
            changed.check_put(step.key)
            changed.put[step.key] = None
    return changed


# --- Running ----------------------------------------------------------------------------------------------


class _Plan:
    """The steps of a transaction that will run."""

    __slots__ = ("held", "steps", "within")

    def __init__(self, held: bool, steps: tuple[Any, ...], within: list[_Plan]) -> None:
        self.held: Final = held
        self.steps: Final = steps
        self.within: Final = within
        """The plans of the nested transactions."""


def _plan(view: View, transaction: EtcdTransaction, passing: Passing, verdicts: Verdicts | None) -> _Plan:
    held = True
    for one in transaction.checks:
        if not _holds(view, one, passing, verdicts):
            held = False
            break
    steps = transaction.then if held else transaction.otherwise
    within = [_plan(view, step, passing, verdicts) for step in steps if type(step) is EtcdTransaction]
    return _Plan(held, steps, within)


def _holds(view: View, one: EtcdCheck, passing: Passing, verdicts: Verdicts | None) -> bool:
    if verdicts is None or not verdicts.revision:
        return holds(view, one, passing)
    try:
        return holds(view, one, passing)
    except Busy:
        return verdicts.holds(one)


class _Reading:
    """Runs the steps of a transaction that only reads."""

    __slots__ = ("_passing", "_size", "_view", "changed")

    def __init__(self, view: View, passing: Passing) -> None:
        self._view: Final = view
        self._passing: Final = passing
        self._size = 0
        self.changed = False
        """Whether a step has changed something."""

    def run(self, plan: _Plan) -> bytes:
        """Runs the steps and returns the encoded outcome. Raises :class:`Refused` and ``Busy``."""
        results: list[bytes] = []
        at = 0
        for step in plan.steps:
            if type(step) is EtcdTransaction:
                results.append(self.run(plan.within[at]))
                at += 1
                continue
            if type(step) is EtcdRange:
                found = etcd_revisions.to_read(self._view, step.revision, is_changed=self.changed)
                result = read_range(self._view, step, found, self._passing)
            else:
                result = self._change(step)
            self._size += len(result)
            if self._size > _ANSWER_BYTES_MAX:
                raise Refused("the transaction reads too much: read less at a time", Code.TOO_LARGE)
            results.append(result)
        return encode_outcome(plan.held, results)

    def _change(self, step: Any) -> bytes:
        raise ValueError("a query changes nothing")


class _Writing(_Reading):
    """Runs the steps of a transaction that may change something."""

    __slots__ = (
        "_ctx",
        "_free",
        "_gone",
        "_is_sole",
        "_puts",
        "_removals",
        "_removals_max",
        "_revision",
        "_verdicts",
    )

    def __init__(self, ctx: Context, passing: Passing, verdicts: Verdicts | None) -> None:
        super().__init__(ctx, passing)
        self._verdicts: Final = verdicts
        """The client's verdicts on the ranges of a large transaction, or None for an ordinary transaction."""
        self._removals_max = REMOVALS_MAX
        self._ctx: Final = ctx
        self._revision: Final = etcd_revisions.present(ctx) + 1
        self._gone: Final = HEAD.pack(self._revision, 0, 0, 0)
        """The head (revisions, version and lease) that the events of removed entries carry."""
        self._puts = 0
        self._removals = 0
        self._is_sole = False
        """Whether the transaction can change only one key, so that no END event is needed."""
        self._free = 0
        """The number of rows left for deleting the entries of ranges one by one."""

    def prepare(self, plan: _Plan) -> None:
        """Checks that all steps can run, and computes their budget of rows. Raises :class:`Refused` if a step
        cannot run."""
        ranges = self._look_through(plan)
        self._check_revisions(plan)
        self._free = ROWS_MAX - PUT_ROWS * self._puts - DELETE_ROWS * self._removals
        if self._verdicts is not None and self._puts + self._removals <= LARGE_WIDTH_MAX:
            free = DELETE_ROWS * (_LARGE_SINGLES_MAX + ranges)
            self._ctx.allow(ROWS_MAX - self._free + free + ranges)
            self._free = free
            self._passing.left += ranges
            if ranges and cleaning(self._ctx) < REMOVALS_MAX:
                self._removals_max = LARGE_REMOVALS_MAX
        self._is_sole = self._puts + self._removals == 1 and not ranges
        if self._free < 0:
            raise Refused(Refusal.TOO_MANY_STEPS)

    def _look_through(self, plan: _Plan) -> int:
        """Counts the puts and the deletes of single keys, and returns the number of range deletes. Raises
        :class:`Refused` for a put that needs a missing key or lease."""
        ranges = at = 0
        for step in plan.steps:
            if type(step) is EtcdTransaction:
                ranges += self._look_through(plan.within[at])
                at += 1
            elif type(step) is EtcdPut:
                self._puts += 1
                is_kept = step.flags & (EtcdFlag.KEEP_VALUE | EtcdFlag.KEEP_LEASE)
                if is_kept and find(self._ctx, step.key) is None:
                    raise Refused(Refusal.KEY_NOT_FOUND)
                if step.lease and not etcd_leases.exists(self._ctx, step.lease):
                    raise Refused(Refusal.LEASE_NOT_FOUND)
            elif type(step) is EtcdDelete:
                if step.range_end:
                    ranges += 1
                else:
                    self._removals += 1
        return ranges

    def _check_revisions(self, plan: _Plan) -> None:
        for step in plan.steps:
            if type(step) is EtcdRange:
                etcd_revisions.to_read(self._ctx, step.revision)
        for within in plan.within:
            self._check_revisions(within)

    def _change(self, step: Any) -> bytes:
        if type(step) is EtcdPut:
            return self._put(step)
        return self._delete_range(step) if step.range_end else self._delete(step)

    def _put(self, step: EtcdPut) -> bytes:
        ctx, key, value, lease, flags = self._ctx, step.key, step.value, step.lease, step.flags
        row = claim(ctx, key)
        created, version = self._revision, 0
        result = b""
        if row is not None:
            _, created, version, old_lease = numbers_of(row)
            if flags & EtcdFlag.KEEP_VALUE:
                value = value_of(ctx, row)
            if flags & EtcdFlag.KEEP_LEASE:
                lease = old_lease
            if flags & EtcdFlag.PREVIOUS:
                result = encoded(ctx, key, row)
        elif flags & (EtcdFlag.KEEP_VALUE | EtcdFlag.KEEP_LEASE):  # An earlier step has removed the key.
            raise Refused(Refusal.KEY_NOT_FOUND)
        head = HEAD.pack(self._revision, created, version + 1, lease)
        put(ctx, key, row, head, value, EventKind.PUT if self._is_sole else PUT_PART)
        self.changed = True
        return result

    def _delete(self, step: EtcdDelete) -> bytes:
        row = claim(self._ctx, step.key)
        return _NONE_DELETED if row is None else self._remove([(step.key, row)], step.flags)

    def _remove(self, rows: list[tuple[bytes, bytes]], flags: int) -> bytes:
        ctx = self._ctx
        parts = [U64.pack(len(rows))]
        for key, row in rows:
            if flags & EtcdFlag.PREVIOUS:
                parts.append(encoded(ctx, key, row))
            delete(ctx, key, row, EventKind.REMOVED if self._is_sole else REMOVED_PART, self._gone)
            self.changed = True
        return b"".join(parts)

    def _delete_range(self, step: EtcdDelete) -> bytes:
        if is_empty(step.key, step.range_end):
            return _NONE_DELETED
        start, end = step.key, end_of(step.range_end)
        rows: list[tuple[bytes, bytes]] = []
        try:
            for row in between(self._ctx, start, end, passing=self._passing):
                rows.append(row)
                if DELETE_ROWS * len(rows) > self._free:
                    break
        except Busy:
            verdicts = self._verdicts
            if verdicts is None or not (rows or self.changed or verdicts.revision):
                raise
            # Deleting an empty range must not start a new revision. If another step has already changed
            # something, it does no harm.
            if not rows and not self.changed and verdicts.holds(emptiness(step)):
                return _NONE_DELETED
        else:
            if DELETE_ROWS * len(rows) <= self._free:
                self._free -= DELETE_ROWS * len(rows)
                return self._remove(rows, step.flags)
        delete_at_once(self._ctx, start, end, self._gone, self._removals_max)
        self.changed = True
        return U64.pack(MANY)

    def conclude(self) -> int:
        """Starts the next revision if a step has changed something, and emits the END event if needed.
        Returns the key space's revision."""
        if not self.changed:
            return self._revision - 1
        if not self._is_sole:
            self._ctx.emit(END, b"", self._gone)
        return etcd_revisions.advance(self._ctx)


_OF_A_PUT: Final = encode_outcome(True, [b""])


def put_alone(ctx: Context, key: bytes, value: bytes, lease: int) -> bytes:
    """Runs a transaction that is a single put without flags, as :func:`transact` would, but faster."""
    _check_key(key, b"")
    if len(key) > KEY_BYTES_MAX:
        raise Refused(Refusal.TOO_LARGE)
    if lease and not etcd_leases.exists(ctx, lease):
        raise Refused(Refusal.LEASE_NOT_FOUND)
    row = claim(ctx, key)
    revision = etcd_revisions.advance(ctx)
    created, version = revision, 0
    if row is not None:
        _, created, version, _ = numbers_of(row)
    put(ctx, key, row, HEAD.pack(revision, created, version + 1, lease), value)
    return U64.pack(revision) + _OF_A_PUT


def transact(ctx: Context, transaction: EtcdTransaction, verdicts: Verdicts | None = None) -> bytes:
    """Runs a transaction, which is a large one if ``verdicts`` is given. Returns the encoded revision and
    outcome. Raises :class:`Refused`, and ValueError for unknown flags."""
    check(transaction, WIDTH_MAX if verdicts is None else LARGE_WIDTH_MAX)
    passing = Passing(_PASSED_MAX)
    was_cleaning = False
    if verdicts is not None:
        was_cleaning = cleaning(ctx) > 0
        ctx.allow(LARGE_WIDTH_MAX // 2)  # Each range of an earlier revision may scan a row.
    try:
        plan = _plan(ctx, transaction, _for_checks(passing, verdicts), verdicts)
        writing = _Writing(ctx, passing, verdicts)
        writing.prepare(plan)
        outcome = writing.run(plan)
    except Busy:
        if verdicts is None:
            raise _too_many(cleaning(ctx) > 0, _PASSED_MAX) from None
        if was_cleaning or cleaning(ctx) < LARGE_REMOVALS_MAX:
            raise _too_many(was_cleaning, _PASSED_MAX) from None
        text = f"the transaction removes more than {LARGE_REMOVALS_MAX} large ranges: remove fewer at a time"
        raise Refused(text, Code.TOO_LARGE) from None
    return U64.pack(writing.conclude()) + outcome


def read(view: View, transaction: EtcdTransaction, verdicts: Verdicts | None = None) -> bytes:
    """Runs a read-only transaction as a query. Returns and raises like :func:`transact`."""
    check(transaction, WIDTH_MAX if verdicts is None else LARGE_WIDTH_MAX)
    most = _READ_MAX if verdicts is None else _PASSED_MAX
    passing = Passing(most)
    try:
        plan = _plan(view, transaction, _for_checks(passing, verdicts), verdicts)
        outcome = _Reading(view, passing).run(plan)
    except Busy:
        raise _too_many(cleaning(view) > 0, most) from None
    return U64.pack(etcd_revisions.present(view)) + outcome


def _for_checks(passing: Passing, verdicts: Verdicts | None) -> Passing:
    return passing if verdicts is None or not verdicts.revision else Passing(_CHECKED_MAX)


def _too_many(is_cleaning: bool, most: int) -> Refused:
    if is_cleaning:
        return Refused(CLEANING, Code.OVERLOADED)
    return Refused(f"the transaction looks at more than {most} entries: look at fewer", Code.TOO_LARGE)
