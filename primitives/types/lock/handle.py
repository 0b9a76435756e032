"""The client API of locks. ``handles/holding.py`` explains why the holder of a lost lock learns of the loss
before another client can acquire the lock."""

from __future__ import annotations

import weakref
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final

import anyio

from quorate.primitives.errors import Code, SessionLost
from quorate.primitives.handles.callers import OpenBlocks, current_caller
from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import (
    LINEARIZABLE,
    Cancellable,
    ClientPort,
    Guard,
    Handle,
    Lease,
    LeaseState,
    ReadLevel,
    run_concurrently,
)
from quorate.primitives.handles.holding import Acquirer, Fence, Held, Holder
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.reference import Reference
from quorate.primitives.public import publish
from quorate.primitives.types.lock.machine import HOLDER_LAYOUT, LockMachine, Op, QueryOp
from quorate.primitives.wire.durations import Duration, to_ttl_ms
from quorate.primitives.wire.ids import Revision
from quorate.primitives.wire.records import U64, Answer


class _ReentrantHold:
    """Tracks the grants of a reentrant lock that one task or thread holds. Each acquisition adds a grant.
    Releasing the last grant releases the lock."""

    __slots__ = ("_client_holds", "_grants", "_grants_created", "_key", "lease", "token")

    def __init__(
        self, client_holds: dict[_HoldKey, _ReentrantHold], key: _HoldKey, token: int, lease: Lease
    ) -> None:
        client_holds[key] = self
        self._client_holds: Final = client_holds
        self._key: Final = key
        self._grants: Final[set[int]] = set()
        """The numbers of the unreleased grants. If the caller discards a grant without releasing it, its
        number stays in this set."""
        self._grants_created = 0
        self.token: Final = token
        self.lease: Final = lease

    def add_grant(self) -> int:
        """Adds a grant and returns its number."""
        self._grants_created += 1
        self._grants.add(self._grants_created)
        return self._grants_created

    def remove_grant(self, number: int) -> bool:
        """Removes the grant with this number, and returns True if no grant is left. Idempotent."""
        self._grants.discard(number)
        if not self._grants and self._client_holds.get(self._key) is self:
            del self._client_holds[self._key]
        return not self._grants


_REENTRANT_REASON: Final = "the client counts the grants of a reentrant lock: open it without reentrant=True"
_MULTIPLE_LOCKS_REASON: Final = "it concerns several locks: give a step for each"
_HoldKey = tuple[str, str, object]
"""Identifies a reentrant hold: the lock's namespace, the lock's name, and a weak reference to the task or
thread that holds the lock."""
_REENTRANT_HOLDS: Final[weakref.WeakKeyDictionary[ClientPort, dict[_HoldKey, _ReentrantHold]]] = (
    weakref.WeakKeyDictionary()
)
"""For each client, the reentrant locks that its tasks and threads hold."""


class Grant(Fence):
    """A lock that this client holds. The client holds the lock until it releases this grant or loses its
    lease.

    ``async with grant:`` runs a block and then releases the lock; see :class:`Lock`. A grant can be entered
    once.
    """

    _ALLOWS_TASKLESS = True

    WHAT = "the lock"

    __slots__ = ("_number", "_reentrant_hold")

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        token: int,
        lease: Lease,
        entries: _ReentrantHold | None = None,
    ) -> None:
        super().__init__(port, ref, token, lease)
        self._reentrant_hold: Final = entries
        self._number: Final = 0 if entries is None else entries.add_grant()

    async def _send_check(self) -> Answer:
        return await self._port.command(self._ref, Op.CHECK, [self.token], carry_on=True)

    async def _send_release(self) -> Answer:
        if self._reentrant_hold is not None:
            refuse_in_transaction(self._port, _REENTRANT_REASON)
        if self._reentrant_hold is not None and not self._reentrant_hold.remove_grant(self._number):
            return Answer(Code.OK, Revision(0), b"")
        return await self._port.command(self._ref, Op.RELEASE, [self.token], carry_on=True)

    def _release_lease(self) -> None:
        super()._release_lease()
        if self._reentrant_hold is not None:
            self._reentrant_hold.remove_grant(self._number)


class Lock(Handle, Acquirer[Grant]):
    """A distributed mutex: it has one holder at a time among all clients of the cluster, first come, first
    served.

    ``async with client.lock("name") as grant:`` holds the lock for a block. If the client cannot reach the
    cluster for its session timeout, it loses its lease: the block is cancelled and SessionLost raised, unless
    the block raised another error. Leaving the block releases the lock. If the block was cancelled, the
    release may take up to a second.

    Only the fencing token, ``grant.token``, protects a resource outside the cluster: send the token with each
    request, and make the resource reject tokens below the highest that it has seen. For co-located data,
    write in a transaction with the grant's ``check``.

    Many tasks may share one handle, and the lock still admits only one of them at a time. A task that
    acquires the lock twice waits for itself, unless both calls use ``reentrant`` handles. In that case the
    task gets the lock again at once, with the same token. The lock becomes free when the task has released
    all its grants.

    ``delay`` protects resources that do not check tokens: if the client's session ends before the release,
    the lock stays closed for this many seconds. That gives a partitioned client time to notice that it has
    lost the lock.

    The cluster removes a lock 30 to 60 seconds after its last use. Handles keep working and tokens keep
    growing; only listings, ``exists`` and positions show the removal.

    In Python, a reentrant lock belongs to its calling task or thread. A call under ``asyncio.wait_for``
    belongs to the waiting caller. A call under ``create_task``, ``gather`` or ``shield`` belongs to the new
    task instead. Do not keep a reentrant lock while its thread returns to a pool: the pool's next job would
    hold the lock, too.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            lock = client.lock("documented lock")
            async with lock as grant:
                assert (await lock.holder()).token == grant.token
                assert await lock.try_acquire() is None

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    _ALLOWS_TASKLESS = True

    TYPE = LockMachine.TYPE
    NAME = LockMachine.NAME

    __slots__ = ("_blocks", "_delay_ms", "_reentrant")

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        reentrant: bool = False,
        delay: Duration | None = None,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        super().__init__(port, namespace, name, partitions=0, read=read)
        self._reentrant: Final = reentrant
        self._delay_ms: Final = to_ttl_ms(delay, "delay")
        self._blocks = OpenBlocks()

    async def _request_grant(self, *, wait: bool) -> Grant | None:
        if not self._reentrant:
            granted = await self._request_lock(wait=wait)
            return None if granted is None else Grant(self._port, self._ref, *granted)
        refuse_in_transaction(self._port, _REENTRANT_REASON)
        hold_key = (self.namespace, self._ref.name, weakref.ref(current_caller()))
        client_holds = _REENTRANT_HOLDS.setdefault(self._port, {})
        reentrant_hold = client_holds.get(hold_key)
        if reentrant_hold is None or reentrant_hold.lease.state == LeaseState.LOST:
            granted = await self._request_lock(wait=wait)
            if granted is None:
                return None
            reentrant_hold = _ReentrantHold(client_holds, hold_key, *granted)
        return Grant(self._port, self._ref, reentrant_hold.token, reentrant_hold.lease, reentrant_hold)

    async def _request_lock(self, *, wait: bool) -> tuple[int, Lease] | None:
        """Asks the cluster for the lock. Returns the fencing token and the lease that the lock depends on, or
        None if the lock was not granted."""
        if self._delay_ms:
            args = [wait, self._delay_ms]
            answer = await self._port.command(self._ref, Op.ACQUIRE_DELAYED, args, deferred=True)
        else:
            op = Op.ACQUIRE if wait else Op.TRY_ACQUIRE
            answer = await self._port.command(self._ref, op, [], deferred=True)
        if answer.code != Code.OK:
            return None
        return int(U64.unpack(answer.result)[0]), self._port.lease(self._ref)

    @single_request(READ)
    async def holder(self, *, read: ReadLevel | None = None) -> Holder | None:
        """Returns the holder of the lock, or None. ``read`` sets how fresh the answer must be."""
        answer = await self._port.query(self._ref, QueryOp.HOLDER, [], read=read or self._read)
        if answer is None or answer.code != Code.OK:
            return None
        return Holder(*HOLDER_LAYOUT.unpack(answer.result))

    @single_request(READ)
    async def waiting(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of calls that are waiting for the lock. The calls of a disconnected client are
        counted until its session ends."""
        answer = await self._port.query(self._ref, QueryOp.WAITING, [], read=read or self._read)
        return 0 if answer is None else int(U64.unpack(answer.result)[0])


class _CombinedLease:
    """Combines the leases of several grants into one lease, which is lost as soon as any of them is lost."""

    def __init__(self, leases: Sequence[Lease]) -> None:
        self._leases: Final = leases

    @property
    def state(self) -> str:
        states = [lease.state for lease in self._leases]
        worst = (LeaseState.LOST, LeaseState.SUSPENDED)
        return next((state for state in worst if state in states), LeaseState.CONNECTED)

    @property
    def is_deleted(self) -> bool:
        return any(lease.is_deleted for lease in self._leases)

    def remaining(self) -> float:
        return min(lease.remaining() for lease in self._leases)

    def guard(self, scope: Cancellable) -> Guard:
        return _CombinedGuard([lease.guard(scope) for lease in self._leases])

    def hold(self) -> None:
        for lease in self._leases:
            lease.hold()

    def release(self) -> None:
        for lease in self._leases:
            lease.release()


class _CombinedGuard:
    """Cancels a scope when the first of several leases is lost."""

    def __init__(self, guards: Sequence[Guard]) -> None:
        self._guards: Final = guards
        self._entered: Final = ExitStack()

    @property
    def lost(self) -> bool:
        return any(guard.lost for guard in self._guards)

    def __enter__(self) -> Guard:
        for guard in self._guards:
            self._entered.enter_context(guard)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._entered.__exit__(kind, error, trace)


class HeldLocks(Held):
    """Several locks that this client holds together. The client holds them until it releases them all, or
    loses the lease of any of them.

    ``async with held:`` runs a block and then releases them; see :class:`Locks`. It can be entered once. If
    one lock is lost, ``release()`` releases the others and returns False.

    Each lock has its own fencing token: send ``held.tokens[name]`` to the resource that the lock ``name``
    protects. There is no single ``token``, because the tokens of different locks are unrelated.
    """

    WHAT = "one of the locks"

    __slots__ = ("_grants", "tokens")

    def __init__(self, port: ClientPort, grants: Sequence[Grant]) -> None:
        leases = _CombinedLease([grant._lease for grant in grants])
        super().__init__(port, grants[0]._ref, 0, leases)
        del self.token
        for grant in grants:
            grant._release_lease()  # This object holds the leases from now on.
        self._grants: Final = grants
        self.tokens: Final[Mapping[str, int]] = {grant._ref.name: grant.token for grant in grants}
        """The fencing token of each lock, by its name."""

    @property
    def _display_name(self) -> str:
        return ", ".join(self.tokens)

    def __repr__(self) -> str:
        return f"<grants {self.tokens}, {self.state}>"

    if not TYPE_CHECKING:  # Type checkers would otherwise accept any attribute.

        def __getattr__(self, name: str) -> Any:
            if name == "token":
                raise AttributeError(
                    f"the locks {self._display_name} have no common token: "
                    "send each resource the token of its own lock, from `tokens[name]`"
                )
            return object.__getattribute__(self, name)

    @single_request(WRITE)
    async def release(self) -> bool:
        """Releases all locks. If one of them is lost, releases the others and returns False.

        :meta private:
        """
        if self.lost:
            refuse_in_transaction(self._port, _MULTIPLE_LOCKS_REASON)
            await run_concurrently([grant.release for grant in self._grants])
            self._release_lease()
            return False
        return await super().release()

    async def _send_release(self) -> Answer:
        refuse_in_transaction(self._port, _MULTIPLE_LOCKS_REASON)
        # Send the releases concurrently, so that all of them are sent even if the caller is cancelled.
        answers = await run_concurrently([grant._send_release for grant in self._grants])
        return next((answer for answer in answers if answer.code != Code.OK), answers[0])


class Locks(Acquirer[HeldLocks]):
    """Several locks, acquired all or none.

    ``async with client.locks("a", "b") as held:`` waits for them and holds them for a block. If the client
    loses the lease of one, the block is cancelled and SessionLost raised, unless the block raised another
    error. Leaving the block releases all.

    Every client acquires the locks in the order of their names, whatever the order in the call, so callers
    never wait for each other in a circle. While a call waits for one lock, it holds the locks whose names
    sort earlier. A program that acquires several of these locks in separate calls must use the same order.

    A name refers to the same lock here as in ``client.lock``.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            async with client.locks("documented from", "documented to") as held:
                assert held.tokens.keys() == {"documented from", "documented to"}
                assert await client.lock("documented to").try_acquire() is None

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    __slots__ = ("_blocks", "_locks", "_port")

    def __init__(
        self, port: ClientPort, namespace: str, names: Sequence[str], delay: Duration | None = None
    ) -> None:
        locks = [Lock(port, namespace, name, delay=delay) for name in names]
        by_name = {lock._ref.name: lock for lock in locks}
        if not by_name:
            raise ValueError("no lock is named")
        self._port: Final = port
        self._locks: Final = [by_name[name] for name in sorted(by_name)]
        self._blocks = OpenBlocks()

    async def _request_grant(self, *, wait: bool) -> HeldLocks | None:
        grants: list[Grant] = []
        try:
            for lock in self._locks:
                if not await self._acquire_next(grants, lock, wait=wait):
                    await run_concurrently([grant.release for grant in grants])
                    return None
            return HeldLocks(self._port, grants)
        except BaseException as error:
            with anyio.CancelScope(shield=True):  # Each release takes at most a second.
                await run_concurrently([partial(grant._release_after_error, error) for grant in grants])
            raise

    async def _acquire_next(self, grants: list[Grant], lock: Lock, *, wait: bool) -> bool:
        """Acquires ``lock`` and appends its grant to ``grants``. Returns False if ``wait`` is False and the
        lock is not free. Raises SessionLost if any of the earlier ``grants`` is lost meanwhile."""
        new_grant = None
        with (
            anyio.CancelScope() as scope,
            _CombinedLease([grant._lease for grant in grants]).guard(scope) as guard,
        ):
            new_grant = await lock._request_grant(wait=wait)
        if new_grant is not None:
            grants.append(new_grant)
        if guard.lost:
            raise SessionLost(f"the lease of a lock was lost while waiting for {lock.name!r}")
        return new_grant is not None

    def __repr__(self) -> str:
        return f"<locks {', '.join(lock.name for lock in self._locks)}>"


publish(Grant, HeldLocks, Lock, Locks)
