"""Checks a token's secret against the hash that the cluster keeps.

A token's salt carries a fingerprint of its secret (``router/tokens.py``), so a check takes microseconds, and
a wrong secret costs no more than a right one.

Tokens of older releases have a random salt. Only argon2 can check them, which takes about 20 ms in a thread.
The first right secret gives the node the fingerprint. Until then checks queue, and the queues take turns: a
flood from one address delays only callers with the same address and the same token id.
"""

from __future__ import annotations

import hmac
import time
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from typing import Final

import trio

from quorate.router.tokens import fingerprint_in, fingerprint_of, split_token
from quorate.shards.replica.system.access import Access, Token

REMEMBERED_MAX: Final = 10_000


class Authenticator:
    """Checks the tokens that clients of a node show."""

    def __init__(self, access: Callable[[], Access]) -> None:
        """``access`` returns the present users and tokens."""
        self.access: Final = access
        self._fingerprints: Final[dict[str, bytes]] = {}
        """By the stored hash."""
        self._queues: Final[dict[Hashable, trio.Lock]] = {}

    def has_expired(self, id: str) -> bool:
        """Whether the token with this id has expired, by this host's clock."""
        return self.access().has_expired(id, time.time())

    def recall(self, text: str) -> Token | None:
        """The token whose secret the text has, even if it has expired. None also while :meth:`is_slow`."""
        id, secret = split_token(text)
        token = self.access().tokens.get(id)
        fits = token is not None and hmac.compare_digest(self._fingerprint(token), fingerprint_of(secret))
        return token if fits else None

    def is_slow(self, text: str) -> bool:
        """Whether :meth:`recall` needs :meth:`learn` first. An expired token is not worth that."""
        token = self.access().tokens.get(split_token(text)[0])
        return token is not None and not self._fingerprint(token) and not self.has_expired(token.id)

    async def learn(self, text: str, address: str) -> None:
        """Checks the token that a caller at ``address`` shows with argon2, if it needs that."""
        if not self.is_slow(text):
            return
        id, secret = split_token(text)
        # Each queue lets one check into the next, so the last one has one check for each token.
        async with self._turn((id, address)), self._turn(id), self._turn(None):
            if self.is_slow(text):  # Many clients come at once when their token is changed.
                stored = self.access().tokens[id].hash
                if await trio.to_thread.run_sync(_verify, stored, secret):
                    self._remember(stored, fingerprint_of(secret))

    def _fingerprint(self, token: Token) -> bytes:
        """The fingerprint of the token's secret; empty if the node does not know it yet."""
        found = self._fingerprints.get(token.hash)
        if found is None:
            found = fingerprint_in(token.hash)
            self._remember(token.hash, found)
        return found

    def _remember(self, stored: str, fingerprint: bytes) -> None:
        if len(self._fingerprints) >= REMEMBERED_MAX:
            self._fingerprints.clear()
        self._fingerprints[stored] = fingerprint

    @asynccontextmanager
    async def _turn(self, key: Hashable) -> AsyncIterator[None]:
        """A block that runs alone among those with the same key, in the order of their arrival."""
        queue = self._queues.setdefault(key, trio.Lock())
        try:
            async with queue:
                yield
        finally:
            if not queue.locked():  # A lock with waiters has passed to the first of them.
                self._queues.pop(key, None)


def _verify(stored: str, secret: str) -> bool:
    """Whether the secret fits the stored hash. argon2 compares in constant time."""
    from argon2 import PasswordHasher  # which only nodes with older tokens need
    from argon2.exceptions import Argon2Error, InvalidHashError

    try:
        return PasswordHasher().verify(stored, secret)
    except (Argon2Error, InvalidHashError):
        return False
