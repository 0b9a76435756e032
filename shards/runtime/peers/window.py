"""Flow control: limits the bytes in flight to a peer. Does no I/O.

Bytes that have left this process wait in the kernel, in routers and in proxies, where no heartbeat can
overtake them. TCP fills all of these buffers, which can hold seconds of a slow link. So the sender puts MARK
frames between its data, and the peer answers each with a RECEIPT.

The window grows while the round trip from MARK to RECEIPT is shorter than a target, and shrinks while the
round trip is longer, as in FAST TCP. The window never exceeds the bytes that the peer has acknowledged within
the last target interval, plus a minimum. So an idle connection starts with a small window again.

Both ends of a connection need the same target. Receipts wait behind the data of the other direction, so an
end with a longer target would fill the buffers, delay the other end's receipts, and starve that end. Each
RECEIPT therefore carries the shortest round-trip time that its sender has measured, and both ends compute the
target from the lower of their two measurements.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.primitives.errors import ProtocolError

WINDOW_BYTES_MIN: Final = 32 << 10
"""The window size of a connection that was idle. A link of 2 Mbit/s sends this many bytes in a quarter of an
election timeout.
"""
QUEUE_DELAY_S: Final = 0.08
"""The queueing delay that flow control tolerates. The target round-trip time is this delay plus twice the
round-trip time of the idle link. With a lower value, a busy peer would look like a congested link."""
_MARKS_PER_WINDOW: Final = 4


class Window:
    """The flow control window of one direction of a connection: how many bytes may be sent before the peer
    acknowledges them."""

    __slots__ = (
        "_clock",
        "_confirmed_bytes",
        "_is_measuring",
        "_marks",
        "_peer_round_trip_us",
        "_recent_receipts",
        "_size",
        "_unacked_bytes",
        "round_trip_us",
        "timeout_scale",
        "unmarked_bytes",
    )

    def __init__(self, clock: Callable[[], float]) -> None:
        """``clock`` returns the current time in seconds."""
        self._clock: Final = clock
        self._size = WINDOW_BYTES_MIN
        self._unacked_bytes = 0
        self.unmarked_bytes = 0
        """Bytes that were sent since the last MARK."""
        self._marks: Final[deque[tuple[float, int]]] = deque()
        """For each unanswered MARK: when it was sent, and the bytes that it covers."""
        self._recent_receipts: Final[deque[tuple[float, int]]] = deque()
        """For each recent RECEIPT: when it arrived, and the bytes that it acknowledged."""
        self._confirmed_bytes = 0
        self.round_trip_us = 0
        """The shortest round-trip time since the latest measurement began. It is 0 before the first
        RECEIPT."""
        self._peer_round_trip_us = 0
        """The shortest round-trip time that the peer reported in its latest RECEIPT; 0 if it has reported
        none."""
        self._is_measuring = True
        self.timeout_scale = 1.0
        """The ratio of the cluster's election timeout to the default."""

    @property
    def room(self) -> int:
        """How many more bytes may be sent. Heartbeats ignore the window, so this can be negative."""
        return self._size - self._unacked_bytes

    @property
    def step(self) -> int:
        """How many bytes may be sent at once. It is a fraction of the window, so that the peer's
        acknowledgements arrive in small steps."""
        return min(self.room, self._size // _MARKS_PER_WINDOW + 1)

    @property
    def target_s(self) -> float:
        """The round-trip time that flow control aims for while the link is saturated."""
        shortest_us = min(self.round_trip_us, self._peer_round_trip_us or self.round_trip_us)
        return 2 * shortest_us / 1e6 + QUEUE_DELAY_S * self.timeout_scale

    def sent(self, size: int) -> bool:
        """Counts ``size`` bytes that are being sent. Returns whether a MARK frame should follow them."""
        self._unacked_bytes += size
        self.unmarked_bytes += size
        # A large window may shrink to the minimum before a quarter of it is sent. Bytes that arrived long ago
        # would then fill it, for lack of a MARK.
        if not self._marks and 2 * self.unmarked_bytes >= WINDOW_BYTES_MIN:
            return True
        return self.unmarked_bytes * _MARKS_PER_WINDOW >= self._size

    def record_mark(self) -> None:
        """Notes that a MARK is being sent."""
        self._marks.append((self._clock(), self.unmarked_bytes))
        self.unmarked_bytes = 0

    def start_measurement(self) -> bool:
        """Starts a new measurement of the round-trip time, since the route may have changed. Returns whether
        the caller must send a MARK. Call it only while both directions are idle. A time measured through full
        buffers would be too long, and the window would then grow and fill the buffers further."""
        if self._marks:
            return False
        self._is_measuring = True
        self.record_mark()
        return True

    def on_receipt(self, peer_round_trip_us: int) -> None:
        """Handles a RECEIPT, which acknowledges the oldest MARK, and resizes the window.
        ``peer_round_trip_us`` is the peer's :attr:`round_trip_us`. Raises :class:`ProtocolError` if no MARK
        is unanswered."""
        if not self._marks:
            raise ProtocolError("a RECEIPT without a MARK")
        now_s = self._clock()
        sent_s, size = self._marks.popleft()
        elapsed_us = max(1, int((now_s - sent_s) * 1e6))
        if self._is_measuring or elapsed_us < self.round_trip_us:
            self.round_trip_us, self._is_measuring = elapsed_us, False
        self._peer_round_trip_us = peer_round_trip_us
        self._unacked_bytes -= size
        self._recent_receipts.append((now_s, size))
        self._confirmed_bytes += size
        # In one round trip, the window moves half of the way to the size that would meet the target.
        factor = min(self.target_s * 1e6 / elapsed_us, 3.0) + WINDOW_BYTES_MIN / self._size
        self._size = max(WINDOW_BYTES_MIN, self._size + int(size * (factor - 1) / 2))
        self.shrink_to_recent_rate()

    def shrink_to_recent_rate(self) -> None:
        """Shrinks the window to what the connection has carried lately."""
        oldest_s = self._clock() - self.target_s
        while self._recent_receipts and self._recent_receipts[0][0] < oldest_s:
            self._confirmed_bytes -= self._recent_receipts.popleft()[1]
        self._size = min(self._size, WINDOW_BYTES_MIN + self._confirmed_bytes)
