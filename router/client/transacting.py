"""The methods ``transact`` and ``atomically`` of clients, and of co-located primitives."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import cache
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple, overload

from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.steps import Step

if TYPE_CHECKING:
    from quorate.primitives.transactions.atomically import Transaction
    from quorate.primitives.transactions.transaction import TransactCall

A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")
E = TypeVar("E")
F = TypeVar("F")
Arguments = TypeVarTuple("Arguments")


class Transacting:
    """The part of a client that runs transactions, which change several primitives at once."""

    def _get_port(self) -> ClientPort:
        """Returns the :class:`ClientPort` that executes the calls of the transactions."""
        raise NotImplementedError

    async def atomically(
        self,
        function: Callable[[Transaction, *Arguments], Awaitable[A]],
        *args: *Arguments,
        runs: int | None = None,
    ) -> A:
        """Runs ``function`` with a :class:`Transaction` and ``args``, and returns its result. The writes take
        effect together, and only if all data that the function has read is unchanged. Otherwise the function
        runs again, after a random pause that grows to half a second. So the function may run several times,
        and plain calls inside it are not part of the transaction.

        ``runs`` limits the number of runs. After the last run, the call raises ``Overloaded``, which names
        the key that kept changing. Nothing is written then, so a retry is safe.

        If the function raises, its exception propagates and nothing is written. A run may see inconsistent
        data, if another transaction commits between two of its reads. Such a run is repeated, even if it
        raises or only reads. The next run gets the same entries from one snapshot, so writers cannot starve a
        reader. If the function's reads never fit in one snapshot, the call raises ``TooLarge`` after 30
        inconsistent runs.

        Raises ``NotApplied`` if a ``tx.step`` fails although the reads are still valid. The error's ``index``
        says which call of ``tx.step`` failed, counting from 0. It is -1 if the cluster has refused something
        other than a step. After a cancellation, ``SessionLost`` or ``OutcomeUnknown``, the writes may have
        taken effect, so the function does not run again.

        The function may use a total of 64 keys, ranges and steps, in any primitives of one namespace. In all
        other respects, the rules of :meth:`transact` across groups apply.

        Reads create no primitive. A function that only reads existing entries reserves nothing, since one
        round trip checks them all. A missing entry, a counter or a range needs reservations.
        """
        # Imported late: it loads the map and value types.
        from quorate.primitives.transactions.atomically import Calls, run_atomically

        return await run_atomically(Calls(self._get_port(), self.transact), function, args, runs)

    @overload
    async def transact(self, a: Step[A], /, *, across_groups: bool = False) -> tuple[A]: ...
    @overload
    async def transact(self, a: Step[A], b: Step[B], /, *, across_groups: bool = False) -> tuple[A, B]: ...
    @overload
    async def transact(
        self, a: Step[A], b: Step[B], c: Step[C], /, *, across_groups: bool = False
    ) -> tuple[A, B, C]: ...
    @overload
    async def transact(
        self, a: Step[A], b: Step[B], c: Step[C], d: Step[D], /, *, across_groups: bool = False
    ) -> tuple[A, B, C, D]: ...
    @overload
    async def transact(
        self, a: Step[A], b: Step[B], c: Step[C], d: Step[D], e: Step[E], /, *, across_groups: bool = False
    ) -> tuple[A, B, C, D, E]: ...
    @overload
    async def transact(
        self,
        a: Step[A],
        b: Step[B],
        c: Step[C],
        d: Step[D],
        e: Step[E],
        f: Step[F],
        /,
        *,
        across_groups: bool = False,
    ) -> tuple[A, B, C, D, E, F]: ...
    @overload
    async def transact(
        self, *steps: Step[Any] | tuple[Any, ...], across_groups: bool = False
    ) -> tuple[Any, ...]: ...
    async def transact(
        self, *steps: Step[Any] | tuple[Any, ...], across_groups: bool = False
    ) -> tuple[Any, ...]:
        """Runs up to 64 calls atomically, all of them or none, and returns the result of each.

        A step is ``quorate.step(method, *arguments, **options)``, or the tuple ``(method, *arguments)``. Its
        method belongs to a handle, a task or a grant, and must not wait for other clients. Either all
        primitives must be opened with the same :meth:`Client.together` key, or all steps must use one
        primitive. If that one primitive has partitions, all steps must name the same single key.

        With ``across_groups=True``, the steps may use any primitives of one namespace, and any keys,
        in up to 64 slots. That takes three round trips, or one if a single group has all slots. After a
        conflict, it takes one for each slot, plus one. Each slot has its own events, and may have its own
        revision. If several steps would fail, ``NotApplied.index`` names any one of them.

        Locks are reserved last, one by one. A further round trip checks the groups that the client has not
        heard from for a second. A transaction within one group commits in one log entry, and reserves only if
        its data stay reserved, a slot is moving, it takes locks or tasks in several slots, or it would
        overtake one of its client's writes.

        A grant's ``check`` fences the other steps: they take effect only while the grant is held.

        Each step sees what earlier steps changed. All changes have one revision. If a step changes a
        primitive that does not exist, the primitive is created first. It remains even if no step takes
        effect. A watch gets its events in the order of the steps.

        Raises ``NotApplied`` if a step fails. Its subclass ``ConditionFailed`` means that a step's condition
        does not hold: ``compare_and_set`` finds another value, ``remove`` finds no entry, the task of
        ``complete`` is lost. A read that finds nothing is not a failure. Raises ValueError, with the reason,
        for a call that cannot be a step. A step may take effect and still produce an error, for example if a
        value cannot be decoded. That error is not raised, but returned as the step's result.

        A transaction that is cancelled may have taken effect, like any write. The client then gives back the
        locks, permits and tasks that it took. It gives back polled elements only if it has no other writes.

        The arguments may have up to 1.5 MiB, and so may the results. All steps together write at most 10,000
        rows, and a step such as ``put_many`` takes at most as many items as fit in one command.

        All reads show the state at the moment of the transaction. If a read returns more than 1,000 rows or
        256 KiB, the client may fetch the rest after the transaction. That fetch can fail because of another
        write or a later step. A read-only transaction then raises ``TooLarge``. A transaction that writes has
        already taken effect, so ``TooLarge`` is the result of that step.

        Two kinds of large reads are complete even if a later step changes their primitive: ``get_many``, up
        to 64 KiB of keys, and ``get`` of a multimap, up to about 4,000 values. If such a read is larger, no
        step takes effect. The same happens if a step is a key space's ``transact`` and examines more than
        3,000 entries. Make such a call outside the transaction.

        Across groups, reservations have four rare effects. A renewal such as ``extend`` or ``set_ttl`` can
        come too late if it waits for a dead client's reservation, and meanwhile the leader changes or an
        earlier write of its own client waits in that slot. So renew with at least 5 s left. If a session
        ends while one of its entries is reserved, the transaction still sees that entry although the
        session's others are gone, so fence with a lock. A step that reads over 256 KiB can miss an entry
        whose session ends meanwhile, so read less at once. If a lock's name hashes to the same slot as
        other data that two transactions use, they can wait for each other for about 3 s until one starts
        again. Rename the lock then.
        """
        return await _import_transact_call()(self._get_port(), steps, across_groups=across_groups).run()


@cache
def _import_transact_call() -> type[TransactCall]:
    from quorate.primitives.transactions.transaction import (
        TransactCall,  # Imported late: it loads the descriptions of all types.
    )

    return TransactCall
