"""Sends the requests of a node's slot moves, at a bounded rate."""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.ids import GroupId
from quorate.shards.replica.interfaces.requests import NodePart, SendRequest
from quorate.shards.replica.interfaces.settings import EngineSettings


class MoveSender:
    """The requests under way. Each gets an answer, if only that its outcome is unknown."""

    __slots__ = ("_next", "_send_request", "_settings", "_under_way", "free_ms", "freeze_ms")

    def __init__(self, settings: EngineSettings, send_request: SendRequest) -> None:
        self._settings: Final = settings
        self._send_request: Final = send_request
        self._next = 0
        self._under_way: dict[int, tuple[int, int]] = {}
        """Move and chunk of each request, by number."""
        self.free_ms = 0
        """When the next chunk may be sent beside normal work."""
        self.freeze_ms: Final[dict[GroupId, int]] = {}
        """When the next slots of each source may freeze, where some were released."""

    def send(self, move: int, chunk: int, group: GroupId, record: bytes) -> None:
        """Sends a record of a move to a group's leader."""
        self._next += 1
        self._under_way[self._next] = move, chunk
        self._send_request(NodePart.MOVES, self._next, group, record)

    def answered(self, request: int) -> tuple[int, int] | None:
        """Returns the move and the chunk that an answer is for, or None if they do not matter any more."""
        return self._under_way.pop(request, None)

    def forget(self, move: int) -> None:
        """Ignores the answers to what was sent for a move."""
        self._under_way = {number: one for number, one in self._under_way.items() if one[0] != move}

    def spend(self, now_ms: int, size: int) -> None:
        """Counts the bytes of a chunk."""
        rate = self._settings.move_bytes_a_second
        self.free_ms = max(now_ms, self.free_ms) + size * 1000 // rate
