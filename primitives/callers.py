"""Finds out who calls: which task or thread, and which ``with`` statement.

Python does not tell ``__exit__`` which ``__enter__`` it belongs to, and the two may run in different tasks or
threads. So this module reads the stack. It is never compiled, because it needs its own frames.
"""

from __future__ import annotations

import sys
from collections import deque
from contextvars import ContextVar
from inspect import CO_ASYNC_GENERATOR
from opcode import opname
from types import FrameType
from typing import Any, Final, Generic, NamedTuple, TypeVar

T = TypeVar("T")

CALLER: Final[ContextVar[object]] = ContextVar("quorate caller", default=None)
"""The thread for which a task of a blocking client makes a call. None: the task calls for itself."""

_CALLING: Final = frozenset(
    ("CACHE", "EXTENDED_ARG", "CALL", "SEND", "LOAD_CONST", "LOAD_COMMON_CONSTANT", "YIELD_VALUE", "RESUME")
)
"""The instructions with which a statement calls ``__enter__`` or awaits ``__aenter__``."""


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
    while frame is not None:
        code, outer = frame.f_code, frame.f_back
        if code.co_flags & CO_ASYNC_GENERATOR:
            if outer is None or outer.f_code.co_name != "__aenter__":
                return Origin(False, frame)
        elif is_entering(frame):
            return Origin(not is_stacked, None)
        elif code.co_name not in ("__aenter__", "enter_async_context"):
            break
        is_stacked = code.co_name == "enter_async_context"
        frame = outer
    return Origin(False, None)


class Entry(Generic[T]):
    """One block of a handle."""

    __slots__ = ("caller", "held", "is_statement", "owner")

    def __init__(self, frame: FrameType, caller: int) -> None:
        """``frame`` calls ``__enter__`` or ``__aenter__``, in the task or thread with the id ``caller``."""
        self.is_statement: Final = is_entering(frame)
        self.owner: Final = frame if self.is_statement else _owner(frame)
        self.caller: Final = caller
        self.held: T


def _owner(frame: FrameType) -> object:
    """Returns the object whose method enters or leaves a block by a call, or else the frame."""
    if frame.f_code.co_varnames[:1] != ("self",):
        return frame
    owner = frame.f_locals.get("self", frame)
    # An exit stack hands its callbacks on to the stack that ``pop_all`` returns.
    return getattr(owner, "_exit_callbacks", owner) if frame.f_globals["__name__"] == "contextlib" else owner


class OpenBlocks(Generic[T]):
    """The open blocks of a handle that tasks or threads share, each with what it holds.

    It has no lock, because the garbage collector may leave a block at any moment. Each change is one step."""

    __slots__ = ("_called", "_statements")

    def __init__(self) -> None:
        self._statements: Final[dict[object, list[Entry[T]]]] = {}
        """By frame: the blocks of ``with`` statements. Only that frame changes its list."""
        self._called: Final[dict[Entry[T], bool]] = {}
        """The blocks that were entered by a call, as exit stacks do. The oldest is first."""

    def add(self, entry: Entry[T], held: T) -> None:
        """Records that a block has begun."""
        entry.held = held
        if entry.is_statement:
            self._statements.setdefault(entry.owner, []).append(entry)
        else:
            self._called[entry] = True

    def discard(self, entry: Entry[T]) -> bool:
        """Forgets a block. Returns False if it was not open."""
        if not entry.is_statement:
            return self._called.pop(entry, False)
        entries = self._statements.get(entry.owner, [])
        was_open = entry in entries
        if was_open:
            entries.remove(entry)
        if not entries:
            self._statements.pop(entry.owner, None)
        return was_open

    def leave(self, frame: FrameType, caller: int) -> T:
        """Forgets the block that ``frame`` leaves in the task or thread ``caller``. Returns what it holds."""
        while True:
            entries = self._statements.get(frame)
            entry = entries[-1] if entries else self._find_called(_owner(frame), caller)
            if self.discard(entry):  # Otherwise another thread was quicker.
                return entry.held

    def _find_called(self, owner: object, caller: int) -> Entry[T]:
        """Returns the last block of the same exit stack or wrapping object. Unrelated functions that call
        ``__enter__`` and ``__exit__`` get the caller's last block, or else the oldest."""
        entries = list(self._called)
        if not entries:
            raise RuntimeError("a block that was not entered cannot be left")
        owned = [entry for entry in entries if entry.owner is owner]
        if type(owner) is not deque:  # Only an exit stack certainly leaves its blocks in order.
            owned = [entry for entry in owned or entries if entry.caller == caller] or owned
        return owned[-1] if owned else entries[0]
