"""Checks a token's secret against the hash that the cluster keeps.

A token's salt carries a fingerprint of its secret (``router/tokens.py``), so a check takes microseconds, and
a wrong secret costs no more than a right one.

Some stored tokens have a random salt. Only argon2 can check those tokens, which takes about 20 ms in a
thread. Once a client has presented the correct secret, the node caches its fingerprint. Until then checks
queue, and the queues take
turns: a flood from one address delays only callers with the same address and the same token id.
"""

from __future__ import annotations

import hmac
import time
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from typing import Final

import trio

from quorate.router.tokens import extract_fingerprint, fingerprint_of, split_token
from quorate.shards.replica.system.access import Access, Token

FINGERPRINTS_MAX: Final = 10_000


class Authenticator:
    """Checks the tokens that clients present to a node."""

    def __init__(self, access: Callable[[], Access]) -> None:
        """``access`` returns the current users and tokens."""
        self.access: Final = access
        self._fingerprints: Final[dict[str, bytes]] = {}
        """The cached fingerprint of each token's secret, by the token's stored hash."""
        self._queues: Final[dict[Hashable, trio.Lock]] = {}

    def has_expired(self, id: str) -> bool:
        """Whether the token with this id has expired, by this host's clock."""
        return self.access().has_expired(id, time.time())

    def match_token(self, text: str) -> Token | None:
        """Returns the stored token whose id and secret match ``text``, even if that token has expired.
        Returns None if no token matches, or if the token still needs its argon2 check (see
        :meth:`needs_slow_check`)."""
        id, secret = split_token(text)
        token = self.access().tokens.get(id)
        is_match = token is not None and hmac.compare_digest(self._fingerprint(token), fingerprint_of(secret))
        return token if is_match else None

    def needs_slow_check(self, text: str) -> bool:
        """Whether the token in ``text`` needs the slow argon2 check of :meth:`run_slow_check` before
        :meth:`match_token` can match it. False for an expired token, which is not worth checking."""
        token = self.access().tokens.get(split_token(text)[0])
        return token is not None and not self._fingerprint(token) and not self.has_expired(token.id)

    async def run_slow_check(self, text: str, address: str) -> None:
        """Checks the secret in ``text`` with argon2, and caches its fingerprint if the secret is correct.
        Does nothing if the token needs no such check. ``address`` is the caller's address, for fair
        queuing."""
        if not self.needs_slow_check(text):
            return
        id, secret = split_token(text)
        # A check passes three queues in turn: one per token and address, one per token, and a global queue.
        # Each queue lets one check through at a time. So the global queue has at most one check per token.
        async with self._take_turn((id, address)), self._take_turn(id), self._take_turn(None):
            if self.needs_slow_check(text):  # An earlier check in the queue may have cached it.
                stored = self.access().tokens[id].hash
                if await trio.to_thread.run_sync(_verify, stored, secret):
                    self._remember(stored, fingerprint_of(secret))

    def _fingerprint(self, token: Token) -> bytes:
        """The fingerprint of the token's secret; empty if the node does not know it yet."""
        fingerprint = self._fingerprints.get(token.hash)
        if fingerprint is None:
            fingerprint = extract_fingerprint(token.hash)
            self._remember(token.hash, fingerprint)
        return fingerprint

    def _remember(self, stored: str, fingerprint: bytes) -> None:
        if len(self._fingerprints) >= FINGERPRINTS_MAX:
            self._fingerprints.clear()
        self._fingerprints[stored] = fingerprint

    @asynccontextmanager
    async def _take_turn(self, key: Hashable) -> AsyncIterator[None]:
        """A context manager that runs blocks with the same ``key`` one at a time, in order of arrival."""
        queue = self._queues.setdefault(key, trio.Lock())
        try:
            async with queue:
                yield
        finally:
            if not queue.locked():  # If the lock had waiters, the first waiter now holds it.
                self._queues.pop(key, None)


def _verify(stored: str, secret: str) -> bool:
    """Whether the secret matches the stored hash. argon2 compares in constant time."""
    from argon2 import PasswordHasher  # Only nodes with older tokens need it.
    from argon2.exceptions import Argon2Error, InvalidHashError

    try:
        return PasswordHasher().verify(stored, secret)
    except Argon2Error, InvalidHashError:
        return False
