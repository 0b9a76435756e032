"""Writes lines to standard output and standard error without ever blocking or raising."""

from __future__ import annotations

import os
import select
from typing import Any, Final

ERROR: Final = 3
WARNING: Final = 4
NOTICE: Final = 5
INFO: Final = 6
DEBUG: Final = 7

_CHUNK_BYTES: Final = 4096
"""The number of bytes that a writable pipe accepts without blocking."""
_partial_line_descriptors: Final[set[int]] = set()
"""The file descriptors to which the most recent line was written only in part."""


def is_journal(descriptor: int) -> bool:
    """Returns whether a file descriptor is connected to systemd's journal."""
    # A service's child processes inherit this variable, so compare the inode.
    journal = os.environ.get("JOURNAL_STREAM")
    if not journal:
        return False
    stat = os.fstat(descriptor)
    return journal == f"{stat.st_dev}:{stat.st_ino}"


def write_line(stream: Any, line: str, priority: int = INFO) -> None:
    """Writes ``line`` to a standard stream, and never raises or waits. The line is dropped if the disk is
    full, the pipe is closed, or the pipe's reader is stuck. If the stream goes to systemd's journal, the line
    is prefixed with ``priority``. ``stream`` may be a custom object, whose methods may return anything. If
    ``stream`` is None, nothing is written."""
    if stream is None:
        return  # Python sets the stream to None if the program was started without it.
    try:
        descriptor = stream.fileno()
    except AttributeError, OSError, ValueError:
        descriptor = -1
    try:
        if descriptor < 0:  # A custom stream without a descriptor, as in a notebook.
            stream.write(line + "\n")
            return
        # Bypass the stream's buffer: it would keep data that could not be written, and then reject all later
        # writes.
        poll = select.poll()
        poll.register(descriptor, select.POLLOUT)
        priority_prefix = f"<{priority}>" if priority != INFO and is_journal(descriptor) else ""
        unwritten = f"{priority_prefix}{line}\n".encode(errors="backslashreplace")
        if descriptor in _partial_line_descriptors:
            unwritten = b"\n" + unwritten
        while unwritten and poll.poll(0):
            unwritten = unwritten[os.write(descriptor, unwritten[:_CHUNK_BYTES]) :]
            (_partial_line_descriptors.add if unwritten else _partial_line_descriptors.discard)(descriptor)
    except OSError, ValueError:
        return  # There is nowhere to report it.
