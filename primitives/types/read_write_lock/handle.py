"""The client API of read-write locks."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.handles.callers import OpenBlocks
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, Handle, Lease, LeaseState, ReadLevel
from quorate.primitives.handles.holding import Acquirer, Fence
from quorate.primitives.handles.many import PartitionScan
from quorate.primitives.handles.reference import Reference
from quorate.primitives.public import publish
from quorate.primitives.replicated.permits import GRANT
from quorate.primitives.types.read_write_lock.machine import ALL_PERMITS, Op, QueryOp, ReadWriteLockMachine
from quorate.primitives.wire.records import U64, Answer


class ReadGrant(Fence):
    """A lock that this client holds for reading, until it releases it or loses its lease.

    ``async with grant:`` runs a block and then releases the lock; see :class:`ReadWriteLock`. A grant can be
    entered once.
    """

    WHAT = "the lock"

    __slots__ = ()

    async def _send_check(self) -> Answer:
        return await self._port.command(self._ref, Op.CHECK, [self.token], carry_on=True)

    async def _send_release(self) -> Answer:
        return await self._port.command(self._ref, Op.RELEASE, [self.token], carry_on=True)


class WriteGrant(ReadGrant):
    """A lock that this client holds for writing, until it releases it, downgrades it or loses its lease.

    ``async with grant:`` runs a block and then releases the lock; see :class:`ReadWriteLock`. A grant can be
    entered once.
    """

    __slots__ = ()

    async def downgrade(self) -> bool:
        """Turns this write grant into a read grant, so that other readers can acquire the lock too. No writer
        can acquire it in between. Returns False if the lock was already lost or released.

        The token stays the same, and ``check`` still passes. If the call is cancelled, the downgrade
        continues in the background.
        """
        if self.state not in (LeaseState.CONNECTED, LeaseState.SUSPENDED):
            return False
        answer = await self._port.command(self._ref, Op.DOWNGRADE, [self.token], carry_on=True)
        return answer.code == Code.OK


@dataclass(frozen=True, slots=True)
class ReadWriteHolder:
    """A holder of a read-write lock."""

    session: int
    """The number of the holder's session in the lock's group. ``quorate session ls`` shows it."""
    token: int
    """The grant's fencing token."""
    writes: bool
    """Whether this holder has the lock for writing."""


def _decode_holder(key: bytes, row: bytes) -> ReadWriteHolder:
    session, token = GRANT.unpack(key)
    return ReadWriteHolder(session, token, row == U64.pack(ALL_PERMITS))


async def _request_lock(port: ClientPort, ref: Reference, op: int, *, wait: bool) -> tuple[int, Lease] | None:
    """Asks the cluster for the lock. Returns the fencing token and the lease that the lock depends on, or
    None if the lock was not granted."""
    answer = await port.command(ref, op, [wait], deferred=True)
    return (int(U64.unpack(answer.result)[0]), port.lease(ref)) if answer.code == Code.OK else None


class ReadLock(Acquirer[ReadGrant]):
    """The reading side of a read-write lock: ``async with lock.read():`` holds it for a block."""

    __slots__ = ("_blocks", "_port", "_ref")

    def __init__(self, port: ClientPort, ref: Reference) -> None:
        self._port: Final = port
        self._ref: Final = ref
        self._blocks = OpenBlocks()

    async def _request_grant(self, *, wait: bool) -> ReadGrant | None:
        granted = await _request_lock(self._port, self._ref, Op.READ, wait=wait)
        return None if granted is None else ReadGrant(self._port, self._ref, *granted)


class WriteLock(Acquirer[WriteGrant]):
    """The writing side of a read-write lock: ``async with lock.write():`` holds it for a block."""

    __slots__ = ("_blocks", "_port", "_ref")

    def __init__(self, port: ClientPort, ref: Reference) -> None:
        self._port: Final = port
        self._ref: Final = ref
        self._blocks = OpenBlocks()

    async def _request_grant(self, *, wait: bool) -> WriteGrant | None:
        granted = await _request_lock(self._port, self._ref, Op.WRITE, wait=wait)
        return None if granted is None else WriteGrant(self._port, self._ref, *granted)


class ReadWriteLock(Handle):
    """A lock for many readers or one writer at a time, among all clients of the cluster.

    ``async with client.read_write_lock("name").read():`` holds it for a block together with other readers,
    and ``.write()`` holds it exclusively. Requests are served in their order, so a writer waits only for
    earlier requests. Readers that come later wait until the writer is done. :meth:`WriteGrant.downgrade`
    turns a writer into a reader.

    If the client cannot reach the cluster for its session timeout, it loses its lease: the block is cancelled
    and SessionLost raised, unless the block raised another error. Leaving the block releases the lock. If the
    block was cancelled, the release may take up to a second.

    A writer's fencing token, ``grant.token``, is higher than those of all previous holders. Send the token
    with each write, and make the resource reject tokens below the last writer's token.

    The lock is not reentrant: a task that holds it for reading and asks to write waits for itself.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            prices = client.read_write_lock("documented prices")
            async with prices.read(), prices.read():
                assert await prices.write().try_acquire() is None
            async with prices.write() as grant:
                assert await prices.read().try_acquire() is None
                await grant.downgrade()
                async with prices.read():
                    assert len([holder async for holder in prices.holders()]) == 2

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = ReadWriteLockMachine.TYPE
    NAME = ReadWriteLockMachine.NAME

    __slots__ = ()

    def __init__(
        self, port: ClientPort, namespace: str, name: str, *, read: ReadLevel = LINEARIZABLE
    ) -> None:
        super().__init__(port, namespace, name, partitions=0, read=read)

    def read(self) -> ReadLock:
        """Returns the read side of the lock. Use it with ``async with``, or call its ``acquire`` methods."""
        return ReadLock(self._port, self._ref)

    def write(self) -> WriteLock:
        """Returns the write side of the lock. Use it with ``async with``, or call its ``acquire`` methods."""
        return WriteLock(self._port, self._ref)

    def holders(self, *, read: ReadLevel | None = None) -> AsyncIterator[ReadWriteHolder]:
        """Iterates over the holders, with ``async for``. Each page of up to 1,000 is read atomically."""
        return PartitionScan(
            self._port, self._ref, QueryOp.PAGE, _decode_holder, values=True, read=read or self._read
        )


publish(ReadGrant, ReadLock, ReadWriteHolder, ReadWriteLock, WriteGrant, WriteLock)
