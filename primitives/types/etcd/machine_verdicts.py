"""Evaluates checks on ranges that have more entries than a command may scan.

The client reads such a range beforehand, page by page at one revision, and sends a *verdict* with its
transaction. The verdict names an entry that failed the check. If none failed, it names any entry, or no key
if the range was empty. The command then reads only that entry and the keys that have changed since. If these
do not decide the check, the command is refused, and the client reads the range again.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.replicated.machine import View
from quorate.primitives.replicated.versions import find
from quorate.primitives.types.etcd import machine_revisions as etcd_revisions
from quorate.primitives.types.etcd.machine_entries import end_of, is_within, row_relates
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
"""The number of events after the verdicts' revision that a command may scan. A large event counts as
several."""
_EVENT_BYTES: Final = 4096


def emptiness(step: EtcdDelete) -> EtcdCheck:
    """Returns a check that holds if the range of a delete step is empty."""
    return EtcdCheck(step.key, EtcdTarget.VERSION, EtcdRelation.EQUAL, 0, range_end=step.range_end)


def to_judge(transaction: EtcdTransaction) -> list[EtcdCheck]:
    """Returns the checks that need a verdict, in order and without duplicates: each check of a range, and the
    :func:`emptiness` of each range that a step may delete."""
    found: dict[EtcdCheck, None] = {}
    _add(found, transaction)
    return list(found)


def _add(found: dict[EtcdCheck, None], transaction: EtcdTransaction) -> None:
    for check in transaction.checks:
        if check.range_end:
            found[check] = None
    for steps in (transaction.then, transaction.otherwise):
        for step in steps:
            if isinstance(step, EtcdTransaction):
                _add(found, step)
            elif isinstance(step, EtcdDelete) and step.range_end:
                found[emptiness(step)] = None


class Verdicts:
    """The verdicts that came with a transaction: the client's results for checks on ranges that are too long
    for a command to scan."""

    __slots__ = ("_changed", "_left", "_verdicts", "_view", "revision")

    def __init__(self, view: View, transaction: EtcdTransaction, revision: int, given: list[bytes]) -> None:
        """Raises ValueError unless ``given`` has one verdict for each check. If ``revision`` is 0, ``given``
        must be empty."""
        checks = to_judge(transaction) if revision else []
        if len(checks) != len(given) or not all(verdict[:1] in (HELD, FAILED) for verdict in given):
            raise ValueError("not the verdicts of this transaction")
        self._view: Final = view
        self.revision: Final = revision
        """The revision at which the client read the ranges, or 0 if it sent no verdicts."""
        self._verdicts: Final = {check: given[at] for at, check in enumerate(checks)}
        self._changed: list[bytes] | None = None
        self._left = CHANGES_MAX
        """The number of changed entries that the checks may still read."""

    def holds(self, check: EtcdCheck) -> bool:
        """Returns whether a check holds now. Call it before the transaction's first change. Raises
        :class:`Refused` if the client's verdict is outdated."""
        verdict = self._verdicts[check]
        named = verdict[1:]
        is_there = False
        changed, end = self._changed_keys(), end_of(check.range_end)
        keys = changed[bisect_left(changed, check.key) : bisect_left(changed, end) if end else len(changed)]
        if is_within(named, check.key, check.range_end):
            keys.insert(0, named)
        for key in keys:
            self._left -= 1
            if self._left < 0:
                raise Refused(OUTDATED, Code.OVERLOADED)
            row = find(self._view, key)
            if row is not None:
                if not row_relates(self._view, check, row):
                    return False
                is_there = True
        if verdict[:1] == HELD:
            holds_if_empty = row_relates(self._view, check, None)
            if is_there or holds_if_empty or not named:
                return is_there or holds_if_empty
        raise Refused(OUTDATED, Code.OVERLOADED)

    def _changed_keys(self) -> list[bytes]:
        changed = self._changed
        if changed is None:
            at = etcd_revisions.since(self._view, self.revision)
            if at is None:
                raise Refused(OUTDATED, Code.OVERLOADED)
            keys: set[bytes] = set()
            left = CHANGES_MAX
            for key, size in self._view.changes_after(at):
                left -= 1 + size // _EVENT_BYTES
                if left < 0:
                    raise Refused(OUTDATED, Code.OVERLOADED)
                keys.add(key)
            changed = self._changed = sorted(keys)
        return changed
