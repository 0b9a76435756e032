"""Implements etcd's ``Snapshot``. It sends a backup of the whole cluster, at the pace at which the client
reads it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Final

import trio

from quorate.primitives.errors import QuorateError, Unavailable
from quorate.router.client.client import Client
from quorate.shards.frontends.etcd.wire.messages import encode
from quorate.shards.frontends.etcd.wire.refusals import (
    TOO_MANY_REQUESTS,
    failure_of,
    refusal,
    unserved_failure,
)
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.methods import Exchange
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.runtime.process.config import BackupStream

SNAPSHOTS_MAX: Final = 4
"""The maximum number of snapshots that one endpoint sends at once."""
BLOB_BYTES: Final = 64 << 10
_HASH_BYTES: Final = 32


class Snapshots:
    """Serves etcd's ``Snapshot`` method at one address, and limits how many snapshots are sent at once."""

    def __init__(self, stream: BackupStream | None) -> None:
        self._stream: Final = stream
        self._in_progress = 0

    async def send(
        self, exchange: Exchange, connect: Callable[[], AbstractAsyncContextManager[Client]]
    ) -> None:
        """Streams a backup of the cluster to the etcd client. ``connect`` opens a client with the caller's
        rights, so that the audit log records each backup."""
        if self._stream is None:
            raise unserved_failure("a snapshot", "snapshot save")
        if self._in_progress >= SNAPSHOTS_MAX:
            raise refusal(TOO_MANY_REQUESTS)
        self._in_progress += 1
        try:
            async with connect() as client:
                try:
                    digest = await self._stream(client, partial(_send_blobs, exchange))
                except Unavailable as error:
                    raise Failure(Status.UNAVAILABLE, f"etcdserver: {error}") from error
                except QuorateError as error:
                    raise failure_of(error) from error
        finally:
            self._in_progress -= 1
        exchange.send(encode("SnapshotResponse", {"blob": digest}))


async def _send_blobs(exchange: Exchange, data: bytes) -> None:
    for offset in range(0, len(data), BLOB_BYTES):
        await trio.lowlevel.checkpoint()
        await exchange.wait_drained()
        # The remaining size is unknown until the end. Report a nonzero size, because some clients take 0 to
        # mean the end.
        exchange.send(
            encode(
                "SnapshotResponse",
                {"remaining_bytes": _HASH_BYTES, "blob": data[offset : offset + BLOB_BYTES]},
            )
        )
