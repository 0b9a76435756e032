"""``Membership.serve``: runs a handler on a member's messages, and receives and acknowledges them in batches.

One command carries the replies to a batch, and receives the next batch. As with a work queue's tasks:

- A batch has only as many messages as the handler will start in ``AHEAD_SECONDS``, judged by the last batch.
- Only a backlog gives a batch. A member that waits gets one message, so idle members go first.
- After ``HOLD_SECONDS``, the replies so far leave, and the messages that have not started return to their
  places.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, Protocol

import anyio

from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.blocks import BackgroundTask, shielded_timeout
from quorate.primitives.handles.handle import ClientPort, run_concurrently
from quorate.primitives.handles.holding import RELEASE_SECONDS
from quorate.primitives.handles.lasting import Patience
from quorate.primitives.handles.serving import AHEAD_SECONDS, HOLD_SECONDS
from quorate.primitives.types.group.machine import DATA_BYTES_MAX, SLICE_MESSAGES
from quorate.primitives.wire.limits import VALUE_BYTES_MAX

Replies = dict[int, bytes]
"""Encoded replies, by the numbers of their messages. An empty reply puts its message back."""


class Numbered(Protocol):
    """A message."""

    @property
    def number(self) -> int:
        """The message's id."""


class Recipient(Protocol):
    """The membership that has received a batch."""

    def remaining(self) -> float:
        """Returns 0 if the membership has ended."""

    def _encode_reply(self, reply: object) -> bytes: ...

    async def _acknowledge_many(self, replies: Replies) -> None: ...


Receive = Callable[[int, Replies], Awaitable[tuple[Recipient, Sequence[Numbered]] | None]]
"""Sends replies, and waits for up to this many messages. Returns them with the membership that has received
them, or None if the client has left."""


class MessageServer:
    """One call of ``serve``."""

    def __init__(
        self, port: ClientPort, receive: Receive, handler: Callable[[Any], Awaitable[object]]
    ) -> None:
        self._port: Final = port
        self._receive: Final = receive
        self._handler: Final = handler
        self._waiting: Final[deque[Numbered]] = deque()
        """The messages that have not started."""
        self._replies: Final[Replies] = {}
        """The replies that the group has not confirmed."""
        self._receiving = anyio.CancelScope()
        self._is_stopping = False

    async def run(self, until: Callable[[], Awaitable[object]] | None) -> None:
        """Handles messages until the client has left, or ``until()`` has returned."""
        if until is None:
            await self._serve()
            return
        waiting_for_stop = anyio.CancelScope()

        async def stop_later() -> None:
            with waiting_for_stop:
                await until()
            self._is_stopping = True
            self._receiving.cancel()

        async def serve() -> None:
            await self._serve()
            waiting_for_stop.cancel()

        await run_concurrently([serve, stop_later])

    async def _serve(self) -> None:
        membership, most = None, 1
        try:
            while not self._is_stopping:
                with anyio.CancelScope() as self._receiving:
                    received = await self._receive(most, self._replies)
                if self._receiving.cancelled_caught or received is None:
                    return
                membership, messages = received
                self._replies.clear()
                most = min(await self._handle_batch(membership, messages), 2 * most, SLICE_MESSAGES)
                # A cancelled receive leaves its replies to be sent again. A second return could take the
                # message away from another call of this member.
                if not all(self._replies.values()):
                    await self._settle(membership)
        finally:
            if membership is not None:
                await self._settle(membership)

    async def _handle_batch(self, membership: Recipient, messages: Sequence[Numbered]) -> int:
        """Returns how many messages the handler would start in ``AHEAD_SECONDS``, at least 1."""
        clock = self._port._read_stopwatch
        start, count, reply_bytes = clock(), 0, 0
        self._waiting.extend(messages)
        timer = BackgroundTask(partial(self._settle_late, membership))
        if len(messages) > 1:
            timer.start()
        try:
            # A membership that has ended has given its messages back.
            while self._waiting and membership.remaining():
                reply_bytes += await self._handle(membership, self._waiting.popleft())
                count += 1
                is_late = clock() > start + HOLD_SECONDS  # No timer runs while a handler computes.
                if is_late or self._is_stopping or reply_bytes > VALUE_BYTES_MAX - DATA_BYTES_MAX:
                    break
            return max(1, int(count * AHEAD_SECONDS / max(clock() - start, 1e-6)))
        finally:
            self._put_back_waiting()
            await timer.stop()

    async def _handle(self, membership: Recipient, message: Numbered) -> int:
        """Runs the handler, and returns the size of its reply."""
        reply = b""
        try:
            reply = membership._encode_reply(await self._handler(message))
        finally:
            self._replies[message.number] = reply
        return len(reply)

    def _put_back_waiting(self) -> None:
        while self._waiting:
            self._replies[self._waiting.popleft().number] = b""

    async def _settle_late(self, membership: Recipient) -> None:
        await anyio.sleep(HOLD_SECONDS)
        self._put_back_waiting()
        await self._settle(membership)

    async def _settle(self, membership: Recipient) -> None:
        """Sends the replies without receiving. After ``RELEASE_SECONDS``, that continues in the background.
        If it fails, the replies stay for the next command."""
        if replies := dict(self._replies):
            self._replies.clear()
            try:
                with shielded_timeout(RELEASE_SECONDS), Patience(True):
                    await membership._acknowledge_many(replies)
            except QuorateError as error:
                self._replies.update(replies)
                if membership.remaining():
                    self._port._warn(f"the group has not confirmed the replies to {[*replies]}: {error}")
