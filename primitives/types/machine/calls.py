"""Calls a method of a user's state machine, and turns its result or error into an answer."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from contextvars import ContextVar
from inspect import CO_VARARGS, iscoroutine, unwrap
from traceback import extract_tb
from types import FunctionType
from typing import Any, Final, TypeVar

from quorate.primitives.errors import Code, CommandRefused, TooLarge
from quorate.primitives.levels import LEVEL_OF_ANY_PYTHON, LEVEL_OF_EFFECTS, LEVEL_OF_PLAIN_PYTHON
from quorate.primitives.replicated.machine import Context, Result, RowsExceeded
from quorate.primitives.types.machine.base import StateMachine, encode_sent, finish, has_level
from quorate.primitives.types.machine.constants import restoring
from quorate.primitives.types.machine.legacy.entry import BrokeRule, any_python, begin, is_memory_short
from quorate.primitives.types.machine.unversioned.conversions import unwrapped

_Result = TypeVar("_Result")

_EXPLAINING: Final = frozenset(
    {
        "quorate.primitives.wire.codec",
        "quorate.primitives.wire.durations",
        "quorate.primitives.wire.typed_codec",
        "quorate.primitives.types.machine.base",
        "quorate.primitives.types.machine.tables",
        "quorate.primitives.types.machine.values",
    }
)
"""Modules whose errors tell the caller of a machine what is wrong. Below feature level 16, every replica
computes their texts, so an error must neither change nor move to a module that is missing here."""
_QUOTING: Final = re.compile(
    r"(the value cannot be stored|the key is not Unicode text|not the CBOR expected): .*"
)
"""The codec's errors that go on with a text of Python or cbor2."""
_MESSAGE_CHARS_MAX: Final = 1000
caught: Final[ContextVar[list[Exception] | None]] = ContextVar("caught", default=None)
"""Where a test wants the errors that its machine raises. Clients get only their names."""


class HookFailed(Exception):
    """A timer or another method for which no client waits raised an error."""


def run(machine: StateMachine, method: str, arguments: list[Any]) -> Result:
    """Calls a method of a user's machine. Whatever it raises becomes a refusal."""
    return _restoring(machine, lambda: _answer(machine, method, arguments))


def perform(machine: StateMachine, method: str, arguments: list[Any]) -> None:
    """Calls a method, stores its rows, and discards its result."""

    def call() -> None:
        _invoke(machine, method, arguments)
        finish(machine)

    _restoring(machine, call)


def _runs_once(machine: StateMachine) -> bool:
    """Whether the group has feature level 16, so that no other replica must come to the same result."""
    return bool(machine._view.level >= LEVEL_OF_EFFECTS)


def _restoring(machine: StateMachine, call: Callable[[], _Result]) -> _Result:
    return restoring(type(machine), call, machine._quorate_rows if _runs_once(machine) else None)


def _invoke(machine: StateMachine, method: str, arguments: list[Any]) -> Any:
    result = getattr(machine, method)(*arguments)
    if _runs_once(machine) and iscoroutine(result):  # Otherwise such a timer would silently do nothing.
        result.close()
        raise CommandRefused(f"{type(machine).__name__}.{method} is async, but a call cannot wait: write def")
    return result


def _answer(machine: StateMachine, method: str, arguments: list[Any]) -> Result:
    name = type(machine).__name__
    objection = _objection(unwrapped(getattr(type(machine), method)), len(arguments))
    if objection:
        return Code.REFUSED, f"{name}.{method} {objection}".encode(errors="replace")
    begin(max(machine._view.level, LEVEL_OF_ANY_PYTHON if machine._reads else 0))
    try:
        result = _invoke(machine, method, arguments)
        finish(machine)
        try:
            return Code.OK, encode_sent(machine, result)
        except (TypeError, TooLarge) as unfit:  # Its text names types and keys, which are equal everywhere.
            text = f"{name}.{method} cannot return this: {_complaint(machine, unfit)}"
            return Code.MACHINE_FAILED, text.encode(errors="replace")
    except Exception as error:
        let_node_stop(machine, error)
        return refusal(machine, method, error)


def let_node_stop(machine: StateMachine, error: Exception) -> None:
    """Below feature level 16, raises an error that concerns only this node. Any other comes on all replicas,
    and again when they apply their logs after a restart, so no node may stop for it."""
    if isinstance(error, MemoryError) and not _runs_once(machine) and is_memory_short():
        raise error


def refusal(machine: StateMachine, method: str, error: Exception) -> Result:
    """The answer to the caller of a method that raised this error."""
    name = type(machine).__name__
    _note(error)
    # Compiled isinstance misses a user's subclass. Below level 16, that decides stored answers.
    is_subclass = issubclass(type(error), CommandRefused) and has_level(machine, LEVEL_OF_EFFECTS)
    if isinstance(error, CommandRefused) or is_subclass:
        return Code.REFUSED, str(error).encode(errors="replace")
    if isinstance(error, BrokeRule):
        return Code.MACHINE_FAILED, f"{name}.{method} was stopped: {error}".encode()
    if isinstance(error, RowsExceeded):
        text = f"{name}.{method} was stopped, and changed nothing: {error} in one call"
        return Code.MACHINE_FAILED, f"{text}; do the work in parts, with self.after".encode()
    text = f"{type(error).__name__} in {name}.{method}{_line(machine, method, error)}"
    if _is_portable(machine) and isinstance(machine._view, Context):
        machine._view.log_failure(
            f"{text}: {str(error)[:_MESSAGE_CHARS_MAX]}" if _runs_once(machine) else text
        )
        text = f"{_name(error)} in {name}.{method}"
    return Code.MACHINE_FAILED, f"{text}{_reason(machine, error)}".encode(errors="replace")


def _is_portable(machine: StateMachine) -> bool:
    """Whether a call's answer must not depend on the Python version or on line numbers. Replicas store the
    answer of a command, in case the client repeats it."""
    return any_python.get() and not machine._reads


def _name(error: BaseException) -> str:
    """The name of an error's class, to be stored. The standard library renames its classes, as it did
    ``re.error``, so their built-in base classes stand for them."""
    for kind in type(error).__mro__:
        package = kind.__module__.partition(".")[0]
        if package == "builtins" or package not in sys.stdlib_module_names:
            break
    return kind.__name__


def _complaint(machine: StateMachine, error: Exception) -> str:
    """The text of an error that Quorate raised."""
    if not _is_portable(machine) or _runs_once(machine):
        return str(error)
    # It may have the repr() of a key, which escapes the characters that this Python does not know yet.
    return _QUOTING.sub(r"\1", str(error)).encode("ascii", "backslashreplace").decode()


def _reason(machine: StateMachine, error: Exception) -> str:
    """Returns Quorate's complaint about a key, value or other argument that the machine gave it. The text of
    any other error may name addresses in memory, which differ between replicas."""
    last = error.__traceback__
    while last is not None and last.tb_next is not None:
        last = last.tb_next
    module = "" if last is None else last.tb_frame.f_globals.get("__name__", "")
    explains = isinstance(error, (TooLarge, TypeError, ValueError)) or (
        isinstance(error, AttributeError) and has_level(machine, LEVEL_OF_PLAIN_PYTHON)
    )
    if not explains or module not in _EXPLAINING:
        return ""
    text = _complaint(machine, error)
    if _runs_once(machine) and "which cannot be stored: convert it" in text:
        text += "; for a row, you can declare its table with type= instead"
    return f": {text}"


def _line(machine: StateMachine, method: str, error: Exception) -> str:
    """The last line of the machine's module that an error came through, as in ``, line 7``."""
    function = unwrapped(getattr(machine, method))
    path = (unwrap(function) if _runs_once(machine) else function).__code__.co_filename
    lines = [frame.lineno for frame in extract_tb(error.__traceback__) if frame.filename == path]
    return f", line {lines[-1]}" if lines else ""


def _note(error: Exception) -> None:
    """Keeps an error for the test that runs the machine."""
    found = caught.get()
    if found is not None:
        found.append(error)


def call_hook(machine: StateMachine, method: str, arguments: list[Any]) -> None:
    """Calls a method for which no client waits. Whatever it raises becomes :class:`HookFailed`."""
    try:
        perform(machine, method, arguments)
    except Exception as error:
        let_node_stop(machine, error)
        _note(error)
        where = _line(machine, method, error) if hasattr(machine, method) else ""
        text = f"{type(machine).__name__}.{method} failed{where}, and changed nothing"
        raise HookFailed(f"{text}: {type(error).__name__}: {error}") from error


def _objection(method: FunctionType, given: int) -> str:
    """Why a method cannot be called with this number of arguments; empty if it can."""
    code = method.__code__
    names = code.co_varnames[1 : code.co_argcount]
    optional = len(method.__defaults__ or ())
    if given >= len(names) - optional and (given <= len(names) or code.co_flags & CO_VARARGS):
        return ""
    return f"was called with {given} arguments; it takes {', '.join(names) or 'none'}"
