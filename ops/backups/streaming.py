"""Writes a backup as a stream, in the form that ``etcdctl snapshot save`` expects of a server."""

from __future__ import annotations

import hashlib
import io
from collections.abc import Awaitable, Callable

import trio

from quorate.ops.backups.archive import BackupWriter, make_padding
from quorate.ops.backups.saving import BackupJob
from quorate.ops.cli.exits import Failure
from quorate.primitives.errors import Unavailable
from quorate.router.client.client import Client


async def stream_backup(client: Client, send: Callable[[bytes], Awaitable[None]]) -> bytes:
    """Streams a backup to ``send``. Reads more data from the cluster only after ``send`` returns. Returns the
    hash that the caller must send after the backup. Raises QuorateError."""
    buffer, digest = io.BytesIO(), hashlib.sha256()
    writer = BackupWriter(buffer)

    def capture_output(write: Callable[[], object]) -> bytes:
        write()
        data = buffer.getvalue()
        buffer.seek(0)
        buffer.truncate()
        digest.update(data)
        return data

    async def add(kind: int, content: bytes) -> None:
        # Compress in a thread, so that the node keeps serving.
        await send(await trio.to_thread.run_sync(capture_output, lambda: writer.add(kind, content)))

    try:
        await BackupJob(client, add, lambda _: None).run()
    except Failure as failure:
        raise Unavailable(f"the backup failed: {failure}") from None
    writer.end()
    await send(capture_output(lambda: buffer.write(make_padding(writer.written_bytes))))
    return digest.digest()
