"""The method ``transact`` of clients, and of co-located primitives."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, TypeVar, overload

from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.steps import Step

if TYPE_CHECKING:
    from quorate.primitives.handles.transaction import Transaction

A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")
E = TypeVar("E")
F = TypeVar("F")


class Transacting:
    """Changes several primitives at once."""

    def _sender(self) -> ClientPort:
        """The port that executes the calls."""
        raise NotImplementedError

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
        """Makes up to 64 calls at one moment, all of them or none, and returns the result of each.

        A step is ``quorate.step(method, *arguments, **options)``, or the tuple ``(method, *arguments)``. Its
        method belongs to a handle, a task or a grant, and must not wait for other clients. All primitives
        have the same key of :meth:`Client.together`, or all steps use one primitive. If that has partitions,
        all steps name the same single key, which needs feature level 13.

        With ``across_groups=True`` (beta), the steps may use any primitives of one namespace, and any keys,
        in up to 64 slots. That takes a round trip for each slot and one more, and needs feature level 14.
        Each slot then has its own revision and events.

        A grant's ``check`` fences the other steps: they take effect only while the grant is held.

        Each step sees what those before it changed. All changes have one revision. Primitives that do not
        exist are created first, and stay even if no step takes effect. So even reading one of them needs
        the right to write it, and room in the quota. A watch gets its events in the order of the steps.

        Raises ``NotApplied`` if a step fails, or if it changes nothing because its condition does not hold:
        ``compare_and_set`` finds another value, ``remove`` finds no entry, the task of ``complete`` is lost.
        A read that finds nothing is no failure. Raises ValueError, with the reason, for a call that cannot be
        a step. If a method would raise an error although its step took effect, as for a value that cannot be
        read, that error is its result.

        A transaction that is cancelled may have taken effect, like any write. The client then gives back the
        locks, permits, tasks and elements that it took.

        Transactions need feature level 7. The arguments may have 1.5 MiB, and so may the results. All steps
        together write at most 10,000 rows, and a step such as ``put_many`` takes as many items as one
        command.

        A read of more than one page or 256 KiB gets the rest after the transaction. If a later step changes
        the same primitive, its result is ``TooLarge`` instead. From level 9 on, two such reads are
        complete: ``get_many`` of a map, up to 1,000 keys and 16 KiB of them, and ``get`` of a multimap, up
        to about 4,000 values. Beyond that, no step takes effect. The same holds if a key space's own
        ``transact`` looks at more than 3,000 entries: call it by itself then.
        """
        return await _transaction()(self._sender(), steps, across_groups=across_groups).run()


@cache
def _transaction() -> type[Transaction]:
    from quorate.primitives.handles.transaction import Transaction  # It loads the descriptions of all types.

    return Transaction
