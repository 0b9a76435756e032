"""Runs the transactions of etcd key spaces, by etcd's rules.

All checks are evaluated first, including those of nested transactions. Then the steps run one after the
other, and each sees what the earlier ones did. All their changes share one revision.

There are *large* transactions, too. They have more steps, remove more ranges, and may come with verdicts on
ranges that are too long to scan: see ``machine_verdicts.py``.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.replicated.versions import (
    REMOVALS_MAX,
    Busy,
    ScanBudget,
    count_pending_removals,
    delete,
    delete_at_once,
    find,
    load_for_update,
    put,
    scan_range,
    value_of,
)
from quorate.primitives.types.etcd import machine_leases as etcd_leases
from quorate.primitives.types.etcd import machine_revisions as etcd_revisions
from quorate.primitives.types.etcd.machine_entries import (
    decode_head,
    encode_entry,
    end_of,
    evaluate_check,
    is_empty,
    is_valid_bound,
    read_range,
)
from quorate.primitives.types.etcd.machine_verdicts import Verdicts, make_emptiness_check
from quorate.primitives.types.etcd.wire import (
    CLEANING,
    END,
    HEAD,
    KEY_BYTES_MAX,
    LARGE_WIDTH_MAX,
    PUT_PART,
    REMOVED_PART,
    TOO_MANY_TO_COUNT,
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
from quorate.primitives.wire.limits import REQUEST_BYTES_MAX, ROWS_PER_COMMAND_MAX
from quorate.primitives.wire.records import U64

PUT_ROWS: Final = 6
"""The maximum number of rows that a put touches."""
DELETE_ROWS: Final = 4
ROWS_MAX: Final = ROWS_PER_COMMAND_MAX - 30
"""The maximum number of rows that all steps of a transaction may touch together. The rest of the command's
row limit is reserved for storing the revision and range tombstones."""
_SCANNED_MAX: Final = 3000
"""The maximum number of entries that a command may scan."""
_READ_MAX: Final = 20_000
"""The maximum number of entries that a read-only transaction may scan. Large transactions have the lower
limit ``_SCANNED_MAX``."""
_CHECKED_MAX: Final = 1000
"""The maximum number of entries that a transaction's checks may scan if the client has sent its own results
for them (verdicts). Beyond this limit, the checks rely on those results."""
LARGE_REMOVALS_MAX: Final = 256
"""The maximum number of range deletions that may be waiting for their cleanup after a large transaction."""
_LARGE_SINGLES_MAX: Final = 1000
"""The limit on the entries that a large transaction deletes one by one for its range deletions. Each range
adds one entry to the limit. A range that exceeds the limit is deleted by a range tombstone instead."""
_ANSWER_BYTES_MAX: Final = 2 * REQUEST_BYTES_MAX
_NONE_DELETED: Final = U64.pack(0)
_PUT_FLAGS: Final = EtcdFlag.PREVIOUS | EtcdFlag.KEEP_VALUE | EtcdFlag.KEEP_LEASE
_RANGE_FLAGS: Final = EtcdFlag.KEYS_ONLY | EtcdFlag.COUNT_ONLY | EtcdFlag.REVERSE | EtcdFlag.UNCOUNTED


# --- What etcd refuses whatever the state is --------------------------------------------------------------


def check(transaction: EtcdTransaction, width_max: int = WIDTH_MAX) -> None:
    """Raises :class:`Refused` if etcd would reject the transaction regardless of the stored data."""
    _check_steps(transaction, width_max)
    for steps in (transaction.then, transaction.otherwise):
        if len(steps) > 1 or (steps and type(steps[0]) is EtcdTransaction):
            _check_overlaps(steps)


def _check_steps(transaction: EtcdTransaction, width_max: int) -> None:
    checks, then, otherwise = transaction
    width = max(len(checks), len(then), len(otherwise))
    if width > width_max:
        raise Refused(Refusal.TOO_MANY_STEPS)
    for condition in checks:
        _check_key(condition.key, condition.range_end)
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


def check_range(request: EtcdRange) -> None:
    """Raises :class:`Refused` for a range with an empty key or a bound that is too long, and ValueError for
    unknown flags."""
    _check_key(request.key, request.range_end)
    if request.flags & ~_RANGE_FLAGS:
        raise ValueError("unknown flags of a range")


def _check_key(key: bytes, range_end: bytes) -> None:
    if not key:
        raise Refused(Refusal.EMPTY_KEY)
    if not is_valid_bound(key) or not is_valid_bound(range_end):
        raise Refused(Refusal.TOO_LARGE)


class _ChangedKeys:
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


def _check_overlaps(steps: tuple[Any, ...]) -> _ChangedKeys:
    """Refuses steps that put a key twice, or that both put and remove it.

    Like etcd, this check misses two cases. The first is a put into a deleted range that has no upper bound.
    The second is a key that one nested transaction puts and a later nested transaction removes."""
    changed = _ChangedKeys()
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
    """The steps of a transaction that will run, as selected by its checks."""

    __slots__ = ("held", "steps", "within")

    def __init__(self, held: bool, steps: tuple[Any, ...], nested_plans: list[_Plan]) -> None:
        self.held: Final = held
        self.steps: Final = steps
        self.within: Final = nested_plans
        """The plans of the nested transactions."""


def _make_plan(
    view: View, transaction: EtcdTransaction, budget: ScanBudget, verdicts: Verdicts | None
) -> _Plan:
    held = True
    for condition in transaction.checks:
        if not _evaluate(view, condition, budget, verdicts):
            held = False
            break
    steps = transaction.then if held else transaction.otherwise
    nested_plans = [
        _make_plan(view, step, budget, verdicts) for step in steps if type(step) is EtcdTransaction
    ]
    return _Plan(held, steps, nested_plans)


def _evaluate(view: View, condition: EtcdCheck, budget: ScanBudget, verdicts: Verdicts | None) -> bool:
    if verdicts is None or not verdicts.revision:
        return evaluate_check(view, condition, budget)
    try:
        return evaluate_check(view, condition, budget)
    except Busy:
        return verdicts.holds(condition)


class _ReadRunner:
    """Runs the steps of a transaction that only reads."""

    __slots__ = ("_budget", "_size", "_view", "has_changed")

    def __init__(self, view: View, budget: ScanBudget) -> None:
        self._view: Final = view
        self._budget: Final = budget
        self._size = 0
        self.has_changed = False
        """Whether a step has changed something."""

    def run(self, plan: _Plan) -> bytes:
        """Runs the steps and returns the encoded outcome. Raises :class:`Refused` and ``Busy``."""
        results: list[bytes] = []
        nested_index = 0
        for step in plan.steps:
            if type(step) is EtcdTransaction:
                results.append(self.run(plan.within[nested_index]))
                nested_index += 1
                continue
            if type(step) is EtcdRange:
                group_revision = etcd_revisions.group_revision_for_read(
                    self._view, step.revision, is_changed=self.has_changed
                )
                result = read_range(self._view, step, group_revision, self._budget)
            else:
                result = self._change(step)
            self._size += len(result)
            if self._size > _ANSWER_BYTES_MAX:
                raise Refused("the transaction reads too much: read less at a time", Code.TOO_LARGE)
            results.append(result)
        return encode_outcome(plan.held, results)

    def _change(self, step: Any) -> bytes:
        raise ValueError("a query changes nothing")


class _WriteRunner(_ReadRunner):
    """Runs the steps of a transaction that may change something."""

    __slots__ = (
        "_ctx",
        "_is_single_key",
        "_puts",
        "_removal_head",
        "_removals",
        "_removals_max",
        "_revision",
        "_rows_left",
        "_verdicts",
    )

    def __init__(self, ctx: Context, budget: ScanBudget, verdicts: Verdicts | None) -> None:
        super().__init__(ctx, budget)
        self._verdicts: Final = verdicts
        """The results that the client has computed for the range checks of a large transaction. None for an
        ordinary transaction."""
        self._removals_max = REMOVALS_MAX
        self._ctx: Final = ctx
        self._revision: Final = etcd_revisions.current_revision(ctx) + 1
        self._removal_head: Final = HEAD.pack(self._revision, 0, 0, 0)
        """The head (revisions, version and lease) that the events of removed entries carry."""
        self._puts = 0
        self._removals = 0
        self._is_single_key = False
        """Whether the transaction can change only one key, so that no END event is needed."""
        self._rows_left = 0
        """The remaining row budget for range deletions that delete their entries one by one."""

    def prepare(self, plan: _Plan) -> None:
        """Checks that all steps can run, and computes their budget of rows. Raises :class:`Refused` if a step
        cannot run."""
        range_count = self._count_and_check_steps(plan)
        self._check_revisions(plan)
        self._rows_left = ROWS_MAX - PUT_ROWS * self._puts - DELETE_ROWS * self._removals
        if self._verdicts is not None and self._puts + self._removals <= LARGE_WIDTH_MAX:
            extra_rows = DELETE_ROWS * (_LARGE_SINGLES_MAX + range_count)
            self._ctx.allow_more_rows(ROWS_MAX - self._rows_left + extra_rows + range_count)
            self._rows_left = extra_rows
            self._budget.left += range_count
            if range_count and count_pending_removals(self._ctx) < REMOVALS_MAX:
                self._removals_max = LARGE_REMOVALS_MAX
        self._is_single_key = self._puts + self._removals == 1 and not range_count
        if self._rows_left < 0:
            raise Refused(Refusal.TOO_MANY_STEPS)

    def _count_and_check_steps(self, plan: _Plan) -> int:
        """Counts the puts and the deletes of single keys, and returns the number of range deletes. Raises
        :class:`Refused` for a put that needs a missing key or lease."""
        range_count = nested_index = 0
        for step in plan.steps:
            if type(step) is EtcdTransaction:
                range_count += self._count_and_check_steps(plan.within[nested_index])
                nested_index += 1
            elif type(step) is EtcdPut:
                self._puts += 1
                keeps_field = step.flags & (EtcdFlag.KEEP_VALUE | EtcdFlag.KEEP_LEASE)
                if keeps_field and find(self._ctx, step.key) is None:
                    raise Refused(Refusal.KEY_NOT_FOUND)
                if step.lease and not etcd_leases.exists(self._ctx, step.lease):
                    raise Refused(Refusal.LEASE_NOT_FOUND)
            elif type(step) is EtcdDelete:
                if step.range_end:
                    range_count += 1
                else:
                    self._removals += 1
        return range_count

    def _check_revisions(self, plan: _Plan) -> None:
        for step in plan.steps:
            if type(step) is EtcdRange:
                etcd_revisions.group_revision_for_read(self._ctx, step.revision)
        for nested_plan in plan.within:
            self._check_revisions(nested_plan)

    def _change(self, step: Any) -> bytes:
        if type(step) is EtcdPut:
            return self._put(step)
        return self._delete_range(step) if step.range_end else self._delete(step)

    def _put(self, step: EtcdPut) -> bytes:
        ctx, key, value, lease, flags = self._ctx, step.key, step.value, step.lease, step.flags
        row = load_for_update(ctx, key)
        created, version = self._revision, 0
        result = b""
        if row is not None:
            _, created, version, old_lease = decode_head(row)
            if flags & EtcdFlag.KEEP_VALUE:
                value = value_of(ctx, row)
            if flags & EtcdFlag.KEEP_LEASE:
                lease = old_lease
            if flags & EtcdFlag.PREVIOUS:
                result = encode_entry(ctx, key, row)
        elif flags & (EtcdFlag.KEEP_VALUE | EtcdFlag.KEEP_LEASE):  # An earlier step has removed the key.
            raise Refused(Refusal.KEY_NOT_FOUND)
        head = HEAD.pack(self._revision, created, version + 1, lease)
        put(ctx, key, row, head, value, EventKind.PUT if self._is_single_key else PUT_PART)
        self.has_changed = True
        return result

    def _delete(self, step: EtcdDelete) -> bytes:
        row = load_for_update(self._ctx, step.key)
        return _NONE_DELETED if row is None else self._remove([(step.key, row)], step.flags)

    def _remove(self, rows: list[tuple[bytes, bytes]], flags: int) -> bytes:
        ctx = self._ctx
        parts = [U64.pack(len(rows))]
        for key, row in rows:
            if flags & EtcdFlag.PREVIOUS:
                parts.append(encode_entry(ctx, key, row))
            delete(
                ctx, key, row, EventKind.REMOVED if self._is_single_key else REMOVED_PART, self._removal_head
            )
            self.has_changed = True
        return b"".join(parts)

    def _delete_range(self, step: EtcdDelete) -> bytes:
        if is_empty(step.key, step.range_end):
            return _NONE_DELETED
        start, end = step.key, end_of(step.range_end)
        rows: list[tuple[bytes, bytes]] = []
        try:
            for row in scan_range(self._ctx, start, end, passing=self._budget):
                rows.append(row)
                if DELETE_ROWS * len(rows) > self._rows_left:
                    break
        except Busy:
            verdicts = self._verdicts
            if verdicts is None or not (rows or self.has_changed or verdicts.revision):
                raise
            # Deleting an empty range must not start a new revision. So check for emptiness, unless another
            # step has already started one.
            if not rows and not self.has_changed and verdicts.holds(make_emptiness_check(step)):
                return _NONE_DELETED
        else:
            if DELETE_ROWS * len(rows) <= self._rows_left:
                self._rows_left -= DELETE_ROWS * len(rows)
                return self._remove(rows, step.flags)
        delete_at_once(self._ctx, start, end, self._removal_head, self._removals_max)
        self.has_changed = True
        return U64.pack(TOO_MANY_TO_COUNT)

    def finish_revision(self) -> int:
        """Starts the next revision if a step has changed something, and emits the END event if needed.
        Returns the key space's revision."""
        if not self.has_changed:
            return self._revision - 1
        if not self._is_single_key:
            self._ctx.emit(END, b"", self._removal_head)
        return etcd_revisions.advance(self._ctx)


_SINGLE_PUT_OUTCOME: Final = encode_outcome(True, [b""])


def run_single_put(ctx: Context, key: bytes, value: bytes, lease: int) -> bytes:
    """Runs a transaction that is a single put without flags, as :func:`transact` would, but faster."""
    _check_key(key, b"")
    if len(key) > KEY_BYTES_MAX:
        raise Refused(Refusal.TOO_LARGE)
    if lease and not etcd_leases.exists(ctx, lease):
        raise Refused(Refusal.LEASE_NOT_FOUND)
    row = load_for_update(ctx, key)
    revision = etcd_revisions.advance(ctx)
    created, version = revision, 0
    if row is not None:
        _, created, version, _ = decode_head(row)
    put(ctx, key, row, HEAD.pack(revision, created, version + 1, lease), value)
    return U64.pack(revision) + _SINGLE_PUT_OUTCOME


def transact(ctx: Context, transaction: EtcdTransaction, verdicts: Verdicts | None = None) -> bytes:
    """Runs a transaction, which is a large one if ``verdicts`` is given. Returns the encoded revision and
    outcome. Raises :class:`Refused`, and ValueError for unknown flags."""
    check(transaction, WIDTH_MAX if verdicts is None else LARGE_WIDTH_MAX)
    budget = ScanBudget(_SCANNED_MAX)
    was_cleaning = False
    if verdicts is not None:
        was_cleaning = count_pending_removals(ctx) > 0
        # Each read of a range at an earlier revision may scan one extra row.
        ctx.allow_more_rows(LARGE_WIDTH_MAX // 2)
    try:
        plan = _make_plan(ctx, transaction, _budget_for_checks(budget, verdicts), verdicts)
        runner = _WriteRunner(ctx, budget, verdicts)
        runner.prepare(plan)
        outcome = runner.run(plan)
    except Busy:
        if verdicts is None:
            raise _scan_limit_error(count_pending_removals(ctx) > 0, _SCANNED_MAX) from None
        if was_cleaning or count_pending_removals(ctx) < LARGE_REMOVALS_MAX:
            raise _scan_limit_error(was_cleaning, _SCANNED_MAX) from None
        text = f"the transaction removes more than {LARGE_REMOVALS_MAX} large ranges: remove fewer at a time"
        raise Refused(text, Code.TOO_LARGE) from None
    return U64.pack(runner.finish_revision()) + outcome


def read(view: View, transaction: EtcdTransaction, verdicts: Verdicts | None = None) -> bytes:
    """Runs a read-only transaction as a query. Returns and raises like :func:`transact`."""
    check(transaction, WIDTH_MAX if verdicts is None else LARGE_WIDTH_MAX)
    scanned_max = _READ_MAX if verdicts is None else _SCANNED_MAX
    budget = ScanBudget(scanned_max)
    try:
        plan = _make_plan(view, transaction, _budget_for_checks(budget, verdicts), verdicts)
        outcome = _ReadRunner(view, budget).run(plan)
    except Busy:
        raise _scan_limit_error(count_pending_removals(view) > 0, scanned_max) from None
    return U64.pack(etcd_revisions.current_revision(view)) + outcome


def _budget_for_checks(budget: ScanBudget, verdicts: Verdicts | None) -> ScanBudget:
    return budget if verdicts is None or not verdicts.revision else ScanBudget(_CHECKED_MAX)


def _scan_limit_error(is_cleaning: bool, scanned_max: int) -> Refused:
    if is_cleaning:
        return Refused(CLEANING, Code.OVERLOADED)
    return Refused(f"the transaction looks at more than {scanned_max} entries: look at fewer", Code.TOO_LARGE)
