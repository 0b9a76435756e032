"""Starts users' requests to the groups' catalogs of names: deleting a primitive, looking up or listing names,
and running a transaction."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.handles.reference import Reference
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.ids import GROUP_SLOT, GroupId, PrimitiveId, SlotId
from quorate.primitives.wire.limits import INT_MAX
from quorate.primitives.wire.records import SessionOp, Type
from quorate.router.session.calls import NO_ARGUMENTS, Call, CallKind
from quorate.router.session.dispatcher import Dispatcher

PAGE_NAMES: Final = 500
"""The maximum number of names that the client requests in one page of a listing."""


class CatalogRequests:
    """Starts calls to the catalogs. Each ``token`` is stored in the call, so that the driver can find the
    waiting task."""

    __slots__ = ("_dispatcher",)

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher: Final = dispatcher

    def delete(self, now_ms: int, ref: Reference, *, token: Any = None) -> Call:
        """Starts deleting a primitive. The deletion continues even if the caller gives up. The answer is
        ``OK`` once the deletion is done. It is ``CONDITION`` (nothing changed) if the primitive does not
        exist, or if another call is already deleting it."""
        call = self._new_call(CallKind.COMMAND, CatalogOp.DELETE, [ref.namespace, ref.name, ref.type], token)
        call.name = (ref.namespace, ref.name)
        call.deferred = call.carry_on = True
        return self._dispatcher.start(now_ms, call)

    def transact(self, now_ms: int, slot: int, body: bytes, *, grants: bool, token: Any = None) -> Call:
        """Starts a transaction on primitives of ``slot``. ``body`` has its encoded steps; see
        ``CatalogOp.TRANSACT``.

        ``grants`` says that a step acquires a grant, which the client must give back if the caller is
        cancelled. Raises Overloaded if too many calls are in progress.
        """
        call = Call(CallKind.COMMAND, Type.CATALOG, CatalogOp.TRANSACT, NO_ARGUMENTS, body)
        call.slot, call.deferred, call.is_alone, call.token = SlotId(slot), grants, True, token
        return self._dispatcher.start(now_ms, self._dispatcher.admit(call))

    def start_holder_command(
        self, now_ms: int, op: int, slot: int, primitive: PrimitiveId, partition: int
    ) -> Call:
        """Starts a command about the deletion of a partition in which the client holds grants.

        ``op`` is ``SessionOp.ATTEND``, which waits until a deletion begins, or ``LET_GO``, which releases the
        grants so that the deletion can finish. Raises Overloaded if too many calls are in progress.
        """
        call = Call(CallKind.COMMAND, Type.SESSION, op, NO_ARGUMENTS, b"")
        call.slot, call.primitive, call.partition = SlotId(slot), primitive, partition
        call.deferred, call.carry_on = op == SessionOp.ATTEND, op == SessionOp.LET_GO
        return self._dispatcher.start(now_ms, self._dispatcher.admit(call))

    def lookup(
        self, now_ms: int, namespace: str, name: str, *, token: Any = None, settings: bool = False
    ) -> Call:
        """Starts looking up a name in its catalog. The answer is the primitive's description (an encoded
        ``Found``), or has the code ``CONDITION`` if the name does not exist. By default, the description has
        the configuration with which the primitive was created. If ``settings`` is true, it has the values
        that ``configure`` has set."""
        args: list[Any] = [namespace, name, True] if settings else [namespace, name]
        call = self._new_call(CallKind.QUERY, CatalogOp.LOOKUP, args, token)
        call.name = (namespace, name)
        return self._dispatcher.start(now_ms, call)

    def ask_new(
        self, now_ms: int, ref: Reference, args: list[Any], body: bytes, *, token: Any = None
    ) -> Call:
        """Starts a query of a user's state machine that does not exist; see ``CatalogOp.ASK_NEW``."""
        call = Call(
            CallKind.QUERY, Type.CATALOG, CatalogOp.ASK_NEW, pack([ref.namespace, ref.name, *args]), body
        )
        call.name, call.token = (ref.namespace, ref.name), token
        return self._dispatcher.start(now_ms, call)

    def list_names(
        self,
        now_ms: int,
        group: GroupId,
        namespace: str,
        prefix: str,
        after: str,
        type: int,
        *,
        token: Any = None,
    ) -> Call:
        """Starts fetching one page of the sorted names of the primitives in ``group``; see
        ``CatalogOp.LIST``. The page has names that begin with ``prefix`` and sort after ``after``. ``type``
        selects one type of primitive, or all types if it is 0. The shard map must be known."""
        args = [namespace, prefix, after, PAGE_NAMES, type]
        call = self._new_call(CallKind.QUERY, CatalogOp.LIST, args, token)
        call.slot, call.group = GROUP_SLOT, group
        return self._dispatcher.start(now_ms, call)

    def list_marks(self, now_ms: int, group: GroupId, namespace: str, prefix: str, start: bytes) -> Call:
        """Starts fetching one page of the high-water marks in ``group``; see ``CatalogOp.LIST_MARKS``. The
        shard map must be known."""
        call = self._new_call(CallKind.QUERY, CatalogOp.LIST_MARKS, [namespace, prefix, start], None)
        call.slot, call.group = GROUP_SLOT, group
        return self._dispatcher.start(now_ms, call)

    def raise_mark(self, now_ms: int, namespace: str, name: str, type: int, mark: int) -> Call:
        """Starts raising the high-water mark of a name; see ``CatalogOp.RAISE_MARK``."""
        call = self._new_call(CallKind.COMMAND, CatalogOp.RAISE_MARK, [namespace, name, type, mark], None)
        call.name = (namespace, name)
        return self._dispatcher.start(now_ms, call)

    def probe(self, now_ms: int, slot: int) -> Call:
        """Starts a query that tests whether the slot's group is available. Only a leader with a quorum
        answers it. The query looks up an id that no primitive has, so it needs no permission."""
        call = self._new_call(CallKind.QUERY, CatalogOp.LOOKUP_ID, [INT_MAX], None)
        call.slot = SlotId(slot)
        return self._dispatcher.start(now_ms, call)

    def map(self, now_ms: int, *, token: Any = None) -> Call:
        """Returns a call that finishes as soon as the client has a shard map."""
        call = Call(CallKind.RESOLVE, Type.CATALOG, 0, NO_ARGUMENTS, b"")
        call.token = token
        return self._dispatcher.start(now_ms, call)

    def forget(self, ref: Reference) -> None:
        """Forgets a deleted primitive, so that the next use looks its name up again."""
        self._dispatcher.resolver.forget_name((ref.namespace, ref.name))
        ref.primitive = ref.spread = None

    def _new_call(self, kind: int, op: int, args: list[Any], token: Any) -> Call:
        call = Call(kind, Type.CATALOG, op, pack(args), b"")
        call.token = token
        return call
