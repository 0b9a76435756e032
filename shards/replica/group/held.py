"""Requests for slots that are moving to another group.

From the moment that a leader proposes to freeze slots, requests for them wait here. Once the shard map shows
the slots' new owner, they are answered ``WRONG_SLOT``, and the clients resend them to the new owner. If the
move is aborted instead, this group serves the requests in their order of arrival.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import Final, TypeVar

from quorate.primitives.errors import Code
from quorate.primitives.wire.records import encode_answer
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.outbox import Outbox

HELD_MAX: Final = 16384
K = TypeVar("K")


def drop_ended(
    waiting: dict[K, deque[tuple[Origin, bytes]]], has_ended: Callable[[Origin], bool]
) -> list[Origin]:
    """Removes requests whose client connection has closed from all queues in ``waiting``. ``has_ended`` tests
    a request's connection. Returns the origins (reply addresses) of the removed requests."""
    dropped = [origin for requests in waiting.values() for origin, _ in requests if has_ended(origin)]
    if dropped:
        for key, requests in list(waiting.items()):
            waiting[key] = deque(request for request in requests if not has_ended(request[0]))
    return dropped


class HeldRequests:
    """The requests that a group's leader holds back while their slots move to another group."""

    __slots__ = ("_count", "_waiting", "slots")

    def __init__(self) -> None:
        self.slots: dict[int, int] = {}
        """Maps each slot whose requests are held back to the id of its move. Callers must not modify the
        dict."""
        self._waiting: dict[int, deque[tuple[Origin, bytes]]] = {}
        """The held requests in order of arrival, by the id of their move."""
        self._count = 0

    @property
    def moves(self) -> list[int]:
        """The ids of the slot moves for which requests are being held back."""
        return list(self._waiting)

    def begin(self, move: int, slots: Iterable[int]) -> None:
        """Holds back the requests for ``slots`` from now on, until the slot move with the id ``move``
        ends."""
        self._waiting.setdefault(move, deque())
        for slot in slots:
            self.slots[slot] = move

    def hold(self, slot: int, origin: Origin, data: bytes, outbox: Outbox) -> None:
        """Holds back a request until the move of its slot to another group has ended. Refuses the request if
        too many wait already."""
        if self._count >= HELD_MAX:
            text = b"too many calls wait for slots that move"
            outbox.answer(origin, encode_answer(Code.OVERLOADED, 0, text))
            return
        self._waiting[self.slots[slot]].append((origin, data))
        self._count += 1

    def end(self, move: int) -> deque[tuple[Origin, bytes]]:
        """Stops holding back requests for the slot move ``move``. Returns the requests that waited, in order
        of arrival."""
        requests = self._waiting.pop(move, None)
        if requests is None:
            return deque()
        self.slots = {slot: slot_move for slot, slot_move in self.slots.items() if slot_move != move}
        self._count -= len(requests)
        return requests

    def drop(self, has_ended: Callable[[Origin], bool]) -> list[Origin]:
        """Drops the held requests whose client connection has closed. ``has_ended`` tests a request's
        connection. Returns the origins (reply addresses) of the dropped requests."""
        dropped = drop_ended(self._waiting, has_ended)
        self._count -= len(dropped)
        return dropped

    def clear(self) -> list[tuple[Origin, bytes]]:
        """Removes all requests that wait for a slot move, and returns each as (origin, encoded request). Call
        it when this replica stops leading."""
        return [request for move in list(self._waiting) for request in self.end(move)]
