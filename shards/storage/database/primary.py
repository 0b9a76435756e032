"""Finds the server that accepts writes, among the hosts of a URL.

libpq would try one host after the other, so an unresponsive host would cost its whole timeout. It would also
trust the server role that a connection pooler has cached. This module dials all addresses of all hosts at
once, and asks each server.

A previous primary may still accept writes. This module recognizes such a server by its older timeline, and
avoids it. That method has limits:

- After two failovers, a previous primary may have the current timeline. A process prefers the server that it
  used last, but only the journal tells the two servers apart: see ``Writer.repair``.
- A new process knows no timeline, so it takes the latest timeline among the servers that answer within
  ``CONNECT_TIMEOUT_S``. A silent address therefore delays its start by that time.
"""

from __future__ import annotations

import math
import os
import re
import selectors
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

import psycopg
from psycopg import pq
from psycopg.conninfo import make_conninfo

from quorate.shards.replica.interfaces.database_flags import RECOVER_COMMAND
from quorate.shards.storage.database.journal import JournalError, Refused
from quorate.shards.storage.database.url import (
    format_location,
    format_server,
    get_parameter,
    read_service,
    without_secrets,
)

VERSION_MIN: Final = 13
CONNECT_TIMEOUT_S: Final = 3
"""The connect timeout for each address, unless the URL or ``PGCONNECT_TIMEOUT`` sets another."""
REDIAL_INTERVAL_S: Final = 0.4
"""Each host is dialled this often, even while earlier attempts are pending, because its address may have
changed."""
READ_ONLY_MESSAGE: Final = "the server is read-only: name the primary server, or list all hosts in the URL"
_TRIES_MAX: Final = 8
"""The maximum number of concurrent attempts to connect to one address, or to resolve one name."""
_OTHER_HOSTS_WAIT_S: Final = 0.15
"""After one primary has answered, the search waits this long for another host to answer with a later
timeline. A process that knows no timeline yet waits ``CONNECT_TIMEOUT_S`` instead, since it has no other way
to recognize a previous primary."""
_POLL_S: Final = 0.05
_SERVER_STATE_SQL: Final = b"""
SELECT current_setting('transaction_read_only'), extract(epoch FROM pg_postmaster_start_time()),
    left(pg_walfile_name(CASE WHEN NOT pg_is_in_recovery() THEN '0/1'::pg_lsn END), 8)
"""
_UNSUPPORTED: Final = (b"0A000", b"42501", b"42883", b"55000")
"""The SQLSTATE codes with which a server reports that a function is missing or not permitted."""
_TRANSIENT_ERRORS: Final = re.compile(
    "too many|slots are reserved|no more connections|server_login_retry|cannot connect to server|_timeout$"
    "|server conn crashed|the database system is|terminating connection"
)
"""Matches connection errors that go away by themselves. These come from a server that is full or restarting,
or from pgbouncer in front of such a server."""
_PERMANENT_ERRORS: Final = re.compile(
    "authentication failed|no password|does not exist|no such (database|user)|pg_hba.conf|permission denied"
    "|not permitted|certificate|SSL (was )?required|invalid |unrecognized |unsupported |service file"
    "|definition of service|could not parse"
)
"""Matches connection errors that last until an operator changes something."""

Parameters = Mapping[str, str]
_Target = tuple[int, str]
"""A connection target: a host's position in the URL, and one of the host's IP addresses. An empty address
stands for the unresolved host, as the URL gives it."""


class Primary(NamedTuple):
    """A connection to a server that accepts writes."""

    connection: psycopg.Connection[Any]
    place: str
    """The server's host, port and database name, for messages."""
    timeline: int
    started: bytes
    """The server's start time. It distinguishes this server from other servers, and from the same server
    after a restart."""


class _ReadOnly(JournalError):
    """The server is a replica."""


def find_primary(
    parameters: Parameters, last_primary: Primary | None, should_stop: Callable[[], bool]
) -> Primary | None:
    """Connects to the primary server. ``last_primary`` is the previous primary, if any. Returns None once
    ``should_stop`` returns True. Raises :class:`JournalError` if all hosts fail."""
    return _PrimarySearch(
        parameters, last_primary, 0 if last_primary is None else last_primary.timeline, b""
    ).run(should_stop)


def find_other_primary(
    parameters: Parameters, current: Primary, timeline: int, should_stop: Callable[[], bool]
) -> Primary | None:
    """Connects to a primary other than ``current``, on ``timeline`` or a later one. Returns None once
    ``should_stop`` returns True. Raises :class:`JournalError` if all hosts fail."""
    return _PrimarySearch(parameters, None, timeline, current.started).run(should_stop)


class _PrimarySearch:
    """A search for the primary among all hosts of the URL. It dials on other threads, since neither libpq nor
    the resolver can be interrupted."""

    def __init__(
        self, parameters: Parameters, last_primary: Primary | None, timeline: int, excluded_start: bytes
    ) -> None:
        self._parameters: Final = parameters
        self._last_primary: Final = last_primary
        self._timeline: Final = timeline
        self._excluded_start: Final = excluded_start
        self._hosts: Final = _split_by_host(parameters)
        self._changed: Final = threading.Condition()
        self._addresses: Final[list[list[str]]] = [[""] for _ in self._hosts]
        """The IP addresses of each host, from the latest resolution of its name."""
        self._pending_attempts: Final[Counter[_Target]] = Counter()
        """The number of connection attempts in progress for each target. A target stays listed after its
        attempts have ended."""
        self._next_dial_s = 0.0
        self._failures: Final[dict[_Target, BaseException]] = {}
        """The error of each target's first attempt. Later attempts are ignored, so that they cannot fail the
        search before a slow first attempt succeeds."""
        self._primaries: Final[dict[_Target, Primary]] = {}
        self._decide_at_s = math.inf
        self._is_over = False

    def run(self, should_stop: Callable[[], bool]) -> Primary | None:
        try:
            while (primary := self._poll()) is None and not should_stop():
                pass
            return primary
        finally:
            with self._changed:
                self._is_over = True
                for unused in self._primaries.values():
                    unused.connection.close()

    def _poll(self) -> Primary | None:
        with self._changed:
            now_s, primaries = time.monotonic(), self._primaries
            targets = [
                (number, address) for number, addresses in enumerate(self._addresses) for address in addresses
            ]
            have_answered = all(target in primaries or target in self._failures for target in targets)
            if primaries and (have_answered or now_s >= self._decide_at_s):
                return primaries.pop(max(primaries, key=self._rank))
            if have_answered:
                raise self._combined_error()
            if now_s >= self._next_dial_s and not primaries:
                for number in range(len(self._hosts)):
                    self._start_attempt((number, ""))
                self._next_dial_s = now_s + REDIAL_INTERVAL_S
            self._changed.wait(_POLL_S)
        return None

    def _rank(self, target: _Target) -> tuple[int, bool, bool, int]:
        """Ranks a primary that has answered; higher is better. The latest timeline wins, and then the server
        that this process used last. The second rule is needed because two replicas of one server get the same
        timeline if both are promoted. Only the server that this process used last has its records. That
        server is preferred even if it has restarted."""
        primary, last = self._primaries[target], self._last_primary
        if last is None:
            return primary.timeline, False, False, -target[0]
        return primary.timeline, primary.started == last.started, primary.place == last.place, -target[0]

    def _start_attempt(self, target: _Target) -> None:
        is_first = target not in self._pending_attempts
        if self._pending_attempts[target] < _TRIES_MAX and not (self._is_over or target in self._primaries):
            self._pending_attempts[target] += 1
            dial = partial(self._run_attempt, target, is_first)
            threading.Thread(target=dial, name="database dial", daemon=True).start()

    def _run_attempt(self, target: _Target, is_first: bool) -> None:
        number, address = target
        host = {**self._hosts[number], "hostaddr": address} if address else self._hosts[number]
        outcome: Primary | list[str] | BaseException
        try:
            outcome = _resolve(host) or _dial(host, self._timeline, self._excluded_start)
        except BaseException as error:
            outcome = error
        with self._changed:
            self._pending_attempts[target] -= 1
            if isinstance(outcome, BaseException):
                if is_first:
                    self._failures[target] = outcome
            elif isinstance(outcome, list):
                self._addresses[number] = outcome
                for resolved_address in outcome:
                    self._start_attempt((number, resolved_address))
            elif self._is_over or target in self._primaries:
                outcome.connection.close()
            else:
                self._primaries[target] = outcome
                wait_s = _OTHER_HOSTS_WAIT_S if self._timeline else CONNECT_TIMEOUT_S
                self._decide_at_s = min(self._decide_at_s, time.monotonic() + wait_s)
            self._changed.notify()

    def _combined_error(self) -> BaseException:
        """Builds the error for a search in which all hosts have failed. A host may be in a failover, so the
        error is permanent only if all hosts refuse. The exception is a password error: it is permanent even
        from a single host, because all hosts share the password."""
        for error in self._failures.values():
            if not isinstance(error, JournalError):
                return error
        errors = [self._error_of_host(number) for number in range(len(self._hosts))]
        if len(errors) == 1:
            is_final = isinstance(errors[0], Refused | _ReadOnly)
            text = READ_ONLY_MESSAGE if isinstance(errors[0], _ReadOnly) else str(errors[0])
        else:
            refusals = [str(error) for error in errors if isinstance(error, Refused)]
            is_final = len(refusals) == len(errors) or any("password" in one for one in refusals)
            reasons = (
                f"{format_server(host)}: {error}" for host, error in zip(self._hosts, errors, strict=True)
            )
            text = f"no host accepts writes; {'; '.join(reasons)}"
        return (Refused if is_final else JournalError)(
            f"database {format_location(self._parameters)}: {text}"
        )

    def _error_of_host(self, number: int) -> BaseException:
        """Picks the error to report for a host with several addresses. A refusal has the highest priority,
        and a "read-only" error the lowest. If one address is a replica and another is down, a failover may be
        in progress, so "read-only" would be misleading."""
        errors = [self._failures[number, address] for address in self._addresses[number]]
        return max(errors, key=lambda error: (isinstance(error, Refused), not isinstance(error, _ReadOnly)))


def _split_by_host(url_parameters: Parameters) -> list[Parameters]:
    """Splits the connection parameters into one set for each host. Raises :class:`Refused` if the numbers of
    hosts and ports do not match."""
    from_service = read_service(url_parameters, "host", "hostaddr", "port", "connect_timeout")
    parameters = {"fallback_application_name": "quorate", **url_parameters, **from_service}
    parameters.setdefault("connect_timeout", os.environ.get("PGCONNECT_TIMEOUT") or str(CONNECT_TIMEOUT_S))
    parameters.update(client_encoding="UTF8", target_session_attrs="any")
    texts = {name: get_parameter(parameters, name) for name in ("host", "hostaddr", "port")}
    lists = {name: text.split(",") for name, text in texts.items() if text}
    count = max(map(len, lists.values()), default=1)
    if len(lists.get("port", ())) == 1:
        lists["port"] *= count
    if any(len(values) != count for values in lists.values()):
        raise Refused(
            f"database {format_location(url_parameters)}: give one port for all hosts, or one for each"
        )
    return [
        {**parameters, **{name: values[position] for name, values in lists.items()}}
        for position in range(count)
    ]


def _resolve(host: Parameters) -> list[str]:
    """Resolves a host's name to its IP addresses. Returns an empty list if the host needs no resolution, as
    for a Unix socket."""
    name = host.get("host", "")
    if not name or name.startswith(("/", "@")) or host.get("hostaddr"):
        return []
    try:
        resolved = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        reason = getattr(error, "strerror", "it is no valid name")
        raise JournalError(f"cannot resolve the host: {reason}") from None
    return list(dict.fromkeys(str(info[4][0]) for info in resolved))


def _dial(address: Parameters, min_timeline: int, excluded_start: bytes) -> Primary:
    connection = _connect(address)
    try:
        version = connection.info.server_version // 10_000
        if version < VERSION_MIN:
            raise Refused(f"the server runs PostgreSQL {version}; use {VERSION_MIN} or later")
        is_read_only, start_time, timeline_hex = _query_server_state(connection.pgconn, address)
        if is_read_only == b"on":
            raise _ReadOnly("it is read-only")
        if start_time == excluded_start:
            raise JournalError("it is the present server")
        timeline, info = int(timeline_hex, 16), connection.info
        if timeline < min_timeline:
            raise JournalError(
                f"it is on timeline {timeline}, not {min_timeline}, and so may be a previous primary; "
                f"if it was restored or upgraded, run {RECOVER_COMMAND} once, and then restart this process"
            )
        place = format_location({"host": info.host, "port": str(info.port), "dbname": info.dbname})
        return Primary(connection, place, timeline, start_time)
    except BaseException:
        connection.close()
        raise


def _connect(address: Parameters) -> psycopg.Connection[Any]:
    """Opens a connection. Raises :class:`Refused` if the failure is permanent, and otherwise
    :class:`JournalError`. The error's text decides whether a failure is permanent. There is no better way:
    libpq gives no error code for a failed connection, and libpq's ping blocks all threads while a host is
    unresponsive. An unrecognized error counts as transient, so the process logs it and retries."""
    try:
        return psycopg.connect(make_conninfo("", **address), autocommit=True)
    except psycopg.Error as error:
        message = str(error)
        # The server's message may be in another language. Recognize it by the two spaces that precede it.
        is_after_password = error.pgconn is not None and error.pgconn.used_password and ":  " in message
        is_final = (
            isinstance(error, psycopg.ProgrammingError)
            or is_after_password
            or _PERMANENT_ERRORS.search(message)
        )
    text = _clean_error_text(message, address)
    if re.search("password authentication|no password|SASL authentication", message):
        text = f"{text}; check the password in the URL, in PGPASSWORD or in the password file"
    elif "timeout expired" in message:
        limit = address["connect_timeout"]
        text = f"{text}; if a login takes more than {limit} s, raise connect_timeout in the URL"
    raise (Refused if is_final and not _TRANSIENT_ERRORS.search(message) else JournalError)(text)


def _query_server_state(pgconn: pq.abc.PGconn, address: Parameters) -> list[bytes]:
    """Runs ``_SERVER_STATE_SQL`` and returns its row. The query has a timeout, because a pooler accepts
    connections even while its server is down."""
    limit_s = max(CONNECT_TIMEOUT_S, float(address["connect_timeout"]))
    deadline_s, results = time.monotonic() + limit_s, []
    try:
        pgconn.send_query(_SERVER_STATE_SQL)
        with selectors.DefaultSelector() as selector:
            selector.register(pgconn.socket, selectors.EVENT_READ)
            while True:
                while pgconn.is_busy():
                    if not selector.select(deadline_s - time.monotonic()):
                        raise JournalError(f"no answer within {limit_s:g} s")
                    pgconn.consume_input()
                if (result := pgconn.get_result()) is None:
                    break
                results.append(result)
    except psycopg.Error as error:
        # If a pooler sent an error before it closed the connection, report that error instead.
        if not results:
            raise JournalError(_clean_error_text(str(error), address)) from None
    result = results[0]
    if result.status == pq.ExecStatus.TUPLES_OK:
        return [result.get_value(0, column) or b"" for column in range(result.nfields)]
    message = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or result.error_message
    text = _clean_error_text(message.decode(errors="replace"), address)
    if result.error_field(pq.DiagnosticField.SQLSTATE) in _UNSUPPORTED:
        if result.error_field(pq.DiagnosticField.SOURCE_FILE) == b"predicate.c":
            # A replica refuses every query if its default isolation level is serializable.
            raise _ReadOnly("it is read-only")
        raise Refused(
            f"{text}; Quorate calls pg_walfile_name() and pg_postmaster_start_time() to notice failovers and "
            "restores: allow them, or choose a server that has them; on Aurora, try "
            "rds.logical_replication = 1"
        )
    raise JournalError(text)


def _clean_error_text(message: str, address: Parameters) -> str:
    return to_one_line(without_secrets(re.sub(r"^(connection (failed|is bad): )+", "", message), address))


def to_one_line(message: str) -> str:
    """Reduces a libpq error message to one line, and drops libpq's hints, which are on indented lines."""
    return " ".join(re.sub(r"\n\t.*", "", message).split())
