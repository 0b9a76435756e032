"""The caller of a call, and the errors that end it."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.grpc.wire.status import Status


class Peer(NamedTuple):
    """The client that makes a call."""

    caller: Caller
    """The address, and the user whose certificate the client has shown."""
    connection: int
    """The number of the client's connection. It is never used again while the node runs."""
    token: str
    """The token or secret that the client shows with each call; empty if none."""
    needs_leader: bool = False
    """Whether the call is to fail while the key space has no leader: the metadata ``hasleader``."""


class Malformed(Exception):
    """The bytes are no such message."""


class Failure(Exception):
    """Ends a call with a status of gRPC, see :class:`~quorate.shards.frontends.grpc.wire.status.Status`."""

    def __init__(self, code: int, text: str, trailers: list[tuple[bytes, bytes]] | None = None) -> None:
        super().__init__(text)
        self.code: Final = code
        self.text: Final = text
        self.trailers: Final = trailers


def failure_in(error: Exception) -> Failure | None:
    """The failure that a method has raised, perhaps in a nursery; None if it raised something else."""
    if isinstance(error, ExceptionGroup):
        found = [failure_in(one) for one in error.exceptions]
        return found[0] if all(found) else None
    if isinstance(error, Malformed):
        return Failure(Status.INTERNAL, f"grpc: error unmarshalling request: {error}")
    return error if isinstance(error, Failure) else None
