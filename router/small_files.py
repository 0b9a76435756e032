"""Reads small files that users provide, such as certificates and tokens, also while the program runs."""

from __future__ import annotations

import errno
import os
import stat
from typing import Final

FILE_BYTES_MAX: Final = 16 << 20
"""Most bytes of such a file. The largest are those of CAs with long lists of revoked certificates."""


def read_small(path: str, *, waits: bool = False) -> bytes:
    """The content of a file. Raises ``OSError``, whose ``strerror`` names the remedy.

    Whatever is not a regular file is refused, since reading a pipe or a device can block for ever. With
    ``waits`` it is read: a program that starts may wait for ``<(command)``."""
    if waits:
        with open(path, "rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    else:
        _check_regular(path, os.stat(path).st_mode)  # Opening a pipe would already wake its writer.
        with open(path, "rb", opener=_open_at_once) as file:
            _check_regular(path, os.fstat(file.fileno()).st_mode)
            content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise OSError(
            errno.EFBIG, f"it has more than {FILE_BYTES_MAX:,} bytes; put the right file there", path
        )
    return content


def _open_at_once(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY)


def _check_regular(path: str, mode: int) -> None:
    if stat.S_ISREG(mode):
        return
    if stat.S_ISDIR(mode):
        kind = "directory"
    elif stat.S_ISFIFO(mode):
        kind = "pipe"
    elif stat.S_ISSOCK(mode):
        kind = "socket"
    else:
        kind = "device"
    raise OSError(errno.EINVAL, f"it is a {kind}; put a regular file there", path)
