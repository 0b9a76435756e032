"""Cursors, which read the database as of the moment of their creation.

The store keeps weak references to them, so that it can release them when it closes. This module is not
compiled: compiled objects do not support weak references.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NoReturn, Protocol, cast

from quorate.shards.replica.interfaces.store import StoreFailed


class DatabaseIterator(Protocol):
    """An iterator of RocksDB."""

    def valid(self) -> bool: ...
    def status(self) -> None: ...
    def seek(self, key: bytes) -> None: ...
    def seek_for_prev(self, key: bytes) -> None: ...
    def next(self) -> None: ...
    def prev(self) -> None: ...
    def key(self) -> bytes | None: ...
    def value(self) -> bytes: ...


class _ReleasedIterator:
    """Replaces the iterator of a released cursor, and raises :class:`StoreFailed` on any use. The
    alternative, a property that checks for the release, would add a Python call for each scanned row."""

    def __getattr__(self, name: str) -> NoReturn:
        raise StoreFailed("the store is closed")


class Cursor:
    """Wraps a RocksDB iterator, so that the store can release the iterator when it closes. Any later use
    raises ``StoreFailed``."""

    __slots__ = ("__weakref__", "_options", "failure", "iterator", "last_scan")

    def __init__(
        self, iterator: DatabaseIterator, options: object, convert_error: Callable[[Exception], Exception]
    ) -> None:
        self.iterator = iterator
        """RocksDB's iterator. Do not keep a reference to it, because that keeps the database open. Using it
        raises ``StoreFailed`` once the cursor is released."""
        # Keep the options alive. RocksDB's iterator holds a raw pointer to the upper bound that they contain,
        # and would read invalid memory if they were freed.
        self._options = options
        self.failure: Final = convert_error
        """Converts an error of RocksDB's iterator into the exception that the store raises."""
        self.last_scan: object = None
        """The scan that moved the iterator last."""

    def release(self) -> None:
        """Drops the iterator."""
        self.iterator = cast(DatabaseIterator, _ReleasedIterator())
