"""Sends the events of a watch as fast as the program reads them, each with a position to continue from.

One change of an etcd key space can produce many events, and the Python client has no position between them.
``POSITION+N`` then stands for N events after that position. A primitive that does not exist has no position
either. ``CREATION`` then stands for the moment before its first event.

An open watch buffers some MiB while its program does not read, and a connection may have thousands. So only a
few stalled watches stay open. The others close, and continue at their position when the program reads again.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

import trio

from quorate.primitives.errors import BadPosition, Compacted, Unavailable, WatchOverflow
from quorate.primitives.wire.position import Position
from quorate.shards.frontends.api.invoking import Invoker
from quorate.shards.frontends.api.messages import CREATION, position_of
from quorate.shards.frontends.api.sessions import Session
from quorate.shards.frontends.grpc.methods import UNREAD_BYTES_MAX, Exchange, Pace

STALLED_MAX: Final = 16
"""A watch is stalled while its program does not read. At most this many stalled watches of a service stay
open indefinitely. Further stalled watches close after ``STALL_S``."""
STALL_S: Final = 0.05
"""The seconds that a stalled watch stays open when ``STALLED_MAX`` other watches are already stalled."""


class StalledWatches:
    """Counts and limits the watches of one service that are waiting for their programs to read."""

    def __init__(self) -> None:
        self._count = 0

    async def wait_for_reader(self, exchange: Exchange) -> bool:
        """Waits until the client has read the events sent so far, and returns True. Returns False after a
        short wait if too many watches are stalled; the watch must then close to free its buffer."""
        if self._count >= STALLED_MAX:
            with trio.move_on_after(STALL_S) as limit:
                await exchange.wait_drained()
            return not limit.cancelled_caught
        self._count += 1
        try:
            await exchange.wait_drained()
        finally:
            self._count -= 1
        return True


async def serve_watch(
    stalls: StalledWatches, invoker: Invoker, session: Session, request: Any, exchange: Exchange
) -> None:
    """Serves a watch until it fails. If the watch overflows or stalls, it is reopened at its last
    position."""
    handle, options = invoker.open(await session.get_watch_client(), request), invoker.arguments(request)
    wants_progress = options.pop("progress", False)  # Progress events keep a quiet watch's position current.
    text, _, count_text = options.pop("position", "").partition("+")
    if count_text and not (text and count_text.isdecimal()):
        raise BadPosition("this text is not a position: start without a position")
    position, sent_after_position = position_of(text), int(count_text or 0)
    is_missing = text == CREATION
    pace, has_begun = Pace(), False
    # The session's watch client may start at a replica that lags behind what its main client has already
    # seen.
    is_from_now = not text and not options.get("initial") and "revision" not in options
    known_position = await invoker.resolve_target(session, request).position() if is_from_now else None

    def send(event: Any) -> None:
        position_text = str(position) if position else CREATION if is_missing else None
        exchange.send(
            invoker.response(
                session,
                event,
                position=f"{position_text}+{sent_after_position}" if sent_after_position else position_text,
            )
        )

    while True:
        try:
            async with handle.watch(**options, position=position, progress=True) as events:
                if is_missing and position is None and (current := events.position) is not None:
                    position = replace(current, marks=(0,) * current.partitions)  # The primitive now exists.
                    continue
                position, seen = position or events.position, 0
                if known_position and position and _is_behind(position, known_position):
                    position = position.merged(known_position)
                    continue
                may_create = position is None and not events.is_listing and "revision" not in options
                # An initial listing must end with its closing event, even if it is empty. Report no position
                # before that event.
                is_missing = may_create and not options.get("initial")
                send(None)
                has_begun = True
                async for event in events:
                    is_missing = may_create
                    if position is not None and exchange.unsent_bytes > UNREAD_BYTES_MAX:
                        break  # The connection is congested. Reopening repeats this event.
                    is_change = event.kind != "progress"
                    seen += is_change
                    if sent_after_position and seen <= sent_after_position:
                        continue
                    if (current := events.position) is not None:
                        position, seen = current, 0
                    sent_after_position = (
                        seen if position or is_missing else 0
                    )  # A listing has no position to count from.
                    send(event if is_change or wants_progress else None)
                    await pace.throttle(exchange)
                    if position is None:  # A listing cannot be resumed, so the watch stays open.
                        await exchange.wait_drained()
                    elif not await stalls.wait_for_reader(exchange):
                        break
        except BadPosition as error:
            if not has_begun:
                raise
            # The position came from the watch itself, not from the program. So it was valid once, and the
            # history has been compacted since.
            raise Compacted(f"the watch cannot continue: {error}") from error
        except (WatchOverflow, Unavailable) as error:
            if not (position or is_missing) or type(error) not in (WatchOverflow, Unavailable):
                raise
        options = {name: value for name, value in options.items() if name not in ("initial", "revision")}
        event = events = None  # Free them: they may be large, and the wait may be long.
        await exchange.wait_drained()


def _is_behind(position: Position, known: Position) -> bool:
    is_same = (position.cluster, position.primitive) == (known.cluster, known.primitive)
    return is_same and not position.covers(known)
