"""Buffers routine keepalives briefly, so that they are confirmed in batches.

A group confirms a lease only after a ReadIndex round. For a single keepalive, that round wakes three nodes
twice. Keepalives that are handled together share the round's packets, across all groups.

A client states the allowed delay in the frame's blob, and sends the frame earlier by that delay. So its lease
never gets closer to expiry than it would with a prompt answer. The node treats the frame as if the network
had delayed it. The wait therefore needs no synchronized clocks.
"""

from __future__ import annotations

from typing import Final

from quorate.router.wire.frames import split_patience
from quorate.shards.replica.interfaces.surroundings import NEVER_MS

WAITING_MAX: Final = 512
"""The buffer is flushed as soon as it holds this many keepalives, to keep engine rounds short."""


class WaitingKeepalives:
    """A buffer that delays clients' keepalives briefly, so that groups can confirm many leases at once."""

    __slots__ = ("_frames", "due_ms")

    def __init__(self) -> None:
        self._frames: list[tuple[int, bytes]] = []
        self.due_ms = NEVER_MS
        """The time at which the buffer must be flushed: the earliest deadline of its keepalives."""

    def add(self, now_ms: int, connection: int, payload: bytes) -> bool:
        """Buffers a keepalive if its client allows a delay. Returns whether it was buffered."""
        stripped_payload, allowed_delay_ms = split_patience(payload)
        if not allowed_delay_ms:
            return False
        self._frames.append((connection, stripped_payload))
        self.due_ms = (
            now_ms if len(self._frames) >= WAITING_MAX else min(self.due_ms, now_ms + allowed_delay_ms)
        )
        return True

    def take(self) -> list[tuple[int, bytes]]:
        """Empties the buffer, and returns each keepalive's connection and payload. The client's allowed delay
        has been removed from each payload, so the keepalive will not be buffered again."""
        frames, self._frames, self.due_ms = self._frames, [], NEVER_MS
        return frames
