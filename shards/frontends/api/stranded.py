"""Ends the streams that a node cannot feed, so that their programs continue at another node.

A stream's client inside the node usually reaches no other node. It would wait for as long as a partition
lasts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import trio

from quorate.primitives.errors import Unavailable
from quorate.shards.frontends.api.sessions import Session

CHECK_S: Final = 1.0
UNAVAILABLE_CHECKS: Final = 4
"""All streams end once the node was unable to serve any call at this many checks in a row."""
CUT_OFF: Final = "the node is cut off from the group that this stream follows; resume it at another node"


class StrandedStreams:
    """The endless streams of one service, such as watches and tails."""

    def __init__(self, unavailable_reason: Callable[[], str]) -> None:
        self._unavailable_reason: Final = unavailable_reason
        self._streams: Final[dict[Session, dict[trio.CancelScope, str]]] = {}
        """The name of the primitive that each stream follows, by session."""
        self._idle: Final = trio.lowlevel.ParkingLot()

    @contextmanager
    def guard(self, session: Session, name: str) -> Iterator[None]:
        """Cancels the block and raises Unavailable if the node gets no events of the primitive ``name``."""
        streams = self._streams.setdefault(session, {})
        with trio.CancelScope() as scope:
            streams[scope] = name
            self._idle.unpark()
            try:
                yield
            finally:
                del streams[scope]
                if not streams:
                    del self._streams[session]
        if scope.cancelled_caught:
            raise Unavailable(CUT_OFF)

    async def run(self) -> None:
        """Checks the streams until cancelled."""
        failed_checks = 0
        while True:
            if not self._streams:
                failed_checks = 0
                await self._idle.park()
            await trio.sleep(CHECK_S)
            failed_checks = failed_checks + 1 if self._unavailable_reason() else 0
            is_down = failed_checks >= UNAVAILABLE_CHECKS
            for session, streams in self._streams.items():
                if (names := session.stranded_names()) or is_down:
                    for scope, name in streams.items():
                        if is_down or name in names:
                            scope.cancel()
