"""Configures the shared gRPC server for ``quorate.v1``: error texts, limits and special methods."""

from __future__ import annotations

from functools import cache
from typing import Final

from quorate.shards.frontends.api.batches import DRAIN_S
from quorate.shards.frontends.api.errors import error_of, failure_of
from quorate.shards.frontends.api.invoking import METHODS, invoker_of
from quorate.shards.frontends.api.service import BATCH, OPEN, STREAMS_MAX
from quorate.shards.frontends.grpc.dialect import Dialect

NO_HTTP: Final = b"This port serves Quorate's API quorate.v1 over gRPC only. Use a client of gRPC.\n"


@cache
def _is_read(path: bytes) -> bool:
    return path.decode() in METHODS and invoker_of(path.decode()).is_read


API: Final = Dialect(
    "gRPC",
    stopped="the service is stopping",
    overloaded="this connection has too many requests in progress",
    urgent=(OPEN,),
    batch=BATCH,
    is_read=_is_read,
    refuse=lambda denial: failure_of(error_of(denial)),
    no_http=NO_HTTP,
    leave_s=DRAIN_S + 1,
    # The extra streams let the service itself refuse excess calls, with a reason.
    streams_max=STREAMS_MAX + 8192,
)
