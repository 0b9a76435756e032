"""The base of locks, permits, leaderships and tasks: grants that a client holds under a lease.

A holder always knows that its lease is lost before another client gets the grant, even if it receives no
message. The client and the leader each run a timer for the session timeout, and the client's timer expires
first:

1. The client counts from when it *sent* the last keepalive that was confirmed, less a margin for clock drift
   (``router/session/leasing/leases.py``). At that deadline ``lost`` is true, and the block is cancelled.
2. The leader counts from when that keepalive *arrived*. It confirms a keepalive only after proving that it
   still leads, and a new leader restarts all leases (``shards/replica/group/leases.py``).
3. At its own deadline, the leader logs the session's end. Only that entry frees the grant
   (``host/clients/sessions.py``).

This order also holds when the slot moves (``host/moving/moves.py``), when an administrator ends the session
(``host/clients/sessions.py``), when a leader is deposed (``types/election/machine.py``), and when the
primitive is deleted (``host/partitions/draining.py``).

Beware that a process can be paused between checking its grant and acting on it. Only fencing covers that gap.
Use the fencing token for resources outside the cluster, and :meth:`Fence.check` in a transaction.
"""

from __future__ import annotations

from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, NamedTuple, Self, TypeVar

import anyio

from quorate.primitives.errors import Code, InvariantViolation, QuorateError, SessionLost
from quorate.primitives.handles.blocks import BlockScope, block_scope, shielded_timeout, statement_scope
from quorate.primitives.handles.callers import Entry, OpenBlocks, current_caller
from quorate.primitives.handles.handle import Cancellable, ClientPort, InterruptProtected, Lease, LeaseState
from quorate.primitives.handles.lasting import Patience
from quorate.primitives.handles.marks import WAIT, WRITE, single_request
from quorate.primitives.handles.reference import Reference
from quorate.primitives.public import publish
from quorate.primitives.runtime.checks import UnsupportedRuntime
from quorate.primitives.runtime.frames import calling_frame, is_coroutine
from quorate.primitives.wire.records import Answer
from quorate.primitives.wire.together import split_name

RELEASE_SECONDS: Final = 1.0
"""The longest time that the exit of a cancelled ``async with`` block waits for the grant's release."""

RELEASED: Final = "released"
"""The state after a release."""


class BoundEntries(dict[bytes, tuple[Lease, int]]):
    """Tracks the entries that a handle has bound to the session. Maps each entry's key to (lease, revision).
    The lease is kept alive for the entry, and the revision is that of the write that bound it. The revision
    is needed to order the writes, because tasks may get their answers in any order."""

    __slots__ = ()

    def keep(self, key: bytes, lease: Lease, revision: int) -> None:
        """Records an entry that was bound to the session at ``revision``, and keeps ``lease`` alive for
        it."""
        lease.hold()
        previous = self.get(key)
        if previous is not None:
            previous[0].release()
            revision = max(revision, previous[1])
        self[key] = lease, revision

    def drop(self, key: bytes, revision: int) -> None:
        """Stops keeping the lease alive for an entry that was removed or overwritten at ``revision``. Does
        nothing if the entry was bound again after that revision."""
        binding = self.get(key)
        if binding is not None and binding[1] <= revision:
            del self[key]
            binding[0].release()


class Interrupted(Exception):
    """Raised in a grant's async block when a blocking thread's ``with`` block was left by Ctrl-C or by the
    program's exit. It does not mean that the block's work failed."""


def has_failed(error: BaseException) -> bool:
    """Whether ``error`` means that a block's work failed, as opposed to being stopped."""
    # SystemExit comes from argparse, for example. By convention, the exit code 128 plus a signal number means
    # "stopped", not "failed".
    if isinstance(error, SystemExit):
        code: object = getattr(error, "code", None)  # It may have any type, unlike in Python's stubs.
        return code is not None and not (isinstance(code, int) and (code == 0 or 128 < code <= 192))
    return isinstance(error, Exception) and not isinstance(error, Interrupted)


class _BlockGuard:
    """Cancels a block when its lease is lost. The guard is turned off as soon as a release begins."""

    __slots__ = ("_guard", "_is_entered", "_lease", "_scope")

    def __init__(self, lease: Lease, scope: Cancellable) -> None:
        self._lease: Final = lease
        self._scope: Final = scope
        self.start()

    def start(self) -> None:
        """Starts guarding the block. Cancels it at once if the lease is already lost."""
        self._guard = self._lease.guard(self._scope).__enter__()
        self._is_entered = True

    def stop(self) -> None:
        """Stops guarding the block. May be called repeatedly."""
        if self._is_entered:
            self._is_entered = False
            self._guard.__exit__(None, None, None)

    @property
    def lost(self) -> bool:
        """Whether the lease was lost while the block was guarded."""
        return self._guard.lost


class Held(InterruptProtected):
    """A lock or leadership, held until it is released or its lease is lost.

    ``async with held:`` runs a block and then releases. If the lease is lost, or the primitive deleted, the
    block is cancelled and SessionLost raised. It can be entered once.
    """

    _ALLOWS_TASKLESS = False

    WHAT: ClassVar[str]
    """The noun that messages put before the primitive's name, such as ``the lock``.

    :meta private:
    """

    __slots__ = (
        "_guard",
        "_holds_lease",
        "_lease",
        "_port",
        "_reason",
        "_ref",
        "_released",
        "_scope",
        "token",
    )

    def __init__(self, port: ClientPort, ref: Reference, token: int, lease: Lease) -> None:
        self._port: Final = port
        self._ref: Final = ref
        self._lease: Final = lease
        self._released = False
        self._holds_lease = True
        """True until this object has released its hold on the lease."""
        lease.hold()
        self._scope: BlockScope | None = None
        """The scope that cancels the grant's block. None until the block is entered."""
        self._reason: Exception | None = None
        """The error to raise because the grant's block was cancelled. None if the block was not cancelled, or
        if it was cancelled because the lease was lost."""
        self._guard: _BlockGuard | None = None
        """The guard that cancels the block if the lease is lost. None while no block runs."""
        self.token: Final = token
        """The fencing token, higher than all earlier ones. Send it with each request to the guarded resource,
        which must reject lower tokens: a client may be paused and act after its lease was lost."""

    @property
    def state(self) -> str:
        """``connected``, ``suspended`` (not confirmed for a while, but still held), ``lost`` or ``released``,
        judged by the clock right now."""
        return RELEASED if self._released else self._lease.state

    @property
    def lost(self) -> bool:
        """Whether the grant was lost before it was released."""
        return self.state == LeaseState.LOST

    def remaining(self) -> float:
        """Returns the seconds for which the grant is certainly still held, even if the cluster cannot be
        reached; 0 if it is lost or released.

        No other client gets the grant before that time has passed, even if the holder learns of a loss
        earlier. The grant ends sooner only when the holder itself gives it up, that is, when it releases the
        grant, leaves the block, or closes its client.

        This guarantee holds when the holder dies, is paused or is partitioned; when nodes fail, leaders
        change or slots move; and when the holder's credentials end. A full disk, a quota, ``clear`` of a map
        and ``configure`` of a semaphore end no grant. The guarantee also holds when an administrator ends the
        session or revokes a right, when a leader is deposed, and when the primitive or its namespace is
        deleted.

        The guarantee does not hold in these cases:

        - The holder's clock stops, or runs more than 2 % slower than the nodes' clocks. Setting the wall
          clock ends no lease, except for Java clients on systems other than Linux. There, a forward jump of
          the clock looks like a suspend, and ends the grant if it exceeds the remaining time.
        - The cluster is restored from a backup, or recovered after a lost quorum. The new cluster frees
          everything, and may not know the holder.
        - A client revokes a lease of a key space, or deletes the key space. The entries are removed at
          once. Leases with a time to live, and those of etcd, promise nothing: they never expire early, but
          any client with the right to write can revoke them.
        """
        return 0.0 if self._released else self._lease.remaining()

    @single_request(WRITE, taskless=True)
    async def release(self) -> bool:
        """Releases the grant and waits for the cluster. Returns False if it was already lost or released.

        If the call is cancelled, the release continues in the background. In a block, the rest of the block
        is no longer cancelled when the lease is lost.
        """
        if self._lease.is_deleted and not self._released and self._port.gathering.step is None:
            await self._release_deleted()
        if not self._begin_release():
            return False
        try:
            answer = await self._send_release()
        except SessionLost:
            return False
        except TimeoutError:  # As after a cancellation, the release continues in the background.
            raise
        except Exception:
            self._undo_release()
            raise
        finally:
            if self._released:
                self._release_lease()
        return answer.code == Code.OK and not self.lost

    def abandon(self) -> None:
        """Marks the grant as released without sending a release, so the cluster keeps it until the lease
        ends. A task's attempt then counts as lost.

        :meta private:
        """
        self._released = True

    def leave_to_session(self) -> None:
        """Abandons the grant, like :meth:`abandon`, but never releases this object's hold on the lease. A
        pending deletion of the primitive therefore keeps waiting until the session ends. Used when the client
        is closing.

        :meta private:
        """
        self._released, self._holds_lease = True, False

    @property
    def is_done(self) -> bool:
        """Whether the holder has given up the grant for good and no longer holds its lease.

        :meta private:
        """
        return not self._holds_lease

    async def _release_deleted(self) -> None:
        """Sends the release that a pending deletion is waiting for. The grant's state stays lost."""
        try:
            # Errors are harmless here: once the lease is released, the client releases the grant by itself.
            with suppress(QuorateError):
                await self._send_release()
        finally:
            self._release_lease()

    def _begin_release(self) -> bool:
        """Marks the grant as released. Returns False if it was already lost or released."""
        if self._released:
            return False
        if self._lease.state == LeaseState.LOST:
            self._release_lease()
            return False
        self._released = True
        if self._guard is not None:
            self._guard.stop()
        return True

    def _undo_release(self) -> None:
        """Marks the grant as held again, because the release has failed."""
        self._released = False
        if self._guard is not None:
            self._guard.start()

    @property
    def _display_name(self) -> str:
        """The primitive's name, as messages show it."""
        return split_name(self._ref.name)[1]

    async def _send_release(self) -> Answer:
        """Sends the command that releases the grant. The answer's code is OK if the grant was held. If the
        call is cancelled, the command continues in the background."""
        raise NotImplementedError

    def _release_lease(self) -> None:
        """Releases this object's hold on the lease, which it no longer needs. If :meth:`release` has failed,
        the cluster releases the grant when the lease ends."""
        if self._holds_lease:
            self._holds_lease = False
            self._lease.release()

    async def _release_after_success(self) -> None:
        """Releases the grant after its block has succeeded. The first ``RELEASE_SECONDS`` of the wait are
        shielded from cancellation. The wait ends early if the lease is lost, because the cluster then
        releases the grant anyway."""
        with shielded_timeout(RELEASE_SECONDS) as shield, Patience(True):
            await self.release()
        if shield.cancelled_caught:
            # The first release continues in the background. This second command is applied after it, so its
            # answer shows that the release is done.
            with anyio.CancelScope() as scope, self._lease.guard(scope), Patience(True):
                await self._send_release()
            if scope.cancelled_caught and not self._lease.is_deleted:
                self._on_unconfirmed_release()

    def _on_unconfirmed_release(self) -> None:
        """Called if the lease was lost after the block ended, but before the cluster confirmed the
        release."""

    def _outcome_of(self, error: BaseException) -> BaseException:
        """Returns the error to propagate from a block that raised ``error``. Called in the block's thread."""
        return error

    def _note_error(self, error: BaseException) -> None:
        """A hook for blocking clients. It receives the error that the user's ``with`` block raised, and runs
        in the user's thread. The hook is needed because the grant's async block sees only a placeholder
        error."""

    async def _release_after_error(self, error: BaseException) -> None:
        """Releases the grant while the block's ``error`` propagates. Errors of the release are suppressed, so
        that they do not replace ``error``."""
        with suppress(QuorateError), shielded_timeout(RELEASE_SECONDS), Patience(True):
            await self.release()

    @property
    def _is_taken_away(self) -> bool:
        """Whether another client has ended the grant, possibly sooner than ``remaining()`` promised."""
        return self._lease.is_deleted or self._reason is not None

    def _deletion_error(self) -> QuorateError:
        """Returns the error to raise from a block whose primitive was deleted."""
        why = "the primitive was deleted, or the user has lost the right to it"
        return SessionLost(f"{self.WHAT} {self._display_name!r} is lost: {why}")

    def _cancel_block(self, reason: Exception) -> None:
        """Cancels the block, which then raises ``reason``. Does nothing outside of the block, or if the
        loss of the lease has cancelled it already."""
        if self._scope is not None and self._guard is not None and not self._guard.lost:
            self._reason = reason
            self._scope.cancel()

    async def __aenter__(self) -> Self:
        """Starts to guard the block. Returns itself."""
        if self._scope is not None:
            raise RuntimeError(f"{self.WHAT} that was granted is for one block")
        try:
            scope = block_scope(self._port, self)
        except UnsupportedRuntime as error:
            await self._release_after_error(Interrupted(error))
            raise
        self._begin_block(scope)
        return self

    def _begin_block(self, scope: BlockScope) -> None:
        self._scope = scope
        scope.__enter__()
        self._guard = _BlockGuard(self._lease, scope)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        """Releases the grant. Raises SessionLost if it was lost, unless the block raised another error."""
        scope, guard, self._guard = self._scope, self._guard, None
        if scope is None or guard is None:
            raise RuntimeError("a block that was not entered cannot be left")
        try:
            try:
                guard.stop()
                if scope.__exit__(kind, error, trace):
                    error = None
                if error is None and self._reason is not None:
                    raise self._reason
                if error is None and guard.lost:
                    if self._lease.is_deleted:
                        raise self._deletion_error()
                    raise SessionLost(
                        f"the lease under which {self.WHAT} {self._display_name!r} was held is lost"
                    )
            except BaseException as raised:
                await self._release_after_error(raised)
                raise
            if error is not None:
                outcome = self._outcome_of(error)
                await self._release_after_error(outcome)
                if outcome is not error:
                    raise outcome from error
                return False
            await self._release_after_success()
            return kind is not None
        finally:
            self._release_lease()

    async def _end_block_without_task(self, on_loss: Cancellable) -> None:
        """A shortcut for ``__aexit__`` that a blocking client uses for a block that no task has entered. Call
        it only if the block raised no error and the lease is not lost. If the lease is lost while it waits
        for the release, ``on_loss`` cancels the wait, because the cluster then releases the grant anyway."""
        if self._guard is not None:
            self._guard.stop()
        self._guard = self._scope = None
        try:
            with self._lease.guard(on_loss):
                await self.release()
        finally:
            self._release_lease()

    def __repr__(self) -> str:
        return f"<grant {self.token} of {self._display_name!r}, {self.state}>"


class Fence(Held):
    """A grant that can fence the steps of a transaction."""

    __slots__ = ()

    async def check(self) -> bool:
        """Asks the cluster whether the grant is still held. Returns False if it is lost or released.

        Use this method as a step of a transaction. The other steps then take effect only while the grant is
        held, however long the program was paused. A separate check before a write is not safe, because the
        grant may be lost in between.
        """
        if self._released or self.lost:
            return False
        try:
            answer = await self._send_check()
        except SessionLost:
            return False
        return answer.code == Code.OK

    async def _send_check(self) -> Answer:
        """Sends the command that checks whether the grant is held. Like a release, it goes to the grant's own
        primitive."""
        raise NotImplementedError


class Holder(NamedTuple):
    """The holder of a lock."""

    session: int
    """The number of the holder's session in the lock's group. ``quorate session ls`` shows it."""
    token: int
    """The grant's fencing token."""


H = TypeVar("H", bound=Held)


def missing_attribute_error(lock: object, name: str) -> AttributeError:
    """Builds the AttributeError for an attribute that a lock does not have. For ``release``, the message adds
    a hint, because locks in most other libraries do have that method."""
    text = f"{type(lock).__name__!r} object has no attribute {name!r}"
    if name == "release":
        text += ": release the grant that acquire() returned, or write a `with` block"
    return AttributeError(text, name=name, obj=lock)


class Acquirer(InterruptProtected, Generic[H]):
    """The base class of locks. A lock is acquired with ``acquire`` or ``try_acquire``, or with ``async with
    lock as grant``."""

    _ALLOWS_TASKLESS = False

    __slots__ = ()

    _blocks: OpenBlocks[H]

    async def _request_grant(self, *, wait: bool) -> H | None:
        """Asks for the lock. Returns None if ``wait`` is False and another client holds it or waits for
        it."""
        raise NotImplementedError

    @single_request(WAIT, taskless=True)
    async def acquire(self) -> H:
        """Waits for the lock and returns the grant, which holds it until it is released or its lease is lost.

        Raises SessionLost if the lease is lost while waiting, and Overloaded if too many clients wait. A
        cancelled call leaves neither a waiter nor a grant behind, which may take up to a second.
        """
        grant = await self._request_grant(wait=True)
        if grant is None:
            raise InvariantViolation("a deferred request for a lock was answered without a grant")
        return grant

    @single_request(WRITE, taskless=True)
    async def try_acquire(self) -> H | None:
        """Returns the grant if the lock is free, or None if another client holds it or waits for it. A
        cancelled call leaves no grant behind."""
        return await self._request_grant(wait=False)

    async def __aenter__(self) -> H:
        """Acquires the lock for a block; see :meth:`acquire`."""
        frame = calling_frame()
        entry: Entry[H] = Entry(frame, current_caller())
        grant = await self.acquire()
        if entry.is_statement and is_coroutine(frame):
            # Avoids inspecting the stack for the block's origin.
            grant._begin_block(statement_scope(grant._port, grant))
        else:
            await grant.__aenter__()
        self._blocks.add(entry, grant)
        return grant

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        """Releases the lock. Raises SessionLost if it was lost, unless the block raised another error."""
        frame = calling_frame()
        grant = self._blocks.leave_sole(frame) or self._blocks.leave(frame, current_caller())
        return await grant.__aexit__(kind, error, trace)

    if not TYPE_CHECKING:  # Type checkers find these mistakes themselves.

        def __getattr__(self, name: str) -> Any:
            raise missing_attribute_error(self, name)

        def __enter__(self) -> Any:
            raise TypeError(f"a plain `with` cannot wait: write `async with` for {self!r}")

        def __exit__(self, *_: object) -> None:
            """Exists only because Python looks up ``__exit__`` before it calls ``__enter__``."""


publish(Holder)
