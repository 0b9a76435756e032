"""Parses and checks the database's URL, and decides which parts of it messages may show.

If a URL is mistyped, its password may be parsed as another part of the URL. So messages show only the hosts,
the ports and the name of the database, and only if these look like valid names.
"""

from __future__ import annotations

import ipaddress
import os
import re
from collections.abc import Mapping
from difflib import get_close_matches
from functools import partial
from itertools import zip_longest
from typing import Final

import psycopg
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

_URL_FORMAT: Final = "postgresql://USER:PASSWORD@HOST:PORT/DATABASE"
_ESCAPE_ADVICE: Final = "write @ / ? # % & and spaces in a password as %40 %2F %3F %23 %25 %26 %20"
_SEPARATOR_ADVICE: Final = "put ? before the first parameter, and & between them"
_NAME: Final = re.compile(r"[\w.-]*")
_PATH: Final = re.compile(r"@?[\w./-]*")
_PARAMETER: Final = re.compile(r"[?&;,\s]\w+=|password=", re.IGNORECASE)
_LOGIN: Final = re.compile(r"(\W|%26)password=|[?&;#](user|password)\b")
_NAME_BYTES: Final = 63
"""PostgreSQL truncates names to this many bytes, in its error messages too."""
_ENV_VARIABLES: Final = {
    "host": "PGHOST",
    "hostaddr": "PGHOSTADDR",
    "port": "PGPORT",
    "dbname": "PGDATABASE",
    "service": "PGSERVICE",
    "sslmode": "PGSSLMODE",
    "sslrootcert": "PGSSLROOTCERT",
    "gssencmode": "PGGSSENCMODE",
}


class BadUrl(Exception):
    """The URL cannot be used. The message is one line for the user, and has no part of the URL."""


def parse_url(url: str) -> dict[str, str]:
    """Parses a connection URL, or a list like ``host=db dbname=app``, into its parameters. Raises
    :class:`BadUrl` if it is invalid."""
    url = re.sub(r"(?i)^(jdbc:)?postgres(ql)?(\+\w+)?://", "postgresql://", url.strip())
    try:
        parameters = {name: str(value) for name, value in conninfo_to_dict(url).items()}
    except (psycopg.Error, ValueError) as error:
        raise BadUrl(_explain_parse_error(url, str(error))) from None
    # libpq treats everything before the first @ as the user and the password, unless a / comes first.
    parts = re.match(r"postgresql://(?:([^@/]*)@)?([^?]*)", url)
    if parts and "@" in parts[2]:
        raise BadUrl(f"the URL has an @ behind its host; {_ESCAPE_ADVICE}")
    user, password = parameters.get("user", ""), parameters.get("password", "")
    if _PARAMETER.search(user) or (parts and _LOGIN.search(parts[1] or "")):
        raise BadUrl(f"the URL has parameters in its user's place; {_SEPARATOR_ADVICE}; {_ESCAPE_ADVICE}")
    if ":" in user and not password:
        raise BadUrl("the URL's user has a colon; write a plain : before the password, or set PGUSER")
    name = parameters.get("dbname", "")
    if _PARAMETER.search(name):
        raise BadUrl(f"the URL has parameters in its database's name; {_SEPARATOR_ADVICE}")
    if re.search(r"\d\W+\d+/|:\d+\W", name):  # A part of the password was then parsed as the host.
        raise BadUrl(f"the URL has a host in its database's name; expected {_URL_FORMAT}; {_ESCAPE_ADVICE}")
    if not all(map(_is_port, parameters.get("port", "").split(","))):
        raise BadUrl(f"the URL's port is not a number up to 65535; expected {_URL_FORMAT}; {_ESCAPE_ADVICE}")
    if not all(
        _is_host(host) or re.fullmatch(r"[/@][^=]*", host) for host in parameters.get("host", "").split(",")
    ):
        raise BadUrl(
            f"the URL's host is neither a name nor an address; expected {_URL_FORMAT}; {_SEPARATOR_ADVICE}"
        )
    return parameters


def _explain_parse_error(url: str, libpq_error: str) -> str:
    """Returns a safe message for a URL that libpq cannot parse. libpq's own error is not shown, because it
    quotes a part of the URL, which may contain the password."""
    unknown = re.match(r'invalid URI query parameter: "(\w+)"', libpq_error)
    names = [parameter.partition("=")[0] for parameter in url.partition("?")[2].split("&")]
    if not unknown or unknown[1] not in names:
        return f"expected {_URL_FORMAT}; {_SEPARATOR_ADVICE}; {_ESCAPE_ADVICE}"
    known_names = [option.keyword.decode() for option in pq.Conninfo.get_defaults()]
    suggestions = get_close_matches(unknown[1].lower(), known_names, 1, 0.8)
    remedy = (
        f"did you mean {suggestions[0]}?" if suggestions else f"use only those of libpq; {_ESCAPE_ADVICE}"
    )
    return f"the URL's parameter number {names.index(unknown[1]) + 1} is unknown: {remedy}"


def _is_port(text: str) -> bool:
    return re.fullmatch(r"[0-9]{0,5}", text) is not None and int(text or 0) < 1 << 16


def _is_host(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return (_PATH if text.startswith(("/", "@")) else _NAME).fullmatch(text) is not None
    return True


def get_parameter(parameters: Mapping[str, str], name: str) -> str:
    """Returns the connection parameter ``name``, or else the matching environment variable, such as
    ``PGHOST``; empty if neither is set."""
    return parameters.get(name) or os.environ.get(_ENV_VARIABLES[name], "")


def read_service(parameters: Mapping[str, str], *names: str) -> dict[str, str]:
    """If ``parameters`` name a service, returns the values that libpq uses for ``names``, including its
    defaults. Otherwise returns nothing."""
    if not get_parameter(parameters, "service"):
        return {}
    # Only libpq reads the service file, and only when it begins to connect.
    probe = pq.PGconn.connect_start(make_conninfo("", **parameters).encode())
    options = {option.keyword.decode(): option.val for option in probe.info}
    probe.finish()
    return {name: value.decode() for name in names if (value := options[name])}


def lacks_ssl_mode(url_parameters: Mapping[str, str]) -> bool:
    """Whether a connection to another host would use libpq's default ``sslmode``. That mode verifies no
    certificate, and falls back to plain text."""
    from_service = read_service(url_parameters, "host", "hostaddr", "sslmode", "sslrootcert", "gssencmode")
    if from_service.get("sslmode") == "prefer":
        del from_service["sslmode"]
    get = partial(get_parameter, {**url_parameters, **from_service})
    if get("sslmode") or get("sslrootcert") == "system" or get("gssencmode") == "require":
        return False
    targets = zip_longest(get("hostaddr").split(","), get("host").split(","), fillvalue="")
    return not all(_is_local(address or host) for address, host in targets)


def _is_local(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() in ("", "localhost") or host.startswith(("/", "@"))


def format_server(parameters: Mapping[str, str]) -> str:
    """Formats the hosts and ports for messages. Returns an ellipsis if they look malformed, since they may
    then contain a password."""
    hosts = get_parameter(parameters, "host") or get_parameter(parameters, "hostaddr")
    ports = get_parameter(parameters, "port")
    if not all(map(_is_host, hosts.split(","))) or not all(map(_is_port, ports.split(","))):
        return "…"
    if "," in ports and hosts.count(",") == ports.count(","):
        pairs = zip(hosts.split(","), ports.split(","), strict=True)
        return ",".join(f"{host}{port and ':'}{port}" for host, port in pairs)
    return f"{hosts or 'this host'}{ports and ':'}{ports}"


def format_location(parameters: Mapping[str, str]) -> str:
    """Formats the hosts, ports and database name for messages. Parts that look malformed are replaced by an
    ellipsis."""
    name = get_parameter(parameters, "dbname")
    return f"{format_server(parameters)}{name and '/'}{name if _NAME.fullmatch(name) else '…'}"


def without_secrets(message: str, parameters: Mapping[str, str]) -> str:
    """Returns a connection error's text with possible passwords redacted: the user name, and each unusual
    parameter value. The parameter ``password`` itself is not redacted. No error quotes the password, and
    redacting an ordinary word that happens to match it would reveal the password."""
    safe_words = set(re.findall(r"[\w.-]+", format_location(parameters)))
    secret_words: set[str] = set()
    for name, value in parameters.items():
        is_usual = (_NAME if name == "dbname" else _PATH).fullmatch(value) and name != "user"
        if not (is_usual or name == "password" or (name in ("host", "hostaddr") and _is_host(value))):
            for form in (value, value.encode()[:_NAME_BYTES].decode(errors="ignore")):
                secret_words.update([form, *re.findall(r"\w{4,}", form)])
    for part in sorted(secret_words - safe_words - {""}, key=len, reverse=True):
        message = re.sub(rf"(?<!\w){re.escape(part)}(?!\w)", "…", message)
    return message
