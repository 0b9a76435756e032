"""Tracks the rights of a client's connection. Each request keeps a reference to the rights of its
connection."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.replicated.transfer import ROWS_OP
from quorate.primitives.types.machine.machine import MachineMachine, Op, QueryOp
from quorate.primitives.wire.records import (
    ID_AT,
    ID_END,
    OPERATION_AT,
    QUERY_ID_AT,
    QUERY_ID_END,
    QUERY_OPERATION_AT,
    QUERY_TYPE_AT,
    TYPE_AT,
    Kind,
    Type,
)
from quorate.shards.engine.access.alarms import is_alarm_change
from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.system.access import Grant, Right, right_for

RIGHTS_CACHED_MAX: Final = 4096
"""The maximum size of a connection's cache of rights. It equals the size of a client's cache of names."""
_MACHINE: Final[int] = MachineMachine.TYPE
_ADMIN_COMMANDS: Final = frozenset((Op.LOAD, Op.RETRY, Op.DROP))
_ADMIN_QUERIES: Final = frozenset((ROWS_OP, QueryOp.FAILED))


def required_right(type_: int, op: int, is_query: bool) -> int:
    """Returns the right that an operation needs: READ for a query, WRITE for a command. Access to a
    state machine's raw rows or failed calls bypasses the machine's class, and needs ADMIN."""
    if type_ == _MACHINE and op in (_ADMIN_QUERIES if is_query else _ADMIN_COMMANDS):
        return Right.ADMIN
    return Right.READ if is_query else Right.WRITE


class Subject(NamedTuple):
    """The namespace, type and name of a primitive, which determine who may use it."""

    namespace: str
    type: int
    name: str


class Guard:
    """The current rights of a client's connection.

    Each open connection has one guard, and a waiting request keeps a reference to that guard. So when the
    request resumes, it is checked against the connection's current rights. It is dropped if the connection
    has closed.
    """

    __slots__ = ("caller", "connection", "grants", "is_open", "is_unrestricted", "leases", "rights")

    def __init__(self, connection: int, caller: Caller) -> None:
        self.connection: Final = connection
        self.caller: Final = caller
        self.is_open = True
        """Whether the connection is open."""
        self.is_unrestricted = False
        """Whether the connection has all rights, so that its requests need no check."""
        self.grants: tuple[Grant, ...] = ()
        self.rights: Final[dict[bytes, int]] = {}
        """A cache of the connection's right for each recently used primitive, by primitive id."""
        self.leases: Final[dict[tuple[int, bytes], int]] = {}
        """The sessions of this connection that have passed the check in ``holds.py``. That check verifies
        that the user has write access to everything that a session holds, such as locks. Maps (group, session
        id) to the version of the shard map at the time of the check."""

    def remember(self, id: bytes, right: int) -> None:
        """Caches the right for a primitive, so that later requests take the fast path in :meth:`permits`."""
        if len(self.rights) >= RIGHTS_CACHED_MAX:
            self.rights.clear()
        self.rights[id] = right

    def set_grants(self, grants: tuple[Grant, ...], *, is_unrestricted: bool) -> bool:
        """Replaces the connection's rights by the permissions in ``grants``. ``is_unrestricted`` means that
        the connection may do everything. Returns whether the connection has lost a right."""
        has_lost_right = not is_unrestricted and (self.is_unrestricted or not set(self.grants) <= set(grants))
        if self.grants != grants:
            self.rights.clear()
        if has_lost_right:
            self.leases.clear()
        self.grants, self.is_unrestricted = grants, is_unrestricted
        return has_lost_right

    def close(self) -> None:
        """Marks the connection as closed, so that its waiting requests are dropped."""
        self.is_open = False

    def permits(self, record: bytes) -> bool:
        """The fast path of access control: True if the cached rights allow the request, and it needs no audit
        record. False means that the request needs the full check."""
        if is_alarm_change(record):
            return False
        if self.is_unrestricted:
            return True
        kind, size = record[0], len(record)
        if kind == Kind.QUERY:
            if size <= QUERY_OPERATION_AT or record[QUERY_TYPE_AT] <= Type.SYSTEM:
                return False
            needed_right = required_right(record[QUERY_TYPE_AT], record[QUERY_OPERATION_AT], True)
            return self.rights.get(record[QUERY_ID_AT:QUERY_ID_END], 0) >= needed_right
        if kind == Kind.COMMAND or kind == Kind.BATCH:
            if size <= OPERATION_AT or record[TYPE_AT] <= Type.SYSTEM:
                return False
            needed_right = required_right(record[TYPE_AT], record[OPERATION_AT], False)
            return self.rights.get(record[ID_AT:ID_END], 0) >= needed_right
        return True

    def right_for(self, subject: Subject) -> int:
        """Returns the highest right that the connection has for a primitive."""
        return Right.ADMIN if self.is_unrestricted else right_for(self.grants, *subject)
