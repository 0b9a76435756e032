"""The differences from etcd that ``docs/etcd.md`` lists. The comparison allows these, and no others."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from quorate.bench.etcd_api.trials import Mismatch

_TOO_LARGE: Final = [3, "etcdserver: request is too large"]
_TOO_MANY_STEPS: Final = [3, "etcdserver: too many operations in txn request"]


class Known(NamedTuple):
    """A documented difference."""

    row: str
    """Its row in the table "What differs from etcd"."""
    trial: str
    name: str
    """That of the observation."""
    instead: Callable[[Any], bool]
    """Whether Quorate's answer is the one that the row describes."""


KNOWN: Final = (
    Known("keys", "long_keys", "put 60001 bytes", lambda got: got == _TOO_LARGE),
)


def row_of(mismatch: Mismatch) -> str | None:
    """The row that lists a difference, if one does."""
    for known in KNOWN:
        if (known.trial, known.name) == (mismatch.trial, mismatch.name) and known.instead(mismatch.got):
            return known.row
    return None
