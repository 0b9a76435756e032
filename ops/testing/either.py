"""A client or handle that is blocking in plain fixtures, and async in the test that they return it to."""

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
    """Whether the caller runs on the event loop of the test's ``thread``, and outside its plain fixtures."""
    if threading.current_thread() is thread:
        # pytest-trio runs plain fixtures in tasks that it names after them. It does not promise these names,
        # so `tests/testing/test_either.py` fails if they change.
        with suppress(RuntimeError):
            task = trio.lowlevel.current_task()
            return all(task.name != f"<fixture {name!r}>" for name in plain_fixtures)
        with suppress(RuntimeError):
            return asyncio.get_running_loop().is_running()
    return False


def _forwarded(name: str) -> Any:
    return lambda self, *arguments: getattr(self._chosen(), name)(*arguments)


class Either:
    """Stands for ``blocking``, and for the same object of the async ``client`` wherever ``is_async()``."""

    def __init__(self, blocking: Any, client: Client, is_async: Callable[[], bool]) -> None:
        self._blocking: Final = blocking
        self._async_client: Final = client
        self._is_async: Final = is_async

    @cached_property
    def _twin(self) -> Any:
        return self._blocking._path(self._async_client)

    def _chosen(self) -> Any:
        return self._twin if self._is_async() else self._blocking

    def _wrapped(self, found: Any) -> Any:
        is_handle = isinstance(found, Remote) and found._path is not None
        return Either(found, self._async_client, self._is_async) if is_handle else found

    def __getattribute__(self, name: str) -> Any:
        """Lets ``isinstance`` see the chosen class."""
        return type(self._chosen()) if name == "__class__" else object.__getattribute__(self, name)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._chosen(), name)
        if (
            self._is_async()
            or not inspect.ismethod(found)
            or "timeout" in inspect.signature(found).parameters
        ):
            return self._wrapped(found)
        # A method that does not wait may open a handle.
        return lambda *given, **options: self._wrapped(getattr(self._chosen(), name)(*given, **options))

    def __deepcopy__(self, memo: object) -> Either:
        return self

    __aenter__ = _forwarded("__aenter__")
    __aexit__ = _forwarded("__aexit__")
    __aiter__ = _forwarded("__aiter__")
    __enter__ = _forwarded("__enter__")
    __exit__ = _forwarded("__exit__")
    __iter__ = _forwarded("__iter__")
    __repr__ = _forwarded("__repr__")
