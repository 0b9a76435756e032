"""The options that name a database, for all commands that take ``--database``."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Annotated, Final

from quorate.ops.cli.exits import Failure, UsageError, reported_as
from quorate.ops.cli.program import Parameter
from quorate.router.extras import format_install_hint

DatabaseUrl = Annotated[str, Parameter(metavar="URL")]
Schema = Annotated[str, Parameter(metavar="NAME")]
DATABASE_VARIABLE: Final = "QUORATE_DATABASE"
DEFAULT_SCHEMA: Final = "quorate"
_SCHEMA_PATTERN: Final = re.compile(r"(?!pg_)[a-z0-9_][a-z0-9_-]{0,62}")


def url_of_environment() -> str | None:
    """The URL in ``QUORATE_DATABASE``; None if that is not set, or empty."""
    return os.environ.get(DATABASE_VARIABLE, "").strip() or None


def check_url(url: str, *, allows_plaintext: bool = False) -> str:
    """Returns ``url`` if it names a database, and loads the driver. Raises Failure, also if the URL leaves
    open how a connection to another host is protected."""
    if not url.strip():
        raise Failure("--database is empty: expected a URL such as postgresql://db/app?sslmode=verify-full")
    try:
        from quorate.shards.storage.database import url as urls  # only now is the driver needed
    except ImportError as error:
        if "psycopg" not in f"{error.name} {error}" and "pq wrapper" not in str(error):
            raise
        raise Failure(
            f"--database needs the driver for PostgreSQL: {format_install_hint('postgres')}"
        ) from None
    try:
        parameters = urls.parse_url(url)
    except urls.BadUrl as error:
        raise Failure(f"--database: {error}") from None
    if not allows_plaintext and urls.lacks_ssl_mode(parameters):
        raise Failure(
            "--database names no sslmode, so others on the network could read or impersonate the database "
            f"{urls.format_location(parameters)}; add sslmode=verify-full and sslrootcert=CA-FILE to the "
            "URL, or set PGSSLMODE and PGSSLROOTCERT; on a network that you trust, use sslmode=prefer"
        )
    return url


def check_schema(schema: str | None) -> str:
    """Validates a schema name and returns it in lower case, as SQL treats it. None means the default schema.
    Raises Failure."""
    name = DEFAULT_SCHEMA if schema is None else schema.strip().lower()
    if not _SCHEMA_PATTERN.fullmatch(name):
        raise Failure(
            f"--database-schema {schema}: expected up to 63 letters, digits, '_' and '-', and no pg_ first"
        )
    return name


def directory_or_database(
    directory: Path | None, url: str | None, schema: str | None, **directory_options: object
) -> Path | tuple[str, str]:
    """Decides whether an offline command works on a data directory or on a database. Returns the directory,
    or the database's URL and schema. ``directory_options`` are the command's options that are valid only with
    a directory. Raises UsageError."""
    if directory is not None:
        if url is not None or schema is not None:
            raise UsageError("a directory belongs to a Raft node, and --database names a database: use one")
        return directory
    url = url_of_environment() if url is None else url
    if url is None:
        raise UsageError("DIR is missing: name a node's data directory, or a database with --database URL")
    for flag, value in directory_options.items():
        if value:
            raise UsageError(f"--{flag} is for a Raft node's directory: leave it out with a database")
    with reported_as(UsageError, Failure):
        return check_url(url), check_schema(schema)
