"""Decides which incoming copies (snapshots and slot moves) fit on this node's disk."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.router.wire.status import IncomingCopy
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.copying.wire import RoomReport, SpaceRequest, Stage, decode_request, encode_grant
from quorate.shards.replica.interfaces.effects import Priority

RECHECK_INTERVAL_MS: Final = 100
REQUEST_EXPIRY_MS: Final = 5000
"""A request for disk space expires if its sender has not repeated it for this long."""
CAUTION_PERIOD_MS: Final = 600_000
"""How long the node stays cautious after a copy has run out of disk space. During this time, it admits that
copy again only with a safety margin of free space. The store also reclaims the space of deleted rows
sooner."""
SHOWN_MAX: Final = 256


class _IncomingCopy:
    """A snapshot or slot move that this node is receiving, or that waits for disk space here."""

    def __init__(self, request: SpaceRequest) -> None:
        self.request = request
        self.size = 0
        """The bytes that all rows of the copy will take on this node's disk."""
        self.heard_ms = 0
        self.is_granted = False
        self.extra_bytes = 0
        """A safety margin in bytes, added to the request after the copy has run out of disk space. Without
        the margin, a copy would restart forever if it takes more space than it requests, or if other
        processes write to the same disk."""
        self.extra_until_ms = 0

    @property
    def is_measured(self) -> bool:
        return self.request.stage != Stage.MEASURING

    @property
    def is_refused(self) -> bool:
        return self.is_measured and not self.is_granted

    @property
    def is_running(self) -> bool:
        return self.is_granted and self.request.stage == Stage.STARTED

    @property
    def needed_bytes(self) -> int:
        """The bytes that the copy has yet to write to this node's disk."""
        request = self.request
        if not self.is_running:
            return self.size + self.extra_bytes
        return self.size * max(0, request.size - request.copied) // max(1, request.size)


def _precedence(copy: _IncomingCopy) -> tuple[bool, int, int]:
    """Returns the sort key for granting disk space. Running copies come first, and snapshots come before slot
    moves, since a group lacks a replica until its snapshot ends. All nodes use the same order; otherwise two
    moves could each hold space that the other needs."""
    return not copy.is_running, copy.request.move, copy.request.group


class IncomingCopies:
    """Grants or refuses disk space to the snapshots and slot moves that are to be stored on this node. Their
    sender may be a peer or this node itself."""

    def __init__(self, context: NodeContext, *, abandon_snapshot: Callable[[GroupId], None]) -> None:
        """``abandon_snapshot`` deletes the rows that have arrived for a group's snapshot."""
        self._disk: Final = context.disk
        self._outbox: Final = context.outbox
        self._abandon_snapshot: Final = abandon_snapshot
        self._copies: dict[tuple[NodeId, int], _IncomingCopy] = {}
        self._next_check_ms = 0
        self._wants_room_until_ms = 0

    def on_space_request(self, now_ms: int, node: NodeId, payload: bytes) -> None:
        """Answers a peer's SPACE_REQUEST section. Raises ProtocolError."""
        request = decode_request(payload)
        if request.stage == Stage.ENDED:
            self.forget(node, request.number)
            return
        is_granted = self.take(now_ms, node, request)
        if is_granted is not None:
            self._outbox.peer(node, Priority.CONTROL, encode_grant(request.number, is_granted))

    def take(self, now_ms: int, node: NodeId, request: SpaceRequest) -> bool | None:
        """Records a request from ``node`` for disk space. Returns whether the copy fits, or None if its size
        is not known yet."""
        key = node, request.number
        copy = self._copies.get(key)
        is_new = copy is None or (copy.request.size, copy.request.stored) != (request.size, request.stored)
        if copy is None:
            copy = self._copies[key] = _IncomingCopy(request)
        copy.request, copy.heard_ms = request, now_ms
        if is_new:
            self._update_grants(now_ms)
        return copy.is_granted if copy.is_measured else None

    def forget(self, node: NodeId, number: int) -> None:
        """Releases the disk space that was reserved for a copy that has ended."""
        self._copies.pop((node, number), None)

    def tick(self, now_ms: int) -> None:
        """Drops expired requests, and checks the remaining requests against the free disk space."""
        if self._copies and now_ms >= self._next_check_ms:
            self._copies = {
                key: copy for key, copy in self._copies.items() if now_ms - copy.heard_ms < REQUEST_EXPIRY_MS
            }
            self._update_grants(now_ms)
        self._disk.wants_room = now_ms < self._wants_room_until_ms

    def _update_grants(self, now_ms: int) -> None:
        self._next_check_ms = now_ms + RECHECK_INTERVAL_MS
        room, promised_bytes = self._disk.room, 0
        for copy in sorted(self._copies.values(), key=_precedence):
            if not copy.is_measured:
                continue
            if now_ms >= copy.extra_until_ms:
                copy.extra_bytes = 0
            if room is None:
                copy.is_granted = True
                continue
            copy.size = room.estimate_disk_size(copy.request.size, copy.request.stored)
            if not copy.is_running:
                copy.is_granted = not room.missing_bytes(promised_bytes + copy.needed_bytes)
            elif not room.can_finish_copy(copy.size, promised_bytes + copy.needed_bytes):
                self._revoke(now_ms, copy)
            if copy.is_granted:
                promised_bytes += copy.needed_bytes
            else:
                self._wants_room_until_ms = now_ms + CAUTION_PERIOD_MS

    def _revoke(self, now_ms: int, copy: _IncomingCopy) -> None:
        request = copy.request
        copy.is_granted = False
        copy.extra_bytes += copy.size // 2
        copy.extra_until_ms = now_ms + CAUTION_PERIOD_MS
        description = "moving slots" if request.move else "a snapshot"
        self._outbox.log_warning(
            f"the disk has no room left for {description} of group {request.group}; it is abandoned"
        )
        if not request.move:  # The rows of a move are replicated state, which only its sender can delete.
            self._abandon_snapshot(request.group)

    @property
    def is_waiting(self) -> bool:
        """Whether any incoming snapshot or slot move is waiting for disk space."""
        return bool(self._copies) and any(copy.is_refused for copy in self._copies.values())

    @property
    def lacking_bytes(self) -> int:
        """How much more free space this node needs for all copies that wait for room; 0 if none waits."""
        room, copies = self._disk.room, self._copies.values()
        if room is None or not self.is_waiting:
            return 0
        return room.missing_bytes(sum([copy.needed_bytes for copy in copies]))

    def report(self) -> RoomReport | None:
        """Returns this node's report of its disk space for the balancer, or None if the disk has no limit."""
        room, copies = self._disk.room, self._copies.values()
        if room is None:
            return None
        promised_bytes = sum([copy.needed_bytes for copy in copies if copy.is_granted])
        refused = {
            copy.request.group: copy.needed_bytes
            for copy in copies
            if copy.is_refused and not copy.request.move
        }
        return RoomReport(room._replace(spare=room.spare - promised_bytes), refused)

    def describe(self) -> list[IncomingCopy]:
        """Describes the incoming snapshots and slot moves, for the node's status."""
        return [
            {
                "group": copy.request.group,
                "move": copy.request.move or None,
                "bytes": copy.request.size if copy.is_measured else None,
                "copied": min(copy.request.copied, copy.request.size) if copy.is_granted else 0,
                "waits": copy.is_refused,
            }
            for copy in sorted(self._copies.values(), key=_precedence)[:SHOWN_MAX]
        ]
