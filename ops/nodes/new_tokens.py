"""Creates access tokens, and the hashes of them that a cluster stores."""

from __future__ import annotations

import secrets
import time
from typing import Final

from quorate.router.tokens import TOKEN_PREFIX, fingerprint_of, split_token
from quorate.shards.replica.system.access import Token

_LETTERS: Final = "abcdefghijkmnpqrstuvwxyz23456789"
"""32 letters and digits that look different from each other."""
_ID_LENGTH: Final = 12
_SECRET_LENGTH: Final = 32
"""The secret's length in characters, which gives 160 bits."""
_MEMORY_KIB: Final = 19 * 1024
_ROUNDS: Final = 2
"""The Argon2 time cost. It can be low, because the secret is too long to guess."""


def new_token(user: str, note: str = "") -> tuple[str, Token]:
    """Creates a token. Returns its text for the user, and the hashed record that the cluster stores."""
    from argon2 import PasswordHasher  # slow to import

    letters = [secrets.choice(_LETTERS) for _ in range(_ID_LENGTH + _SECRET_LENGTH)]
    text = f"{TOKEN_PREFIX}_{''.join(letters[:_ID_LENGTH])}_{''.join(letters[_ID_LENGTH:])}"
    id, secret = split_token(text)
    hasher = PasswordHasher(time_cost=_ROUNDS, memory_cost=_MEMORY_KIB, parallelism=1)
    hashed = hasher.hash(secret, salt=fingerprint_of(secret))
    return text, Token(id, user, hashed, int(time.time()), note)
