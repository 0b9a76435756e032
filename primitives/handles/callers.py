"""Finds out who calls: which task or thread, and which ``with`` statement.

Python does not tell ``__exit__`` which ``__enter__`` it belongs to, and the two may run in different tasks or
threads. So this module reads the stack. It is never compiled, because it needs its own frames.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack
from contextvars import ContextVar
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE, CO_GENERATOR
from opcode import opname
from types import FrameType
from typing import Any, Final, Generic, NamedTuple, TypeVar
from weakref import ref

T = TypeVar("T")

CALLER: Final[ContextVar[object]] = ContextVar("quorate caller", default=None)
"""The thread for which a task of a blocking client makes a call. None: the task calls for itself."""

_CALLING: Final = frozenset(
    ("CACHE", "EXTENDED_ARG", "CALL", "SEND", "LOAD_CONST", "LOAD_COMMON_CONSTANT", "YIELD_VALUE", "RESUME")
)
"""The instructions with which a statement calls ``__enter__`` or awaits ``__aenter__``."""

_EXIT_ARGUMENTS: Final = 2 if sys.version_info < (3, 14) else 3
"""The operand of the instruction with which a statement calls ``__exit__(None, None, None)``."""

_SCHEDULERS: Final = frozenset(("anyio", "asyncio", "concurrent", "threading", "trio", "uvloop"))
"""The packages that run tasks and the jobs of thread pools."""


def running_trio() -> Any:
    """Returns the module ``trio`` in a task of trio, otherwise None. Programs on asyncio never import it."""
    trio = sys.modules.get("trio")
    return trio if trio is not None and trio.lowlevel.in_trio_task() else None


def current_task() -> Any:
    """Returns the running task of trio or asyncio."""
    trio = running_trio()
    return sys.modules["asyncio"].current_task() if trio is None else trio.lowlevel.current_task()


def current_callers() -> list[object]:
    """Returns the task or thread that calls, followed by the tasks for which it calls.

    On Python 3.11, ``asyncio.wait_for`` makes a call in a new task. Later versions use the caller's task."""
    caller = CALLER.get()
    if caller is not None:
        return [caller]
    tasks = [current_task()]
    if sys.version_info < (3, 12) and running_trio() is None:
        while (waiting := _in_wait_for(tasks[-1])) is not None and waiting not in tasks:
            tasks.append(waiting)
    return tasks


def _in_wait_for(task: Any) -> object:
    """Returns the task that waits for ``task`` in ``asyncio.wait_for`` of Python 3.11, or None."""
    asyncio = sys.modules["asyncio"]
    for callback, _ in task._callbacks or ():
        if getattr(callback, "func", None) is asyncio.tasks._release_waiter:
            for wake, _ in callback.args[0]._callbacks or ():
                waiting = getattr(wake, "__self__", None)
                if asyncio.isfuture(waiting):
                    return waiting
    return None


def is_entering(frame: FrameType) -> bool:
    """Whether the frame begins a ``with`` or ``async with`` statement right now."""
    code, at = frame.f_code.co_code, frame.f_lasti
    while at > 0 and opname[code[at]] in _CALLING:
        at -= 2
    name = opname[code[at]]
    return name in ("BEFORE_WITH", "LOAD_SPECIAL") or (name == "GET_AWAITABLE" and code[at + 1] == 1)


def _is_leaving(frame: FrameType) -> bool:
    """Whether the frame ends a ``with`` or ``async with`` statement right now."""
    code, at = frame.f_code.co_code, frame.f_lasti
    constants, operand = 0, None
    while at > 0 and ((name := opname[code[at]]) in _CALLING or name == "PRECALL"):
        if name in ("CALL", "PRECALL"):
            constants, operand = 0, code[at + 1]
        elif name.startswith("LOAD_"):
            constants += 1
            if constants == 3 and operand == _EXIT_ARGUMENTS:
                return True
        at -= 2
    name = opname[code[at]]
    return name == "WITH_EXCEPT_START" or (name == "GET_AWAITABLE" and code[at + 1] == 2)


def is_at_yield(frame: FrameType) -> bool:
    """Whether the frame of an async generator is suspended at a ``yield``, not at an ``await``."""
    code, at = frame.f_code.co_code, frame.f_lasti
    if opname[code[at]] == "YIELD_VALUE":
        at += 2
    return opname[code[at]] == "RESUME" and code[at + 1] & 3 == 1


class Origin(NamedTuple):
    """Where a program enters an ``async with`` block."""

    stays_in_task: bool
    """Whether the block is a statement of a coroutine, which only the same task can leave."""
    generator: FrameType | None
    """The async generator that the block is in. It may yield there, and any task may resume or close it."""


def origin_of_block() -> Origin:
    """Returns the origin of the block whose ``__aenter__`` is running. It looks through context managers that
    wrap the block, those of ``contextlib.asynccontextmanager`` included."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_code.co_name != "__aenter__":
        frame = frame.f_back
    is_stacked = False
    stack: object = None
    while frame is not None:
        code, outer = frame.f_code, frame.f_back
        if code.co_flags & CO_ASYNC_GENERATOR:
            if outer is None or outer.f_code.co_name != "__aenter__":
                return Origin(False, frame)
        elif is_entering(frame):
            return Origin(not is_stacked, None)
        elif code.co_name == "enter_async_context":
            stack = _owner(frame)
        elif code.co_name != "__aenter__":
            outer = None if stack is None else _generator_with(stack, frame)
        is_stacked = code.co_name == "enter_async_context"
        frame = outer
    return Origin(False, None)


def _generator_with(stack: object, frame: FrameType) -> FrameType | None:
    """Returns the async generator that has the exit stack in a variable and waits for ``frame``, or None."""
    for outer in _frames(frame):
        is_generator = outer.f_code.co_flags & CO_ASYNC_GENERATOR
        if is_generator and any(value is stack for value in outer.f_locals.values()):
            return outer
    return None


def _frames(frame: FrameType | None) -> Iterator[FrameType]:
    """The frame and those that wait for it, as far as they belong to the running task or job."""
    while frame is not None and not _is_scheduler(frame):
        yield frame
        frame = frame.f_back


def _is_scheduler(frame: FrameType) -> bool:
    if frame.f_code.co_flags & CO_COROUTINE:
        return False
    return str(frame.f_globals.get("__name__")).partition(".")[0] in _SCHEDULERS


def _owner(frame: FrameType) -> object:
    """Returns the object whose method the frame runs, or else the frame. None for a scheduler."""
    if _is_scheduler(frame):
        return None
    code = frame.f_code
    scope = code.co_qualname.rpartition(".")[0]
    is_method = code.co_argcount > 0 and scope != "" and not scope.endswith("<locals>")
    return frame.f_locals.get(code.co_varnames[0], frame) if is_method else frame


def _anchor(frame: FrameType) -> object:
    """Returns the nearest thing around a call that leaves its blocks in order, whatever wraps the call: the
    frame of a ``with`` statement or of a generator, the callbacks of an exit stack, or None."""
    for outer in _frames(frame):
        is_generator = outer.f_code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR)
        if is_generator or is_entering(outer) or _is_leaving(outer):
            return outer
        if outer.f_globals.get("__name__") == "contextlib":
            stack: Any = _owner(outer)
            if isinstance(stack, ExitStack | AsyncExitStack):
                return vars(stack)[
                    "_exit_callbacks"
                ]  # It hands them on to the stack that ``pop_all`` returns.
    return None


class Entry(Generic[T]):
    """One block of a handle."""

    __slots__ = ("anchor", "caller", "held", "is_statement", "owner")

    def __init__(self, frame: FrameType, caller: object) -> None:
        """``frame`` calls ``__enter__`` or ``__aenter__``, in the task or thread ``caller``."""
        self.is_statement: Final = is_entering(frame)
        self.anchor: Final = frame if self.is_statement else _anchor(frame)
        self.owner: Final = frame if self.is_statement else _owner(frame)
        self.caller: Final = ref(caller)
        self.held: T


class OpenBlocks(Generic[T]):
    """The open blocks of a handle that tasks or threads share, each with what it holds.

    It has no lock, because the garbage collector may leave a block at any moment. Each change is one step."""

    __slots__ = ("_anchored", "_is_over", "_open")

    def __init__(self, is_over: Callable[[T], bool] | None = None) -> None:
        """``is_over`` tells whether a grant is lost or released. It is for blocks that are never cancelled,
        whose other grants can stand in for each other. Without it, an exit that fits several is refused."""
        self._is_over: Final = is_over
        self._open: Final[dict[Entry[T], bool]] = {}
        """The oldest is first."""
        self._anchored: Final[dict[int, list[Entry[T]]]] = {}
        """The same, by the id of the anchor if they have one."""

    def add(self, entry: Entry[T], held: T) -> None:
        """Records that a block has begun."""
        entry.held = held
        self._open[entry] = True
        if entry.anchor is not None:
            self._anchored.setdefault(id(entry.anchor), []).append(entry)

    def discard(self, entry: Entry[T]) -> bool:
        """Forgets a block. Returns False if it was not open."""
        was_open = self._open.pop(entry, False)
        entries = self._anchored.get(id(entry.anchor), [])
        if was_open and entry in entries:
            entries.remove(entry)
            if not entries:
                self._anchored.pop(id(entry.anchor), None)
        return was_open

    def leave(self, frame: FrameType, caller: object) -> T:
        """Forgets the block that ``frame`` leaves in the task or thread ``caller``. Returns what it holds."""
        while True:
            entry = self._find(frame, caller)
            if self.discard(entry):  # Otherwise another thread was quicker.
                return entry.held

    def _find(self, frame: FrameType, caller: object) -> Entry[T]:
        """Returns the last block of the same anchor, of the same wrapping object, or of the same caller."""
        anchor = _anchor(frame)
        anchored = [entry for entry in self._anchored.get(id(anchor), [])[:] if entry in self._open]
        if anchored and anchor is frame:
            return anchored[-1]
        owner = _owner(frame)
        if both := [entry for entry in anchored if entry.owner is owner]:
            return both[-1]
        entries = list(self._open)
        owned = [entry for entry in entries if entry.owner is owner and not entry.is_statement]
        if anchored and all(entry.anchor is not None for entry in owned):
            return anchored[-1]
        if owner is None and (over := self._first_over(owned)) is not None:
            return over  # The thread of a pool says nothing about whose job this is.
        if owned and owner is not None:
            entries = owned
        # A statement, generator or exit stack that has no part in this call will leave its block itself.
        running = {id(None), *map(id, _frames(frame))}
        near = [entry for entry in entries if id(entry.anchor) in running]
        called = [entry for entry in entries if not entry.is_statement]
        for candidates in near, called:
            if own := [entry for entry in candidates if entry.caller() is caller]:
                return own[-1]
        return self._any_of(near or called or [entry for entry in entries if entry.caller() is caller][-1:])

    def _first_over(self, entries: list[Entry[T]]) -> Entry[T] | None:
        is_over = self._is_over
        return None if is_over is None else next((entry for entry in entries if is_over(entry.held)), None)

    def _any_of(self, entries: list[Entry[T]]) -> Entry[T]:
        """Returns one of the blocks that an exit fits equally well, if that harms none of the others."""
        if not entries:
            raise RuntimeError("a block that was not entered cannot be left")
        if len(entries) > 1 and self._is_over is None:
            raise RuntimeError(
                f"other tasks have entered {len(entries)} blocks of this handle, and nothing tells which one "
                "to leave: enter and leave the grant instead, as in `async with await lock.acquire()`"
            )
        return self._first_over(entries) or entries[0]
