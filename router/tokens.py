"""Access tokens, which identify a client's user, and the sources from which a client reads its token.

A token is ``quorate_ID_SECRET``. The cluster knows the id, and an argon2id hash of the secret.

The secret has 160 random bits, so a slow hash protects it no better than a fast one. But a slow hash lets any
caller who knows the id use up a node's CPU time. So the salt of the argon2id hash is a fast hash (the
*fingerprint*) of the secret, and nodes compare only the fingerprint. The argon2id hash is still stored,
because it is part of the user's row, which replicas of release 1.3 must store identically.
"""

from __future__ import annotations

import os
import re
from base64 import b64decode
from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path
from typing import Final

from quorate.primitives.errors import PermissionDenied
from quorate.router.addresses import parse_ip_address, split_address
from quorate.router.session.denials import FinalDenial
from quorate.router.small_files import NotText, decode_text, read_small

TOKEN: Final = "QUORATE_TOKEN"
"""The environment variable with a token."""
TOKEN_FILE: Final = "QUORATE_TOKEN_FILE"
"""The environment variable with the path of a token file."""
PLAINTEXT: Final = "QUORATE_PLAINTEXT_TOKEN"
"""The variable that permits sending a token without TLS to another host."""
TOKEN_BYTES_MAX: Final = 200
_BEARER: Final = b"bearer "
TOKEN_PREFIX: Final = "quorate"
_WELL_FORMED: Final = re.compile(r"quorate_[a-z0-9]+_[a-z0-9]+")
"""The only text that a client sends as a token. The clients in Go and Java have the same pattern."""
_FINGERPRINT_PREFIX: Final = b"sha"
_MARKED_SALT: Final = re.compile(r"\$c2hh[A-Za-z0-9+/]{40}\$")
"""Matches a fingerprint that serves as the salt of a stored hash: ``_FINGERPRINT_PREFIX`` and 30 bytes, in
base64. Other stored hashes have a random salt of 16 bytes."""
_SECRET: Final = re.compile(r"(quorate_[a-km-np-z2-9]{12}_)[a-km-np-z2-9]{4,}")
"""Matches a token from ``quorate token create``, whole or truncated."""
_PASSWORD: Final = re.compile(
    r"(postgres[\w+]{0,16}:/{1,2}+)(?!USER:PASSWORD@|db/app$)(?:.{0,200}@)?.*?"
    r"(?=['\"](?:[;:,)\s]|$)|: | (?:is|has|does) |$)"
    r"|(password ?= ?)(?:'(?:\\.|[^'\\])*'|\S+)",
    re.IGNORECASE | re.MULTILINE,
)
"""Matches a database URL, even one that was mangled into a path, or the password in a list of connection
parameters. The whole URL matches, since any part of a misspelt URL may be the password, even after a space.
The example URLs in our own messages do not match."""


def redact_secrets(text: str) -> str:
    """Redacts ``text`` for a log: keeps only the id of each token, and removes database passwords."""
    return _SECRET.sub("\\1…", redact_passwords(text))


def redact_passwords(text: str) -> str:
    """Removes database URLs and passwords from ``text``. A user may have typed such a URL into any
    argument."""
    return _PASSWORD.sub("\\1\\2…", text)


def split_token(token: str) -> tuple[str, str]:
    """Returns the id and the secret of a token; both are empty if ``token`` is malformed."""
    head, _, rest = token.partition("_")
    id, _, secret = rest.partition("_")
    return (
        (id, secret) if head == TOKEN_PREFIX and id and secret and len(token) <= TOKEN_BYTES_MAX else ("", "")
    )


def fingerprint_of(secret: str) -> bytes:
    """Returns a fast hash of a token's secret. It is stored as the salt of the secret's argon2id hash."""
    return _FINGERPRINT_PREFIX + sha256(secret.encode()).digest()[:30]


def extract_fingerprint(stored_hash: str) -> bytes:
    """Returns the fingerprint in a stored hash; empty if the hash's salt is not a fingerprint."""
    match = _MARKED_SALT.search(stored_hash)
    return b"" if match is None else b64decode(match.group().strip("$"))


class TokenSource:
    """Supplies a client's token: either a fixed string, or the content of a file that is read again for each
    connection. A file that is not regular, such as a pipe, is read only once."""

    __slots__ = ("_allows_plaintext", "_has_tls", "_piped_token", "_token")

    def __init__(self, token: str | Path, *, has_tls: bool, allows_plaintext: bool) -> None:
        """Raises ValueError if ``token`` is not a token, or is a file that holds none."""
        self._token: Final = token
        self._has_tls: Final = has_tls
        self._allows_plaintext: Final = allows_plaintext
        token_text = self._read(waits=True)
        self._piped_token: Final = token_text if isinstance(token, Path) and not token.is_file() else ""
        """The token that was read from a pipe; else empty."""

    @property
    def file(self) -> str:
        """The path of the token's file; empty if the source has the token itself."""
        return str(self._token) if isinstance(self._token, Path) else ""

    def _read(self, *, waits: bool = False) -> str:
        token = self._token
        if isinstance(token, Path):
            source_name = redact_secrets(str(token))  # The token itself may stand in place of its file.
            try:
                token_text = decode_text(read_small(str(token), waits=waits)).strip()
            except NotText as fault:
                raise ValueError(f"cannot read the token file {source_name}, {fault}") from None
            except OSError as error:
                reason = (error.strerror or type(error).__name__).lower()
                # The cause has the path.
                raise ValueError(f"cannot read the token file {source_name}: {reason}") from None
        else:
            source_name, token_text = "the text given", token.strip()
        if len(token_text) > TOKEN_BYTES_MAX or not _WELL_FORMED.fullmatch(token_text):
            raise ValueError(f"{source_name} is no token: `quorate token create` makes one, quorate_…_…")
        return token_text

    def check(self, address: str) -> None:
        """Raises :class:`PermissionDenied` if the token must not be sent to ``address``."""
        if self._has_tls or self._allows_plaintext or is_loopback(address):
            return
        raise FinalDenial(
            f"the token would travel to {address} in plaintext: connect with TLS, or permit it by "
            f"plaintext_token, or {PLAINTEXT}=1"
        )

    def check_all(self, addresses: Iterable[str]) -> None:
        """Raises ValueError if the token must not be sent to one of the addresses."""
        for address in addresses:
            try:
                self.check(address)
            except PermissionDenied as error:
                raise ValueError(str(error)) from None

    def token_for(self, address: str) -> str:
        """The token to send to a node. Raises :class:`PermissionDenied`."""
        self.check(address)
        if self._piped_token and isinstance(self._token, Path) and not self._token.is_file():
            return self._piped_token
        try:
            return self._read()
        except ValueError as error:
            raise PermissionDenied(str(error)) from error


def is_loopback(address: str) -> bool:
    """Whether ``host:port`` can be reached from this host only."""
    try:
        host, _ = split_address(address)
    except ValueError:
        return False
    ip_address = parse_ip_address(host)
    return host == "localhost" if ip_address is None else ip_address.is_loopback


def find_token(
    token: str | os.PathLike[str] | None, *, has_tls: bool, allows_plaintext: bool | None = None
) -> TokenSource | None:
    """Returns the source of a client's token: ``token`` if given, else the environment; None if neither has a
    token. A ``str`` is the token itself, and a path names a token file. Raises ValueError."""
    token_or_path: str | Path | None = None
    if isinstance(token, str):
        token_or_path = token
    elif token is not None:
        # Absolute, because the program may later change its working directory.
        token_or_path = Path(token).expanduser().absolute()
    elif os.environ.get(TOKEN):
        token_or_path = os.environ[TOKEN]
    elif os.environ.get(TOKEN_FILE):
        token_or_path = Path(os.environ[TOKEN_FILE]).expanduser().absolute()
    if token_or_path is None:
        return None
    if allows_plaintext is None:
        allows_plaintext = os.environ.get(PLAINTEXT, "") not in ("", "0")
    return TokenSource(token_or_path, has_tls=has_tls, allows_plaintext=allows_plaintext)


def token_from_header(header_value: bytes) -> str:
    """The token in the value of a header, which may begin with the scheme ``Bearer``."""
    if header_value[: len(_BEARER)].lower() == _BEARER:  # RFC 9110, 11.1: a scheme is case-insensitive.
        header_value = header_value[len(_BEARER) :].lstrip(b" ")
    return header_value.decode("latin-1")
