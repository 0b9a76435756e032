"""Opens a *cut*: one backup cursor on each data group, which together show one moment of the cluster.

Opening a cut takes three rounds:

1. Every group pauses the COMMIT and FORGET steps of two-phase commit (``two_phase/pauses.py``).
2. Every leader freezes its log, applies the entries that it has proposed, and opens a cursor.
3. Every leader confirms that its group's revision is still that of the cursor, and resumes.

The third round begins only after the second has ended. So between the two, all groups are in the states that
their cursors show. Writes wait only from a group's second round to its third.

At that moment, a transaction across groups may have reservations. It has committed if it has a decision row.
A restore therefore runs the reservations that have a decision row, and drops the others.

Pauses and freezes expire, in case the backup process dies. The timeout is 2 s plus 10 ms for each group. The
second try doubles it, the third triples it, and so on. Safety depends neither on the timeout nor on the
freeze, because the third round notices any change. A cut is invalid if it misses a slot. It is also invalid
if a group was created meanwhile, because that group did not take part.

A leader of release 1.3 freezes nothing, and confirms only the pause. Its cursor may show another moment, but
the pauses keep each transaction whole.

A cursor stays on its node when the leadership moves. If the node dies, all groups need a new cut.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Any, Final

import trio

from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import NOT_FOUND, UNAVAILABLE, Failure
from quorate.primitives.errors import OutcomeUnknown, QuorateError
from quorate.primitives.host.two_phase.pauses import EXPIRED
from quorate.primitives.wire.attempt_records import PAUSE_MS_MAX
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.client.client import Client
from quorate.shards.engine.snapshots.backups import PROBE, decode_state_head
from quorate.shards.node.offline.restoring import find_missing_slots

PAUSE_MS: Final = 2000
PAUSE_MS_PER_GROUP: Final = 10
"""The extra pause time for each group. On the first attempt, the pause expires after ``PAUSE_MS`` plus this
value times the number of groups."""
KEEPALIVE_S: Final = 5.0
"""How often a backup tells the nodes that it still needs their cursors."""
_CONCURRENCY: Final = 50
_CLOSE_S: Final = 1.0
_ANSWER_S: Final = 10.0


class CutLost(Exception):
    """Raised when a cut (a consistent set of backup cursors) is invalid or cannot be read. A new cut may
    succeed. The message gives the reason."""


class Cut:
    """One attempt to open and read a cut, which is a consistent set of cursors on all data groups. The
    methods raise :class:`CutLost` and Failure."""

    def __init__(self, client: Client) -> None:
        self._client: Final = client
        self._id: Final = secrets.randbits(62)
        self._tokens: Final[dict[int, bytes]] = {}
        """Maps each paused group to the token of its pause. A group is removed when it resumes."""
        self._nodes: Final[dict[int, int]] = {}
        """Maps each group that is not yet fully read to the node that holds the group's cursor."""
        self._used_nodes: Final[set[int]] = set()
        """All nodes that have opened a cursor."""
        self._last_keepalive_s = trio.current_time()
        self.heads: Final[dict[int, bytes]] = {}
        """The encoded ``StateHead`` of each group's cursor."""

    async def open(self, patience: int) -> None:
        """Opens the cursors. The groups are paused meanwhile, and ``patience`` is a multiplier for the
        timeout of that pause."""
        next_group, groups = await self._fetch_groups()
        # Wait for every group's leader first, so that a leaderless group cannot keep the others paused.
        await _for_each(groups, self._wait_for_leader)
        pause_ms = min(patience * (PAUSE_MS + PAUSE_MS_PER_GROUP * len(groups)), PAUSE_MS_MAX)
        with trio.move_on_after(pause_ms / 1000) as scope:
            await _for_each(groups, lambda group: self._pause(group, pause_ms))
            await _for_each(groups, self._open)
            await _for_each(groups, self._resume)
        if scope.cancelled_caught:
            raise CutLost(f"the groups did not answer within {pause_ms} ms")
        if (await self._fetch_groups())[0] != next_group:
            raise CutLost("a group was added")
        if find_missing_slots(decode_state_head(head).slots for head in self.heads.values()):
            raise CutLost("slots moved between groups")

    async def _fetch_groups(self) -> Any:
        return await administer(self._client, "backup", SYSTEM_GROUP, self._id, "groups")

    async def _wait_for_leader(self, group: int) -> None:
        try:
            await administer(self._client, "backup", group, 0, PROBE)
        except Failure as error:
            if error.code != NOT_FOUND:
                raise
            raise CutLost(str(error)) from None

    async def _pause(self, group: int, pause_ms: int) -> None:
        self._tokens[group] = await self._ask("backup", group, "pause", pause_ms)

    async def _open(self, group: int) -> None:
        self._nodes[group], self.heads[group] = await self._ask("backup", group, "open")
        self._used_nodes.add(self._nodes[group])

    async def _resume(self, group: int) -> None:
        await self._ask("backup", group, "resume", self._tokens[group])
        del self._tokens[group]

    async def read_piece(self, group: int, number: int) -> bytes:
        """Returns piece ``number`` of a group's state, or empty bytes if the node has lost the cursor."""
        if trio.current_time() - self._last_keepalive_s >= KEEPALIVE_S:
            self._last_keepalive_s = trio.current_time()
            await _for_each(sorted(set(self._nodes.values())), self._send_keepalive)
        piece: bytes = await self._ask("backup-cursors", self._nodes[group], "read", group, number)
        return piece

    def mark_saved(self, group: int) -> None:
        """Marks a group as saved, so that the cut no longer depends on the node that holds the group's
        cursor."""
        del self._nodes[group]

    async def _send_keepalive(self, node: int) -> None:
        if not await self._ask("backup-cursors", node, "keep"):
            raise CutLost(f"node {node} has lost its cursors")

    async def close(self) -> None:
        """Ends the remaining pauses and frees the cursors, even if the task is cancelled."""
        requests: list[tuple[Any, ...]] = [
            *(("backup", group, self._id, "resume", token) for group, token in self._tokens.items()),
            *(("backup-cursors", node, self._id, "close") for node in sorted(self._used_nodes)),
        ]

        async def send(index: int) -> None:
            with suppress(QuorateError):  # Pauses and cursors also expire.
                await self._client.admin(*requests[index])

        with trio.CancelScope(deadline=trio.current_time() + _CLOSE_S, shield=True):
            await _for_each(range(len(requests)), send)

    async def _ask(self, operation: str, group_or_node: int, *arguments: object) -> Any:
        try:
            with trio.move_on_after(_ANSWER_S):  # A dead node must not use up the command's whole timeout.
                return await administer(self._client, operation, group_or_node, self._id, *arguments)
        except OutcomeUnknown as error:
            raise CutLost(str(error)) from None
        except Failure as error:
            if error.code not in (NOT_FOUND, UNAVAILABLE) and str(error) != EXPIRED:
                raise
            raise CutLost(str(error)) from None
        raise CutLost("a node did not answer")


async def _for_each(numbers: Iterable[int], call: Callable[[int], Awaitable[object]]) -> None:
    """Calls ``call`` with each of the numbers, several at a time. After an error, starts no more calls.
    Raises the first error once the running calls have returned."""
    remaining = iter(numbers)
    errors: list[Exception] = []

    async def work() -> None:
        while not errors and (number := next(remaining, None)) is not None:
            try:
                await call(number)
            except (CutLost, Failure, QuorateError) as error:
                errors.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(_CONCURRENCY):
            nursery.start_soon(work)
    if errors:
        raise errors[0]
