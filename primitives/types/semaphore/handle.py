"""The client API of semaphores."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from quorate.primitives.errors import Code, ConfigMismatch, QuorateError
from quorate.primitives.handles.callers import OpenBlocks
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, Handle, Lease, ReadLevel, check_int64
from quorate.primitives.handles.holding import Acquirer, Fence
from quorate.primitives.handles.many import PartitionScan
from quorate.primitives.handles.marks import READ, WAIT, WRITE, single_request
from quorate.primitives.handles.reference import Reference
from quorate.primitives.public import publish
from quorate.primitives.replicated.permits import GRANT
from quorate.primitives.types.semaphore.machine import PERMITS_MAX, Op, QueryOp, SemaphoreMachine
from quorate.primitives.wire.records import U64, Answer

T = TypeVar("T")


class TooFewPermits(QuorateError):
    """The semaphore has fewer permits in total than the call asks for. Ask for fewer, or configure more."""


class Permit(Fence):
    """Permits that this client holds until it releases them or loses its lease.

    ``async with permit:`` runs a block and then releases them; see :class:`Semaphore`. A permit can be
    entered once.
    """

    WHAT = "the permit"

    __slots__ = ("count",)

    def __init__(self, port: ClientPort, ref: Reference, token: int, lease: Lease, count: int) -> None:
        super().__init__(port, ref, token, lease)
        self.count: Final = count
        """The number of permits."""

    async def _send_check(self) -> Answer:
        return await self._port.command(self._ref, Op.CHECK, [self.token], carry_on=True)

    async def _send_release(self) -> Answer:
        return await self._port.command(self._ref, Op.RELEASE, [self.token], carry_on=True)


@dataclass(frozen=True, slots=True)
class PermitHolder:
    """One grant of a semaphore's permits."""

    session: int
    """The number of the holder's session in the semaphore's group. ``quorate session ls`` shows it."""
    token: int
    """The grant's fencing token."""
    count: int
    """The number of permits."""


@dataclass(frozen=True, slots=True)
class PermitCounts:
    """The numbers of a semaphore's permits at one moment."""

    limit: int
    """The total number of permits, free or taken."""
    available: int
    """The number of free permits."""
    waiting: int
    """The number of calls that wait."""


def _check_permits(permits: int) -> int:
    if not 1 <= check_int64(permits, "the number of permits") <= PERMITS_MAX:
        raise ValueError(f"the number of permits is 1 to {PERMITS_MAX}, not {permits}")
    return permits


def _decode_counts(answer: Answer) -> PermitCounts:
    return PermitCounts(*(int(U64.unpack_from(answer.result, at)[0]) for at in (0, 8, 16)))


def _decode_holder(key: bytes, row: bytes) -> PermitHolder:
    session, token = GRANT.unpack(key)
    return PermitHolder(session, token, U64.unpack(row)[0])


class Semaphore(Handle, Acquirer[Permit]):
    """A number of permits for all clients of the cluster, such as ten connections to a database.

    ``async with client.semaphore("name", permits=10):`` holds one permit for a block, and waits for it first
    if none is free. ``async with await semaphore.acquire(3):`` holds three. Calls are served in their order:
    a call that wants many permits is not overtaken by later calls that want few.

    ``permits`` sets the total number of permits if this call creates the semaphore; the default is 1. Other
    handles must pass the same number, or omit ``permits``. :meth:`configure` changes the number later. After
    that, a handle may pass the initial number, the current number or a recent one.

    If the client cannot reach the cluster for its session timeout, it loses its lease, and all of its permits
    become free together: the block is cancelled and SessionLost raised, unless the block raised another
    error. Leaving the block releases the permits. If the block was cancelled, the release may take up to a
    second.

    Each grant has a fencing token, ``permit.token``, higher than all earlier ones. Any task may hold several
    grants, and permits can be released only through their grant.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            connections = client.semaphore("documented connections", permits=3)
            async with connections, await connections.acquire(2):
                assert await connections.available() == 0
                assert await connections.try_acquire() is None
            assert await connections.available() == 3

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = SemaphoreMachine.TYPE
    NAME = SemaphoreMachine.NAME
    SETTING = "permits"

    __slots__ = ("_blocks", "_initial_permits")

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        permits: int | None = None,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        config = None if permits is None else U64.pack(_check_permits(permits))
        super().__init__(port, namespace, name, partitions=0, config=config, read=read)
        self._initial_permits: Final = permits or 1
        self._blocks = OpenBlocks()

    @single_request(WAIT)
    async def acquire(self, permits: int = 1) -> Permit:
        """Acquires ``permits`` permits. Waits until enough permits are free and all earlier calls have been
        served.

        Raises TooFewPermits if the semaphore has fewer in total, SessionLost if the lease is lost while
        waiting, and Overloaded if too many calls wait. A cancelled call leaves neither a request nor a grant
        behind; that cleanup may take up to a second.
        """
        permit = await self._take(Op.ACQUIRE, _check_permits(permits))
        if permit is None:
            raise TooFewPermits(f"the semaphore {self.name!r} has fewer than {permits} permits in all")
        return permit

    @single_request(WRITE)
    async def try_acquire(self, permits: int = 1) -> Permit | None:
        """Acquires ``permits`` permits without waiting. Returns None if too few are free, or if other calls
        are waiting. A cancelled call leaves no grant behind."""
        return await self._take(Op.TRY_ACQUIRE, _check_permits(permits))

    async def _call_allowing_resize(self, send_request: Callable[[], Awaitable[T]]) -> T:
        """Runs ``send_request`` and returns its result. The request fails if the semaphore was created with a
        different number of permits than this handle asks for. If the semaphore has since been resized to the
        handle's number, this method retries without the configuration check."""
        try:
            return await send_request()
        except ConfigMismatch:
            unchecked_ref = self._ref_without_config()
            answer = await self._port.query(unchecked_ref, QueryOp.STATE, [], read=LINEARIZABLE)
            if answer is None:
                raise
            current_permits = _decode_counts(answer).limit
            if current_permits != self._initial_permits:
                raise ConfigMismatch(
                    f"{self.name!r} exists with permits={current_permits}, "
                    f"not permits={self._initial_permits}; leave permits out to use it as it is, "
                    f"or change it with configure(permits={self._initial_permits})"
                ) from None
            self._ref = unchecked_ref
        return await send_request()

    def _ref_without_config(self) -> Reference:
        """Returns a reference to the semaphore that accepts any number of permits."""
        return Reference(self.namespace, self._ref.name, self.TYPE, None, None)

    async def _take(self, op: int, permits: int) -> Permit | None:
        answer = await self._call_allowing_resize(
            lambda: self._port.command(self._ref, op, [permits], deferred=True)
        )
        if answer.code != Code.OK:
            return None
        lease = self._port.lease(self._ref)
        return Permit(self._port, self._ref, U64.unpack(answer.result)[0], lease, permits)

    async def configure(self, *, permits: int) -> None:
        """Changes the total number of permits. It does not matter which number this handle was opened with.
        Held permits stay held, even if they exceed the new total. A waiting call that asks for more than the
        new total raises TooFewPermits when its turn comes.

        Handles that were opened with the new number, or with a previous number, keep working."""
        await self._configure(Op.CONFIGURE, _check_permits(permits))

    @single_request(READ)
    async def available(self, *, read: ReadLevel | None = None) -> int:
        """Returns how many permits are free."""
        return (await self.counts(read=read)).available

    @single_request(READ)
    async def counts(self, *, read: ReadLevel | None = None) -> PermitCounts:
        """Returns the total number of permits, the number of free permits, and the number of waiting
        calls."""
        answer = await self._call_allowing_resize(
            lambda: self._port.query(self._ref, QueryOp.STATE, [], read=read or self._read)
        )
        return (
            PermitCounts(self._initial_permits, self._initial_permits, 0)
            if answer is None
            else _decode_counts(answer)
        )

    def holders(self, *, read: ReadLevel | None = None) -> AsyncIterator[PermitHolder]:
        """Iterates over the grants, with ``async for``. Each page of up to 1,000 is read atomically."""
        return PartitionScan(
            self._port,
            self._ref_without_config(),
            QueryOp.PAGE,
            _decode_holder,
            values=True,
            read=read or self._read,
        )


publish(Permit, PermitCounts, PermitHolder, Semaphore, TooFewPermits)
