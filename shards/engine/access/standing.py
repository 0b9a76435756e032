"""The rule that says whether the cluster serves a caller, and with which rights.

The gate applies it at every port. The engine applies it too, so that a revocation takes effect in the round
that applies it. The engine has no wall clock, so only the gate checks expiry.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.system.access import EVERYTHING, Access, Grant

REMEDY: Final = "; `quorate role set` gives it"


class Cause:
    """Why a caller is refused. A port has an answer of its protocol for each."""

    ANONYMOUS: Final = "anonymous"
    """It has shown neither a token nor a user's certificate."""
    TOKEN: Final = "token"
    USER: Final = "user"
    """The name in its certificate is no user's."""
    RIGHT: Final = "right"
    CERTIFICATE: Final = "certificate"
    NO_NEWS: Final = "no news"
    """The node cannot tell now. Another node may."""
    CROWDED: Final = "crowded"
    LATE: Final = "late"


class Denial(NamedTuple):
    """A refusal of a caller."""

    cause: str
    text: str


NO_USER: Final = Denial(
    Cause.ANONYMOUS, "this cluster serves users only: show a token (QUORATE_TOKEN) or a user's certificate"
)
NO_TOKEN: Final = Denial(
    Cause.ANONYMOUS,
    "this node serves only clients that show a certificate with its key (tls-cert, tls-key), or a token "
    "(QUORATE_TOKEN)",
)
BAD_TOKEN: Final = Denial(
    Cause.TOKEN,
    "the token is not valid: it has expired or was revoked, is cut off, or belongs to another cluster; "
    "`quorate token create` makes a new one",
)


def needs_user(access: Access, caller: Caller) -> bool:
    """Whether the caller is served only as a user."""
    return access.is_on or caller.needs_token


def denial_of(access: Access, caller: Caller, *, has_expired: bool = False) -> Denial | None:
    """Why an identified caller is not served; None if it is. ``has_expired`` is about its token."""
    if caller.is_trusted or not needs_user(access, caller):
        return None
    if caller.token:
        token = access.tokens.get(caller.token)
        if has_expired or token is None or token.user != caller.user:
            return Denial(
                Cause.TOKEN,
                f"the token of {caller.user} has expired or was revoked; `quorate token create` makes a new "
                "one",
            )
    elif caller.needs_token:
        return NO_TOKEN
    if caller.user in access.users:
        return None
    if not caller.user:
        return NO_USER
    return Denial(Cause.USER, f"there is no user {caller.user}; `quorate user set` creates one")


def grants_of(access: Access, caller: Caller) -> tuple[Grant, ...]:
    """The rights of a caller that is served."""
    if caller.is_trusted or not access.is_on:
        return (EVERYTHING,)
    return access.grants_of(caller.user) or ()
