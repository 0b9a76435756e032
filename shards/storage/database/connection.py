"""One connection to the primary server of PostgreSQL, on which every statement has a timeout."""

from __future__ import annotations

import math
import os
import socket
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import psycopg
from psycopg import pq

from quorate.shards.storage.database.journal import JournalError, NoJournal, Refused
from quorate.shards.storage.database.primary import (
    READ_ONLY,
    ROUND_S,
    Primary,
    find_other,
    find_primary,
    one_line,
)
from quorate.shards.storage.database.url import BadUrl, parse_url, place_of

__all__ = ["BadUrl", "DatabaseConnection", "Rows", "parse_url"]

PATIENCE_MAX_S: Final = 60.0
SILENT_S: Final = 0.5
"""After a statement has taken this time, the connection looks for a new primary."""
_WATCH_S: Final = 0.1
_BINARY: Final = pq.Format.BINARY
_MISSING: Final = ("3F000", "42883", "42P01")
"""PostgreSQL's error codes (SQLSTATE) for a missing schema, function and table."""
_READ_ONLY: Final = "25006"
_NOT_PERMITTED: Final = "42501"
_LOCKED: Final = "55P03"

Rows = list[list[bytes]]


class DatabaseConnection:
    """A connection to PostgreSQL's primary that is opened on demand, and again after each error. Only one
    thread may use it, but any thread may call :meth:`hurry`.

    Statements block in libpq, so each statement takes the GIL from the engine's thread only once. Watcher
    threads shut the socket down if a statement takes too long, or if another server has become the primary.
    """

    def __init__(self, url: str, patience_s: float) -> None:
        """``patience_s`` is the timeout of a statement. It doubles for a statement that has exceeded it, so
        that a slow database is still usable. Raises :class:`BadUrl` if ``url`` is invalid."""
        self._parameters: Final = parse_url(url)
        self.place = place_of(self._parameters)
        """The server and the database, for messages."""
        self._patience_s: Final = patience_s
        self._limits_s: Final[dict[bytes, float]] = {}
        self._primary: Primary | None = None
        self._preferred: Primary | None = None
        """The server to prefer on the next connect: the last primary, or its successor. Its connection may be
        closed."""
        self._sought = 0
        self._socket: socket.socket | None = None
        """A duplicate of the connection's socket, which the watcher threads use to abort a statement."""
        self._lock: Final = threading.Lock()
        self._began_s = self._due_s = self._end_s = math.inf
        self._warning = self._successor = ""
        self._closed: Final = threading.Event()
        for work in (self._watch_time, self._watch_primary, self._watch_others):
            threading.Thread(target=work, name="database watch", daemon=True).start()

    @property
    def is_connected(self) -> bool:
        """Whether the last statement succeeded."""
        return self._primary is not None

    def hurry(self, limit_s: float) -> None:
        """Sets a deadline ``limit_s`` seconds from now. Any statement that has not finished by then fails."""
        self._end_s = time.monotonic() + limit_s

    def seek(self, timeline: int) -> None:
        """Starts a background search for another primary on PostgreSQL timeline ``timeline`` or later. The
        connection switches to that server as soon as it answers. A ``timeline`` of 0 stops the search."""
        self._sought = timeline

    def close(self) -> None:
        """Closes the connection permanently."""
        self._closed.set()
        self.disconnect()

    def disconnect(self) -> None:
        """Closes the connection. The next statement opens a new connection."""
        with self._lock:
            if self._primary is not None and self._socket is not None:
                self._primary.connection.close()
                self._socket.close()
            self._primary = self._socket = None
            self._sought = 0

    def run(self, sql: bytes, values: Sequence[bytes] | None = None) -> Rows:
        """Runs ``sql`` as one transaction, and returns its rows. With ``values``, it is a single statement
        with binary parameters and results. Without, it may have several statements, and the rows of the last
        are returned as text. Raises :class:`JournalError` if it fails."""
        wire = (self._primary or self._connect()).connection.pgconn
        limit_s, began_s, self._warning = self._limits_s.get(sql, self._patience_s), time.monotonic(), ""
        self._began_s, self._due_s = began_s, began_s + limit_s
        try:
            if values is None:
                result = wire.exec_(sql)
            else:
                result = wire.exec_params(sql, values, None, [_BINARY] * len(values), _BINARY)
        except psycopg.Error as error:
            self.disconnect()
            raise JournalError(self._text(str(error))) from None
        finally:
            self._began_s = self._due_s = math.inf
        took_s = time.monotonic() - began_s
        if result.status in (pq.ExecStatus.TUPLES_OK, pq.ExecStatus.COMMAND_OK) and not self._warning:
            if limit_s > self._patience_s and took_s < limit_s / 4:
                self._limits_s[sql] = limit_s / 2
            columns = range(result.nfields)
            return [[result.get_value(y, x) or b"" for x in columns] for y in range(result.ntuples)]
        failure = self._failure(result)
        self.disconnect()
        if self._successor:
            raise JournalError(self._text(f"a new primary answers at {self._successor}"))
        if took_s >= limit_s:
            self._limits_s[sql] = min(2 * limit_s, max(PATIENCE_MAX_S, self._patience_s))
            raise JournalError(self._text(f"no answer within {limit_s:g} s"))
        raise failure

    def _failure(self, result: pq.abc.PGresult) -> JournalError:
        code = (result.error_field(pq.DiagnosticField.SQLSTATE) or b"").decode()
        said = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or result.error_message
        text = self._text(said.decode(errors="replace") or self._warning)
        if code in _MISSING:
            return NoJournal(text)
        if code == _READ_ONLY:
            return Refused(f"{text}; {READ_ONLY}")
        if code == _NOT_PERMITTED:
            return Refused(f"{text}; grant the role that right")
        if code == _LOCKED:  # A commit keeps its locks while it waits for a replica, even without its client.
            return JournalError(
                f"{text}; another session holds a lock (see pg_locks), or earlier commits wait for a "
                "synchronous replica that is down"
            )
        return JournalError(text)

    def _text(self, said: str) -> str:
        return f"database {self.place}: {one_line(said)}"

    def _connect(self) -> Primary:
        primary = find_primary(self._parameters, self._preferred, lambda: time.monotonic() >= self._end_s)
        if primary is None:
            raise JournalError(self._text("no connection before this process stopped"))
        connection = primary.connection
        connection.add_notice_handler(self._notice)
        with self._lock:
            self._primary, self._socket = primary, socket.socket(fileno=os.dup(connection.fileno()))
        self.place, self._preferred, self._successor = primary.place, primary, ""
        if connection.info.parameter_status("standard_conforming_strings") != "on":
            self.run(b"SET standard_conforming_strings = on")  # pgbouncer keeps this setting for its client.
        return primary

    def _notice(self, notice: psycopg.errors.Diagnostic) -> None:
        """Records PostgreSQL's warning that a commit may not be replicated. A commit whose wait for its
        synchronous replica was cancelled reports success with only this warning. The warning has no code of
        its own, and the server may translate it. Other warnings, such as those about wraparound, are
        ignored."""
        said = notice.message_primary or "a warning"
        is_about_replica = notice.source_file == "syncrep.c" or "synchronous replication" in said
        if notice.severity_nonlocalized == "WARNING" and is_about_replica:
            self._warning = said

    def _watch_time(self) -> None:
        while not self._closed.wait(_WATCH_S):
            with self._lock:
                if time.monotonic() >= min(self._due_s, self._end_s):
                    self._shut_down()

    def _watch_primary(self) -> None:
        """Searches for a new primary while a statement gets no answer. A failed host sends no error, and
        waiting for the statement's timeout would let leases expire."""
        while not self._closed.wait(_WATCH_S):
            previous = self._primary
            if previous is None or self._is_answering():
                continue
            with suppress(JournalError):  # There is no successor yet. The statement's own error says more.
                self._move(previous, find_primary(self._parameters, previous, self._is_answering))
            self._closed.wait(ROUND_S - _WATCH_S)

    def _watch_others(self) -> None:
        """Runs the search that :meth:`seek` requests. It has its own thread, because an unresponsive host
        prolongs this search, which must not delay :meth:`_watch_primary`."""
        while not self._closed.wait(_WATCH_S):
            previous, sought = self._primary, self._sought
            if previous is None or not sought:
                continue
            is_over = partial(self._has_changed, previous, sought)
            with suppress(JournalError):  # Usually there is no other primary.
                self._move(previous, find_other(self._parameters, previous, sought, is_over))
            self._closed.wait(ROUND_S - _WATCH_S)

    def _has_changed(self, primary: Primary, sought: int) -> bool:
        return self._primary is not primary or self._sought != sought

    def _move(self, previous: Primary, found: Primary | None) -> None:
        """Switches to the server that a search has found, if it is not the current one. The running or next
        statement fails, and the reconnect prefers the new server."""
        if found is None:
            return
        found.connection.close()
        with self._lock:
            if found.started != previous.started and self._primary is previous:
                self._preferred, self._successor = found, found.place
                self._shut_down()

    def _is_answering(self) -> bool:
        return time.monotonic() < self._began_s + SILENT_S

    def _shut_down(self) -> None:
        if self._socket is not None:
            with suppress(OSError):  # The server has closed it already.
                self._socket.shutdown(socket.SHUT_RDWR)
