"""Parses the database's URL, and decides which parts of it messages may show.

A misspelt URL puts its password into another part. So messages show only the hosts, the ports and the name of
the database, and only if these look like valid names.
"""

from __future__ import annotations

import ipaddress
import os
import re
from collections.abc import Mapping
from difflib import get_close_matches
from typing import Final

import psycopg
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict

_FORM: Final = "postgresql://USER:PASSWORD@HOST:PORT/DATABASE"
_ESCAPE: Final = "write @ / ? # % & and spaces in a password as %40 %2F %3F %23 %25 %26 %20"
_SEPARATORS: Final = "put ? before the first parameter, and & between them"
_NAME: Final = re.compile(r"[\w.-]*")
_PATH: Final = re.compile(r"@?[\w./-]*")
_PARAMETER: Final = re.compile(r"[?&;,\s]\w+=|password=", re.IGNORECASE)
_LOGIN: Final = re.compile(r"(\W|%26)password=|[?&;#](user|password)\b")
_NAME_BYTES: Final = 63
"""PostgreSQL truncates names to this many bytes, in its error messages too."""
_VARIABLES: Final = {
    "host": "PGHOST",
    "hostaddr": "PGHOSTADDR",
    "port": "PGPORT",
    "dbname": "PGDATABASE",
    "service": "PGSERVICE",
}


class BadUrl(Exception):
    """The URL cannot be used. The message is one line for the user, and has no part of the URL."""


def parse_url(url: str) -> dict[str, str]:
    """Parses a connection URL, or a list like ``host=db dbname=app``, into its parameters. Raises
    :class:`BadUrl` if it is invalid."""
    url = re.sub(r"(?i)^(jdbc:)?postgres(ql)?(\+\w+)?://", "postgresql://", url.strip())
    try:
        found = {name: str(value) for name, value in conninfo_to_dict(url).items()}
    except (psycopg.Error, ValueError) as error:
        raise BadUrl(_unparsed(url, str(error))) from None
    # libpq treats everything before the first @ as the user and the password, unless a / comes first.
    parts = re.match(r"postgresql://(?:([^@/]*)@)?([^?]*)", url)
    if parts and "@" in parts[2]:
        raise BadUrl(f"the URL has an @ behind its host; {_ESCAPE}")
    user, password = found.get("user", ""), found.get("password", "")
    if _PARAMETER.search(user) or (parts and _LOGIN.search(parts[1] or "")):
        raise BadUrl(f"the URL has parameters in its user's place; {_SEPARATORS}; {_ESCAPE}")
    if ":" in user and not password:
        raise BadUrl("the URL's user has a colon; write a plain : before the password, or set PGUSER")
    name = found.get("dbname", "")
    if _PARAMETER.search(name):
        raise BadUrl(f"the URL has parameters in its database's name; {_SEPARATORS}")
    if re.search(r"\d\W+\d+/|:\d+\W", name):  # A part of the password was then parsed as the host.
        raise BadUrl(f"the URL has a host in its database's name; expected {_FORM}; {_ESCAPE}")
    if not all(map(_is_port, found.get("port", "").split(","))):
        raise BadUrl(f"the URL's port is not a number up to 65535; expected {_FORM}; {_ESCAPE}")
    if not all(_is_host(one) or re.fullmatch(r"[/@][^=]*", one) for one in found.get("host", "").split(",")):
        raise BadUrl(f"the URL's host is neither a name nor an address; expected {_FORM}; {_SEPARATORS}")
    return found


def _unparsed(url: str, said: str) -> str:
    """Returns a safe message for a URL that libpq cannot parse. libpq's own error is not shown, because it
    quotes a part of the URL, which may contain the password."""
    unknown = re.match(r'invalid URI query parameter: "(\w+)"', said)
    names = [one.partition("=")[0] for one in url.partition("?")[2].split("&")]
    if not unknown or unknown[1] not in names:
        return f"expected {_FORM}; {_SEPARATORS}; {_ESCAPE}"
    known = [option.keyword.decode() for option in pq.Conninfo.get_defaults()]
    close = get_close_matches(unknown[1].lower(), known, 1, 0.8)
    remedy = f"did you mean {close[0]}?" if close else f"use only those of libpq; {_ESCAPE}"
    return f"the URL's parameter number {names.index(unknown[1]) + 1} is unknown: {remedy}"


def _is_port(text: str) -> bool:
    return re.fullmatch(r"[0-9]{0,5}", text) is not None and int(text or 0) < 1 << 16


def _is_host(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return (_PATH if text.startswith(("/", "@")) else _NAME).fullmatch(text) is not None
    return True


def setting(parameters: Mapping[str, str], name: str) -> str:
    """Returns the connection parameter ``name``, or else the matching environment variable, such as
    ``PGHOST``; empty if neither is set."""
    return parameters.get(name) or os.environ.get(_VARIABLES[name], "")


def server_of(parameters: Mapping[str, str]) -> str:
    """Formats the hosts and ports for messages. Returns an ellipsis if they look malformed, since they may
    then contain a password."""
    hosts = setting(parameters, "host") or setting(parameters, "hostaddr")
    ports = setting(parameters, "port")
    if not all(map(_is_host, hosts.split(","))) or not all(map(_is_port, ports.split(","))):
        return "…"
    if "," in ports and hosts.count(",") == ports.count(","):
        pairs = zip(hosts.split(","), ports.split(","), strict=True)
        return ",".join(f"{host}{port and ':'}{port}" for host, port in pairs)
    return f"{hosts or 'this host'}{ports and ':'}{ports}"


def place_of(parameters: Mapping[str, str]) -> str:
    """Formats the hosts, ports and database name for messages. Parts that look malformed are replaced by an
    ellipsis."""
    name = setting(parameters, "dbname")
    return f"{server_of(parameters)}{name and '/'}{name if _NAME.fullmatch(name) else '…'}"


def without_secrets(said: str, parameters: Mapping[str, str]) -> str:
    """Returns a connection error's text with possible passwords redacted: the user name, and each unusual
    parameter value. The parameter ``password`` itself is not redacted: no error quotes it, and redacting
    ordinary words that match it would reveal it."""
    shown = set(re.findall(r"[\w.-]+", place_of(parameters)))
    hidden: set[str] = set()
    for name, value in parameters.items():
        is_usual = (_NAME if name == "dbname" else _PATH).fullmatch(value) and name != "user"
        if not (is_usual or name == "password" or (name in ("host", "hostaddr") and _is_host(value))):
            for form in (value, value.encode()[:_NAME_BYTES].decode(errors="ignore")):
                hidden.update([form, *re.findall(r"\w{4,}", form)])
    for part in sorted(hidden - shown - {""}, key=len, reverse=True):
        said = re.sub(rf"(?<!\w){re.escape(part)}(?!\w)", "…", said)
    return said
