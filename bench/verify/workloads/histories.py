"""Records calls and their results, and checks that a correct cluster could have returned those results.

A call of unknown outcome stays open for ever: it may take effect once, at any time after it began. Some
results are positions (a revision, a counter's value) that order all changes of an object. An object with such
results is linearizable if their order agrees with real time.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from itertools import pairwise
from typing import Final, TypeVar

from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit, within
from quorate.primitives.errors import QuorateError, Retry

T = TypeVar("T")


class HistoryViolation(AssertionError):
    """No correct cluster could have returned these results."""


class Operation:
    """One call: when it began and ended, and its position in the order of its object's changes."""

    __slots__ = ("begun_ms", "ended_ms", "is_void", "label", "position", "writes")

    def __init__(self, begun_ms: int, label: str, writes: bool) -> None:
        self.begun_ms: Final = begun_ms
        self.label: Final = label
        self.writes: Final = writes
        self.ended_ms: int | None = None
        """When the call ended, or None if its outcome is unknown."""
        self.position: int | None = None
        """The call's position in the order of changes: a value or revision that only grows. None if
        unknown."""
        self.is_void = False
        """Whether the call was refused, and so certainly had no effect."""

    def __repr__(self) -> str:
        return f"{self.label} [{self.begun_ms}-{self.ended_ms}] at {self.position}"


class History:
    """The calls on one object."""

    __slots__ = ("_operations",)

    def __init__(self) -> None:
        self._operations: list[Operation] = []

    @property
    def operations(self) -> list[Operation]:
        """The recorded calls, except those that were refused."""
        return [operation for operation in self._operations if not operation.is_void]

    def begin(self, runtime: Runtime, label: str, *, writes: bool) -> Operation:
        """Records a call that is about to be made, and returns its operation."""
        operation = Operation(runtime.now_ms(), label, writes)
        self._operations.append(operation)
        return operation


def raise_if_final(error: QuorateError, about: object = "") -> None:
    """Raises HistoryViolation unless the error is a transient one that faults can cause. ``about`` is a
    prefix for the violation's message."""
    if error.retry is Retry.NEVER:
        raise HistoryViolation(f"{about}{': ' if about else ''}{type(error).__name__}: {error}") from error


async def attempt(
    runtime: Runtime, limit_ms: int | None, call: Callable[[], Awaitable[T]], about: str = ""
) -> T | None:
    """Makes the call and returns its result, or None if it timed out or failed in a way that faults can
    explain. Raises HistoryViolation for any other error."""
    try:
        return await within(runtime, limit_ms, call)
    except TimeLimit:
        return None
    except QuorateError as error:
        raise_if_final(error, about)
        return None


async def complete(
    operation: Operation,
    runtime: Runtime,
    call: Callable[[], Awaitable[T]],
    position: Callable[[T], int | None],
    limit_ms: int | None = None,
) -> T | None:
    """Makes the call, and records its end time and position in ``operation``. Returns its result, or None if
    it timed out or failed in a way that faults can explain. Raises HistoryViolation for any other error."""
    try:
        result = await within(runtime, limit_ms, call)
    except TimeLimit:
        return None
    except QuorateError as error:
        raise_if_final(error, operation)
        operation.is_void = error.retry is Retry.SAFE
        return None
    operation.ended_ms = runtime.now_ms()
    operation.position = position(result)
    return result


def check_real_time(operations: Iterable[Operation]) -> None:
    """Checks that the calls' positions agree with real time. A write must have a higher position than every
    call that ended before the write began. A read may also have an equal position. Raises
    HistoryViolation."""
    positioned = [operation for operation in operations if operation.position is not None]
    ended = sorted((one for one in positioned if one.ended_ms is not None), key=lambda one: one.ended_ms or 0)
    highest: Operation | None = None
    index = 0
    for operation in sorted(positioned, key=lambda one: one.begun_ms):
        while index < len(ended) and (ended[index].ended_ms or 0) < operation.begun_ms:
            if highest is None or require_position(ended[index]) > require_position(highest):
                highest = ended[index]
            index += 1
        if highest is not None and require_position(operation) < require_position(highest) + operation.writes:
            raise HistoryViolation(
                f"{operation} began after {highest} had ended, but has an earlier position"
            )


def check_increments(name: str, operations: list[Operation], final: int) -> None:
    """Checks that every increment of a number took effect exactly once. An increment's position is the value
    that it returned. ``final`` is the number's value at the end of the run. Raises HistoryViolation."""
    increments = [operation for operation in operations if operation.writes]
    values = sorted(require_position(operation) for operation in increments if operation.position is not None)
    for value, next_value in pairwise(values):
        if value == next_value:
            raise HistoryViolation(f"{name}: two increments returned {value}")
    if not max([len(values), *values[-1:]]) <= final <= len(increments):
        raise HistoryViolation(
            f"{name} is {final}: {len(values)} of {len(increments)} increments were acknowledged,"
            f" up to {values[-1:]}"
        )
    check_real_time(operations)


def require_position(operation: Operation) -> int:
    """The operation's position. Raises HistoryViolation if it is unknown."""
    if operation.position is None:
        raise HistoryViolation(f"{operation} has no position")
    return operation.position
