"""Identifies the caller: its task or thread, and its ``with`` statement.

Python does not tell ``__exit__`` which ``__enter__`` it belongs to, and the two may run in different tasks or
threads. But a ``with`` statement makes both calls from one frame, so that frame identifies its block. For
wrappers and explicit calls, the optional stack inspection in ``runtime/frames.py`` gives more detail. If that
inspection is unavailable, an exit that matches several open blocks raises RuntimeError.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import ContextVar, Token
from types import FrameType
from typing import Any, Final, Generic, TypeVar
from weakref import ref

from quorate.primitives.runtime.checks import check_frames, check_stacks, passes_check
from quorate.primitives.runtime.frames import (
    current_task,
    find_anchor,
    find_plain_anchor,
    is_entering,
    iter_callers,
    looks_like_with_statement,
    owner_of,
    running_trio,
)

T = TypeVar("T")

_NOT_ENTERED: Final = "a block that was not entered cannot be left"


def _current_trio_token() -> object:
    trio = running_trio()
    return None if trio is None else trio.lowlevel.current_trio_token()


class LoopVar(Generic[T]):
    """A context variable that is visible only in the trio run that set it, and reads as None elsewhere. A
    plain ContextVar could leak from a blocking client's thread into the program's own event loop, because a
    callback that wakes that loop passes its context on to the tasks there."""

    __slots__ = ("_variable",)

    def __init__(self, name: str) -> None:
        self._variable: Final[ContextVar[tuple[object, T] | None]] = ContextVar(name, default=None)

    def get(self) -> T | None:
        """Returns the value if the current trio run set it, otherwise None."""
        stored = self._variable.get()
        return stored[1] if stored is not None and stored[0] is _current_trio_token() else None

    def set(self, value: T | None) -> Token[Any]:
        """Sets the value for the running task, and for those that it starts."""
        return self._variable.set(None if value is None else (_current_trio_token(), value))

    def reset(self, token: Token[Any]) -> None:
        """Undoes the :meth:`set` that returned ``token``."""
        self._variable.reset(token)


CALLER: Final[LoopVar[object]] = LoopVar("quorate caller")
"""For a task that runs a blocking client's call: the thread that made the call. None in any other task."""
GIVE_UP: Final[LoopVar[Callable[[], object]]] = LoopVar("quorate give up")
"""A callback that aborts the current call of a blocking client. It is set only if the caller does not want to
wait for other clients, for example for a lock."""
WAITERS: Final[LoopVar[set[Any]]] = LoopVar("quorate waiters")
"""The calls of a blocking client that are waiting for the current task. If the task's requests hang,
``call_timeout`` ends these calls."""
RECEIVER: Final[LoopVar[Callable[[], Awaitable[None]]]] = LoopVar("quorate receiver")
"""For a task that runs a remote program's call: a function that waits until that program shows that it is
still there. None in any other task."""


def give_up_if_nonblocking() -> None:
    """Aborts the current call if its caller does not want to wait. Call this before you wait for another
    client, for example for it to release a lock."""
    give_up = GIVE_UP.get()
    if give_up is not None:
        give_up()


def current_caller() -> object:
    """Returns the calling task or thread."""
    caller = CALLER.get()
    return current_task() if caller is None else caller


def _can_inspect_frames() -> bool:
    return passes_check(check_frames) and passes_check(check_stacks)


def _find_anchor(frame: FrameType) -> object:
    """Returns the frame or exit stack that is responsible for the block that ``frame`` enters or exits, or
    None if it is unknown."""
    return (
        find_anchor(frame)
        if _can_inspect_frames()
        else find_plain_anchor(frame, reads_stacks=passes_check(check_stacks))
    )


class Entry(Generic[T]):
    """The record of one open ``with`` block of a handle: who entered it, and what it holds."""

    __slots__ = ("anchor", "caller", "held", "is_statement", "owner")

    def __init__(self, frame: FrameType, caller: object) -> None:
        """``frame`` is the frame that calls ``__enter__`` or ``__aenter__``, and ``caller`` is its task or
        thread."""
        self.is_statement: Final = (
            is_entering(frame) if _can_inspect_frames() else looks_like_with_statement(frame)
        )
        self.anchor: Final = frame if self.is_statement else _find_anchor(frame)
        self.owner: Final = frame if self.is_statement else owner_of(frame)
        self.caller: Final = ref(caller)
        self.held: T


class OpenBlocks(Generic[T]):
    """Tracks the open ``with`` blocks of one handle, and what each block holds. Several tasks or threads may
    share the handle.

    This class uses no lock, because the garbage collector may exit a block at any moment and would deadlock.
    Each change is a single atomic operation."""

    __slots__ = ("_anchored", "_open")

    def __init__(self) -> None:
        self._open: Final[dict[Entry[T], bool]] = {}
        """The open blocks, oldest first, as an ordered set."""
        self._anchored: Final[dict[int, list[Entry[T]]]] = {}
        """The open blocks, indexed by the ``id()`` of their anchor. A block's anchor is the frame or exit
        stack that will exit the block. Blocks without a known anchor are not in this index."""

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

    def leave_sole(self, frame: FrameType) -> T | None:
        """A fast path of :meth:`leave`: if only one block is open and ``frame`` entered it, forgets that
        block and returns what it holds. Otherwise returns None."""
        for entry in self._anchored.get(id(frame), ()):
            if len(self._open) == 1 and self.discard(entry):
                return entry.held
        return None

    def leave(self, frame: FrameType, caller: object) -> T:
        """Finds and removes the block that is being exited from ``frame``, in the task or thread ``caller``.
        Returns what the block holds."""
        if (held := self.leave_sole(frame)) is not None:
            return held
        while True:
            entry = self._find(frame, caller)
            if self.discard(entry):  # If not, another thread has removed this entry first.
                return entry.held

    def _find(self, frame: FrameType, caller: object) -> Entry[T]:
        """Finds the open block that ``frame`` is exiting. Prefers the newest block that the same frame or
        exit stack entered. Failing that, it matches by the wrapper object, and then by the calling task or
        thread."""
        anchor = _find_anchor(frame)
        anchored = [entry for entry in self._anchored.get(id(anchor), [])[:] if entry in self._open]
        if anchored and anchor is frame:
            return anchored[-1]
        owner = owner_of(frame)
        if same_owner := [entry for entry in anchored if entry.owner is owner]:
            return same_owner[-1]
        entries = list(self._open)
        owned = [entry for entry in entries if entry.owner is owner and not entry.is_statement]
        if not _can_inspect_frames():
            if owned:
                return _require_one(owned)
            if anchored:
                return anchored[-1]
            if (entry := _require_one(entries)).is_statement and entry.caller() is not caller:
                raise RuntimeError(_NOT_ENTERED)
            return entry
        if anchored and all(entry.anchor is not None for entry in owned):
            return anchored[-1]
        if owned and owner is None:
            return _require_one(owned)  # In a thread pool, the thread does not identify the job.
        if owned:
            entries = owned
        # Prefer blocks whose frame or exit stack is on the current call stack. Any other statement, generator
        # or exit stack will exit its own block later.
        running_frame_ids = {id(None), *map(id, iter_callers(frame))}
        on_stack = [entry for entry in entries if id(entry.anchor) in running_frame_ids]
        explicit_entries = [entry for entry in entries if not entry.is_statement]
        for candidates in on_stack, explicit_entries:
            if same_caller := [entry for entry in candidates if entry.caller() is caller]:
                return same_caller[-1]
        return _require_one(
            on_stack or explicit_entries or [entry for entry in entries if entry.caller() is caller][-1:]
        )


def _require_one(entries: list[Entry[T]]) -> Entry[T]:
    """Returns the single block that matches an exit. Raises RuntimeError if there are none or several."""
    if not entries:
        raise RuntimeError(_NOT_ENTERED)
    if len(entries) > 1:
        raise RuntimeError(
            f"{len(entries)} blocks of this handle are open, and nothing tells which one to leave: enter and "
            "leave the grant instead, as in `async with await lock.acquire()` or `with lock.acquire()`"
        )
    return entries[0]
