"""Access control: users with their roles and tokens, as group 0 keeps them, and how rights are decided.

A right includes the lower ones. A role grants it for primitives by namespace, type and name. A grant without
any of these is one for everything, which operating the cluster needs.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from hashlib import sha256
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from quorate.primitives.wire.codec import pack, unpack


class Right:
    """The rights that a role can grant. Never renumber: they are in logs."""

    NONE: Final = 0
    READ: Final = 1
    """Queries, watches and listings; for everything: the cluster's state as well."""
    WRITE: Final = 2
    """All commands, and READ."""
    ADMIN: Final = 3
    """Deleting primitives, and WRITE; for everything: operating the cluster."""


RIGHTS: Final = {Right.READ: "read", Right.WRITE: "write", Right.ADMIN: "admin"}
"""Their names."""
ANY_TYPE: Final = 0
ADMIN_ROLE: Final = "admin"
"""The role that always exists, and permits everything."""


class Grant(NamedTuple):
    """A part of a role."""

    right: int
    namespace: str | None
    """None: all."""
    type: int
    """A type's number, or :data:`ANY_TYPE`."""
    name: str
    """The name of a primitive, or what names begin with."""
    is_prefix: bool

    @property
    def scope(self) -> tuple[Any, ...]:
        """The primitives that the right covers. A role has one right for each scope."""
        return self[1:]

    @property
    def is_for_all(self) -> bool:
        """Whether it is a grant for everything."""
        return self.namespace is None and self.type == ANY_TYPE and self.is_prefix and not self.name

    def covers(self, namespace: str, type: int, name: str) -> bool:
        """Whether the right is for that primitive. With ``ANY_TYPE`` it must be for all types of this
        name."""
        if self.namespace is not None and self.namespace != namespace:
            return False
        if self.type != ANY_TYPE and self.type != type:
            return False
        return name.startswith(self.name) if self.is_prefix else name == self.name

    def touches(self, namespace: str, prefix: str) -> bool:
        """Whether the right may be for a primitive whose name begins with ``prefix``."""
        if self.namespace is not None and self.namespace != namespace:
            return False
        return self.name.startswith(prefix) or (self.is_prefix and prefix.startswith(self.name))


EVERYTHING: Final = Grant(Right.ADMIN, None, ANY_TYPE, "", True)


class Token(NamedTuple):
    """The cluster's record of a token, which never includes the token itself."""

    id: str
    """The public part of the token."""
    user: str
    hash: str
    """The argon2id hash of the secret part, with its parameters."""
    created_s: int
    """The time of its creation, in seconds since 1970."""
    note: str = ""
    """For people."""


EXPIRY: Final = "token-expires-"
"""A setting of the cluster, with the id of a token behind: when it expires, in seconds since 1970. Each node
refuses the token from then on by its own clock, which may be wrong. So an expired token stays until an
administrator revokes it."""


def expiries(settings: Mapping[str, Any]) -> dict[str, int]:
    """When tokens expire, by their ids. Some may be revoked already."""
    return {name.removeprefix(EXPIRY): at for name, at in settings.items() if name.startswith(EXPIRY)}


class Access(NamedTuple):
    """One version of all users, roles and tokens. Never changed."""

    is_on: bool
    """Whether clients need rights."""
    users: Mapping[str, tuple[str, ...]]
    """The roles of each user."""
    roles: Mapping[str, tuple[Grant, ...]]
    """Without the role :data:`ADMIN_ROLE`."""
    tokens: Mapping[str, Token]
    """By their ids."""
    expires: Mapping[str, int] = MappingProxyType({})
    """When tokens expire, by their ids, in seconds since 1970. Others are valid until they are revoked."""

    def has_expired(self, token: str, now_s: float) -> bool:
        """Whether the token with this id has expired, by a clock that shows ``now_s``."""
        at = self.expires.get(token)
        return at is not None and at <= now_s

    def grants_of(self, user: str) -> tuple[Grant, ...] | None:
        """The grants of a user's roles; None if there is no such user. Roles that do not exist permit
        nothing.
        """
        roles = self.users.get(user)
        if roles is None:
            return None
        if ADMIN_ROLE in roles:
            return (EVERYTHING,)
        return tuple(grant for role in roles for grant in self.roles.get(role, ()))

    def is_administrator(self, user: str) -> bool:
        """Whether the user may operate the cluster."""
        return right_for_all(self.grants_of(user) or ()) == Right.ADMIN


NO_ACCESS: Final = Access(False, {}, {}, {})
"""That of a new cluster."""


def digest_of(access: Access) -> bytes:
    """A hash that is equal at two nodes if they know the same users, roles and tokens."""
    known = [access.is_on, *(sorted(one.items()) for one in (access.users, access.roles, access.expires))]
    return sha256(repr([known, sorted(access.tokens)]).encode()).digest()


def right_for(grants: Iterable[Grant], namespace: str, type: int, name: str) -> int:
    """The highest right that ``grants`` give for a primitive."""
    return max((grant.right for grant in grants if grant.covers(namespace, type, name)), default=Right.NONE)


def right_for_all(grants: Iterable[Grant]) -> int:
    """The highest right that ``grants`` give for everything."""
    return max((grant.right for grant in grants if grant.is_for_all), default=Right.NONE)


# --- Rows -------------------------------------------------------------------------------------------------


class AccessKind:
    """Kinds of rows. Never renumber."""

    SWITCH: Final = 0
    """The only one has an empty name and exists if access control is on."""
    USER: Final = 1
    ROLE: Final = 2
    TOKEN: Final = 3


def row_key(kind: int, name: str) -> bytes:
    """The key of a row in group 0."""
    return bytes((kind,)) + name.encode()


def encode_user(roles: Iterable[str]) -> bytes:
    """Encodes a user's row."""
    return pack(list(roles))


def encode_role(grants: Iterable[Grant]) -> bytes:
    """Encodes a role's row."""
    return pack([list(grant) for grant in grants])


def encode_token(token: Token) -> bytes:
    """Encodes a token's row."""
    return pack(list(token[1:]))


def user_of_token(row: bytes) -> str:
    """The user in a token's row."""
    return str(unpack(row)[0])


def read_access(rows: Iterable[tuple[bytes, bytes]]) -> Access:
    """Reads all rows."""
    is_on = False
    users: dict[str, tuple[str, ...]] = {}
    roles: dict[str, tuple[Grant, ...]] = {}
    tokens: dict[str, Token] = {}
    for key, row in rows:
        kind, name, items = key[0], key[1:].decode(), unpack(row)
        if kind == AccessKind.SWITCH:
            is_on = True
        elif kind == AccessKind.USER:
            users[name] = tuple(items)
        elif kind == AccessKind.ROLE:
            roles[name] = tuple(Grant(*grant) for grant in items)
        elif kind == AccessKind.TOKEN:
            tokens[name] = Token(name, *items)
    return Access(is_on, users, roles, tokens)
