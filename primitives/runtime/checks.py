"""Tries out what the client assumes of Python, trio and anyio, once, before it relies on it."""

from __future__ import annotations

import math
import platform
import sys
from collections.abc import AsyncIterator, Callable, Generator
from contextlib import ExitStack, suppress
from functools import cache
from types import SimpleNamespace
from typing import Any

import anyio

from quorate.primitives.errors import QuorateError
from quorate.primitives.runtime import cancelling, frames, interrupting, swallowing


class UnsupportedRuntime(QuorateError):
    """This release of Quorate cannot guard blocks with these versions of Python, trio or anyio."""


@cache
def check_frames() -> None:
    """Raises UnsupportedRuntime unless the stack tells what ``frames.py`` reads from it."""
    _check(_frames_are_understood, "tell which block a `with` statement leaves", ())
    _check(_ends_are_noticed, "tell when a `with` statement ends", ())


def check_cancelling() -> None:
    """Raises UnsupportedRuntime unless ``cancelling.py`` works with the running event loop."""
    _check_cancelling(frames.running_trio())


@cache
def _check_cancelling(trio: Any) -> None:
    what = "cancel a block whose lock is lost"
    if trio is None:
        _check(_scopes_of_anyio_are_found, what, ("anyio",))
        _check(_cleanups_are_seen, what, ())
    else:
        _check(lambda: _trio_is_cancelled(trio), what, ("trio",))


def _check(holds: Callable[[], bool], what: str, packages: tuple[str, ...]) -> None:
    cause = None
    try:
        if holds():
            return
    except Exception as error:
        cause = error
    from importlib.metadata import version  # It is slow to load.

    python = f"{platform.python_implementation()} {platform.python_version()}"
    used = " with ".join([python, *(f"{name} {version(name)}" for name in packages)])
    raise UnsupportedRuntime(
        f"on {used}, this release of Quorate cannot {what}: upgrade Quorate, or install an earlier release of"
        f" {packages[0] if packages else 'CPython'}"
    ) from cause


class _Witness:
    """Notes for each of its calls whether the caller seems to enter a block, and to leave one."""

    def __init__(self) -> None:
        self.seen: list[tuple[bool, bool]] = []

    def _note(self) -> None:
        caller = sys._getframe(2)
        self.seen.append((frames.is_entering(caller), frames.is_leaving(caller)))

    def __enter__(self) -> None:
        self._note()

    def __exit__(self, *_: object) -> None:
        self._note()

    async def __aenter__(self) -> None:
        self._note()

    async def __aexit__(self, *_: object) -> None:
        self._note()

    def __await__(self) -> Generator[None, None, None]:
        yield


def _frames_are_understood() -> bool:
    witness = _Witness()

    async def items() -> AsyncIterator[None]:
        with witness:
            witness.__enter__()
        async with witness:
            await witness.__aenter__()
        with suppress(LookupError), witness:
            raise LookupError
        await witness
        yield

    async def read() -> None:
        await anext(generator)

    generator: Any = items()
    reader = read()
    reader.send(None)
    waits = cancelling.waits_in(reader, generator.ag_frame) and not frames.is_at_yield(generator.ag_frame)
    with suppress(StopIteration):
        reader.send(None)
    yields = frames.is_at_yield(generator.ag_frame)
    with suppress(StopIteration):
        generator.aclose().send(None)
    enters, leaves, calls = (True, False), (False, True), (False, False)
    expected = [enters, calls, leaves, enters, calls, leaves, enters, leaves]
    return waits and yields and witness.seen == expected and frames.callbacks_of(ExitStack()) is not None


def _ends_are_noticed() -> bool:
    seen: list[str] = []

    class Manager:
        def __enter__(self) -> None:
            interrupting.after_statement(self, sys._getframe(1), lambda: seen.append("ended"))

        @interrupting.watched_exit
        def __exit__(self, *_: object) -> None:
            seen.append("left")

    with Manager():
        seen.append("inside")
    return seen == ["inside", "left", "ended"]


def _trio_is_cancelled(trio: Any) -> bool:
    task = frames.current_task()
    with trio.CancelScope(shield=True):
        canceller = cancelling.canceller(task)
        with trio.CancelScope():
            canceller.cancel(task)
            was_cancelled = trio.current_effective_deadline() == -math.inf
            with trio.CancelScope(shield=True):
                was_shielded = trio.current_effective_deadline() == math.inf
        is_over = canceller.withdraw() and trio.current_effective_deadline() == math.inf
    return bool(was_cancelled and was_shielded and is_over and task.coro is not None)


def _scopes_of_anyio_are_found() -> bool:
    task = frames.current_task()
    with anyio.CancelScope() as outer, anyio.CancelScope() as inner:  # noqa: ASYNC100
        found = list(cancelling.scopes_of_anyio(task))
    return found[:2] == [inner, outer] and task._fut_waiter is None


def _cleanups_are_seen() -> bool:
    error = LookupError()

    async def cleanup() -> None:
        with suppress(LookupError):
            try:
                raise error
            finally:
                await _Witness()
        await _Witness()

    running, seen = cleanup(), []
    for _ in range(2):
        running.send(None)
        seen.append(swallowing.handled_by(SimpleNamespace(get_coro=lambda: running)))
    running.close()
    return seen == [[error], []] and hasattr(frames.current_task(), "_must_cancel")
