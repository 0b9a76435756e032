"""One connection to PostgreSQL, on which every statement has a time limit. Only this module imports psycopg.

No message from here contains a password, even if the URL is malformed.
"""

from __future__ import annotations

import math
import os
import re
import socket
import threading
import time
from collections.abc import Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Any, Final

import psycopg
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from quorate.shards.database.journal import JournalError, NoJournal, Refused

VERSION_MIN: Final = 13
CONNECT_S: Final = 3
"""For each host, unless the URL or ``PGCONNECT_TIMEOUT`` says otherwise."""
PATIENCE_MAX_S: Final = 60.0
_WATCH_S: Final = 0.1
_BINARY: Final = pq.Format.BINARY
_FORM: Final = "postgresql://USER:PASSWORD@HOST:PORT/DATABASE"
_DEFAULTS: Final = {
    "connect_timeout": ("PGCONNECT_TIMEOUT", str(CONNECT_S)),
    "target_session_attrs": ("PGTARGETSESSIONATTRS", "read-write"),
}
_MISSING: Final = ("3F000", "42883", "42P01")
"""The codes of a missing schema, function and table."""
_READ_ONLY: Final = ("25006", "55000")
_NOT_PERMITTED: Final = "42501"
_READ_ONLY_REMEDY: Final = "name the primary server, or list all hosts in the URL"

Rows = list[list[bytes]]


class BadUrl(Exception):
    """The URL cannot be used. The message is one line for the user."""


def parse_url(url: str) -> dict[str, str]:
    """The parameters in a URL, or in a list like ``host=db dbname=app``. Raises :class:`BadUrl`."""
    url = re.sub(r"(?i)^(jdbc:)?postgres(ql)?(\+\w+)?://", "postgresql://", url.strip())
    escape = "write @ / ? # % and spaces in a password as %40 %2F %3F %23 %25 %20"
    try:
        found = {name: str(value) for name, value in conninfo_to_dict(url).items()}
    except (psycopg.Error, ValueError) as error:
        # The error quotes a part of the URL, which may be a part of the password.
        option = re.match(r'invalid URI query parameter: "(\w+)"', str(error))
        if option and "@" not in url.partition("?")[2]:
            raise BadUrl(f"the URL has the unknown parameter {option[1]!r}") from None
        raise BadUrl(f"expected {_FORM}; {escape}") from None
    # A password with such a character ends up in other parameters, which messages show.
    if url.startswith("postgresql://") and "@" in re.sub(r"^postgresql://[^@/]*@", "", url).partition("?")[0]:
        raise BadUrl(f"the URL has an @ behind its host; {escape}")
    if not re.fullmatch(r"[\d,]*", found.get("port", "")):
        raise BadUrl(f"the URL's port is not a number; {escape}")
    return found


class Connection:
    """Connects when it is needed, and again after each error. One thread uses it; any may call :meth:`hurry`.

    Statements block in libpq, which takes the interpreter from the engine's thread only once for each. A
    second thread shuts the socket down if one takes too long.
    """

    def __init__(self, url: str, patience_s: float) -> None:
        """``patience_s``: the time limit of a statement. It doubles for one that exceeds it, so that a slow
        database is still usable. Raises :class:`BadUrl`."""
        given = parse_url(url)
        self._password: Final = given.get("password", "")
        unset = {name: value for name, (variable, value) in _DEFAULTS.items() if variable not in os.environ}
        self._conninfo: Final = make_conninfo(
            "", **{**unset, "fallback_application_name": "quorate", **given, "client_encoding": "UTF8"}
        )
        host, port, name = (
            given.get(key) or os.environ.get(variable, "")
            for key, variable in (("host", "PGHOST"), ("port", "PGPORT"), ("dbname", "PGDATABASE"))
        )
        self.place = f"{host or 'this computer'}{port and ':'}{port}{name and '/'}{name}"
        """The server and the database, for messages."""
        self._patience_s: Final = patience_s
        self._limits_s: Final[dict[bytes, float]] = {}
        self._connection: psycopg.Connection[Any] | None = None
        self._socket: socket.socket | None = None
        """A copy of the connection's socket, for the watching thread."""
        self._lock: Final = threading.Lock()
        self._due_s = self._end_s = math.inf
        self._warning = ""
        self._closed: Final = threading.Event()
        threading.Thread(target=self._watch, name="database watch", daemon=True).start()

    @property
    def is_connected(self) -> bool:
        """Whether the last statement succeeded."""
        return self._connection is not None

    def hurry(self, limit_s: float) -> None:
        """Makes all statements fail that have not ended ``limit_s`` from now."""
        self._end_s = time.monotonic() + limit_s

    def close(self) -> None:
        """Closes the connection for good."""
        self._closed.set()
        self.disconnect()

    def disconnect(self) -> None:
        """Closes the connection. The next statement opens another."""
        with self._lock:
            if self._connection is not None and self._socket is not None:
                self._connection.close()
                self._socket.close()
            self._connection = self._socket = None

    def run(self, sql: bytes, values: Sequence[bytes] | None = None) -> Rows:
        """Runs a transaction: one statement with binary ``values`` and results, or without ``values`` several
        statements, whose last gives its results as text. Raises :class:`JournalError`."""
        wire = (self._connection or self._connect()).pgconn
        limit_s, began_s, self._warning = self._limits_s.get(sql, self._patience_s), time.monotonic(), ""
        self._due_s = began_s + limit_s
        try:
            if values is None:
                result = wire.exec_(sql)
            else:
                result = wire.exec_params(sql, values, None, [_BINARY] * len(values), _BINARY)
        except psycopg.Error as error:
            self.disconnect()
            raise JournalError(self._text(str(error))) from None
        finally:
            self._due_s = math.inf
        took_s = time.monotonic() - began_s
        if result.status in (pq.ExecStatus.TUPLES_OK, pq.ExecStatus.COMMAND_OK) and not self._warning:
            if limit_s > self._patience_s and took_s < limit_s / 4:
                self._limits_s[sql] = limit_s / 2
            columns = range(result.nfields)
            return [[result.get_value(y, x) or b"" for x in columns] for y in range(result.ntuples)]
        failure = self._failure(result)
        self.disconnect()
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
        if code in _READ_ONLY:
            return Refused(f"{text}; the server is read-only: {_READ_ONLY_REMEDY}")
        if code == _NOT_PERMITTED:
            return Refused(f"{text}; the role must own the schema, or be allowed to create it")
        return JournalError(text)

    def _text(self, said: str) -> str:
        text = " ".join(re.sub(r"\n\t.*", "", said).split())  # libpq indents its guesses.
        if len(self._password) > 3:  # Hiding a shorter one would show it, in the words that have it.
            text = re.sub(rf"(?<![\w\"/]){re.escape(self._password)}(?![\w\"])", "…", text)
        return f"database {self.place}: {text}"

    def _connect(self) -> psycopg.Connection[Any]:
        """Connects on another thread, since neither libpq nor the resolver can be interrupted."""
        opened: Future[psycopg.Connection[Any]] = Future()
        threading.Thread(target=self._open, args=(opened,), name="database connect", daemon=True).start()
        while not wait([opened], _WATCH_S).done:
            if time.monotonic() >= self._end_s:
                opened.add_done_callback(_close_late)
                raise JournalError(self._text("no connection before this process stopped"))
        connection = opened.result()
        connection.add_notice_handler(self._notice)
        with self._lock:
            self._connection, self._socket = connection, socket.socket(fileno=os.dup(connection.fileno()))
        self.place = f"{connection.info.host}:{connection.info.port}/{connection.info.dbname}"
        version = connection.info.server_version // 10_000
        if version < VERSION_MIN:
            self.disconnect()
            raise Refused(self._text(f"the server runs PostgreSQL {version}; use {VERSION_MIN} or later"))
        if connection.info.parameter_status("standard_conforming_strings") != "on":
            self.run(b"SET standard_conforming_strings = on")  # pgbouncer keeps this setting for its client.
        return connection

    def _open(self, opened: Future[psycopg.Connection[Any]]) -> None:
        try:
            opened.set_result(self._dial())
        except BaseException as error:
            opened.set_exception(error)

    def _dial(self, *, is_up: bool = False) -> psycopg.Connection[Any]:
        """libpq gives no code for a failed connection. A server that is up and still refuses does so for
        good."""
        try:
            return psycopg.connect(self._conninfo, autocommit=True)
        except psycopg.ProgrammingError as error:  # A bad value in the URL.
            raise Refused(self._text(str(error))) from None
        except psycopg.Error as error:
            said = re.sub(r"^(connection (failed|is bad): )+", "", str(error))
            is_timeout = isinstance(error, psycopg.errors.ConnectionTimeout)
        text = self._text(said)
        if "read-only" in said:
            text = f"{text}; {_READ_ONLY_REMEDY}"
        elif "password" in said:
            text = f"{text}; check the password in the URL, in PGPASSWORD or in the password file"
        if is_timeout or "too many" in said or "slots are reserved" in said:
            raise JournalError(text)
        answer = pq.Ping.OK if is_up else pq.PGconn.ping(self._conninfo.encode())
        if is_up or answer == pq.Ping.NO_ATTEMPT or re.search("certificate|SSL was required", said):
            raise Refused(text)
        if answer == pq.Ping.OK:
            return self._dial(is_up=True)
        raise JournalError(text)

    def _notice(self, notice: psycopg.errors.Diagnostic) -> None:
        """A commit whose wait for its replica was cancelled reports success, with a warning."""
        if notice.severity_nonlocalized == "WARNING":
            self._warning = notice.message_primary or "a warning"

    def _watch(self) -> None:
        while not self._closed.wait(_WATCH_S):
            with self._lock:
                if self._socket is not None and time.monotonic() >= min(self._due_s, self._end_s):
                    with suppress(OSError):  # The server has closed it already.
                        self._socket.shutdown(socket.SHUT_RDWR)


def _close_late(opened: Future[psycopg.Connection[Any]]) -> None:
    if opened.exception() is None:
        opened.result().close()
