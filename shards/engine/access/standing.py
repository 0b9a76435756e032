"""The rule that says whether the cluster serves a caller, and with which rights.

The gate (``shards/frontends/gate``) applies the rule at every port. The engine applies it too, so that a
revocation takes effect as soon as its log entry is applied. The engine has no wall clock, so only the gate
checks whether a token has expired.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.system.access import ADMIN_GRANT, Access, Grant

REMEDY: Final = "; `quorate role set` gives it"


class Cause:
    """Why a caller is refused. Each frontend translates these causes into errors of its own protocol."""

    ANONYMOUS: Final = "anonymous"
    """The caller presented neither a token nor a user's certificate."""
    TOKEN: Final = "token"
    USER: Final = "user"
    """The name in the caller's certificate is not that of a user."""
    RIGHT: Final = "right"
    CERTIFICATE: Final = "certificate"
    NO_NEWS: Final = "no news"
    """This node cannot verify the caller right now. Another node may be able to."""
    CROWDED: Final = "crowded"
    LATE: Final = "late"


class Denial(NamedTuple):
    """Why a caller is refused: a :class:`Cause`, and the message for the caller."""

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
    """Whether the caller must authenticate as a user in order to be served."""
    return access.is_on or caller.needs_token


def find_denial(access: Access, caller: Caller, *, has_expired: bool = False) -> Denial | None:
    """Returns why an identified caller is refused, or None if it is served. ``has_expired`` says whether the
    caller's token has expired."""
    if caller.may_be_client and access.is_on:
        return _find_usage_denial(access, caller.user)
    if caller.is_trusted or not needs_user(access, caller):
        return None
    if caller.token:
        token = access.tokens.get(caller.token)
        is_valid = not has_expired and token is not None and token.user == caller.user
        if not is_valid and not caller.outlives_token:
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


def _find_usage_denial(access: Access, name: str) -> Denial | None:
    """Refuses a node's certificate that has the name of a user with fewer rights than a node."""
    if name not in access.users or access.is_administrator(name):
        return None
    return Denial(
        Cause.USER,
        f"the certificate of the user {name} lists server authentication, which is for nodes and gives every "
        "right; revoke it, and issue one for client authentication only",
    )


def grants_of(access: Access, caller: Caller) -> tuple[Grant, ...]:
    """Returns the permissions that a caller has through its user's roles. A node, or any caller while access
    control is off, may do everything. First check with :func:`find_denial` that the caller is served at
    all."""
    if caller.is_trusted or not access.is_on:
        return (ADMIN_GRANT,)
    return access.grants_of(caller.user) or ()
