"""A proxy that makes a client or handle work in two modes. It blocks when a non-async fixture uses it, and it
is async when an async test uses it."""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import cached_property
from typing import Any, Final

import trio

from quorate.router.blocking.remote import Remote
from quorate.router.client.client import Client


def can_await(thread: threading.Thread, plain_fixtures: Collection[str]) -> bool:
    """Whether the calling code can use ``await``. That requires an event loop in the test's ``thread``, and
    the caller must not be one of the non-async fixtures in ``plain_fixtures``."""
    if threading.current_thread() is thread:
        # pytest-trio runs plain fixtures in tasks that it names after them. It does not promise these names,
        # so `tests/testing/test_either.py` fails if they change.
        with suppress(RuntimeError):
            task = trio.lowlevel.current_task()
            return all(task.name != f"<fixture {name!r}>" for name in plain_fixtures)
        with suppress(RuntimeError):
            return asyncio.get_running_loop().is_running()
    return False


def _make_forwarder(name: str) -> Any:
    return lambda self, *arguments: getattr(self._chosen(), name)(*arguments)


class DualModeProxy:
    """Forwards attribute access to a blocking client or handle. While ``is_async()`` is true, it forwards to
    the equivalent object of the async ``client`` instead."""

    def __init__(self, blocking: Any, client: Client, is_async: Callable[[], bool]) -> None:
        self._blocking: Final = blocking
        self._async_client: Final = client
        self._is_async: Final = is_async

    @cached_property
    def _async_twin(self) -> Any:
        return self._blocking._path(self._async_client)

    def _chosen(self) -> Any:
        """Returns the object to forward to: the async one if ``is_async()``, otherwise the blocking one."""
        return self._async_twin if self._is_async() else self._blocking

    def _wrap_if_handle(self, value: Any) -> Any:
        is_handle = isinstance(value, Remote) and value._path is not None
        return DualModeProxy(value, self._async_client, self._is_async) if is_handle else value

    def __getattribute__(self, name: str) -> Any:
        """Reports the current target's class as ``__class__``, so that ``isinstance`` works through the
        proxy."""
        return type(self._chosen()) if name == "__class__" else object.__getattribute__(self, name)

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._chosen(), name)
        if (
            self._is_async()
            or not inspect.ismethod(attribute)
            or "timeout" in inspect.signature(attribute).parameters
        ):
            return self._wrap_if_handle(attribute)
        # A method without a timeout does not block, and may return a handle, so wrap its result.
        return lambda *arguments, **options: self._wrap_if_handle(
            getattr(self._chosen(), name)(*arguments, **options)
        )

    def __deepcopy__(self, memo: object) -> DualModeProxy:
        return self

    __aenter__ = _make_forwarder("__aenter__")
    __aexit__ = _make_forwarder("__aexit__")
    __aiter__ = _make_forwarder("__aiter__")
    __enter__ = _make_forwarder("__enter__")
    __exit__ = _make_forwarder("__exit__")
    __iter__ = _make_forwarder("__iter__")
    __repr__ = _make_forwarder("__repr__")
