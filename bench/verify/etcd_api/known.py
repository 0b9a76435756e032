"""The differences from etcd that ``docs/use/etcd.md`` lists. The comparison allows these, and no others."""

from __future__ import annotations

from collections.abc import Callable
from math import ceil
from typing import Any, Final, NamedTuple

from quorate.bench.verify.etcd_api.trials import Mismatch
from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.frontends.etcd.watching.source import CUT_OFF

_TOO_LARGE: Final = [3, "etcdserver: request is too large"]
_NO_USER: Final = [3, "etcdserver: user name is empty"]
_RANGE_ERRORS: Final = [[11, Refusal.FUTURE], [11, Refusal.COMPACTED]]
_PUT_ERRORS: Final = [[5, Refusal.LEASE_NOT_FOUND], [3, Refusal.KEY_NOT_FOUND]]
_REMOVED_KEYS_KEPT: Final = 240
_LEASE_KEYS_PER_REVISION: Final = 245


class KnownDifference(NamedTuple):
    """A documented difference."""

    row: str
    """Identifies the table row in ``docs/use/etcd.md`` that documents the difference, by the text of its
    first cell. The row is under "Limits" or "What differs from etcd"."""
    trial: str
    name: str
    """The name of the trial's observation that differs."""
    instead: Callable[[Mismatch], bool]
    """A predicate that tells whether Quorate's answer is the answer that the row describes."""


KNOWN: Final = (
    KnownDifference("a key", "long_keys", "put 60001 bytes", lambda one: one.got == _TOO_LARGE),
    KnownDifference(
        "leases with more than 245 keys",
        "large_lease",
        "revisions of the removal",
        lambda one: one.got == ceil(one.picked["keys"] / _LEASE_KEYS_PER_REVISION),
    ),
    KnownDifference(
        "watches that begin with the oldest revision",
        "watch_from_compaction",
        "at it",
        lambda one: one.picked["keys"] > _REMOVED_KEYS_KEPT and any(oldest for oldest, _ in one.got["ends"]),
    ),
    KnownDifference(
        "a leader that froze", "majority_away", "the renewed lease lives", lambda one: one.got is True
    ),
    *(
        KnownDifference(
            "a watch at a node that is cut off",
            "majority_away",
            name,
            lambda one: one.got["stream"] == [14, CUT_OFF],
        )
        for name in ("watch from before", "watches begun meanwhile")
    ),
    KnownDifference(
        "a watch without a valid token",
        "logins",
        "watch without a token",
        lambda one: one.got["stream"] == _NO_USER,
    ),
)


def find_documented_row(mismatch: Mismatch) -> str | None:
    """Returns the row of ``docs/use/etcd.md`` that documents a mismatch, or None."""
    for known in KNOWN:
        if (known.trial, known.name) == (mismatch.trial, mismatch.name) and known.instead(mismatch):
            return known.row
    return None


def row_of_request(name: str, expected: Any, actual: Any) -> str | None:
    """Returns the row of ``docs/use/etcd.md`` that explains why the two systems answered a random request
    differently. Returns None if the difference is not documented."""
    is_known = name == "Txn" and expected in _RANGE_ERRORS and actual in _PUT_ERRORS
    return "a transaction with two errors" if is_known else None
