"""Records administrators' requests in the audit log, each with its outcome."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.access.audit import Audit, Outcome, format_target, outcome_of
from quorate.shards.engine.access.control import READ_ONLY_OPERATIONS
from quorate.shards.engine.access.guard import Guard
from quorate.shards.replica.system.known_cluster import KnownCluster

OPERATION_CHARS_MAX: Final = 40
_USER_ARGUMENT_INDEX: Final = {"user-set": 0, "user-remove": 0, "token-add": 1}
"""For each operation that takes a user name: the index of that argument."""


class _Request(NamedTuple):
    """An unanswered request, with the details for its line in the audit log."""

    guard: Guard
    operation: str
    target: str
    unknown: str
    """The user name in the request's arguments, if no user has that name; otherwise empty. An unknown name
    may be a secret that was typed into the wrong argument."""
    nameless: str
    """``target`` with the unknown user name replaced by a question mark."""
    is_refused: bool
    begun: int | None
    """The group's id, if the request asks for the first piece of that group's backup; otherwise None."""


class AuditedRequests:
    """Tracks admin requests that change something, and writes each to the audit log when it is answered.
    Backups are audited too, since they read all data. A backup takes many requests, but gets only one
    line."""

    __slots__ = ("_audit", "_backup_groups", "_cluster", "_pending")

    def __init__(self, cluster: KnownCluster, audit: Audit) -> None:
        self._cluster: Final = cluster
        self._audit: Final = audit
        self._pending: Final[dict[tuple[int, int], _Request]] = {}
        """The unanswered requests, by connection and request number."""
        self._backup_groups: Final[dict[int, set[int]]] = {}
        """Maps each connection whose backup is already in the audit log to the groups that the backup has
        begun to read. If the connection starts reading one of these groups again, that counts as a new
        backup."""

    def begin(
        self, guard: Guard, request: int, operation: str, arguments: list[Any], is_refused: bool
    ) -> None:
        """Starts tracking a request that has arrived. ``is_refused`` is true if its user lacks the right for
        it. A refused request is audited even if it is read-only."""
        connection = guard.connection
        started_group = _find_started_group(arguments) if operation == "backup" else None
        may_begin_backup = operation == "backup" and (
            started_group is not None or connection not in self._backup_groups
        )
        if operation in READ_ONLY_OPERATIONS and not (is_refused or may_begin_backup):
            return
        self._write_outcome(connection, request, Outcome.UNKNOWN, "its number was used again")
        target = format_target(operation, arguments, self._node_name)
        unknown_user, redacted_target = "", target
        user_index, state = _USER_ARGUMENT_INDEX.get(operation, len(arguments)), self._cluster.state
        if user_index < len(arguments) and (
            state is None or str(arguments[user_index]) not in state.access.users
        ):
            unknown_user = str(arguments[user_index])
            redacted_target = format_target(
                operation, [*arguments[:user_index], "?", *arguments[user_index + 1 :]], self._node_name
            )
        self._pending[connection, request] = _Request(
            guard,
            operation[:OPERATION_CHARS_MAX],
            target,
            unknown_user,
            redacted_target,
            is_refused=is_refused,
            begun=started_group,
        )

    def on_reply(self, connection: int, request: int, code: int, text: str) -> None:
        """Writes a request's outcome to the audit log. Ignores requests that are not tracked."""
        if self._pending:
            self._write_outcome(connection, request, outcome_of(code), text)

    def on_connection_closed(self, connection: int) -> None:
        """Drops the state of the backup that a closed connection was taking. The connection's unanswered
        requests are still audited when they end."""
        self._backup_groups.pop(connection, None)

    def _write_outcome(self, connection: int, request: int, outcome: str, reason: str) -> None:
        tracked = self._pending.pop((connection, request), None)
        if tracked is not None:
            guard, operation, target, unknown_user, redacted_target, is_refused, started_group = tracked
            if (
                operation == "backup"
                and not is_refused
                and self._is_backup_audited(guard, started_group, outcome)
            ):
                return
            if unknown_user and not (operation == "user-set" and outcome == Outcome.DONE):
                target = redacted_target
                reason = reason.replace(f"no user {unknown_user}", "no such user").replace(
                    repr(unknown_user), "?"
                )
            self._audit.note(guard.caller, operation, target, outcome, reason)

    def _is_backup_audited(self, guard: Guard, started_group: int | None, outcome: str) -> bool:
        """Returns whether a ``backup`` request belongs to a backup that is already in the audit log. A backup
        takes many requests, but gets one line.

        ``started_group`` is the group that the request starts to read, or None if the request continues
        reading a group. The group is remembered if ``outcome`` is a success. A connection that starts the
        same group again has begun a new backup.
        """
        groups = self._backup_groups.get(guard.connection)
        new_groups: set[int] = set()
        if started_group is not None and outcome == Outcome.DONE:
            new_groups.add(started_group)
        if groups is not None and started_group not in groups:
            groups.update(new_groups)
            return True
        if outcome == Outcome.DONE and guard.is_open:
            self._backup_groups[guard.connection] = new_groups
        return False

    def _node_name(self, node: int) -> str:
        shard_map = self._cluster.shard_map
        info = None if shard_map is None else shard_map.nodes.get(NodeId(node))
        return f"node {node}" if info is None else info.name


def _find_started_group(arguments: list[Any]) -> int | None:
    """Returns the id of the group that a ``backup`` request with these arguments starts to read. Returns None
    if the request opens no cursor."""
    if [type(argument) for argument in arguments[:2]] == [int, int] and arguments[2:3] in ([0], ["open"]):
        return int(arguments[0])
    return None
