"""The steps that users pass to ``transact``, and the errors of a failed transaction."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import lru_cache
from inspect import signature
from typing import Any, Final, Generic, ParamSpec, TypeVar, overload

from quorate.primitives.errors import QuorateError
from quorate.primitives.public import publish

P = ParamSpec("P")
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class NotApplied(QuorateError):
    """No step of a transaction took effect, because one of them failed. ``index`` is the number of that step,
    counted from 0. If the step failed only because its condition did not hold, the error is a
    :class:`ConditionFailed`. Otherwise the step's own error is the ``__cause__``."""

    def __init__(self, text: str, index: int = 0) -> None:
        super().__init__(text)
        self.index: Final = index


class ConditionFailed(NotApplied):
    """No step of a transaction took effect, because the condition of one step did not hold, as when ``check``
    or ``compare_and_set`` finds that an entry has changed. Read again, and decide on the new data."""


class Step(Generic[T_co]):
    """A method call that has not been made yet, as :func:`step` returns it. Any number of transactions may
    use it."""

    __slots__ = ("arguments", "method", "options", "owner")

    def __init__(
        self, owner: Any, method: Callable[..., Any], arguments: tuple[Any, ...], options: Mapping[str, Any]
    ) -> None:
        """``owner`` is the handle or grant that ``method`` uses."""
        self.owner: Final = owner
        self.method: Final = method
        self.arguments: Final = arguments
        self.options: Final = options

    def __repr__(self) -> str:
        return f"{self.method.__name__}() of {self.owner!r}"

    @property
    def _is_read(self) -> bool:
        return is_condition(self.method) or has_parameter(self.method, "read")


class ReadStep(Step[T_co]):
    """A read-only step that Quorate builds internally."""

    __slots__ = ()

    @property
    def _is_read(self) -> bool:
        return True


@overload
def step(method: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs) -> Step[T]: ...
@overload
def step(method: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Step[T]: ...
def step(method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Step[Any]:
    """Returns a step for ``transact``: a method of a handle, a task or a grant, with its arguments, as in
    ``step(shipping.submit, order, priority=5)``. Type checkers check the arguments, and know the result.
    The step does not copy its arguments: ``transact`` uses their values at the time of its call.

    Type checkers know the results of up to six steps. A plain tuple ``(method, *arguments)`` also works as a
    step, but is not type-checked.

    These steps fail if their condition does not hold, and ``transact`` then raises ``ConditionFailed``:

    - ``compare_and_set``, ``put_if_absent``, ``replace``, and ``check`` of a map or a value;
    - ``remove`` or ``pop`` of a missing entry, and ``add`` of an element that a set has;
    - ``poll``, ``try_take`` and ``try_acquire`` that get nothing;
    - ``check``, ``complete``, ``extend`` and ``release`` of a lost grant or task;
    - ``transact`` of a key space whose checks fail, unless it has ``otherwise``.

    Calls that only report how much they changed never fail that way: ``put`` of a multimap, ``add_all`` of
    a set, ``discard`` of a counter map, and ``remove`` of a key space without a ``revision``. ``get`` beyond
    the end of a list returns the IndexError as its result, instead of raising it. Missing rights, a full
    quota and a full disk raise their usual errors, and nothing changes.

    Clients that are waiting are served right after each step. For example, ``poll`` after ``offer`` fails if
    another client is waiting in ``take``, because that client gets the element.

    Only one step may change the same lock, semaphore, read-write lock, election, latch, barrier, group or
    key space, or lock a key of the same map. That is because their tokens and versions are revision numbers,
    and a transaction has only one revision. ``check`` changes nothing, so ``release`` may follow it.
    """
    owner = getattr(method, "__self__", None)
    if owner is None or not callable(method):
        raise TypeError(
            f"a step is a method with its arguments apart, such as step(stock.add, -1), not {method!r}"
        )
    return Step(owner, method, args, kwargs)


@lru_cache(maxsize=512)
def _list_parameters(function: Callable[..., Any]) -> frozenset[str]:
    return frozenset(signature(function).parameters)


def has_parameter(method: Callable[..., Any], name: str) -> bool:
    """Whether a step's method has a parameter of this name. Read-only methods have the parameter ``read``."""
    return name in _list_parameters(getattr(method, "__func__", method))


def is_condition(method: Callable[..., Any]) -> bool:
    """Whether a step's method only checks a condition. If such a method returns False, the transaction
    fails."""
    return method.__name__.startswith("check")


def to_step(candidate: Step[Any] | tuple[Any, ...]) -> Step[Any]:
    """Converts a tuple of a method and its arguments to a step. Returns a step unchanged."""
    if isinstance(candidate, Step):
        return candidate
    if not isinstance(candidate, tuple) or not candidate:
        raise TypeError(
            f"a step is quorate.step(stock.add, -1) or (stock.add, -1), not {candidate!r}: "
            f"{_suggest_fix(candidate)}"
        )
    return step(*candidate)


def _suggest_fix(argument: object) -> str:
    """Returns a hint on how to correct an argument of ``transact`` that is not a step."""
    if isinstance(argument, list):
        return "write * before a list of steps"
    if callable(argument):
        return "put the method and its arguments in parentheses"
    if isinstance(argument, Awaitable):
        return "do not call the method"
    return "do not call the method; if you did, that call has taken effect by itself"


publish(ConditionFailed, NotApplied, Step)
