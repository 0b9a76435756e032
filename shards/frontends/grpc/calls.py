"""Types that describe the client of a gRPC call, and the errors that end a call."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.exception_groups import leaf_errors
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.grpc.wire.status import Status


class Peer(NamedTuple):
    """The client that makes a call."""

    caller: Caller
    """The client's address, and the user whose certificate it has presented."""
    connection: int
    """The number of the client's connection. It is never used again while the node runs."""
    token: str
    """The token or secret that the client sends with each call; empty if none."""
    needs_leader: bool = False
    """Whether the call must fail while the key space has no leader. etcd clients ask for that with the
    metadata ``hasleader``."""


class Malformed(Exception):
    """Raised when bytes cannot be decoded as the expected message."""


class Failure(Exception):
    """An exception that ends a call with a gRPC status; see
    :class:`~quorate.shards.frontends.grpc.wire.status.Status`."""

    def __init__(self, code: int, text: str, trailers: list[tuple[bytes, bytes]] | None = None) -> None:
        super().__init__(text)
        self.code: Final = code
        self.text: Final = text
        self.trailers: Final = trailers


def failure_in(error: Exception) -> Failure | None:
    """Extracts the ``Failure`` from an exception that a method has raised, looking inside exception groups.
    Returns None for any other kind of error."""
    first, *others = leaf_errors(error)
    if not all(isinstance(other, Failure | Malformed) for other in others):
        return None
    if isinstance(first, Malformed):
        return Failure(Status.INTERNAL, f"grpc: error unmarshalling request: {first}")
    return first if isinstance(first, Failure) else None
