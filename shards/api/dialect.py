"""The words and limits of ``quorate.v1``, for its port."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import cache
from typing import Final

from quorate.shards.api.errors import Unauthenticated, described, failure
from quorate.shards.api.invoking import METHODS, invoker_of
from quorate.shards.api.messages import SCHEMA
from quorate.shards.api.service import OPEN
from quorate.shards.serving.calls import Failure, Peer
from quorate.shards.serving.dialect import Dialect

NO_HTTP: Final = b"This port serves Quorate's API quorate.v1 over gRPC only. Use a client of gRPC.\n"


def dialect(doubt: Callable[[Peer], str]) -> Dialect:
    """``doubt`` says at once why a caller is a stranger; empty if it may be none."""

    def screen(peer: Peer) -> Failure | None:
        return failure(described(Unauthenticated(text))) if (text := doubt(peer)) else None

    return Dialect(
        "gRPC", stopped="the service is stopping", urgent=(OPEN,), screen=screen, no_http=NO_HTTP,
        overloaded="this connection has too many requests under way",
        weigh=lambda path, message: (_entries(path.decode()), False),
    )


@cache
def _entries(path: str) -> int:
    """Only reads count. A call that waits for a write must not hold the place that this write needs."""
    if path not in METHODS or not invoker_of(path).is_read:
        return 0
    fields = SCHEMA.messages[METHODS[path][1].response].fields
    return sys.maxsize if any(one.label in ("list", "dict") for one in fields) else 1
