"""Access control: the users, roles and tokens that group 0 stores, and the rules that determine a user's
rights.

Each right includes the lower rights. A role grants a right on primitives that it selects by namespace, type
and name. A grant without any such restriction is a grant *for everything*. Operating the cluster needs such a
grant.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from hashlib import sha256
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from quorate.primitives.wire.codec import pack, unpack


class Right:
    """The rights that a role can grant. Each includes the lower rights. Never renumber them, because the
    numbers are stored in group 0."""

    NONE: Final = 0
    READ: Final = 1
    """Permits queries, watches and listings. If it is granted on all namespaces, types and names, it also
    permits reading the cluster's state."""
    WRITE: Final = 2
    """Permits all commands, and everything that READ permits."""
    ADMIN: Final = 3
    """Permits deleting primitives, and everything that WRITE permits. If it is granted on all namespaces,
    types and names, it also permits operating the cluster."""


RIGHT_NAMES: Final = {Right.READ: "read", Right.WRITE: "write", Right.ADMIN: "admin"}
"""The name of each right, as users write it."""
ANY_TYPE: Final = 0
ADMIN_ROLE: Final = "admin"
"""The role that always exists, and permits everything."""
MONITOR_ROLE: Final = "monitor"
"""The role that permits reading ``/metrics``. It is created, without any grant, when a user first gets it."""
ROOT_USER: Final = "root"
"""The administrator of a cluster that starts with access control on."""


class Grant(NamedTuple):
    """One permission of a role: a right, and the primitives that it applies to."""

    right: int
    namespace: str | None
    """The namespace that the grant applies to; None for all namespaces."""
    type: int
    """A type's number, or :data:`ANY_TYPE`."""
    name: str
    """The name of a primitive or, with ``is_prefix``, a prefix of names."""
    is_prefix: bool

    @property
    def scope(self) -> tuple[Any, ...]:
        """The (namespace, type, name, is_prefix) that selects the primitives to which this permission
        applies. A role has at most one right for each such tuple."""
        return self[1:]

    @property
    def is_for_all(self) -> bool:
        """Whether the grant applies to all namespaces, types and names."""
        return self.namespace is None and self.type == ANY_TYPE and self.is_prefix and not self.name

    def covers(self, namespace: str, type: int, name: str) -> bool:
        """Whether the grant applies to the given primitive. If ``type`` is ``ANY_TYPE``, the grant must apply
        to all types."""
        if self.namespace is not None and self.namespace != namespace:
            return False
        if self.type != ANY_TYPE and self.type != type:
            return False
        return name.startswith(self.name) if self.is_prefix else name == self.name

    def may_cover_prefix(self, namespace: str, prefix: str) -> bool:
        """Whether the grant could apply to some primitive in ``namespace`` whose name begins with
        ``prefix``."""
        if self.namespace is not None and self.namespace != namespace:
            return False
        return self.name.startswith(prefix) or (self.is_prefix and prefix.startswith(self.name))


ADMIN_GRANT: Final = Grant(Right.ADMIN, None, ANY_TYPE, "", True)


class Token(NamedTuple):
    """The data that the cluster stores about an access token, such as its id, its user and a hash of its
    secret. The secret itself is never stored."""

    id: str
    """The public part of the token."""
    user: str
    hash: str
    """The argon2id hash of the secret part, with its parameters."""
    created_s: int
    """The token's creation time, in seconds since 1970."""
    note: str = ""
    """A free-form comment on the token."""


TOKEN_EXPIRY_PREFIX: Final = "token-expires-"
"""The cluster setting ``token-expires-<token id>`` holds the time at which the token expires, in seconds
since 1970. Each node decides by its own clock whether that time has come. A clock may be wrong, so an expired
token stays stored until an administrator revokes it."""


def read_token_expiries(settings: Mapping[str, Any]) -> dict[str, int]:
    """Reads from the cluster's settings when access tokens expire. Returns seconds since 1970 by token id.
    The result may include tokens that were revoked."""
    return {
        name.removeprefix(TOKEN_EXPIRY_PREFIX): expires_s
        for name, expires_s in settings.items()
        if name.startswith(TOKEN_EXPIRY_PREFIX)
    }


class Access(NamedTuple):
    """An immutable snapshot of the cluster's access control: all users, roles and tokens."""

    is_on: bool
    """Whether access control is enabled."""
    users: Mapping[str, tuple[str, ...]]
    """The roles of each user."""
    roles: Mapping[str, tuple[Grant, ...]]
    """The grants of each role, by the role's name. The built-in :data:`ADMIN_ROLE` is not listed."""
    tokens: Mapping[str, Token]
    """All tokens, by their ids."""
    expires: Mapping[str, int] = MappingProxyType({})
    """Maps a token's id to its expiry time, in seconds since 1970. Tokens that are not listed are valid until
    they are revoked."""

    def has_expired(self, token: str, now_s: float) -> bool:
        """Whether the token with the id ``token`` has expired at the time ``now_s``, in seconds since
        1970."""
        expires_s = self.expires.get(token)
        return expires_s is not None and expires_s <= now_s

    def grants_of(self, user: str) -> tuple[Grant, ...] | None:
        """Returns the permissions of all of a user's roles; None if there is no such user. Roles that do not
        exist permit nothing."""
        roles = self.users.get(user)
        if roles is None:
            return None
        if ADMIN_ROLE in roles:
            return (ADMIN_GRANT,)
        return tuple(grant for role in roles for grant in self.roles.get(role, ()))

    def is_administrator(self, user: str) -> bool:
        """Whether the user may operate the cluster."""
        return cluster_wide_right(self.grants_of(user) or ()) == Right.ADMIN

    def may_monitor(self, user: str) -> bool:
        """Whether the user may read the metrics, which name the queues of all namespaces."""
        reads_all = cluster_wide_right(self.grants_of(user) or ()) >= Right.READ
        return reads_all or MONITOR_ROLE in self.users.get(user, ())


NO_ACCESS: Final = Access(False, {}, {}, {})
"""The state of a new cluster without TLS: access control is off, and there are no users, roles or tokens."""


def digest_of(access: Access) -> bytes:
    """Returns a hash of the access control state. Two nodes get the same hash if they know the same users,
    roles and tokens."""
    contents = [
        access.is_on,
        *(sorted(table.items()) for table in (access.users, access.roles, access.expires)),
    ]
    return sha256(repr([contents, sorted(access.tokens)]).encode()).digest()


def right_for(grants: Iterable[Grant], namespace: str, type: int, name: str) -> int:
    """Returns the highest :class:`Right` (none, read, write or admin) that the permissions ``grants`` give
    for the primitive with this namespace, type and name."""
    return max((grant.right for grant in grants if grant.covers(namespace, type, name)), default=Right.NONE)


def cluster_wide_right(grants: Iterable[Grant]) -> int:
    """Returns the highest :class:`Right` (none, read, write or admin) among those permissions in ``grants``
    that apply to all namespaces, types and names."""
    return max((grant.right for grant in grants if grant.is_for_all), default=Right.NONE)


# --- Rows -------------------------------------------------------------------------------------------------


class AccessKind:
    """The kinds of rows in group 0's table for access control. Never renumber them."""

    SWITCH: Final = 0
    """The row whose existence enables access control. There is at most one such row, and its name is
    empty."""
    USER: Final = 1
    ROLE: Final = 2
    TOKEN: Final = 3


def row_key(kind: int, name: str) -> bytes:
    """The key of a row in group 0's table for access control, such as a user, role or token. ``kind`` is an
    :class:`AccessKind`."""
    return bytes((kind,)) + name.encode()


def encode_user(roles: Iterable[str]) -> bytes:
    """Encodes the value that group 0 stores for a user: the names of the user's roles."""
    return pack(list(roles))


def encode_role(grants: Iterable[Grant]) -> bytes:
    """Encodes the value that group 0 stores for a role: the role's permissions."""
    return pack([list(grant) for grant in grants])


def encode_token(token: Token) -> bytes:
    """Encodes the value that group 0 stores for an access token: all fields but the id, which is in the row's
    key."""
    return pack(list(token[1:]))


def user_of_token(row: bytes) -> str:
    """Returns the name of the user who owns an access token, from the value that group 0 stores for the
    token."""
    return str(unpack(row)[0])


def read_access(rows: Iterable[tuple[bytes, bytes]]) -> Access:
    """Decodes the users, roles and tokens from all rows of group 0's table for access control."""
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
