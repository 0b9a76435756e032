"""Records administrators' requests in the audit log, each with its outcome."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.access.audit import Audit, Outcome, outcome_of, target_of
from quorate.shards.engine.access.control import READ_ONLY
from quorate.shards.engine.access.guard import Guard
from quorate.shards.replica.system.known_cluster import KnownCluster

OPERATION_CHARS_MAX: Final = 40
_USER_AT: Final = {"user-set": 0, "user-remove": 0, "token-add": 1}
"""For each operation that takes a user name: the index of that argument."""


class _Request(NamedTuple):
    """An unanswered request, with the details for its line in the audit log."""

    guard: Guard
    operation: str
    target: str
    unknown: str
    """The request's user name if no such user exists; otherwise empty. An unknown name may be a secret that
    was typed into the wrong argument."""
    nameless: str
    """``target`` with the unknown user name replaced by a question mark."""
    is_refused: bool
    begun: int | None
    """The group's id, if the request asks for the first piece of that group's backup; otherwise None."""


class AuditedRequests:
    """Tracks admin requests that change something, and writes each to the audit log when it is answered.
    Backups are audited too, since they read all data. A backup takes many requests, but gets only one
    line."""

    __slots__ = ("_audit", "_cluster", "_saving", "_under_way")

    def __init__(self, cluster: KnownCluster, audit: Audit) -> None:
        self._cluster: Final = cluster
        self._audit: Final = audit
        self._under_way: Final[dict[tuple[int, int], _Request]] = {}
        """The unanswered requests, by connection and request number."""
        self._saving: Final[dict[int, set[int]]] = {}
        """For each connection whose backup is already in the audit log: the groups that it has begun to read.
        If the connection starts one of these groups again, that counts as a new backup."""

    def begin(
        self, guard: Guard, request: int, operation: str, arguments: list[Any], is_refused: bool
    ) -> None:
        """Starts tracking a request that has arrived. ``is_refused`` is true if its user lacks the right for
        it. A refused request is audited even if it is read-only."""
        connection = guard.connection
        begun = _begun_group(arguments) if operation == "backup" else None
        may_begin_backup = operation == "backup" and (begun is not None or connection not in self._saving)
        if operation in READ_ONLY and not (is_refused or may_begin_backup):
            return
        self._end(connection, request, Outcome.UNKNOWN, "its number was used again")
        target = target_of(operation, arguments, self._node_name)
        unknown, nameless = "", target
        at, state = _USER_AT.get(operation, len(arguments)), self._cluster.state
        if at < len(arguments) and (state is None or str(arguments[at]) not in state.access.users):
            unknown = str(arguments[at])
            nameless = target_of(operation, [*arguments[:at], "?", *arguments[at + 1 :]], self._node_name)
        self._under_way[connection, request] = _Request(
            guard,
            operation[:OPERATION_CHARS_MAX],
            target,
            unknown,
            nameless,
            is_refused=is_refused,
            begun=begun,
        )

    def answered(self, connection: int, request: int, code: int, text: str) -> None:
        """Writes a request's outcome to the audit log. Ignores requests that are not tracked."""
        if self._under_way:
            self._end(connection, request, outcome_of(code), text)

    def closed(self, connection: int) -> None:
        """Drops the state of the backup that a closed connection was taking. The connection's unanswered
        requests are still audited when they end."""
        self._saving.pop(connection, None)

    def _end(self, connection: int, request: int, outcome: str, reason: str) -> None:
        tracked = self._under_way.pop((connection, request), None)
        if tracked is not None:
            guard, operation, target, unknown, nameless, is_refused, begun = tracked
            if operation == "backup" and not is_refused and self._has_line(guard, begun, outcome):
                return
            if unknown and not (operation == "user-set" and outcome == Outcome.DONE):
                target = nameless
                reason = reason.replace(f"no user {unknown}", "no such user").replace(repr(unknown), "?")
            self._audit.note(guard.caller, operation, target, outcome, reason)

    def _has_line(self, guard: Guard, begun: int | None, outcome: str) -> bool:
        """Returns whether a ``backup`` request belongs to a backup that is already in the audit log. A backup
        takes many requests, but gets one line.

        ``begun`` is the group that the request starts to read, or None if it continues one. The group is
        remembered if ``outcome`` is a success. A connection that starts the same group again has begun a new
        backup.
        """
        groups = self._saving.get(guard.connection)
        read: set[int] = set()
        if begun is not None and outcome == Outcome.DONE:
            read.add(begun)
        if groups is not None and begun not in groups:
            groups.update(read)
            return True
        if outcome == Outcome.DONE and guard.is_open:
            self._saving[guard.connection] = read
        return False

    def _node_name(self, node: int) -> str:
        shard_map = self._cluster.shard_map
        info = None if shard_map is None else shard_map.nodes.get(NodeId(node))
        return f"node {node}" if info is None else info.name


def _begun_group(arguments: list[Any]) -> int | None:
    """Returns the id of the group that a ``backup`` request with these arguments starts to read. Returns None
    if the request opens no cursor."""
    if [type(argument) for argument in arguments[:2]] == [int, int] and arguments[2:3] in ([0], ["open"]):
        return int(arguments[0])
    return None
