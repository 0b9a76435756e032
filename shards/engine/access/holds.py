"""Ends the sessions that hold or wait for something which their user may not write.

A session's *holds* are the primitives, such as locks, that it holds or waits for. A session does not record a
user, so the node uses the rights of the user who keeps it alive. Each request that prolongs a session is
reported here: KEEPALIVE, REGISTER and JOIN. The first such request on a connection starts a check. So does
the first after a lost right, and the first after a new shard map, since slots that move bring holds with
them. A session that gets no such request expires by itself.

A client cannot evade a check: the check continues when the connection closes, covers any number of holds, and
waits in a bounded queue that no other user shares.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.codec import decode_value
from quorate.shards.engine.access.audit import UNKNOWN_CALLER
from quorate.shards.engine.access.guard import Guard, Subject
from quorate.shards.engine.access.standing import grants_of
from quorate.shards.engine.access.subjects import Subjects, Waiting
from quorate.shards.replica.system.access import Right, right_for
from quorate.shards.replica.system.known_cluster import KnownCluster

CHECKED_A_TICK: Final = 100
"""The maximum number of checks that start in one tick."""
QUEUED_MAX: Final = 50_000
"""The maximum number of queued checks for each user, and of checks that a connection remembers."""
HOLDS_A_PAGE: Final = 1000
"""The number of primitive ids in a full answer to ``session-holds``. Never lower it: an answer with fewer ids
counts as complete, also between nodes of different releases."""
LOOKUPS_MAX: Final = 32
"""The maximum number of ids that one check looks up at the same time."""

Ask = Callable[[str, list[Any], Callable[[int, bytes], object]], object]
"""Sends an admin request of this node itself to a group's leader."""


class _Check:
    """A check in progress of one session in one group: may its user write every primitive in which the
    session holds or awaits a grant, such as a lock?"""

    __slots__ = ("following", "group", "guard", "ids", "is_over", "lookups", "session_id")

    def __init__(self, guard: Guard, group: int, session_id: bytes) -> None:
        self.guard: Final = guard
        self.group: Final = group
        self.session_id: Final = session_id
        self.ids: list[bytes] = []
        """The primitive ids in the current page of holds that are not checked yet."""
        self.following: bytes | None = None
        """Where the next page begins; None after the last one."""
        self.lookups = 0
        """The number of id lookups in progress."""
        self.is_over = False

    def repeat(self) -> None:
        """Forgets that the user's rights to the session's locks and other grants were checked. So the check
        runs again when the connection next renews the session."""
        self.guard.leases.pop((self.group, self.session_id), None)


class HoldChecks:
    """Runs the background checks that end a session if it holds or awaits a grant, such as a lock, in a
    primitive that its user may not write."""

    def __init__(
        self, cluster: KnownCluster, subjects: Subjects, ask: Ask, denied: Callable[[Guard, Subject], object]
    ) -> None:
        """``subjects`` resolves primitives' ids to names, and ``ask`` sends an admin request to a group's
        leader. If a session is ended because it holds a primitive, such as a lock, that its user may not
        write, ``denied`` is called with the connection's rights and that primitive."""
        self._cluster: Final = cluster
        self._subjects: Final = subjects
        self._ask: Final = ask
        self._denied: Final = denied
        self._queued: Final[dict[str, deque[_Check]]] = {}
        """The queued checks of each user. Users take turns, in the order of this dict."""
        self._node_guard: Final = Guard(-1, UNKNOWN_CALLER)
        """A guard that never closes, so that lookups continue after the client has disconnected."""

    def admit(self, guard: Guard, group: int, session_id: bytes) -> bool:
        """Returns whether a request may prolong a session, and queues a check that the user may write the
        primitives, such as locks, that the session holds.

        The check is needed once for each connection, and again after a lost right or a new shard map. Returns
        False only if the user's queue of checks is full.
        """
        shard_map, lease = self._cluster.shard_map, (group, session_id)
        version = 0 if shard_map is None else shard_map.version
        if guard.is_unrestricted or guard.leases.get(lease) == version:
            return True
        queued = self._queued.setdefault(guard.caller.user, deque())
        if len(queued) >= QUEUED_MAX:
            return False
        if len(guard.leases) >= QUEUED_MAX:
            guard.leases.clear()
        guard.leases[lease] = version
        queued.append(_Check(guard, group, session_id))
        return True

    def tick(self) -> None:
        """Starts up to ``CHECKED_A_TICK`` queued checks that a user may write the primitives, such as locks,
        that the user's session holds. Each user has a queue, and the queues take turns."""
        for _ in range(CHECKED_A_TICK):
            if not self._queued:
                return
            user = next(iter(self._queued))
            queued = self._queued.pop(user)
            check = queued.popleft()
            if queued:
                self._queued[user] = queued
            self._ask("session-holds", [check.group, check.session_id], partial(self._listed, check))

    def _listed(self, check: _Check, code: int, value: bytes) -> None:
        """Handles the leader's first list of the primitives that a session holds or waits for. The list was
        requested without a cursor, because older leaders do not support paging. If it may be incomplete, the
        check then reads it in pages."""
        if code != Code.OK:
            check.repeat()
            return
        check.ids = decode_value(value)
        check.following = b"" if len(check.ids) >= HOLDS_A_PAGE else None
        self._proceed(check)

    def _paged(self, check: _Check, code: int, value: bytes) -> None:
        if code != Code.OK:
            check.repeat()
            return
        check.ids, check.following = decode_value(value)
        self._proceed(check)

    def _proceed(self, check: _Check) -> None:
        """Continues a check that the user may write every primitive, such as a lock, that a session holds.
        The group's leader lists these primitives in pages: this checks the current page, and then requests
        the next."""
        unknown: list[bytes] = []
        while check.ids and len(unknown) < LOOKUPS_MAX and not check.is_over:
            id = check.ids.pop()
            if not self._judge(check, id):
                unknown.append(id)
        if check.is_over:
            return
        check.lookups = len(unknown)
        for id in unknown:
            looked_up = partial(self._looked_up, check, id)
            self._subjects.look_up(id, Waiting(self._node_guard, partial(looked_up, Code.OK, ""), looked_up))
        if not unknown and check.following is not None:
            asked = [check.group, check.session_id, check.following]
            self._ask("session-holds", asked, partial(self._paged, check))

    def _looked_up(self, check: _Check, id: bytes, code: int, text: str) -> None:
        if code == Code.OK:
            self._judge(check, id)
        elif code != Code.UNKNOWN_PRIMITIVE:  # An unknown primitive was deleted meanwhile.
            check.repeat()
        check.lookups -= 1
        if not check.lookups:
            self._proceed(check)

    def _judge(self, check: _Check, id: bytes) -> bool:
        """Ends the session that ``check`` examines, unless its user may write the primitive ``id``, in which
        the session holds or awaits a grant. Returns False, and does nothing, if the primitive's name must be
        looked up first."""
        subject, cluster, caller = self._subjects.find(id), self._cluster.state, check.guard.caller
        if subject is None:
            return False
        if cluster is None or caller.user not in cluster.access.users:
            # A removed user cannot renew the session, and the client may continue it as another user.
            check.is_over = True
        elif not check.is_over and right_for(grants_of(cluster.access, caller), *subject) < Right.WRITE:
            check.is_over = True
            self._ask("session-end", [check.group, check.session_id], lambda code, value: check.repeat())
            self._denied(check.guard, subject)
        return True
