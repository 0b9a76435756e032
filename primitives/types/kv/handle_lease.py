"""The client's handle for the leases of key spaces."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from types import TracebackType
from typing import NamedTuple, Protocol

from quorate.primitives.errors import Code
from quorate.primitives.handles.gathering import call_outside_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, Cancellable, LeaseState, ReadLevel, check_revision
from quorate.primitives.handles.holding import Held
from quorate.primitives.handles.many import PartitionScan
from quorate.primitives.handles.marks import READ, single_request
from quorate.primitives.public import publish
from quorate.primitives.types.etcd.handle_lease_endings import wait_for_kv_lease
from quorate.primitives.types.kv.machine import Op, QueryOp
from quorate.primitives.types.kv.machine_leases import ALL_REMOVED
from quorate.primitives.wire.codec import Key, read_key
from quorate.primitives.wire.records import U64, Answer
from quorate.primitives.wire.together import format_name


class LeaseLike(Protocol):
    """Any object that identifies a lease by its number: a :class:`KvLease` of the async or the blocking
    client."""

    @property
    def token(self) -> int:
        """The lease's number."""


def to_lease_number(lease: LeaseLike | int | None) -> int:
    """Returns the number of a lease, given as a lease object or as an int, and 0 for None. Raises TypeError
    for anything else."""
    if lease is None:
        return 0
    number = lease if type(lease) is int else getattr(lease, "token", None)
    if type(number) is not int:
        raise TypeError(f"lease is what grant() returned, or its number, not {type(lease).__name__}")
    return check_revision(number, "lease")


class LeaseInfo(NamedTuple):
    """A lease's time to live, and how much of it remains."""

    ttl: float | None
    """The lease's time to live in seconds, or None if it ends with a client's session."""
    left: float | None
    """Seconds until the lease ends unless it is renewed, as of the last write to the Raft group. None if the
    lease has no time to live."""


class DetachedLease:
    """A stand-in for the client's session lease. It is used by a :class:`KvLease` whose lifetime is not tied
    to this client's session."""

    __slots__ = ("_scope", "lost")

    def __init__(self) -> None:
        self.lost = False
        """Whether a call has found that the key space's lease has ended."""
        self._scope: Cancellable | None = None

    @property
    def state(self) -> str:
        """The ``LeaseState``: LOST once a call has found that the lease has ended, and otherwise
        CONNECTED."""
        return LeaseState.LOST if self.lost else LeaseState.CONNECTED

    @property
    def is_deleted(self) -> bool:
        """Always False, because this object never asks the cluster whether the key space was deleted."""
        return False

    def remaining(self) -> float:
        """Returns 0, because no remaining time is certain without asking the cluster."""
        return 0.0

    def guard(self, scope: Cancellable) -> DetachedLease:
        """Registers ``scope``, which is cancelled when a call finds that the lease has ended. Returns this
        object, as a context manager."""
        self._scope = scope
        return self

    def __enter__(self) -> DetachedLease:
        if self.lost:
            self.end()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._scope = None

    def end(self) -> None:
        """Marks the lease as lost and cancels the guarded scope. Called when a call finds that the lease has
        ended."""
        self.lost = True
        if self._scope is not None:
            self._scope.cancel()

    def hold(self) -> None:
        """Does nothing, because this lease needs no session to be kept alive."""

    def release(self) -> None:
        """Does nothing, because :meth:`hold` keeps nothing alive."""


class KvLease(Held):
    """A lease of a key space. When it ends, the entries that were put with it are removed. Up to 150 entries
    are removed atomically, and more entries are removed in several steps.

    A lease without a time to live lasts as long as this client's session, so the entries show that the
    program is alive. ``async with lease:`` runs a block and then ends the lease. If the session is lost, the
    entries are gone for all clients, the block is cancelled, and SessionLost raised.

    A lease with a time to live ends that long after the last :meth:`renew`, whatever happens to this client.
    After an outage of the cluster, such as a leader change, the time to live starts again, but for at most
    five minutes. For such a lease, :attr:`state` and :attr:`lost` only reflect the last call, and
    :meth:`remaining` is always 0. Use :meth:`info` to get the remaining time. A lease can be entered once.
    """

    WHAT = "entries of"

    __slots__ = ()

    @property
    def number(self) -> int:
        """The lease's number. Other programs find the lease with :meth:`Kv.lease`."""
        return self.token

    async def renew(self) -> bool:
        """Starts the time to live again. Returns False if the lease has ended. A lease without a time to live
        needs no renewal."""
        answer = await self._port.command(self._ref, Op.RENEW, [self.token])
        if answer.code != Code.OK and isinstance(self._lease, DetachedLease):
            self._lease.end()
        return answer.code == Code.OK

    async def revoke(self) -> bool:
        """Ends the lease and waits until all its entries are removed; the same as :meth:`release`. Returns
        False if it had ended."""
        return await self.release()

    async def _send_release(self) -> Answer:
        answer = await self._port.command(self._ref, Op.REVOKE, [self.token], carry_on=True)
        if answer.result != ALL_REMOVED:
            query = partial(self._port.query, self._ref, read=LINEARIZABLE)
            await call_outside_transaction(self._port, partial(wait_for_kv_lease, query, self.token))
        return answer

    @single_request(READ)
    async def info(self, *, read: ReadLevel | None = None) -> LeaseInfo | None:
        """Returns the lease's time to live and its remaining time, or None if it has ended."""
        answer = await self._port.query(self._ref, QueryOp.LEASE, [self.token], read=read or LINEARIZABLE)
        if answer is None or answer.code != Code.OK:
            return None
        ttl_ms, left_ms = (int(U64.unpack_from(answer.result, offset)[0]) for offset in (0, U64.size))
        return LeaseInfo(ttl_ms / 1000, min(left_ms, ttl_ms) / 1000) if ttl_ms else LeaseInfo(None, None)

    def keys(self, *, read: ReadLevel | None = None) -> AsyncIterator[Key]:
        """Iterates over the keys of the entries that are attached to the lease, in order."""
        return PartitionScan(
            self._port,
            self._ref,
            QueryOp.LEASE_KEYS,
            lambda key, _: read_key(key),
            values=False,
            read=read or LINEARIZABLE,
            given=(self.token,),
        )

    def __repr__(self) -> str:
        return f"<lease {self.token} of {format_name(self._ref.name)}, {self.state}>"


publish(KvLease, LeaseInfo)
