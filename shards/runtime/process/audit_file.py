"""Writes the audit log to a file. The file is append-only, and has one JSON object on each line.

A node that cannot write the file continues to serve. It logs an error, counts the lines that are lost, and
writes their number as soon as the file is writable again.
"""

from __future__ import annotations

import errno
import json
import os
import stat
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from quorate.router.tokens import redact_secrets
from quorate.shards.engine.access.audit import Caller, Outcome
from quorate.shards.logs import log

WINDOW_S: Final = 10.0
"""Identical refusals within this many seconds are merged into one line of the audit log."""
REFUSALS_MAX: Final = 1000
"""The maximum number of distinct refusals that are logged in one ``WINDOW_S``. Further refusals are only
counted."""
REASON_CHARS_MAX: Final = 300
_OPEN_FLAGS: Final = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NONBLOCK
"""Without O_NONBLOCK, opening a named pipe that has no reader would block forever."""
_Refusal = tuple[Caller, str, str, str]
"""The key by which identical refusals are merged: caller, operation, target and reason."""


class AuditFile:
    """Writes the audit log of a node. See :class:`quorate.shards.engine.access.audit.Audit`."""

    def __init__(self, path: Path, node: str, now: Callable[[], float] = time.time) -> None:
        """Opens the file, and creates it if it is missing. Raises ``OSError``."""
        self._path: Final = path
        self._node: Final = node
        self._now: Final = now
        self._unwritten_tail = b""
        """The unwritten end of a line that was only partly written to the file."""
        self._is_using_renamed_file = False
        """Whether the open file was renamed, and a new one could not be created."""
        self._lost_unreported = 0
        """The number of lines that were lost since the last successful write."""
        self._refusals: dict[_Refusal, int] = {}
        """For each refusal, the number of times that it has recurred since it was last written to the log."""
        self._refusals_left_out = 0
        self._window_ends = 0.0
        self.written = 0
        """The number of lines that were written to the file."""
        self.lost = 0
        """The number of lines that could not be written to the file."""
        self.is_failing = False
        """Whether the last line could not be written."""
        self._descriptor = self._open()

    def note(self, caller: Caller, operation: str, target: str, outcome: str, reason: str = "") -> None:
        """Records a request; see :class:`~quorate.shards.engine.access.audit.Audit`."""
        reason = reason[:REASON_CHARS_MAX]
        if outcome == Outcome.REFUSED:
            refusal = caller, operation, target, reason
            repeat_count = self._refusals.get(refusal)
            if repeat_count is not None:
                self._refusals[refusal] = repeat_count + 1
                return
            if len(self._refusals) >= REFUSALS_MAX:
                self._refusals_left_out += 1
                return
            self._refusals[refusal] = 0
        self._write(caller, operation, target, outcome, reason)

    def tick(self) -> None:
        """Once the current ``WINDOW_S`` period has ended, writes one line for each refusal that was repeated
        in it, with the count. Call it about once a second."""
        now = self._now()
        # The second comparison fails if the host's clock was set back, which ends the window.
        if now < self._window_ends <= now + WINDOW_S:
            return
        self._window_ends = now + WINDOW_S
        refusals, self._refusals = self._refusals, {}
        for refusal, repeat_count in refusals.items():
            if repeat_count:
                caller, operation, target, reason = refusal
                # The refusal keeps recurring, so merge its repeats in the next window too.
                self._refusals[refusal] = 0
                self._write(caller, operation, target, Outcome.REFUSED, reason, repeated=repeat_count)
        if self._refusals_left_out:
            left_out, self._refusals_left_out = self._refusals_left_out, 0
            reason = "too many at once"
            self._write(Caller(""), "refusals left out", "", Outcome.REFUSED, reason, repeated=left_out)

    def close(self) -> None:
        """Writes the pending counts of repeated refusals, and closes the file."""
        self._window_ends = 0.0
        self.tick()
        os.close(self._descriptor)

    # --- The file -----------------------------------------------------------------------------------

    def _open(self) -> int:
        descriptor = os.open(self._path, _OPEN_FLAGS, 0o600)
        self._unwritten_tail = b""
        try:
            file_stat = os.fstat(descriptor)
            if not stat.S_ISREG(file_stat.st_mode):
                raise OSError(errno.EINVAL, "it is not a regular file")
            if file_stat.st_size:
                # A power loss may have truncated the last line.
                with self._path.open("rb") as file:
                    file.seek(-1, os.SEEK_END)
                    if file.read(1) != b"\n":
                        self._unwritten_tail = b"\n"
        except BaseException:
            os.close(descriptor)
            raise
        return descriptor

    def _reopen_if_rotated(self) -> None:
        """Reopens the file if another program has renamed or deleted it. If the new file cannot be opened, a
        renamed file stays in use. Raises ``OSError`` if the file was deleted and cannot be created again."""
        try:
            path_stat = os.stat(self._path)
            open_stat = os.fstat(self._descriptor)
            if (path_stat.st_dev, path_stat.st_ino) == (open_stat.st_dev, open_stat.st_ino):
                return
        except FileNotFoundError:
            pass
        old_descriptor = self._descriptor
        try:
            self._descriptor = self._open()
        except OSError as error:
            if not os.fstat(old_descriptor).st_nlink:
                raise
            if not self._is_using_renamed_file:
                self._is_using_renamed_file = True
                log.error(
                    f"the audit log {self._path} was renamed, and cannot be created anew: "
                    f"{_describe_error(error)}; the node goes on writing the renamed file"
                )
            return
        self._is_using_renamed_file = False
        os.close(old_descriptor)

    def _write(
        self, caller: Caller, operation: str, target: str, outcome: str, reason: str, *, repeated: int = 0
    ) -> None:
        line: dict[str, str | int] = {
            "time": datetime.fromtimestamp(self._now(), UTC).isoformat(timespec="milliseconds"),
            "node": self._node,
            "address": caller.address,
            "user": caller.user,
            "operation": operation,
            "object": target,
            "outcome": outcome,
        }
        if caller.via:
            line["via"] = caller.via
        if reason:
            line["reason"] = reason
        if repeated:
            line["repeated"] = repeated
        if self._lost_unreported:
            line["lines_lost_before"] = self._lost_unreported
        # Redact secrets in every field, because a user may have typed a token where a name belongs.
        line = {
            name: redact_secrets(value) if isinstance(value, str) else value for name, value in line.items()
        }
        try:
            self._reopen_if_rotated()
            self._append(json.dumps(line).encode() + b"\n")
        except OSError as error:
            self.lost += 1
            self._lost_unreported += 1
            if not self.is_failing:
                self.is_failing = True
                log.error(
                    f"the audit log {self._path} cannot be written: {_describe_error(error)}; "
                    "the node goes on without it until that works again"
                )
            return
        self.written += 1
        self._lost_unreported = 0
        if self.is_failing:
            self.is_failing = False
            log.warning("the audit log is written again", lost=self.lost)

    def _append(self, line: bytes) -> None:
        """Appends a line. If a write is partial, the rest of that line is written first at the next call.
        Raises ``OSError`` if no part of ``line`` can be written."""
        if self._unwritten_tail:
            self._unwritten_tail = self._unwritten_tail[os.write(self._descriptor, self._unwritten_tail) :]
            if self._unwritten_tail:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._unwritten_tail = line[os.write(self._descriptor, line) :]


def _describe_error(error: OSError) -> str:
    return (error.strerror or str(error)).lower()
