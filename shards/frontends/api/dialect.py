"""The words and limits of ``quorate.v1``, for its port."""

from __future__ import annotations

import sys
from functools import cache
from typing import Final

from quorate.shards.frontends.api.errors import error_of, failure_of
from quorate.shards.frontends.api.invoking import METHODS, invoker_of
from quorate.shards.frontends.api.messages import SCHEMA
from quorate.shards.frontends.api.service import OPEN, STREAMS_MAX
from quorate.shards.frontends.grpc.dialect import Dialect

NO_HTTP: Final = b"This port serves Quorate's API quorate.v1 over gRPC only. Use a client of gRPC.\n"


@cache
def _entries(path: str) -> int:
    """Only reads count. A call that waits for a write must not hold the permit that this write needs."""
    if path not in METHODS or not invoker_of(path).is_read:
        return 0
    fields = SCHEMA.messages[METHODS[path][1].response].fields
    return sys.maxsize if any(one.label in ("list", "dict") for one in fields) else 1


API: Final = Dialect(
    "gRPC",
    stopped="the service is stopping",
    overloaded="this connection has too many requests under way",
    urgent=(OPEN,),
    weigh=lambda path, message: (_entries(path.decode()), False),
    refuse=lambda denial: failure_of(error_of(denial)),
    no_http=NO_HTTP,
    streams_max=STREAMS_MAX + 8192,  # The rest is room for calls that the service refuses with a reason.
)
