"""Sends and receives the data of one connection as TLS records.

Every packet passes through here, so this module is compiled with mypyc, unlike the tasks in
:mod:`quorate.router.links.tlslink`.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence
from typing import Final

from quorate.router.tls.tlssession import TlsSession

CHUNK_BYTES: Final = 256 * 1024
"""The maximum number of bytes that one write encrypts."""


class TlsRecords:
    """Encrypts what a link writes, and decrypts what it reads."""

    __slots__ = ("_early_data", "_plaintext_bytes", "_read", "_session", "_unsent", "_writev")

    def __init__(
        self,
        session: TlsSession,
        writev: Callable[[int, Sequence[memoryview]], int],
        read: Callable[[int, int], bytes],
    ) -> None:
        """``writev`` and ``read`` transfer the encrypted bytes. The handshake of ``session`` must be
        complete."""
        self._session: Final = session
        self._writev: Final = writev
        self._read: Final = read
        self._early_data = session.decrypt(b"")
        self._unsent: memoryview | None = None
        """Encrypted records that the socket has not accepted yet."""
        self._plaintext_bytes = 0
        """The size of the plaintext in the records that are being sent."""

    @property
    def has_early_data(self) -> bool:
        """Whether data has arrived with the end of the handshake and was not read yet."""
        return bool(self._early_data)

    def writev(self, descriptor: int, parts: Sequence[memoryview], /) -> int:
        """Encrypts and sends up to ``CHUNK_BYTES`` from the start of ``parts``. Returns the number of
        plaintext bytes sent."""
        unsent = self._unsent
        if unsent is None:
            data = parts[0]
            if len(parts) > 1 or len(data) > CHUNK_BYTES:
                data = _join_chunk(parts)
            self._plaintext_bytes = len(data)
            unsent = memoryview(self._session.encrypt(data))
            self._unsent = (
                unsent  # Keep the records now, in case the write raises because the socket is full.
            )
        sent = self._writev(descriptor, [unsent])
        if sent < len(unsent):
            self._unsent = unsent[sent:]
            raise BlockingIOError(errno.EAGAIN, "the socket takes no more now")
        self._unsent = None
        return self._plaintext_bytes

    def read(self, descriptor: int, size: int, /) -> bytes:
        """Reads up to ``size`` encrypted bytes, and returns the plaintext of all complete records."""
        if self._early_data:
            early_data, self._early_data = self._early_data, b""
            return early_data
        encrypted = self._read(descriptor, size)
        if not encrypted:
            return b""
        data = self._session.decrypt(encrypted)
        if data or self._session.has_ended:
            return data
        raise BlockingIOError(errno.EAGAIN, "no record is complete yet")


def _join_chunk(parts: Sequence[memoryview]) -> memoryview:
    first = parts[0]
    if len(parts) == 1 or len(first) >= CHUNK_BYTES:
        return first[:CHUNK_BYTES]
    chunk_parts: list[memoryview] = []
    size = 0
    for part in parts:
        if size + len(part) > CHUNK_BYTES:
            break
        chunk_parts.append(part)
        size += len(part)
    return memoryview(b"".join(chunk_parts))
