"""The methods ``transact`` and ``atomically`` of the blocking client."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import wraps
from inspect import isasyncgenfunction, isgeneratorfunction
from typing import Any, Final, Generic, Never, ParamSpec, TypeVar, TypeVarTuple, overload

from quorate.primitives.handles import holding
from quorate.primitives.handles.marks import ALONE, READ
from quorate.primitives.handles.steps import Step, to_step
from quorate.primitives.handles.values import V
from quorate.primitives.transactions import atomically
from quorate.primitives.transactions.atomic_reads import Entry, Name, Read
from quorate.primitives.transactions.atomic_snapshots import Snapshot
from quorate.primitives.transactions.atomically import StepResult
from quorate.primitives.wire.codec import Key
from quorate.primitives.wire.durations import Duration
from quorate.router.blocking.calls import Call, check_timeout
from quorate.router.blocking.order import Turn, make_transaction_turn, make_turn
from quorate.router.blocking.remote import Remote, run_in_calling_thread
from quorate.router.clocks import steady_seconds

P = ParamSpec("P")
A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")
E = TypeVar("E")
F = TypeVar("F")
Arguments = TypeVarTuple("Arguments")


class Transacting(Remote):
    """The part of the blocking client that runs transactions, which change several primitives at once."""

    def atomically(
        self,
        function: Callable[[Transaction, *Arguments], A],
        *args: *Arguments,
        runs: int | None = None,
        timeout: Duration | None = None,
    ) -> A:
        """Runs ``function`` with a :class:`Transaction` and ``args`` in the calling thread, and returns its
        result. The writes take effect together, and only if nothing that the function has read has changed.
        Otherwise the function runs again. So the function may run several times, and plain calls inside it
        are not part of the transaction.

        ``timeout`` covers all runs, but does not interrupt the function's own code. With 0, the function runs
        once. In all other respects, this method works like the async client's ``atomically``.

        If a signal's handler raises an ``Exception`` in the function's own code, in a run whose reads have
        changed, the function still runs again. So pass ``timeout``, too. Python converts the function's
        ``StopIteration`` to ``RuntimeError``, so give ``next`` a default."""
        if self._is_submitting:
            raise TypeError("atomically runs its function in the calling thread: call it directly")
        if isgeneratorfunction(function) or isasyncgenfunction(function):
            raise TypeError(f"the body of {function!r} would not run: return a list instead of `yield`")

        async def run(inner: atomically.Transaction) -> A:
            return function(Transaction(self, inner), *args)

        return run_in_calling_thread(
            atomically.run_atomically(_Calls(self, timeout), wraps(function)(run), (), runs)
        )

    @overload
    def transact(
        self, a: Step[A], /, *, across_groups: bool = False, timeout: Duration | None = None
    ) -> tuple[A]: ...
    @overload
    def transact(
        self, a: Step[A], b: Step[B], /, *, across_groups: bool = False, timeout: Duration | None = None
    ) -> tuple[A, B]: ...
    @overload
    def transact(
        self,
        a: Step[A],
        b: Step[B],
        c: Step[C],
        /,
        *,
        across_groups: bool = False,
        timeout: Duration | None = None,
    ) -> tuple[A, B, C]: ...
    @overload
    def transact(
        self,
        a: Step[A],
        b: Step[B],
        c: Step[C],
        d: Step[D],
        /,
        *,
        across_groups: bool = False,
        timeout: Duration | None = None,
    ) -> tuple[A, B, C, D]: ...
    @overload
    def transact(
        self,
        a: Step[A],
        b: Step[B],
        c: Step[C],
        d: Step[D],
        e: Step[E],
        /,
        *,
        across_groups: bool = False,
        timeout: Duration | None = None,
    ) -> tuple[A, B, C, D, E]: ...
    @overload
    def transact(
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
        timeout: Duration | None = None,
    ) -> tuple[A, B, C, D, E, F]: ...
    @overload
    def transact(
        self,
        *steps: Step[Any] | tuple[Any, ...],
        across_groups: bool = False,
        timeout: Duration | None = None,
    ) -> tuple[Any, ...]: ...
    def transact(
        self,
        *steps: Step[Any] | tuple[Any, ...],
        across_groups: bool = False,
        timeout: Duration | None = None,
    ) -> tuple[Any, ...]:
        """Runs up to 64 calls atomically, all of them or none, and returns the result of each. A step is
        ``quorate.step(method, *arguments, **options)``, or the tuple ``(method, *arguments)``. With
        ``across_groups``, the primitives need not be co-located. In all other respects, this method works
        like the async client's ``transact``."""
        inner_steps = [self._to_async_step(to_step(one)) for one in steps]
        if across_groups:
            turn = make_transaction_turn(one.method for one in inner_steps)
        else:
            turn = make_turn(inner_steps[0].method, ALONE) if inner_steps else None
        options = {"across_groups": across_groups}
        call = Call(
            self._resolve().transact,
            inner_steps,
            options,
            made=self._wrap_results,
            timeout=timeout,
            turn=turn,
        )
        results: tuple[Any, ...] = self._run(call)
        return results

    def _to_async_step(self, step: Step[Any]) -> Step[Any]:
        if not isinstance(step.owner, Remote):
            raise TypeError(f"a step has a method of this blocking client's handles or grants, not {step!r}")
        if "timeout" in step.options:
            raise TypeError(f"{step!r} has no timeout of its own: give it to transact()")
        owner = step.owner._resolve()
        arguments = tuple([self._to_async_argument(one) for one in step.arguments])
        options = {name: self._to_async_argument(one) for name, one in step.options.items()}
        return Step(owner, getattr(owner, step.method.__name__), arguments, options)

    def _to_async_argument(self, argument: Any) -> Any:
        """Prepares a step's argument for the client's thread. A lazy iterator is consumed here, so that its
        code does not run on that thread. Blocking objects in a collection, such as a queue's tasks, are
        replaced by their async objects."""
        has_tasks = isinstance(argument, list | tuple | set) and any(
            isinstance(element, Remote) for element in argument
        )
        if isinstance(argument, Iterator):
            return self._unwrap_all(self._copy_iterable(argument))
        return self._unwrap_all(argument) if has_tasks else argument

    def _wrap_results(self, results: tuple[Any, ...]) -> tuple[Any, ...]:
        return tuple([self._wrap(result) if _is_held(result) else result for result in results])


def _is_held(result: Any) -> bool:
    """Returns whether a step's result is a grant or a queue's task, or a list of them."""
    return isinstance(result[0] if isinstance(result, list) and result else result, holding.Held)


class _Calls(atomically.Calls):
    """Runs the cluster calls of one ``atomically`` invocation. It passes each call to the client's thread,
    and waits for the result."""

    def __init__(self, client: Transacting, timeout: Duration | None) -> None:
        inner = client._resolve()
        super().__init__(inner._get_port(), inner.transact)
        self._thread: Final = client._thread
        self._timeout: Final = check_timeout(timeout)
        self._start_time: Final = steady_seconds()

    async def _wait(self, turn: Turn | None, method: Callable[..., Awaitable[A]], *arguments: Any) -> A:
        elapsed_seconds = steady_seconds() - self._start_time if self._timeout else 0.0
        if self._timeout and elapsed_seconds >= self._timeout:
            raise self._timeout_error()
        call = Call(method, arguments, what=Transacting.atomically, timeout=self._timeout, turn=turn)
        result: A = self._thread.wait(call, elapsed_seconds)
        return result

    def _timeout_error(self) -> TimeoutError:
        return TimeoutError(f"atomically() has not committed within {self._timeout} s; it took no effect")

    def read(self, reading: Callable[..., Awaitable[A]], handle: Any, *arguments: Any) -> Awaitable[A]:
        return self._wait(Turn(handle, READ), reading, handle, *arguments)

    def find_changed(self, entries: list[Entry]) -> Awaitable[Entry | None]:
        turn = make_transaction_turn(entry.check().method for entry in entries)
        return self._wait(turn, super().find_changed, entries)

    def snapshot(self, reads: list[Read], whole: dict[Name, Any]) -> Awaitable[Snapshot | None]:
        return self._wait(None, super().snapshot, reads, whole)

    def transact(self, steps: list[Step[Any]]) -> Awaitable[Any]:
        return self._wait(make_transaction_turn(one.method for one in steps), super().transact, steps)

    def pause(self, longest_s: float) -> Awaitable[None]:
        if self._timeout == 0:
            raise self._timeout_error()
        return self._wait(None, super().pause, longest_s)


class MapOf(Generic[V]):
    """A base class of the blocking map classes, used only in type annotations. This module cannot import the
    map classes themselves, because their generated module imports this module."""


class ValueOf(Generic[V]):
    """A base of the blocking value class, for type checkers."""


class SortedMapOf(Generic[V]):
    """A base of the blocking sorted map, for type checkers."""


class CounterOf:
    """A base of the blocking counter, for type checkers."""


class Transaction:
    """The object that :meth:`Client.atomically` passes to the user's function. It works like the async
    client's ``Transaction``, but without ``await``. Only the thread that runs that function may use it."""

    def __init__(self, client: Transacting, inner: atomically.Transaction) -> None:
        self._client: Final = client
        self._inner: Final = inner

    @overload
    def get(self, handle: MapOf[Never], key: Key, default: Any = None) -> Any: ...
    @overload
    def get(self, handle: MapOf[V], key: Key, default: None = None) -> V | None: ...
    @overload
    def get(self, handle: MapOf[V], key: Key, default: D) -> V | D: ...
    @overload
    def get(self, handle: ValueOf[Never], *, default: Any = None) -> Any: ...
    @overload
    def get(self, handle: ValueOf[V], *, default: None = None) -> V | None: ...
    @overload
    def get(self, handle: ValueOf[V], *, default: D) -> V | D: ...
    @overload
    def get(self, handle: CounterOf) -> int: ...
    def get(self, handle: Any, key: Key = atomically.NO_KEY, default: Any = None) -> Any:
        """Returns the entry's value, or ``default``. The commit requires that the entry is unchanged."""
        return run_in_calling_thread(self._inner.get(_to_async_handle(handle), key, default))

    def get_many(self, handle: MapOf[V], keys: Iterable[Key]) -> dict[Key, V]:
        """Like :meth:`get` for several keys, which it reads concurrently. Returns the values by key, for the
        keys that have entries."""
        return run_in_calling_thread(self._inner.get_many(_to_async_handle(handle), keys))

    def range(
        self,
        handle: SortedMapOf[V],
        start: Key | None = None,
        end: Key | None = None,
        *,
        prefix: str | bytes | None = None,
    ) -> list[tuple[Key, V]]:
        """Returns the keys and values of a range. The commit requires that no entry in the range was changed,
        added or removed."""
        return run_in_calling_thread(self._inner.range(_to_async_handle(handle), start, end, prefix=prefix))

    @overload
    def put(
        self,
        handle: MapOf[V],
        key: Key,
        value: V,
        /,
        *,
        ttl: Duration | None = None,
        session: bool = False,
        keep_lifetime: bool | None = None,
    ) -> None: ...
    @overload
    def put(self, handle: ValueOf[V], value: V, /, *, ttl: Duration | None = None) -> None: ...
    def put(self, handle: Any, /, *key_and_value: Any, **options: Any) -> None:
        """Sets the entry when the transaction commits. The value is captured now, so later changes to it have
        no effect."""
        self._inner.put(_to_async_handle(handle), *key_and_value, **options)

    @overload
    def remove(self, handle: MapOf[Any], key: Key) -> None: ...
    @overload
    def remove(self, handle: ValueOf[Any]) -> None: ...
    def remove(self, handle: Any, key: Key = atomically.NO_KEY) -> None:
        """Removes the entry at the commit, if there is one."""
        self._inner.remove(_to_async_handle(handle), key)

    @overload
    def step(self, method: Step[A], /) -> StepResult[A]: ...
    @overload
    def step(self, method: Callable[P, A], /, *args: P.args, **kwargs: P.kwargs) -> StepResult[A]: ...
    def step(self, method: Any, /, *args: Any, **kwargs: Any) -> StepResult[Any]:
        """Adds any other step to the commit, such as ``grant.check``, ``task.complete`` or ``submit``."""
        return self._inner.step(self._client._to_async_step(atomically.step_of(method, args, kwargs)))


def _to_async_handle(handle: Any) -> Any:
    """Returns the async handle that a blocking handle wraps. Other values are returned unchanged, for the
    async transaction to reject."""
    return handle._resolve() if isinstance(handle, Remote) else handle
