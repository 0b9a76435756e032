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
        """Returns the port that executes the calls."""
        raise NotImplementedError

    async def atomically(
        self,
        function: Callable[[Transaction, *Arguments], Awaitable[A]],
        *args: *Arguments,
        runs: int | None = None,
    ) -> A:
        """Runs ``function`` with a :class:`Transaction` and ``args``, and returns its result. The writes take
        effect together, and only if nothing that the function has read has changed. Otherwise the function
        runs again, after a random pause that grows to half a second. So the function may run several times,
        and plain calls inside it are not part of the transaction.

        ``runs`` limits the number of runs. After the last run, the call raises ``Overloaded``, which names
        the key that kept changing. Nothing is written then, so a retry is safe.

        The function's exception is raised here, and nothing is written. A run may read some entries before
        another transaction, and some after it. Such a run is repeated, even if it raises or only reads. The
        next run then gets these entries from one snapshot, so writers cannot starve a reader. If no snapshot
        covers what the function reads, the call raises ``TooLarge`` after 30 such runs.

        Raises ``NotApplied`` if a ``tx.step`` fails although the reads are still valid. Its ``index`` counts
        the calls of ``tx.step`` from 0, and is -1 if the cluster has refused something else. After a
        cancellation, ``SessionLost`` or ``OutcomeUnknown``, the writes may have taken effect, so the function
        does not run again.

        The function may use 64 keys, ranges and steps in all, in any primitives of one namespace. In all
        other respects, the rules of :meth:`transact` across groups apply. Needs feature level 15.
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
        method belongs to a handle, a task or a grant, and must not wait for other clients. All primitives
        have the same key of :meth:`Client.together`, or all steps use one primitive. If that primitive has
        partitions, all steps name the same single key, which needs feature level 13.

        With ``across_groups=True`` (beta), the steps may use any primitives of one namespace, and any keys,
        in up to 64 slots. That takes a round trip for each slot and one more, and needs feature level 14.
        Each slot then has its own revision and events.

        A grant's ``check`` fences the other steps: they take effect only while the grant is held.

        Each step sees what earlier steps changed. All changes have one revision. Missing primitives that
        a step changes are created first, and stay even if no step takes effect. Below feature level 16,
        missing primitives that a step only reads are created too. A watch gets its events in the order of the
        steps.

        Raises ``NotApplied`` if a step fails. Its subclass ``ConditionFailed`` means that a step's condition
        does not hold: ``compare_and_set`` finds another value, ``remove`` finds no entry, the task of
        ``complete`` is lost. A read that finds nothing is not a failure. Raises ValueError, with the reason,
        for a call that cannot be a step. If a method would raise an error although its step took effect, as
        for a value that cannot be read, that error is its result.

        A transaction that is cancelled may have taken effect, like any write. The client then gives back the
        locks, permits, tasks and elements that it took.

        Transactions need feature level 7. The arguments may have up to 1.5 MiB, and so may the results. All
        steps together write at most 10,000 rows, and a step such as ``put_many`` takes as many items as one
        command.

        All reads show the state at the moment of the transaction. A read of more than 1,000 rows or 256 KiB
        may get the rest afterwards, and fails if a write or a later step has made that impossible. A
        transaction that only reads then raises ``TooLarge``. A transaction that writes has taken effect, so
        ``TooLarge`` is the result of that step.

        From feature level 9 on, two kinds of large reads are complete even if a later step changes their
        primitive: ``get_many``, up to 64 KiB of keys, and ``get`` of a multimap, up to about 4,000 values.
        Beyond that, no step takes effect. No step takes effect either if a key space's own ``transact``
        examines more than 3,000
        entries: call it by itself then.
        """
        return await _import_transact_call()(self._get_port(), steps, across_groups=across_groups).run()


@cache
def _import_transact_call() -> type[TransactCall]:
    from quorate.primitives.transactions.transaction import (
        TransactCall,  # Imported late: it loads the descriptions of all types.
    )

    return TransactCall
