"""Evaluates checks on ranges that have more entries than a command may scan.

The client reads such a range beforehand, page by page at one revision, and sends a *verdict* with its
transaction. The verdict names an entry that failed the check. If no entry failed, the verdict names an
arbitrary entry of the range. If the range was empty, it names no key. The command then reads only that entry
and the keys that have changed since. If these do not decide the check, the command is refused, and the client
reads the range again.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.replicated.machine import View
from quorate.primitives.replicated.versions import find
from quorate.primitives.types.etcd import machine_revisions as etcd_revisions
from quorate.primitives.types.etcd.machine_entries import end_of, is_within, row_satisfies
from quorate.primitives.types.etcd.wire import (
    EtcdCheck,
    EtcdDelete,
    EtcdRelation,
    EtcdTarget,
    EtcdTransaction,
    Refused,
)

HELD: Final = b"\x00"
"""The first byte of a verdict which says that no entry of the range failed the check. A key of the range
follows, unless the range was empty."""
FAILED: Final = b"\x01"
"""The first byte of a verdict which says that an entry failed the check. That entry's key follows."""
OUTDATED: Final = "a range of the transaction has changed since it was read"
CHANGES_MAX: Final = 5000
"""The maximum number of events that a command may scan to find the keys that changed after the client read
its ranges. A large event counts as several."""
_EVENT_BYTES: Final = 4096


def make_emptiness_check(step: EtcdDelete) -> EtcdCheck:
    """Returns a check that holds if the range of a delete step is empty."""
    return EtcdCheck(step.key, EtcdTarget.VERSION, EtcdRelation.EQUAL, 0, range_end=step.range_end)


def list_range_checks(transaction: EtcdTransaction) -> list[EtcdCheck]:
    """Lists the range checks that the client must evaluate for a large transaction, in order and without
    duplicates. The list has each check of a range. For each range that a step may delete, it also has that
    range's :func:`make_emptiness_check`."""
    checks: dict[EtcdCheck, None] = {}
    _collect_range_checks(checks, transaction)
    return list(checks)


def _collect_range_checks(checks: dict[EtcdCheck, None], transaction: EtcdTransaction) -> None:
    for check in transaction.checks:
        if check.range_end:
            checks[check] = None
    for steps in (transaction.then, transaction.otherwise):
        for step in steps:
            if isinstance(step, EtcdTransaction):
                _collect_range_checks(checks, step)
            elif isinstance(step, EtcdDelete) and step.range_end:
                checks[make_emptiness_check(step)] = None


class Verdicts:
    """The verdicts that came with a transaction: the client's results for checks on ranges that are too long
    for a command to scan."""

    __slots__ = ("_changed", "_reads_left", "_verdicts", "_view", "revision")

    def __init__(
        self, view: View, transaction: EtcdTransaction, revision: int, verdicts: list[bytes]
    ) -> None:
        """Raises ValueError unless ``verdicts`` has one verdict for each check. If ``revision`` is 0,
        ``verdicts`` must be empty."""
        checks = list_range_checks(transaction) if revision else []
        if len(checks) != len(verdicts) or not all(verdict[:1] in (HELD, FAILED) for verdict in verdicts):
            raise ValueError("not the verdicts of this transaction")
        self._view: Final = view
        self.revision: Final = revision
        """The revision at which the client read the ranges, or 0 if it sent no verdicts."""
        self._verdicts: Final = {check: verdicts[index] for index, check in enumerate(checks)}
        self._changed: list[bytes] | None = None
        self._reads_left = CHANGES_MAX
        """The number of changed entries that the checks may still read."""

    def holds(self, check: EtcdCheck) -> bool:
        """Returns whether a check holds now. Call it before the transaction's first change. Raises
        :class:`Refused` if the client's verdict is outdated."""
        verdict = self._verdicts[check]
        named_key = verdict[1:]
        has_entries = False
        changed_keys, end = self._changed_keys(), end_of(check.range_end)
        keys = changed_keys[
            bisect_left(changed_keys, check.key) : bisect_left(changed_keys, end)
            if end
            else len(changed_keys)
        ]
        if is_within(named_key, check.key, check.range_end):
            keys.insert(0, named_key)
        for key in keys:
            self._reads_left -= 1
            if self._reads_left < 0:
                raise Refused(OUTDATED, Code.OVERLOADED)
            row = find(self._view, key)
            if row is not None:
                if not row_satisfies(self._view, check, row):
                    return False
                has_entries = True
        if verdict[:1] == HELD:
            holds_if_empty = row_satisfies(self._view, check, None)
            if has_entries or holds_if_empty or not named_key:
                return has_entries or holds_if_empty
        raise Refused(OUTDATED, Code.OVERLOADED)

    def _changed_keys(self) -> list[bytes]:
        changed = self._changed
        if changed is None:
            group_revision = etcd_revisions.find_group_revision(self._view, self.revision)
            if group_revision is None:
                raise Refused(OUTDATED, Code.OVERLOADED)
            keys: set[bytes] = set()
            events_left = CHANGES_MAX
            for key, size in self._view.changes_after(group_revision):
                events_left -= 1 + size // _EVENT_BYTES
                if events_left < 0:
                    raise Refused(OUTDATED, Code.OVERLOADED)
                keys.add(key)
            changed = self._changed = sorted(keys)
        return changed
