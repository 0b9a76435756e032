"""Reads the stack and its bytecode, to find out which task and which ``with`` statement is making a call.

A frame's caller, names and flags are documented, but bytecode is private to CPython. Only ``is_entering``,
``is_leaving`` and ``is_at_yield`` read it, and only if ``checks.py`` finds that the patterns below hold. To
port them, compare with ``dis.dis`` of each statement:

    enter ``with``         LOAD_SPECIAL, CALL
    enter ``async with``   GET_AWAITABLE 1, LOAD_CONST, SEND, YIELD_VALUE, RESUME
    leave ``with``         three loads of None, CALL; after an error WITH_EXCEPT_START
    leave ``async with``   GET_AWAITABLE 2, LOAD_CONST, SEND, YIELD_VALUE, RESUME

From 3.15 on, PUSH_NULL follows GET_AWAITABLE.

A frame's current instruction is somewhere within such a pattern, so the functions here walk back to its
start.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE, CO_GENERATOR
from opcode import opname
from types import FrameType
from typing import Any, Final, NamedTuple

_CALL_OPCODES: Final = frozenset(
    ("CACHE", "EXTENDED_ARG", "CALL", "SEND", "LOAD_CONST", "LOAD_COMMON_CONSTANT", "YIELD_VALUE", "RESUME")
) | {"PUSH_NULL"}
"""The instructions with which a statement calls ``__enter__`` or awaits ``__aenter__``."""

_INSTRUCTION_BYTES: Final = 2
"""The size of a bytecode instruction: one byte for the opcode, and one for its operand."""
_AFTER_AENTER: Final = 1
_AFTER_AEXIT: Final = 2
"""The operands of GET_AWAITABLE after ``__aenter__`` and after ``__aexit__``. A plain ``await`` has the
operand 0."""
_EXIT_NONES: Final = 3
"""The number of arguments with which a ``with`` statement calls ``__exit__(None, None, None)``."""
_RESUME_PLACE_MASK: Final = 3
_RESUME_AFTER_YIELD: Final = 1
"""The low bits of RESUME's operand say where the frame was suspended. The higher bits hold a flag."""

_MANAGER_METHODS: Final = frozenset(("__enter__", "__aenter__", "__exit__", "__aexit__"))
_WRAPPER_METHODS: Final = _MANAGER_METHODS | {"enter_context", "enter_async_context"}
_SCHEDULERS: Final = frozenset(("anyio", "asyncio", "concurrent", "threading", "trio", "uvloop"))
"""The packages that run tasks and the jobs of thread pools."""

calling_frame: Final[Callable[[], FrameType]] = partial(sys._getframe, 1)
"""Returns the frame that has called the running function, or that awaits it. This is a ``partial`` so that it
adds no frame to the stack."""


def is_coroutine(frame: FrameType) -> bool:
    """Whether the frame runs an ``async def`` function that is not a generator."""
    return bool(frame.f_code.co_flags & CO_COROUTINE)


def running_trio() -> Any:
    """Returns the ``trio`` module if the caller runs in a trio task, and otherwise None. It never imports
    trio, so programs on asyncio do not load it."""
    trio = sys.modules.get("trio")
    return trio if trio is not None and trio.lowlevel.in_trio_task() else None


def current_task() -> Any:
    """Returns the running task of trio or asyncio."""
    trio = running_trio()
    return sys.modules["asyncio"].current_task() if trio is None else trio.lowlevel.current_task()


def has_returned(task: Any) -> bool:
    """Returns whether ``task`` is an asyncio task that has ended without an error. For tasks of other
    libraries it returns False, because they do not expose how they ended."""
    asyncio = sys.modules.get("asyncio")
    if asyncio is None or not asyncio.isfuture(task) or not task.done() or task.cancelled():
        return False
    # Avoids exception(), after which asyncio would not log an unretrieved error.
    return not task.get_stack(limit=1)


def looks_like_with_statement(frame: FrameType) -> bool:
    """Guesses, without reading bytecode, whether a frame enters a block by a ``with`` statement. The answer
    is False in three cases: the frame's function is a method of a context manager or an exit stack; its code
    mentions ``__enter__`` or a related method; or it belongs to a scheduler. This is the fallback for
    :func:`is_entering`."""
    code = frame.f_code
    return (
        code.co_name not in _WRAPPER_METHODS
        and _MANAGER_METHODS.isdisjoint(code.co_names)
        and not _is_scheduler(frame)
    )


def is_entering(frame: FrameType) -> bool:
    """Whether the frame begins a ``with`` or ``async with`` statement right now."""
    code, offset = frame.f_code.co_code, frame.f_lasti
    while offset > 0 and opname[code[offset]] in _CALL_OPCODES:
        offset -= _INSTRUCTION_BYTES
    name = opname[code[offset]]
    if name == "GET_AWAITABLE":
        return code[offset + 1] == _AFTER_AENTER
    return name == "LOAD_SPECIAL"


def is_leaving(frame: FrameType) -> bool:
    """Whether the frame ends a ``with`` or ``async with`` statement right now."""
    code, offset = frame.f_code.co_code, frame.f_lasti
    constants, operand = 0, None
    while offset > 0 and (name := opname[code[offset]]) in _CALL_OPCODES:
        if name == "CALL":
            constants, operand = 0, code[offset + 1]
        elif name.startswith("LOAD_"):
            constants += 1
            if constants == operand == _EXIT_NONES:
                return True
        offset -= _INSTRUCTION_BYTES
    name = opname[code[offset]]
    return name == "WITH_EXCEPT_START" or (name == "GET_AWAITABLE" and code[offset + 1] == _AFTER_AEXIT)


def is_at_yield(frame: FrameType) -> bool:
    """Whether the frame of an async generator is suspended at a ``yield``, not at an ``await``."""
    code, offset = frame.f_code.co_code, frame.f_lasti
    # Some Python versions point at the yield, others at the RESUME after it.
    if opname[code[offset]] == "YIELD_VALUE":
        offset += _INSTRUCTION_BYTES
    return opname[code[offset]] == "RESUME" and code[offset + 1] & _RESUME_PLACE_MASK == _RESUME_AFTER_YIELD


class Origin(NamedTuple):
    """Where a program enters an ``async with`` block."""

    stays_in_task: bool
    """Whether the block is a plain statement in a coroutine, so that only the task that entered the block can
    leave it."""
    generator: FrameType | None
    """The async generator that contains the block, if any. The generator may yield inside the block, and any
    task may then resume or close it."""


_IN_TASK: Final = Origin(True, None)


def origin_of_block(*, reads_bytecode: bool) -> Origin:
    """Finds out where the program enters the block whose ``__aenter__`` is running. The search skips context
    managers that wrap the block, including those from ``contextlib.asynccontextmanager``."""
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
        elif is_entering(frame) if reads_bytecode else not is_stacked and looks_like_with_statement(frame):
            return Origin(False, None) if is_stacked else _IN_TASK
        elif code.co_name == "enter_async_context":
            stack = owner_of(frame)
        elif code.co_name != "__aenter__":
            outer = None if stack is None else _find_generator_with_stack(stack, frame)
        is_stacked = code.co_name == "enter_async_context"
        frame = outer
    return Origin(False, None)


def _find_generator_with_stack(stack: object, frame: FrameType) -> FrameType | None:
    """Searches the callers of ``frame`` for an async generator that has the exit stack ``stack`` in a local
    variable. Returns that generator's frame, or None."""
    for outer in iter_callers(frame):
        is_generator = outer.f_code.co_flags & CO_ASYNC_GENERATOR
        if is_generator and any(value is stack for value in outer.f_locals.values()):
            return outer
    return None


def iter_callers(frame: FrameType | None) -> Iterator[FrameType]:
    """Yields ``frame`` and its callers, up to but not including the scheduler that runs the current task or
    job."""
    while frame is not None and not _is_scheduler(frame):
        yield frame
        frame = frame.f_back


def _is_scheduler(frame: FrameType) -> bool:
    return not frame.f_code.co_flags & CO_COROUTINE and package_of(frame) in _SCHEDULERS


def module_of(frame: FrameType | None) -> str:
    """Returns the name of the module whose code the frame runs, or ``""`` if ``frame`` is None."""
    return "" if frame is None else str(frame.f_globals.get("__name__"))


def package_of(frame: FrameType | None) -> str:
    """Returns the top-level package of the module whose code the frame runs."""
    return module_of(frame).partition(".")[0]


def owner_of(frame: FrameType) -> object:
    """Returns the object whose method the frame runs, or the frame itself if it runs no method. Returns None
    for a scheduler's frame."""
    if _is_scheduler(frame):
        return None
    code = frame.f_code
    scope = code.co_qualname.rpartition(".")[0]
    is_method = code.co_argcount > 0 and scope != "" and not scope.endswith("<locals>")
    return frame.f_locals.get(code.co_varnames[0], frame) if is_method else frame


def find_anchor(frame: FrameType) -> object:
    """Finds the construct that enters or leaves a block for the call in ``frame``, skipping any wrappers in
    between. This *anchor* is the nearest enclosing construct that exits its blocks in reverse order of entry.
    The result is the frame of a ``with`` statement, the frame of a generator, or the callback list of an exit
    stack. Returns None if there is no such construct."""
    for outer in iter_callers(frame):
        is_generator = outer.f_code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR)
        if is_generator or is_entering(outer) or is_leaving(outer):
            return outer
        if module_of(outer) == "contextlib":
            stack: Any = owner_of(outer)
            if isinstance(stack, ExitStack | AsyncExitStack):
                return callbacks_of(stack)
    return None


def find_plain_anchor(frame: FrameType, *, reads_stacks: bool) -> object:
    """Finds the construct that enters or leaves a block for the call in ``frame``, without reading bytecode.
    Returns the calling exit stack, if there is one. Otherwise returns the nearest frame that is not a method
    of a context manager. This is the fallback for :func:`find_anchor`."""
    for outer in iter_callers(frame):
        if module_of(outer) == "contextlib":
            stack: Any = owner_of(outer)
            if isinstance(stack, ExitStack | AsyncExitStack):
                return callbacks_of(stack) if reads_stacks else stack
        elif outer.f_code.co_name not in _MANAGER_METHODS:
            return outer
    return None


def callbacks_of(stack: object) -> object:
    """Returns an exit stack's private list of callbacks. The list serves as the stack's identity, because
    ``pop_all`` moves the same list to a new stack."""
    return vars(stack)["_exit_callbacks"]


def iter_await_chain(awaited: Any) -> Iterator[Any]:
    """Yields a suspended coroutine, then the object that it awaits, and so on down the chain."""
    while awaited is not None:
        yield awaited
        if hasattr(awaited, "ag_frame"):
            awaited = awaited.ag_await
        elif hasattr(awaited, "cr_await"):
            awaited = awaited.cr_await
        elif hasattr(awaited, "gi_yieldfrom"):
            awaited = awaited.gi_yieldfrom
        elif type(awaited).__name__ in _WRAPPERS:
            awaited = gc.get_referents(awaited)[0]
        else:
            break


_WRAPPERS: Final = ("async_generator_asend", "async_generator_athrow", "anext_awaitable", "coroutine_wrapper")
"""The names of Python's awaitable wrapper types that do not expose the wrapped object as an attribute."""
