"""What an administrator's request to the leader of group 0 comes to."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple


class Refusal(Exception):
    """The request is refused, for the reason in its text. Nothing has changed."""


class Outcome(NamedTuple):
    """What a request returns, and the records to log before that."""

    value: dict[str, Any]
    records: Sequence[bytes] = ()


def check_types(arguments: Sequence[Any], types: Sequence[type]) -> None:
    """Raises :class:`Refusal` unless the arguments have these types."""
    if [type(one) for one in arguments] != list(types):
        raise Refusal("the request has other arguments than its operation needs")
