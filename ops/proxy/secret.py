"""The secret that callers show. A caller that has it acts with the proxy's certificate and token."""

from __future__ import annotations

import os
import secrets
import stat
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.ops.cli.exits import Failure, UsageError, notice
from quorate.router.links.dialing import plain_reason

VARIABLE: Final = "QUORATE_PROXY_SECRET"
FILE_VARIABLE: Final = "QUORATE_PROXY_SECRET_FILE"
CHARS_MAX: Final = 1024


def find_secret(file: str | None) -> bytes:
    """Reads ``file``, or else the variables. Creates a file that is missing. Raises Failure."""
    if not file and os.environ.get(VARIABLE):
        return _checked(os.environ[VARIABLE], f"${VARIABLE}")
    file = file or os.environ.get(FILE_VARIABLE)
    if not file:
        raise UsageError(f"callers need a secret: set ${VARIABLE}, or let --secret-file FILE create one")
    path = Path(file)
    try:
        if not path.exists():
            _create(path)
        if path.stat().st_mode & (stat.S_IROTH | stat.S_IWOTH) and path.is_file():
            notice(f"other users have access to the secret: run `chmod 600 {file}`")
        with path.open(encoding="latin-1") as opened:
            return _checked(opened.read(2 * CHARS_MAX), file)
    except OSError as error:
        raise Failure(f"cannot use the secret file {file}: {plain_reason(error)}") from None


def _create(path: Path) -> None:
    """The file appears whole and private, since a program may be waiting for it."""
    with tempfile.NamedTemporaryFile("wb", buffering=0, dir=path.parent) as draft:
        draft.write(f"{secrets.token_urlsafe(32)}\n".encode())
        os.fsync(draft.fileno())
        with suppress(FileExistsError):  # Another proxy was faster.
            os.link(draft.name, path)


def _checked(text: str, source: str) -> bytes:
    secret = text.strip()
    if not (0 < len(secret) <= CHARS_MAX and secret.isascii() and secret.isprintable()):
        raise UsageError(f"{source}: a secret is one line of 1 to {CHARS_MAX} ASCII characters")
    return secret.encode()
