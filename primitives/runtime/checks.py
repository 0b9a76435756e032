"""Tests each refinement (a feature that relies on private details of Python, trio or anyio) once, before the
client uses it.

If its test fails, a ``check_`` function raises UnsupportedRuntime, which says what the client cannot do. Code
that has a fallback for the refinement calls :func:`passes_check`. Code without a fallback lets the error
propagate, so that the block is not entered.
"""

from __future__ import annotations

import math
import os
import sys
from collections.abc import AsyncIterator, Callable, Generator
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from functools import cache
from types import SimpleNamespace
from typing import Any, Final

import anyio

from quorate.primitives.errors import QuorateError
from quorate.primitives.runtime import cancelling, frames, interrupting, swallowing

REFINEMENTS_VARIABLE: Final = "QUORATE_REFINEMENTS"
"""If this environment variable is ``off``, every check fails, and nothing is logged."""

_IN_A_COROUTINE: Final = "write `async with` directly in a coroutine"
_failures: Final[dict[Callable[[], None], str]] = {}
_warn_callbacks: Final[list[Callable[[str], None]]] = []


class UnsupportedRuntime(QuorateError):
    """A feature that relies on private details of Python, trio or anyio does not work with the installed
    versions."""


def log_failed_checks(warn: Callable[[str], None]) -> None:
    """Registers ``warn`` as a callback that logs failed checks for :func:`passes_check`. This package writes
    no output itself."""
    _warn_callbacks.append(warn)


@cache
def passes_check(check: Callable[[], None]) -> bool:
    """Returns whether ``check`` passes, so that the feature which it tests can be used. Logs a failure
    once."""
    if _are_refinements_off():
        return False
    try:
        check()
    except UnsupportedRuntime as error:
        text = str(error)
        if _failures.setdefault(check, text) is text:  # Several threads may have checked at once.
            for warn in _warn_callbacks:
                warn(text)
        return False
    return True


@cache
def check_frames() -> None:
    """Checks that the client can tell from bytecode whether a ``with`` statement or an explicit call invokes
    ``__enter__`` and ``__exit__``. Raises UnsupportedRuntime if not."""
    capability = "tell which of a handle's blocks a call of `__exit__` or `__aexit__` by hand leaves"
    _check(_can_detect_statements, capability, "enter the grant instead of the handle")


def check_stacks() -> None:
    """Checks that an exit stack can be identified by its private list of callbacks. Raises UnsupportedRuntime
    if not."""
    capability = "tell which of a handle's blocks an exit stack leaves after `pop_all`"
    _check(_can_follow_stacks, capability, "enter the grant instead of the handle")


@cache
def check_generators() -> None:
    """Checks that bytecode and the garbage collector show which task waits in an async generator. Raises
    UnsupportedRuntime if not."""
    _check(_can_inspect_generators, "cancel a block in an async generator", _IN_A_COROUTINE)


def check_trio() -> None:
    """Checks that a scope can be inserted into trio's private tree of cancel scopes. Call it in a trio
    task."""
    _check_cancelling(frames.running_trio())


def check_anyio() -> None:
    """Checks that anyio's private state shows the shields around a task. Call it in an asyncio task."""
    _check_cancelling(None)


@cache
def _check_cancelling(trio: Any) -> None:
    capability = "cancel a block that is in a generator, on an exit stack or entered by hand"
    if trio is None:
        capability += ", nor respect anyio's shields in other blocks"
        _check(_can_find_anyio_scopes, capability, _IN_A_COROUTINE, "anyio")
    else:
        _check(lambda: _can_cancel_on_trio(trio), capability, _IN_A_COROUTINE, "trio")


def check_swallowing() -> None:
    """Checks that private fields and the garbage collector reveal a swallowed cancellation. Call it in an
    asyncio task."""
    _check(
        lambda: _can_detect_cleanups() and _can_detect_task_groups() and _has_private_fields(),
        "repeat a cancellation that a task group drops, until one session timeout later",
        "check `grant.lost` after it",
        "anyio",
    )


def check_interrupts() -> None:
    """Checks that a finalizer can detect the end of a ``with`` statement. Raises UnsupportedRuntime if
    not."""
    capability = "release a grant if a signal's handler raises just as its `with` block ends"
    _check(_can_detect_block_end, capability, "close the client after such an error")


def check_futures() -> None:
    """Checks that the stack can show whether a signal handler has interrupted a future's code. Raises
    UnsupportedRuntime if not."""
    capability = "detect the deadlock of a signal's handler that has interrupted a future"
    _check(lambda: hasattr(Future, "_invoke_callbacks"), capability, "make no calls in handlers")


def _are_refinements_off() -> bool:
    return os.environ.get(REFINEMENTS_VARIABLE) == "off"


def _check(probe: Callable[[], bool], capability: str, remedy: str, package: str | None = None) -> None:
    if _are_refinements_off():
        raise UnsupportedRuntime(
            f"with {REFINEMENTS_VARIABLE}=off, Quorate cannot {capability}: {remedy}, or unset the variable"
        )
    cause = None
    try:
        if probe():
            return
    except Exception as error:
        cause = error
    # Imported here because they are slow to load.
    import platform
    from importlib.metadata import PackageNotFoundError, version

    runtime = f"{platform.python_implementation()} {platform.python_version()}"
    if package is not None:
        with suppress(PackageNotFoundError):  # A frozen program may have no metadata.
            runtime += f" with {package} {version(package)}"
    raise UnsupportedRuntime(
        f"on {runtime}, this release of Quorate cannot {capability}: {remedy}, or upgrade Quorate"
    ) from cause


class _ProbeManager:
    """A context manager for tests of the bytecode analysis. For each call, it records whether the caller
    appears to be entering a block, and whether it appears to be leaving one."""

    def __init__(self) -> None:
        self.observations: list[tuple[bool, bool]] = []

    def _record_caller(self) -> None:
        caller = sys._getframe(2)
        self.observations.append((frames.is_entering(caller), frames.is_leaving(caller)))

    def __enter__(self) -> None:
        self._record_caller()

    def __exit__(self, *_: object) -> None:
        self._record_caller()

    async def __aenter__(self) -> None:
        self._record_caller()

    async def __aexit__(self, *_: object) -> None:
        self._record_caller()

    def __await__(self) -> Generator[None]:
        yield


def _can_detect_statements() -> bool:
    probe = _ProbeManager()

    async def run_blocks() -> None:
        with probe:
            probe.__enter__()
        async with probe:
            await probe.__aenter__()
        with suppress(LookupError), probe:
            raise LookupError

    with suppress(StopIteration):
        run_blocks().send(None)
    enters, leaves, calls = (True, False), (False, True), (False, False)
    return probe.observations == [enters, calls, leaves, enters, calls, leaves, enters, leaves]


def _can_follow_stacks() -> bool:
    stack = ExitStack()
    return (
        frames.callbacks_of(stack) is frames.callbacks_of(stack.pop_all()) is not frames.callbacks_of(stack)
    )


def _can_inspect_generators() -> bool:
    async def items() -> AsyncIterator[None]:
        await _ProbeManager()
        yield

    async def read() -> None:
        await anext(generator)

    generator: Any = items()
    reader = read()
    reader.send(None)
    detects_await = cancelling.is_waiting_in(reader, generator.ag_frame) and not frames.is_at_yield(
        generator.ag_frame
    )
    with suppress(StopIteration):
        reader.send(None)
    detects_yield = frames.is_at_yield(generator.ag_frame)
    with suppress(StopIteration):
        generator.aclose().send(None)
    return detects_await and detects_yield


def _can_detect_block_end() -> bool:
    events: list[str] = []

    class Manager:
        def __enter__(self) -> None:
            interrupting.after_statement(self, sys._getframe(1), lambda: events.append("ended"))

        @interrupting.track_exit
        def __exit__(self, *_: object) -> None:
            events.append("left")

    with Manager():
        events.append("inside")
    return events == ["inside", "left", "ended"]


def _can_cancel_on_trio(trio: Any) -> bool:
    task = frames.current_task()
    with trio.CancelScope(shield=True):
        canceller = cancelling.create_trio_canceller(task)
        with trio.CancelScope():
            canceller.cancel(task)
            was_cancelled = trio.current_effective_deadline() == -math.inf
            with trio.CancelScope(shield=True):
                was_shielded = trio.current_effective_deadline() == math.inf
        is_withdrawn = canceller.withdraw() and trio.current_effective_deadline() == math.inf
    return bool(was_cancelled and was_shielded and is_withdrawn and task.coro is not None)


def _can_find_anyio_scopes() -> bool:
    task = frames.current_task()
    with anyio.CancelScope() as outer, anyio.CancelScope() as inner:  # noqa: ASYNC100
        scopes = list(cancelling.iter_anyio_scopes(task))
    return scopes[:2] == [inner, outer] and task._fut_waiter is None


def _can_detect_cleanups() -> bool:
    error = LookupError()

    async def cleanup() -> None:
        with suppress(LookupError):
            try:
                raise error
            finally:
                await _ProbeManager()
        await _ProbeManager()

    coroutine, handled_errors = cleanup(), []
    for _ in range(2):
        coroutine.send(None)
        handled_errors.append(swallowing.list_handled_errors(SimpleNamespace(get_coro=lambda: coroutine)))
    coroutine.close()
    return handled_errors == [[error], []]


def _can_detect_task_groups() -> bool:
    group = sys.modules["asyncio"].TaskGroup()

    async def work() -> None:
        async with group:
            await _ProbeManager()

    coroutine = work()
    coroutine.send(None)
    try:
        return swallowing.list_enclosing_groups(SimpleNamespace(get_coro=lambda: coroutine)) == [group]
    finally:
        with suppress(StopIteration):
            coroutine.send(None)


def _has_private_fields() -> bool:
    """Returns whether asyncio and anyio have all the private fields that ``swallowing.py`` reads. This
    includes the fields that it reads with a default."""
    asyncio = sys.modules["asyncio"]
    fields = [
        (frames.current_task(), ["_must_cancel", "_fut_waiter"]),
        (asyncio.gather(asyncio.Future()), ["_children", "_cancel_requested"]),
        (asyncio.TaskGroup(), ["_aborting", "_errors", "_tasks"]),
        (anyio.create_task_group(), ["_exceptions", "_tasks"]),
    ]
    return all(hasattr(owner, name) for owner, names in fields for name in names)
