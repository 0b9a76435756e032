"""Copes with signal handlers, which Python runs in the middle of other code.

A handler can raise before the first line of ``__exit__``, so no ``try`` there can protect the release. But a
``with`` statement looks up the bound ``__exit__`` before it enters the block. It drops that object when the
statement ends, no matter how. So a finalizer on the bound ``__exit__`` can detect the end.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from traceback import walk_stack
from types import FrameType
from typing import Any, Final, TypeVar, cast
from weakref import WeakValueDictionary, finalize

from quorate.primitives.runtime.frames import is_entering, module_of

F = TypeVar("F", bound=Callable[..., Any])

_FUTURES_MODULE: Final = Future.__module__
_exit_by_frame: Final[WeakValueDictionary[int, partial[Any]]] = WeakValueDictionary()
"""Maps the id of a frame to the bound ``__exit__`` that the frame has just looked up."""


class _ExitDescriptor:
    def __init__(self, function: Callable[..., Any]) -> None:
        self._function: Final = function

    def __get__(self, instance: object, owner: object = None) -> Any:
        if instance is None:
            return self._function
        # Use a ``partial``, not a bound method: Python would drop a bound method before it calls the
        # function.
        bound_exit = partial(self._function, instance)
        _exit_by_frame[id(sys._getframe(1))] = bound_exit
        return bound_exit


def track_exit(function: F) -> F:
    """Decorates ``__exit__``, so that :func:`after_statement` can detect the end of a ``with`` statement."""
    return cast(F, _ExitDescriptor(function))


def after_statement(
    manager: object, frame: FrameType, callback: Callable[[], object]
) -> Callable[[], object]:
    """If ``frame`` is entering ``manager`` in a ``with`` statement, arranges for ``callback`` to be called
    when that statement ends. Returns a function that cancels the callback."""
    bound_exit = _exit_by_frame.pop(id(frame), None)
    if bound_exit is None or bound_exit.args[0] is not manager or not is_entering(frame):
        return lambda: None
    finalizer = finalize(bound_exit, _call_if_running, id(frame), callback)
    finalizer.atexit = False
    return finalizer.detach


def _call_if_running(frame_id: int, callback: Callable[[], object]) -> None:
    """Calls ``callback`` only if the frame with this id is on the current stack. The check is needed for a
    block in a generator. The garbage collector may finalize that block's ``__exit__`` before it closes the
    generator. The block has then not ended yet: its cleanup and its exit are still to come."""
    if any(id(frame) == frame_id for frame, _ in walk_stack(sys._getframe())):
        callback()


def is_interrupted_in_future() -> bool:
    """Returns whether the caller, such as a signal handler, has interrupted a future's code, which may hold
    the future's locks. The locks are private, so this inspects the stack."""
    future_frame = next(
        (frame for frame, _ in walk_stack(sys._getframe()) if module_of(frame) == _FUTURES_MODULE), None
    )
    return (
        future_frame is not None and future_frame.f_code.co_name != "_invoke_callbacks"
    )  # Callbacks run without the locks.


def find_frame_in_future(thread_id: int) -> FrameType | None:
    """Returns the frame in which the given thread runs or waits in a future's code, or None if the thread is
    elsewhere."""
    frame = sys._current_frames().get(thread_id)
    while frame is not None and module_of(frame) == "threading":
        frame = frame.f_back
    return frame if module_of(frame) == _FUTURES_MODULE else None
