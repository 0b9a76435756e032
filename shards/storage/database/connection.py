"""One connection to PostgreSQL's primary server. Every statement on the connection has a timeout."""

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
    READ_ONLY_MESSAGE,
    REDIAL_INTERVAL_S,
    Primary,
    find_other_primary,
    find_primary,
    to_one_line,
)
from quorate.shards.storage.database.url import BadUrl, format_location, parse_url

__all__ = ["BadUrl", "DatabaseConnection", "Rows", "parse_url"]

STATEMENT_TIMEOUT_MAX_S: Final = 60.0
PRIMARY_SEARCH_AFTER_S: Final = 0.5
"""After a statement has taken this time, the connection looks for a new primary."""
_POLL_INTERVAL_S: Final = 0.1
_BINARY: Final = pq.Format.BINARY
_MISSING_OBJECT_CODES: Final = ("3F000", "42883", "42P01")
"""PostgreSQL's error codes (SQLSTATE) for a missing schema, function and table."""
_READ_ONLY: Final = "25006"
_NOT_PERMITTED: Final = "42501"
_LOCKED: Final = "55P03"

Rows = list[list[bytes]]


class DatabaseConnection:
    """A connection to PostgreSQL's primary. It is opened on demand, and reopened after each error. Only one
    thread may use it, but any thread may call :meth:`set_final_deadline`.

    Statements block in libpq, so each statement takes the GIL from the engine's thread only once. Watcher
    threads shut the socket down if a statement takes too long, or if another server has become the primary.
    """

    def __init__(self, url: str, timeout_s: float, *, idle_s: float = math.inf) -> None:
        """``timeout_s`` is the timeout of a statement. If a statement exceeds its timeout, the timeout
        doubles for later runs of that statement, so that a slow database is still usable. After a pause
        of ``idle_s``, the next statement opens a new connection, since a server or proxy may have dropped the
        idle one. Raises :class:`BadUrl` if ``url`` is invalid."""
        self._parameters: Final = parse_url(url)
        self.place = format_location(self._parameters)
        """The server and the database, for messages."""
        self._timeout_s: Final = timeout_s
        self._idle_s: Final = idle_s
        self._used_s = math.inf
        self._timeouts_by_sql: Final[dict[bytes, float]] = {}
        self._primary: Primary | None = None
        self._preferred: Primary | None = None
        """The server to prefer on the next connect: the last primary, or its successor. Its connection may be
        closed."""
        self._sought_timeline = 0
        self._socket: socket.socket | None = None
        """A duplicate of the connection's socket, which the watcher threads use to abort a statement."""
        self._lock: Final = threading.Lock()
        self._began_s = self._deadline_s = self._final_deadline_s = math.inf
        self._warning = self._successor = ""
        self._closed: Final = threading.Event()
        for work in (self._watch_deadlines, self._watch_primary, self._search_other_primaries):
            threading.Thread(target=work, name="database watch", daemon=True).start()

    @property
    def is_connected(self) -> bool:
        """Whether the last statement succeeded."""
        return self._primary is not None

    def set_final_deadline(self, limit_s: float) -> None:
        """Sets a deadline ``limit_s`` seconds from now. Any statement that has not finished by then fails."""
        self._final_deadline_s = time.monotonic() + limit_s

    def seek(self, timeline: int) -> None:
        """Starts a background search for another primary on PostgreSQL timeline ``timeline`` or later. The
        connection switches to that server as soon as it answers. A ``timeline`` of 0 stops the search."""
        self._sought_timeline = timeline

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
            self._sought_timeline = 0

    def run(self, sql: bytes, values: Sequence[bytes] | None = None) -> Rows:
        """Runs ``sql`` as one transaction, and returns its rows. If ``values`` are given, ``sql`` must be a
        single statement, and parameters and results are binary. Without ``values``, ``sql`` may have several
        statements, and the rows of the last statement are returned as text. Raises :class:`JournalError` if
        the transaction fails."""
        if time.monotonic() - self._used_s >= self._idle_s:
            self.disconnect()
        pgconn = (self._primary or self._connect()).connection.pgconn
        limit_s, began_s, self._warning = (
            self._timeouts_by_sql.get(sql, self._timeout_s),
            time.monotonic(),
            "",
        )
        self._began_s, self._deadline_s = began_s, began_s + limit_s
        try:
            if values is None:
                result = pgconn.exec_(sql)
            else:
                result = pgconn.exec_params(sql, values, None, [_BINARY] * len(values), _BINARY)
        except psycopg.Error as error:
            self.disconnect()
            raise JournalError(self._format_error(str(error))) from None
        finally:
            self._began_s = self._deadline_s = math.inf
        self._used_s = time.monotonic()
        elapsed_s = self._used_s - began_s
        if result.status in (pq.ExecStatus.TUPLES_OK, pq.ExecStatus.COMMAND_OK) and not self._warning:
            if limit_s > self._timeout_s and elapsed_s < limit_s / 4:
                self._timeouts_by_sql[sql] = limit_s / 2
            columns = range(result.nfields)
            return [
                [result.get_value(row, column) or b"" for column in columns] for row in range(result.ntuples)
            ]
        failure = self._make_error(result)
        self.disconnect()
        if self._successor:
            raise JournalError(self._format_error(f"a new primary answers at {self._successor}"))
        if elapsed_s >= limit_s:
            self._timeouts_by_sql[sql] = min(2 * limit_s, max(STATEMENT_TIMEOUT_MAX_S, self._timeout_s))
            raise JournalError(self._format_error(f"no answer within {limit_s:g} s"))
        raise failure

    def _make_error(self, result: pq.abc.PGresult) -> JournalError:
        code = (result.error_field(pq.DiagnosticField.SQLSTATE) or b"").decode()
        message = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or result.error_message
        text = self._format_error(message.decode(errors="replace") or self._warning)
        if code in _MISSING_OBJECT_CODES:
            return NoJournal(text)
        if code == _READ_ONLY:
            return Refused(f"{text}; {READ_ONLY_MESSAGE}")
        if code == _NOT_PERMITTED:
            return Refused(f"{text}; grant the role that right")
        if code == _LOCKED:  # A commit keeps its locks while it waits for a replica, even without its client.
            return JournalError(
                f"{text}; another session holds a lock (see pg_locks), or earlier commits wait for a "
                "synchronous replica that is down"
            )
        return JournalError(text)

    def _format_error(self, message: str) -> str:
        return f"database {self.place}: {to_one_line(message)}"

    def _connect(self) -> Primary:
        primary = find_primary(
            self._parameters, self._preferred, lambda: time.monotonic() >= self._final_deadline_s
        )
        if primary is None:
            raise JournalError(self._format_error("no connection before this process stopped"))
        connection = primary.connection
        connection.add_notice_handler(self._on_notice)
        with self._lock:
            self._primary, self._socket = primary, socket.socket(fileno=os.dup(connection.fileno()))
        self.place, self._preferred, self._successor = primary.place, primary, ""
        self._used_s = time.monotonic()
        if connection.info.parameter_status("standard_conforming_strings") != "on":
            self.run(b"SET standard_conforming_strings = on")  # pgbouncer keeps this setting for its client.
        return primary

    def _on_notice(self, notice: psycopg.errors.Diagnostic) -> None:
        """Records PostgreSQL's warning that a commit may not be replicated. If a commit's wait for the
        synchronous replica is cancelled, the commit reports success, and this warning is the only sign of the
        problem. The warning has no code of its own, and the server may translate it. Other warnings, such as
        those about wraparound, are ignored."""
        message = notice.message_primary or "a warning"
        is_about_replica = notice.source_file == "syncrep.c" or "synchronous replication" in message
        if notice.severity_nonlocalized == "WARNING" and is_about_replica:
            self._warning = message

    def _watch_deadlines(self) -> None:
        while not self._closed.wait(_POLL_INTERVAL_S):
            with self._lock:
                if time.monotonic() >= min(self._deadline_s, self._final_deadline_s):
                    self._shut_down_socket()

    def _watch_primary(self) -> None:
        """Searches for a new primary while a statement gets no answer. A failed host sends no error, and
        waiting for the statement's timeout would let leases expire."""
        while not self._closed.wait(_POLL_INTERVAL_S):
            current_primary = self._primary
            if current_primary is None or self._is_answering():
                continue
            with suppress(JournalError):  # No new primary yet. The statement's own error will be reported.
                self._switch_primary(
                    current_primary, find_primary(self._parameters, current_primary, self._is_answering)
                )
            self._closed.wait(REDIAL_INTERVAL_S - _POLL_INTERVAL_S)

    def _search_other_primaries(self) -> None:
        """Runs the search that :meth:`seek` requests. The search has its own thread, because an unresponsive
        host can prolong it, and it must not delay :meth:`_watch_primary`."""
        while not self._closed.wait(_POLL_INTERVAL_S):
            current_primary, timeline = self._primary, self._sought_timeline
            if current_primary is None or not timeline:
                continue
            is_over = partial(self._is_search_obsolete, current_primary, timeline)
            with suppress(JournalError):  # Usually there is no other primary.
                self._switch_primary(
                    current_primary, find_other_primary(self._parameters, current_primary, timeline, is_over)
                )
            self._closed.wait(REDIAL_INTERVAL_S - _POLL_INTERVAL_S)

    def _is_search_obsolete(self, primary: Primary, timeline: int) -> bool:
        return self._primary is not primary or self._sought_timeline != timeline

    def _switch_primary(self, old_primary: Primary, new_primary: Primary | None) -> None:
        """Switches to the server that a search has found, if it is not the current one. The running or next
        statement fails, and the reconnect prefers the new server."""
        if new_primary is None:
            return
        new_primary.connection.close()
        with self._lock:
            if new_primary.started != old_primary.started and self._primary is old_primary:
                self._preferred, self._successor = new_primary, new_primary.place
                self._shut_down_socket()

    def _is_answering(self) -> bool:
        return time.monotonic() < self._began_s + PRIMARY_SEARCH_AFTER_S

    def _shut_down_socket(self) -> None:
        if self._socket is not None:
            with suppress(OSError):  # The server has closed it already.
                self._socket.shutdown(socket.SHUT_RDWR)
