"""Reads and decodes small files that users provide, such as certificates and tokens.

Also checks that a command can write the file that a user names for its output.
"""

from __future__ import annotations

import codecs
import errno
import os
import stat
import sys
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

FILE_BYTES_MAX: Final = 16 << 20
"""Most bytes of such a file. The largest are those of CAs with long lists of revoked certificates."""
_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
"""Each byte order mark and its encoding. One of UTF-32 begins like one of UTF-16."""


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
    return os.open(path, flags if sys.platform == "win32" else flags | os.O_NONBLOCK | os.O_NOCTTY)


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


def encoding_of(content: bytes) -> str:
    """The encoding of a text that begins with a byte order mark or an ASCII character. Windows writes
    UTF-16, or a mark before UTF-8."""
    for mark, encoding in _MARKS:
        if content.startswith(mark):
            return encoding
    if content[1:2] == b"\0":
        return "utf-16-le"
    return "utf-16-be" if content[:1] == b"\0" else "utf-8"


def decode_text(content: bytes, errors: str = "strict") -> str:
    """The text, without a byte order mark. Raises ValueError unless ``errors`` is "replace"."""
    return content.decode(encoding_of(content), errors)


def try_to_write(file: Path) -> None:
    """Raises OSError if a file cannot be written. Changes and creates nothing."""
    is_there = file.exists()
    with file.open("ab"):
        pass
    if not is_there:
        file.resolve().unlink()  # The file may have been created behind a link.
