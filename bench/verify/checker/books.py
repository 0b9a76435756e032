"""Checks the calls of the workload ``bank`` for violations.

An account is one int that starts at 0. Its low bits count its changes, and the high bits are its balance. So
each result reveals which version of the account it saw. Each transfer has a unique amount, and stores a
receipt. If the caller got no answer, the receipt shows whether the transfer took effect. The change in
balance between two versions shows when it did.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from quorate.bench.verify.checker.serial import Access, find_serial_violation

VERSIONS: Final = 1 << 20
"""The factor that packs a balance and a version into one int: ``value = balance * VERSIONS + version``."""


@dataclass(slots=True)
class Booking:
    """One call of the ``bank`` workload, with its effects and its result."""

    label: str
    begun_ms: int
    changes: dict[str, int] = field(default_factory=dict)
    """The amount that the call adds to each account. A plain write adds 0."""
    checked: dict[str, int] = field(default_factory=dict)
    """The fencing token that guards the call, by lock."""
    granted: dict[str, int] = field(default_factory=dict)
    """The fencing token that the call was granted, by lock."""
    values: dict[str, int] = field(default_factory=dict)
    """The value that the call read or wrote, by account."""
    ended_ms: int | None = None
    """When the call returned its result, or None if it has no result."""
    is_refused: bool = False
    """Whether the call failed with an error that guarantees that it took no effect."""

    @property
    def amount(self) -> int:
        """The amount that the call transfers, or 0 if it is not a transfer."""
        return max(self.changes.values(), default=0)


@dataclass(frozen=True, slots=True)
class Books:
    """The state of a bank at one moment."""

    values: Mapping[str, int]
    """The stored value of every account."""
    receipts: Mapping[int, Mapping[str, int]]
    """Maps the unique amount of each transfer to the changes that it made, by account."""
    claims: Sequence[str] = ()
    """The name of the prize in each stored claim. A caller claims a prize only if it sees no earlier claim
    for it. So two claims for one prize mean write skew."""

    def find_imbalances(self) -> Iterator[str]:
        """Yields a message for each account whose balance differs from the sum of its receipts. If every
        account matches its receipts, the balances add up to 0."""
        for account, value in self.values.items():
            expected_balance = sum(changes.get(account, 0) for changes in self.receipts.values())
            if value // VERSIONS != expected_balance:
                yield (
                    f"a transfer took effect in part: {account} has {value // VERSIONS}, "
                    f"its receipts {expected_balance}"
                )


def find_violations(calls: Sequence[Booking], books: Books) -> Iterator[str]:
    """Yields a message for each result that a correct cluster cannot give. ``books`` is the state read after
    all calls."""
    for call in calls:
        if call.is_refused and call.amount in books.receipts:
            yield f"a refused transfer has a receipt: {call}"
        if call.amount and call.ended_ms is not None and call.amount not in books.receipts:
            yield f"an acknowledged transfer has no receipt: {call}"
        total = sum(value // VERSIONS for value in call.values.values())
        if total and len(call.values) == len(books.values):
            yield f"a read of all accounts has the wrong sum: {call}"
    yield from books.find_imbalances()
    for prize, claims in Counter(books.claims).items():
        if claims > 1:
            yield f"write skew: {prize} has {claims} claims"
    effective_calls = [call for call in calls if call.ended_ms is not None or call.amount in books.receipts]
    uncertain_calls = [
        call for call in calls if call.ended_ms is None and not call.amount and not call.is_refused
    ]
    certain_changes, possible_changes = (
        Counter(account for call in call_group for account in call.changes)
        for call_group in (effective_calls, uncertain_calls)
    )
    for account, value in books.values.items():
        if not 0 <= value % VERSIONS - certain_changes[account] <= possible_changes[account]:
            wanted = f"{certain_changes[account]} to {certain_changes[account] + possible_changes[account]}"
            yield f"{account} has changed {value % VERSIONS} times, not {wanted}"
    yield from _find_order_violations(effective_calls, books)


def _find_order_violations(effective_calls: Sequence[Booking], books: Books) -> Iterator[str]:
    balances = {(account, 0): 0 for account in books.values}
    for call in effective_calls:
        for account, value in call.values.items():
            balance, version = divmod(value, VERSIONS)
            before = [(version - 1, balance - call.changes[account])] if account in call.changes else []
            for known_version, known_balance in ((version, balance), *before):
                if (other := balances.setdefault((account, known_version), known_balance)) != known_balance:
                    yield (
                        f"version {known_version} of {account} has the balances {other} and {known_balance}: "
                        f"{call}"
                    )
    versions_by_amount: dict[int, dict[str, int]] = {}
    for (account, version), balance in balances.items():
        if change := balance - balances.get((account, version - 1), balance):
            versions_by_amount.setdefault(abs(change), {})[account] = version
            if books.receipts.get(abs(change), {}).get(account) != change:
                yield f"version {version} of {account} adds {change}, which no receipt explains"
    accesses = []
    for call in effective_calls:
        reads, writes = dict(call.checked), call.granted | versions_by_amount.get(call.amount, {})
        for account, value in call.values.items():
            (writes if account in call.changes else reads)[account] = value % VERSIONS
        accesses.append(Access(call.label, call.begun_ms, call.ended_ms, reads, writes))
    if violation := find_serial_violation(accesses):
        yield violation
