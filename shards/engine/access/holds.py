"""Ends a session if its user lacks write access to a primitive that the session holds or waits for.

A session's *holds* are the primitives, such as locks, that it holds or waits for. A session does not record a
user, so the node uses the rights of the user who keeps the session alive. Each request that prolongs a
session is reported here: KEEPALIVE, REGISTER, JOIN and TAKE_OVER. The first such request on a connection
starts a check. The session is checked again after its user has lost a right. It is also checked again after a
new shard map, since a slot that moves brings its holds into the group. A session that gets no such request
expires by itself.

A check asks the group's leader for the session's holds. It continues if the connection closes, covers any
number of holds, and is repeated if it fails. But it can take long: a user can queue thousands of checks, and
a leader can be silent. Allowing all renewals meanwhile would let a user keep a forbidden lock. Refusing them
all would cost innocent clients their locks. So while a check is pending, the first of these rules that
applies decides each renewal:

1. If this node's own replica can tell whether the holds are permitted, follow its verdict. That needs no
   queue, and is the usual case, since clients renew at the group's leader. A follower can only forbid, since
   it may not know of every hold. Any replica may be stale, so it never ends a session or completes a check.
2. If the user has lost no right lately, allow the renewal. Also allow it if the session has passed a check on
   this connection since the user lost the right, so that only the shard map is new.
3. Otherwise, refuse the renewal. The client repeats it.

A node that starts does not know which users have lost rights earlier, so it assumes that all have.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.codec import decode_value
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.limits import SESSION_TIMEOUT_MS_MAX
from quorate.shards.engine.access.audit import UNKNOWN_CALLER, Caller
from quorate.shards.engine.access.check_queue import CheckQueue
from quorate.shards.engine.access.guard import Guard, Subject
from quorate.shards.engine.access.standing import grants_of
from quorate.shards.engine.access.subjects import Subjects, WaitingRequest
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.system.access import NO_ACCESS, Access, Grant, Right, right_for
from quorate.shards.replica.system.known_cluster import KnownCluster

CHECKS_PER_TICK: Final = 100
"""The maximum number of checks that start in one tick."""
QUEUED_MAX: Final = 50_000
"""The maximum number of pending checks for each user. It also limits how many passed checks a connection
remembers."""
HOLDS_PER_PAGE: Final = 1000
"""The number of primitive ids in a full page of the answer to ``session-holds``. Never lower it. A node of
release 1.3 first asks without a cursor, and treats an answer with fewer ids as complete."""
LOOKUPS_MAX: Final = 32
"""The maximum number of ids that one check looks up at the same time."""
RETRY_MS: Final = 200
"""The interval at which failed checks are queued again."""
ABANDONED_MS: Final = 60_000
"""A failed check is dropped if its session was not renewed for this long, unless its user has lost a right
lately. Otherwise the checks of departed clients would fill the queue while a group is down."""
CHECK_OPERATIONS: Final = frozenset(("session-holds", "session-end"))
"""The admin operations that a node sends in order to check a session's holds. Any user can trigger these
requests, so they are rate-limited separately from other admin requests."""

Ask = Callable[[str, list[Any], Callable[[int, bytes], object]], object]
"""A function that sends one of this node's own admin requests to a group's leader."""


class _Check:
    """A pending check of one session in one group. It verifies that the user has write access to every
    primitive that the session holds or waits for."""

    def __init__(self, guard: Guard, group: int, session_id: bytes, now_ms: int) -> None:
        self.guard = guard
        """The connection that last asked to renew the session."""
        self.group: Final = group
        self.session_id: Final = session_id
        self.renewed_ms = now_ms
        """When a client last asked to renew the session."""
        self.local_verdict: bool | None = None
        """Whether the holds are permitted according to this node's replica; None if it cannot tell."""
        self.local_basis: tuple[int, tuple[Grant, ...], bool] | None = None
        """The shard map's version, the user's grants and whether the replica led, when ``local_verdict`` was
        computed."""
        self.is_denied = False
        """Whether the group's leader has reported that the session holds a primitive that the user may not
        write. If so, the session is not renewed."""


class _Attempt:
    """One run of a check. It starts with a request to the group's leader. It ends when the check passes,
    fails, or terminates the session."""

    def __init__(self, check: _Check, map_version: int, grants: tuple[Grant, ...]) -> None:
        self.check: Final = check
        self.map_version: Final = map_version
        self.grants: Final = grants
        """The user's grants when the attempt began."""
        self.ids: list[bytes] = []
        """The ids of the primitives that still have to be checked, from the current page of the leader's
        list."""
        self.next_cursor: bytes | None = None
        """The cursor at which the next page of holds begins; None after the last page."""
        self.lookups = 0
        """The number of id lookups in progress."""
        self.has_gaps = False
        """Whether the lookup of an id has failed, so that the attempt cannot pass."""
        self.is_over = False


class HoldChecks:
    """Runs background checks of the grants, such as locks, that sessions hold or wait for. A check ends the
    session if its user lacks write access to any of these primitives."""

    def __init__(
        self,
        cluster: KnownCluster,
        groups: Mapping[GroupId, GroupDriver],
        subjects: Subjects,
        ask: Ask,
        on_denied: Callable[[Guard, Subject], object],
    ) -> None:
        """``subjects`` resolves primitives' ids to names, and ``ask`` sends an admin request to a group's
        leader. ``on_denied`` is called whenever a check ends a session. It gets the connection's
        :class:`Guard`, and the primitive that the user may not write."""
        self._cluster: Final = cluster
        self._groups: Final = groups
        self._subjects: Final = subjects
        self._ask: Final = ask
        self._on_denied: Final = on_denied
        self._pending: Final[dict[str, dict[tuple[int, bytes], _Check]]] = {}
        """The checks that are queued, running or failed: by user, and then by group and session id."""
        self._queue: Final = CheckQueue()
        self._failed: Final[list[_Check]] = []
        self._retry_at_ms = 0
        self._strict_until_ms: dict[str, int] = {}
        """Maps each user that has lost a right to the time until which the user's renewals are checked
        strictly. By that time, all of the user's older sessions must have been renewed or have expired."""
        self._now_ms = 0
        self._node_guard: Final = Guard(-1, UNKNOWN_CALLER)
        """A guard that never closes, so that lookups continue after the client has disconnected."""

    @property
    def is_idle(self) -> bool:
        """Whether no check is pending."""
        return not self._pending

    def record_lost_rights(self, now_ms: int, before: Access, after: Access) -> None:
        """Records which users have lost a right, whether or not they are connected to this node."""
        if (before.is_on, before.users, before.roles) == (after.is_on, after.users, after.roles):
            return
        self._strict_until_ms = {
            user: until_ms for user, until_ms in self._strict_until_ms.items() if until_ms > now_ms
        }
        if after.is_on:
            for user in {*before.users, *after.users}:  # At the start, ``before`` has no users.
                caller = Caller("", user)
                if not set(grants_of(before, caller)) <= set(grants_of(after, caller)):
                    self._strict_until_ms[user] = now_ms + SESSION_TIMEOUT_MS_MAX

    def _has_lost_right_lately(self, user: str) -> bool:
        return self._now_ms < self._strict_until_ms.get(user, 0)

    def _map_version(self) -> int:
        shard_map = self._cluster.shard_map
        return 0 if shard_map is None else shard_map.version

    def _access(self) -> Access:
        state = self._cluster.state
        return NO_ACCESS if state is None else state.access

    # --- Renewals -----------------------------------------------------------------------------------

    def admit(self, guard: Guard, group: int, session_id: bytes) -> bool:
        """Returns whether a request may prolong the session. If a check of the session is due, also queues
        that check. The check verifies that the user has write access to everything that the session holds,
        such as locks."""
        lease = group, session_id
        if guard.is_unrestricted or guard.leases.get(lease) == self._map_version():
            return True
        shard_map, user = self._cluster.shard_map, guard.caller.user
        if shard_map is not None and group not in shard_map.groups and group not in self._groups:
            return True  # The request cannot be routed, so it prolongs nothing.
        pending = self._pending.setdefault(user, {})
        check = pending.get(lease)
        if check is not None:
            check.guard, check.renewed_ms = guard, self._now_ms
            return self._may_renew(check)
        if len(pending) >= QUEUED_MAX:
            return False
        check = pending[lease] = _Check(guard, group, session_id, self._now_ms)
        may_renew = self._may_renew(check)
        self._enqueue(check)
        return may_renew

    def _may_renew(self, check: _Check) -> bool:
        """Decides a renewal while its check is pending, by the rules in the module's docstring."""
        if check.is_denied:
            return False
        guard = check.guard
        driver = self._groups.get(GroupId(check.group))
        leads = driver is not None and driver.has_applied_inherited
        basis = self._map_version(), guard.grants, leads
        if check.local_basis != basis:
            check.local_basis, check.local_verdict = basis, self._judge_locally(check)
        if check.local_verdict is not None and (leads or not check.local_verdict):
            return check.local_verdict
        has_passed = (check.group, check.session_id) in guard.leases
        return has_passed or not self._has_lost_right_lately(guard.caller.user)

    def _judge_locally(self, check: _Check) -> bool | None:
        """Returns whether the user has write access to everything that the session holds, according to this
        node's replica. Returns None if this node has no working replica of the group. Also returns None if
        the answer needs a name lookup or a second page of holds."""
        driver = self._groups.get(GroupId(check.group))
        if driver is None or driver.is_sidelined or not driver.replica.is_voter:
            return None
        sessions = driver.applier.session_table.find_by_family(check.session_id)
        numbers = [session.number for session in sessions if not session.closing]
        ids, next_cursor = driver.applier.inspection.held(numbers, b"", HOLDS_PER_PAGE)
        is_complete = next_cursor is None
        for id in ids:
            subject = self._subjects.find(id)
            if subject is None:
                is_complete = False
            elif check.guard.right_for(subject) < Right.WRITE:
                return False
        return True if is_complete else None

    # --- Checks -------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Queues failed checks again, and starts up to ``CHECKS_PER_TICK`` checks."""
        self._now_ms = now_ms
        if not self._pending:
            return
        if now_ms >= self._retry_at_ms:
            self._retry_at_ms = now_ms + RETRY_MS
            for check in self._failed:
                self._enqueue(check)
            self._failed.clear()
        self._queue.start(CHECKS_PER_TICK)

    def _enqueue(self, check: _Check) -> None:
        is_urgent = check.is_denied or check.local_verdict is False
        self._queue.add(
            check.group, check.guard.caller.user, partial(self._start, check), is_urgent=is_urgent
        )

    def _start(self, check: _Check) -> None:
        attempt = _Attempt(check, self._map_version(), grants_of(self._access(), check.guard.caller))
        self._ask("session-holds", [check.group, check.session_id, b""], partial(self._on_page, attempt))

    def _finish(self, check: _Check, *, has_failed: bool) -> None:
        """Ends the running attempt of a check. A failed check is usually kept for a retry. Any other check is
        removed."""
        self._queue.on_finished(check.group)
        user = check.guard.caller.user
        if has_failed and (
            self._now_ms < check.renewed_ms + ABANDONED_MS or self._has_lost_right_lately(user)
        ):
            self._failed.append(check)
            return
        del self._pending[user][check.group, check.session_id]
        if not self._pending[user]:
            del self._pending[user]

    def _on_page(self, attempt: _Attempt, code: int, value: bytes) -> None:
        if code != Code.OK:
            self._finish(attempt.check, has_failed=True)
            return
        attempt.ids, attempt.next_cursor = decode_value(value)
        self._proceed(attempt)

    def _proceed(self, attempt: _Attempt) -> None:
        """Continues checking the user's write access to the primitives that a session holds. The group's
        leader lists these primitives in pages. This method checks the current page, and then requests the
        next page or finishes the attempt."""
        unknown_ids: list[bytes] = []
        while attempt.ids and len(unknown_ids) < LOOKUPS_MAX and not attempt.is_over:
            id = attempt.ids.pop()
            if not self._enforce_write_right(attempt, id):
                unknown_ids.append(id)
        if attempt.is_over:
            return
        check, guard = attempt.check, attempt.check.guard
        if unknown_ids:
            attempt.lookups = len(unknown_ids)
            for id in unknown_ids:
                on_looked_up = partial(self._on_looked_up, attempt, id)
                waiting = WaitingRequest(self._node_guard, partial(on_looked_up, Code.OK, ""), on_looked_up)
                self._subjects.look_up(id, waiting)
        elif attempt.next_cursor is not None:
            arguments = [check.group, check.session_id, attempt.next_cursor]
            self._ask("session-holds", arguments, partial(self._on_page, attempt))
        elif attempt.has_gaps or attempt.grants != grants_of(self._access(), guard.caller):
            self._finish(check, has_failed=True)
        else:
            if len(guard.leases) >= QUEUED_MAX:
                guard.leases.clear()
            guard.leases[check.group, check.session_id] = attempt.map_version
            self._finish(check, has_failed=False)

    def _on_looked_up(self, attempt: _Attempt, id: bytes, code: int, text: str) -> None:
        is_deleted = code == Code.UNKNOWN_PRIMITIVE
        if not attempt.is_over and not is_deleted and not self._enforce_write_right(attempt, id):
            attempt.has_gaps = True
        attempt.lookups -= 1
        if not attempt.lookups:
            self._proceed(attempt)

    def _enforce_write_right(self, attempt: _Attempt, id: bytes) -> bool:
        """Ends the checked session unless its user may write the primitive ``id``. Returns False, and does
        nothing, if the primitive's name must be looked up first."""
        subject, access, check = self._subjects.find(id), self._access(), attempt.check
        if subject is None:
            return False
        if check.guard.caller.user not in access.users:
            # A removed user cannot renew the session, and the client may continue it as another user.
            attempt.is_over = True
            self._finish(check, has_failed=False)
        elif right_for(grants_of(access, check.guard.caller), *subject) < Right.WRITE:
            attempt.is_over = True
            self._ask("session-end", [check.group, check.session_id], partial(self._on_session_ended, check))
            if not check.is_denied:
                check.is_denied = True
                self._on_denied(check.guard, subject)
        return True

    def _on_session_ended(self, check: _Check, code: int, value: bytes) -> None:
        self._finish(check, has_failed=code != Code.OK)
