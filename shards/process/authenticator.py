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
from quorate.shards.system.access import Access, Token

NEWS_S: Final = 1.0
"""A token may be so new that this node has not heard of it yet. It waits for so long."""
_PAUSE_S: Final = 0.05
REMEMBERED_MAX: Final = 10_000


class Authenticator:
    """Checks the tokens that clients of a node show."""

    def __init__(self, access: Callable[[], Access]) -> None:
        """``access`` returns the present users and tokens."""
        self.access: Final = access
        self._fingerprints: Final[dict[str, bytes]] = {}
        """By the stored hash."""
        self._queues: Final[dict[Hashable, trio.Lock]] = {}

    def knows(self, text: str) -> bool:
        """Whether the cluster has a token with this id, as far as this node knows."""
        return split_token(text)[0] in self.access().tokens

    def has_expired(self, id: str) -> bool:
        """Whether the token with this id has expired, by this host's clock."""
        return self.access().has_expired(id, time.time())

    def recall(self, text: str) -> Token | None:
        """The token, if it is valid and needs no slow check. Does not wait."""
        id, secret = split_token(text)
        token = self._unexpired(id)
        fits = token is not None and hmac.compare_digest(self._fingerprint(token), fingerprint_of(secret))
        return token if fits else None

    def is_slow(self, text: str) -> bool:
        """Whether only :meth:`check` can tell if the token is valid."""
        token = self._unexpired(split_token(text)[0])
        return token is not None and not self._fingerprint(token)

    async def check(self, text: str, address: str = "") -> Token | None:
        """The token that a caller at ``address`` shows; None if it is not valid."""
        id, secret = split_token(text)
        with trio.move_on_after(NEWS_S):
            while id and id not in self.access().tokens:  # noqa: ASYNC110  # the engine tells no task
                await trio.sleep(_PAUSE_S)
        if self.is_slow(text):
            # Each queue lets one check into the next, so the last one has one check for each token.
            async with self._turn((id, address)), self._turn(id), self._turn(None):
                if self.is_slow(text):  # Many clients come at once when their token is changed.
                    stored = self.access().tokens[id].hash
                    if await trio.to_thread.run_sync(_verify, stored, secret):
                        self._remember(stored, fingerprint_of(secret))
        return self.recall(text)

    def _unexpired(self, id: str) -> Token | None:
        return None if self.has_expired(id) else self.access().tokens.get(id)

    def _fingerprint(self, token: Token) -> bytes:
        """That of the token's secret; empty if the node does not know it yet."""
        found = self._fingerprints.get(token.hash)
        if found is None and (found := fingerprint_in(token.hash)):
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
