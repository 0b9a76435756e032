"""Administrators' requests about a group, its sessions and its leadership, served by the group's leader."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import NodeId
from quorate.primitives.wire.records import Close, encode_close
from quorate.router.wire.answers import Follower, GroupReport, Registration, SessionPage
from quorate.shards.engine.access.holds import HOLDS_PER_PAGE
from quorate.shards.engine.admin.backup_admin import BackupAdministration
from quorate.shards.engine.admin.outcome import Refusal
from quorate.shards.engine.admin.pending_requests import Value
from quorate.shards.engine.admin.status import ROLES
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.messages.outbox import Outbox

SESSIONS_PER_PAGE: Final = 50
NAMES_COUNTED_MAX: Final = 1000
HOLDINGS_COUNTED_MAX: Final = 1000


class GroupAdministration:
    """Serves requests about groups that this node leads."""

    __slots__ = (
        "_deferred_handlers",
        "_immediate_handlers",
        "_node",
        "_now_ms",
        "_outbox",
        "_reply",
        "_touch",
        "_wait",
        "backups",
        "operations",
    )

    def __init__(
        self,
        node: NodeId,
        touch: Callable[[GroupDriver], None],
        outbox: Outbox,
        backups: BackupAdministration,
        wait: Callable[[int, Origin], int],
        reply: Callable[[Origin, Value], None],
    ) -> None:
        """``touch`` schedules a group for the engine's next round. ``backups`` serves the requests that make
        up a backup. ``wait(now_ms, origin)`` registers an admin request as pending until its record is
        applied, and returns an id for it. ``reply`` answers a request. See ``pending_requests.py``."""
        self._node: Final = node
        self._touch: Final = touch
        self._outbox: Final = outbox
        self.backups: Final = backups
        self._wait: Final = wait
        self._reply: Final = reply
        self._now_ms = 0
        self._immediate_handlers: Final[dict[str, Callable[[GroupDriver, list[Any]], Value]]] = {
            "group": self._describe_group,
            "group-transfer": self._transfer,
            "sessions": self._list_sessions,
            "session": self._list_registrations,
            "session-holds": self._list_held_primitives,
        }
        self._deferred_handlers: Final[dict[str, Callable[[Origin, GroupDriver, list[Any]], None]]] = {
            "session-end": self._end_session,
            "backup": self._backup,
        }
        """The handlers of operations that reply later, because they must first log an entry or read from the
        store."""
        self.operations: Final = frozenset((*self._immediate_handlers, *self._deferred_handlers))

    def run(
        self, now_ms: int, origin: Origin, driver: GroupDriver, operation: str, arguments: list[Any]
    ) -> None:
        """Serves a request. ``arguments`` excludes the leading group id. Raises :class:`Refusal`."""
        self._now_ms = now_ms
        if operation in self._deferred_handlers:
            self._deferred_handlers[operation](origin, driver, arguments)
        else:
            self._reply(origin, self._immediate_handlers[operation](driver, arguments))

    def _describe_group(self, driver: GroupDriver, arguments: list[Any]) -> Value:
        """Serves the admin request ``group``, which has no arguments. Describes the group as its leader sees
        it."""
        return describe_replica(driver)

    def _transfer(self, driver: GroupDriver, arguments: list[Any]) -> Value:
        """Serves the admin request ``group-transfer`` with the arguments ``[node]``. Begins to transfer the
        group's leadership to that node, and returns True. Returns False if that node already leads the
        group."""
        if [type(item) for item in arguments] != [int]:
            raise Refusal("a leadership transfer needs a node id")
        target_replicas = [
            replica for replica, node in driver.leadership.nodes.items() if node == arguments[0]
        ]
        membership = driver.replica.membership
        if not target_replicas or target_replicas[0] not in membership.incoming:
            text = f"node {arguments[0]} has no voting replica of group {driver.group}"
            raise Refusal(text)
        if target_replicas[0] == driver.replica.id:
            return False
        if not driver.transfer(NodeId(arguments[0])):
            text = (
                f"node {arguments[0]} is too far behind to lead group {driver.group}:"
                " try again when it has caught up"
            )
            raise Refusal(text, Code.UNAVAILABLE)
        self._touch(driver)
        return True

    def _backup(self, origin: Origin, driver: GroupDriver, arguments: list[Any]) -> None:
        self.backups.serve_backup(self._now_ms, origin, driver, arguments)

    # --- Sessions -----------------------------------------------------------------------------------

    def _list_sessions(self, driver: GroupDriver, arguments: list[Any]) -> SessionPage:
        """Serves the admin request ``sessions`` with the arguments ``[session number]``. Lists one page of
        the group's sessions in the order of their session numbers, starting after the given number. The
        answer's field ``behind`` is the argument for the next page, or None after the last page."""
        if [type(item) for item in arguments] != [int]:
            raise Refusal("a list of sessions needs the number to continue behind")
        page = list(islice(driver.applier.inspection.sessions_after(arguments[0]), SESSIONS_PER_PAGE + 1))
        next_cursor = page[SESSIONS_PER_PAGE - 1] if len(page) > SESSIONS_PER_PAGE else None
        return {
            "sessions": [self._describe_session(driver, number) for number in page[:SESSIONS_PER_PAGE]],
            "behind": next_cursor,
        }

    def _list_registrations(self, driver: GroupDriver, arguments: list[Any]) -> Value:
        """Serves the admin request ``session`` with the arguments ``[session id]``. Lists the session's
        registrations in the group. There can be several, since a slot that moves here from another group
        brings its registrations along."""
        return [self._describe_session(driver, number) for number in _find_session(driver, arguments)]

    def _list_held_primitives(self, driver: GroupDriver, arguments: list[Any]) -> Value:
        """Lists the ids of the primitives in which a session holds or waits for something.

        With the arguments ``[session id]``, it returns only the first page. With ``[session id, start]``, it
        returns a page and the ``start`` of the next page. That value is None after the last page. Pass an
        empty ``start`` for the first page. Registrations that are already being closed are ignored, since the
        client may have registered again.
        """
        is_paged = len(arguments) == 2 and type(arguments[1]) is bytes
        registrations = _find_session(driver, arguments[:1] if is_paged else arguments)
        numbers = [number for number in registrations if not driver.leases.is_closing(number)]
        start = arguments[1] if is_paged else b""
        ids, next_start = driver.applier.inspection.held(numbers, start, HOLDS_PER_PAGE)
        return [ids, next_start] if is_paged else ids

    def _describe_session(self, driver: GroupDriver, number: int) -> Registration:
        session = driver.applier.session(number)
        if session is None:
            raise Refusal("the session has just ended", Code.UNAVAILABLE)
        return {
            "group": driver.group,
            "id": session.session_id.hex(),
            "number": number,
            "timeout_ms": session.timeout_ms,
            "heard_ms_ago": max(0, self._now_ms - driver.leases.heard_ms(number)),
            "ending": driver.leases.is_expiring(number),
            "holdings": driver.applier.inspection.count_holdings(number, HOLDINGS_COUNTED_MAX),
            "waiting": driver.applier.inspection.count_waiting(number),
        }

    def _end_session(self, origin: Origin, driver: GroupDriver, arguments: list[Any]) -> None:
        """Serves the admin request ``session-end`` with the arguments ``[session id]``. Ends a session in
        this group, by logging that its lease must not be renewed any more. The reply to ``origin`` is True
        once that record is applied, or False if there is no such session."""
        numbers = _find_session(driver, arguments)
        if not numbers:
            self._reply(origin, False)
            return
        record = Close(arguments[0], numbers[0])
        record_origin = Origin(self._node, NodePart.ADMIN, self._wait(self._now_ms, origin))
        driver.intake.propose(encode_close(record), record, record_origin, self._outbox)
        self._touch(driver)


def _find_session(driver: GroupDriver, arguments: list[Any]) -> list[int]:
    """Returns the session number of each registration that a session has in the group. Raises
    :class:`Refusal` unless ``arguments`` is ``[session id]``."""
    if len(arguments) != 1 or type(arguments[0]) is not bytes:
        raise Refusal("a session id consists of bytes")
    return driver.applier.inspection.sessions_of(arguments[0])


def describe_replica(driver: GroupDriver) -> GroupReport:
    """Describes a replica on this node. Values that only a leader knows are None at followers."""
    status, applier = driver.replica.status(), driver.applier
    names, has_more = applier.inspection.count_names(NAMES_COUNTED_MAX)
    replicas: list[Follower] = [
        {"replica": replica, "node": node, "match": status.match.get(replica)}
        for replica, node in sorted(driver.leadership.nodes.items())
    ]
    report: GroupReport = {
        "group": driver.group,
        "role": ROLES[status.role],
        "leader": driver.leader_node,
        "term": status.term,
        "commit": status.commit,
        "applied": status.applied,
        "first": driver.log.first_index(),
        "last": status.last,
        "revision": applier.revision,
        "log_time_ms": applier.log_time_ms,
        "replicas": replicas,
        "needs_snapshot": list(status.snapshot_needed),
        "sessions": len(applier.session_table.alive),
        "primitives": names,
        "more_primitives": has_more,
        "overlay_bytes": applier.overlay_bytes,
        "cache_bytes": applier.cache_bytes,
    }
    sequencer = driver.leadership.nodes.get(status.sequencer)
    return report if sequencer is None else {"sequencer": sequencer, **report}
