"""The client's handle for groups of clients."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Generic, TypeVar

import anyio
from typing_extensions import TypeForm

from quorate.primitives.errors import (
    Code,
    Deleted,
    OutcomeUnknown,
    QuorateError,
    SessionClosing,
    SessionLost,
    TooLarge,
    UpgradeNeeded,
)
from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import (
    LINEARIZABLE,
    ClientPort,
    InterruptProtected,
    Lease,
    ReadLevel,
    run_concurrently,
)
from quorate.primitives.handles.holding import Held
from quorate.primitives.handles.keeping import MaintainedBlock
from quorate.primitives.handles.lasting import PATIENCE, Patience, retry_transient
from quorate.primitives.handles.many import PartitionScan
from quorate.primitives.handles.marks import READ, WAIT, WRITE, single_request
from quorate.primitives.handles.serving import check_functions
from quorate.primitives.handles.values import PLAIN, UNTYPED, Codec, V, codec_of
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape
from quorate.primitives.handles.watching import Watch, WatchedHandle
from quorate.primitives.levels import LEVEL_OF_MESSAGE_BATCHES
from quorate.primitives.public import publish
from quorate.primitives.types.group.handle_serving import MessageServer, Replies
from quorate.primitives.types.group.machine import (
    DATA_BYTES_MAX,
    JOINED,
    LEFT,
    LOST,
    MEMBER_HEADER,
    RECEIVED,
    UPDATED,
    GroupMachine,
    Op,
    QueryOp,
    decode_acknowledgement,
    split_deliveries,
)
from quorate.primitives.types.map.handle_cached import CacheContext, CachedMap
from quorate.primitives.wire.codec import Key, encode_key, read_key
from quorate.primitives.wire.durations import Duration, to_ttl_ms
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64, Answer
from quorate.primitives.wire.together import format_name

M = TypeVar("M", default=Any)
"""The type of messages."""
R = TypeVar("R", default=Any)
"""The type of replies."""

SENDS_MAX: Final = 200
"""The maximum number of messages that one :meth:`Group.send_all` has in flight at a time."""


class MembershipEnded(QuorateError):
    """This membership has ended: its client left, or the group was deleted. Join again."""


@dataclass(frozen=True, slots=True)
class Member(Generic[V]):
    """A member of a group."""

    id: Any
    """The member's id, chosen by the client that joined."""
    metadata: V
    """The data that the client gave about itself, such as its address."""
    session: int
    """The number of the client's session in the Raft group. ``quorate session ls`` shows it."""
    token: int
    """The fencing token of the membership."""
    is_lost: bool = False
    """Whether the client's session has ended. The member may come back within its grace period."""


@dataclass(frozen=True, slots=True)
class Message(Generic[M]):
    """A message that a member received. Pass it to :meth:`Membership.acknowledge`."""

    number: int
    """The message's id. It stays the same if the message is later delivered to another member."""
    value: M
    """The value that was sent."""


@dataclass(frozen=True, slots=True)
class Reply(Generic[R]):
    """The acknowledgement of a message."""

    id: Any
    """The id of the member that acknowledged it."""
    value: R
    """The member's reply, or None if the member gave no reply."""


def _decode_member(codec: Codec, content: bytes) -> Member:
    _revision, token, session, is_lost, length = MEMBER_HEADER.unpack_from(content)
    metadata_offset = MEMBER_HEADER.size + length
    return Member(
        read_key(content[MEMBER_HEADER.size : metadata_offset]),
        codec.read(content[metadata_offset:]),
        session,
        token,
        is_lost,
    )


def _decode_page_row(codec: Codec, id: bytes, content: bytes) -> tuple[Member, int]:
    return _decode_member(codec, content), int(U64.unpack_from(content)[0])


def _encode(codec: Codec, value: Any, description: str) -> bytes:
    """Encodes metadata, a message or a reply, and checks its size. Raises TypeError or TooLarge."""
    encoded = codec.encode(value)
    if len(encoded) > DATA_BYTES_MAX:
        raise TooLarge(f"{description} of {len(encoded)} bytes; at most {DATA_BYTES_MAX} are allowed")
    return encoded


def _list_lengths(replies: Replies) -> list[int]:
    return [item for number, reply in replies.items() for item in (number, len(reply))]


class Membership(Held, Generic[V, M, R]):
    """This client's membership in a group. It lasts until the client leaves or loses its lease.

    ``async with membership:`` runs a block and then leaves the group. If the lease is lost, the block is
    cancelled and SessionLost raised. A membership can be entered once.
    """

    WHAT = "the membership in"

    __slots__ = ("_group", "id")

    def __init__(self, group: Group[V, M, R], token: int, lease: Lease, id: Key) -> None:
        super().__init__(group._port, group._ref, token, lease)
        self._group: Final = group
        self.id: Final = id
        """The member's id."""

    @single_request(WAIT)
    async def leave(self) -> bool:
        """Leaves the group at once, without a grace period; the same as :meth:`release`. Messages that wait
        for this member are not delivered."""
        return await self.release()

    async def _send_release(self) -> Answer:
        return await self._port.command(self._ref, Op.LEAVE, [self.token], carry_on=True)

    @single_request(WRITE)
    async def update(self, metadata: V) -> None:
        """Replaces the metadata. Raises SessionLost if the lease is lost, and :class:`MembershipEnded` after
        :meth:`leave`, as the other methods of a membership do."""
        await self._update(_encode(self._group._codec, metadata, "metadata"))

    async def _update(self, encoded: bytes) -> None:
        self._raise_if_ended(await self._port.command(self._ref, Op.UPDATE, [self.token], encoded))

    @single_request(WAIT)
    async def receive(self) -> Message[M]:
        """Waits for the next message to this member or to any member, and returns it.

        Acknowledge the message once you have handled it. This client may die or leave before that. A message
        to any member then goes to another member. A message to this particular member is kept during the
        member's grace period, in case it rejoins. So a message may be handled twice. A cancelled call leaves
        the message for the next call.
        """
        answer = self._raise_if_ended(
            await self._port.command(self._ref, Op.RECEIVE, [self.token], deferred=True)
        )
        return self._decode_message(answer.result)

    def _decode_message(self, delivery: bytes) -> Message[M]:
        _token, number = RECEIVED.unpack_from(delivery)
        return Message(number, self._group._message_codec.read(delivery[RECEIVED.size :]))

    def messages(self) -> AsyncIterator[Message[M]]:
        """Iterates over the messages as :meth:`receive` returns them, with ``async for``. The iteration ends
        when the client leaves the group. The iterator does not have to be closed."""
        return _MessageIterator(self)

    @single_request(WRITE)
    async def acknowledge(self, message: Message[M], reply: R | None = None) -> bool:
        """Tells the sender that the message is handled, with a reply of at most 64 KiB. Returns False if the
        sender no longer waits."""
        args, encoded = [self.token, message.number], self._encode_reply(reply)
        return (await self._port.command(self._ref, Op.ACKNOWLEDGE, args, encoded)).code == Code.OK

    def _encode_reply(self, reply: object) -> bytes:
        return _encode(self._group._reply_codec, reply, "a reply")

    async def serve(
        self,
        handler: Callable[[Message[M]], Awaitable[R | None]],
        *,
        until: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        """Runs ``handler(message)`` for each message, one at a time and in order. The value that it returns
        is the reply. With many senders, this is several times as fast as a loop over :meth:`messages`.

        When ``until()`` returns, as in ``until=stop.wait``, the running handler finishes, and then the call
        returns. It also returns when the client has left the group. If the handler raises an error, so does
        the call. That message then returns to its place, as it does if the call is cancelled. A blocking
        client calls ``handler`` and ``until`` in other threads.

        Messages are received and acknowledged in batches, so those of a member's last moments count as not
        handled if it dies or leaves during the call. From a backlog, the member takes as many messages as it
        will start in 20 ms, and returns those that have not started after 0.1 s.

        Before ``quorate cluster upgrade``, it takes one message at a time. A message whose handler did not
        finish then stays with the member until it leaves.
        """
        refuse_in_transaction(self._port, "it may wait")
        check_functions(handler, until)
        await MessageServer(self._port, partial(_receive_until_left, self), handler).run(until)

    async def _receive_many(
        self, most: int, replies: Replies
    ) -> tuple[Membership[V, M, R], list[Message[M]]]:
        """Sends ``replies``, and waits for up to ``most`` messages."""
        if self._port._feature_level() >= LEVEL_OF_MESSAGE_BATCHES:
            args, body = [self.token, most, *_list_lengths(replies)], b"".join(replies.values())
            with suppress(UpgradeNeeded):  # The group's leader may not know the new feature level yet.
                answer = await self._port.command(self._ref, Op.RECEIVE_MANY, args, body, deferred=True)
                deliveries = split_deliveries(self._raise_if_ended(answer).result)
                return self, [self._decode_message(delivery) for delivery in deliveries]
        await self._acknowledge_many(replies)
        return self, [await self.receive()]

    async def _acknowledge_many(self, replies: Replies) -> None:
        command = partial(self._port.command, self._ref, carry_on=True)
        if self._port._feature_level() >= LEVEL_OF_MESSAGE_BATCHES:
            with suppress(UpgradeNeeded):
                args = [self.token, *_list_lengths(replies)]
                await command(Op.ACKNOWLEDGE_MANY, args, b"".join(replies.values()))
                return
        for number, reply in replies.items():
            if reply:
                await command(Op.ACKNOWLEDGE, [self.token, number], reply)

    def _raise_if_ended(self, answer: Answer) -> Answer:
        if answer.code != Code.OK:
            if self.lost:
                raise SessionLost(f"the lease under which {self.id!r} was a member is lost; join again")
            raise MembershipEnded(
                f"{self.id!r} is no member of {format_name(self._ref.name)} any more; join again"
            )
        return answer


_MEMBERSHIP_END_ERRORS: Final = (MembershipEnded, OutcomeUnknown, SessionClosing, SessionLost)
"""The errors that a call raises when its membership has ended, or is about to end."""


class Registration(InterruptProtected, Generic[V, M, R]):
    """A member that joins again whenever its membership is lost; see :meth:`Group.register`. Its calls wait
    while it is rejoining. After the block they raise :class:`MembershipEnded`."""

    __slots__ = (
        "_changed",
        "_error",
        "_grace_ms",
        "_group",
        "_logged_error_type",
        "_membership",
        "_metadata",
        "_port",
        "_ref",
        "id",
    )

    def __init__(self, group: Group[V, M, R], id: Key, grace_ms: int, metadata: bytes) -> None:
        self._group: Final = group
        self._port: Final = group._port
        self._ref: Final = group._ref
        self._grace_ms: Final = grace_ms
        self._metadata = metadata
        self._membership: Membership[V, M, R] | None = None
        """The most recent membership, which may be lost."""
        self._changed = anyio.Event()
        self._error: Exception | None = None
        """The error that has ended this registration, so that it will not join again. None while it is
        active."""
        self._logged_error_type: type[Exception] | None = None
        """The last kind of error that was logged since the member joined."""
        self.id: Final = id
        """The member's id."""

    @property
    def is_member(self) -> bool:
        """Whether this client is a member at this moment. Use it in a readiness check."""
        return self._error is None and self._membership is not None and self._membership.remaining() > 0

    @single_request(WRITE)
    async def update(self, metadata: V) -> None:
        """Replaces the metadata. Later rejoins use the new metadata too. If this call is cancelled, a later
        rejoin may restore the old metadata."""
        encoded = _encode(self._group._codec, metadata, "metadata")
        membership = None
        while True:
            membership = await self._wait_for_membership(membership)
            with suppress(*_MEMBERSHIP_END_ERRORS):
                await membership._update(encoded)
                self._metadata = encoded
                if not membership.lost:
                    return

    @single_request(WAIT)
    async def receive(self) -> Message[M]:
        """Like :meth:`Membership.receive`, but continues to wait after a lost session."""
        membership = None
        while True:
            membership = await self._wait_for_membership(membership)
            with suppress(*_MEMBERSHIP_END_ERRORS):
                return await membership.receive()

    def messages(self) -> AsyncIterator[Message[M]]:
        """Iterates over the messages as :meth:`receive` returns them, until the block ends."""
        return _MessageIterator(self)

    @single_request(WRITE)
    async def acknowledge(self, message: Message[M], reply: R | None = None) -> bool:
        """Like :meth:`Membership.acknowledge`. Also returns False if the membership that received the message
        is lost. The message may then be delivered again."""
        membership = await self._wait_for_membership(None)
        try:
            return await membership.acknowledge(message, reply)
        except _MEMBERSHIP_END_ERRORS:
            return False

    async def serve(
        self,
        handler: Callable[[Message[M]], Awaitable[R | None]],
        *,
        until: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        """Like :meth:`Membership.serve`, but continues after a lost session, until the block ends."""
        refuse_in_transaction(self._port, "it may wait")
        check_functions(handler, until)
        await MessageServer(self._port, partial(_receive_until_left, self), handler).run(until)

    async def _receive_many(
        self, most: int, replies: Replies
    ) -> tuple[Membership[V, M, R], list[Message[M]]]:
        membership = None
        while True:
            membership = await self._wait_for_membership(membership)
            with suppress(*_MEMBERSHIP_END_ERRORS):
                return await membership._receive_many(most, replies)

    async def _wait_for_membership(self, ended: Membership[V, M, R] | None) -> Membership[V, M, R]:
        """Waits until this client has an active membership, and returns it. The membership ``ended`` is known
        to be over, and is never returned."""
        refuse_in_transaction(self._port, "it may wait for its next membership: use join()")
        while self._error is None:
            if self._membership is not None and self._membership is not ended and self.is_member:
                return self._membership
            await self._changed.wait()
        raise self._error.with_traceback(None)

    async def _maintain(self, ready: anyio.Event) -> None:
        try:
            async with await self._group._join_when_free(
                self.id, self._grace_ms, self._metadata
            ) as membership:
                if ready.is_set():
                    self._log("is a member again")
                self._membership, self._logged_error_type = membership, None
                self._changed.set()
                self._changed = anyio.Event()
                ready.set()
                await anyio.sleep_forever()
        except QuorateError as error:
            if ready.is_set() and type(error) is not self._logged_error_type:
                self._logged_error_type = type(error)
                self._log(f"is no member now: {error}")
            raise

    def _log(self, message: str) -> None:
        self._port._warn(f"{self.id!r} of group {self._group.name!r} {message}")

    def _on_end(self, error: Exception | None) -> None:
        self._error = error or MembershipEnded(
            f"{self.id!r} has left {format_name(self._ref.name)}; register again"
        )
        self._changed.set()

    def __repr__(self) -> str:
        return f"<registration of {self.id!r} in {self._group.name!r}>"


async def _receive_until_left(
    member: Membership | Registration, most: int, replies: Replies
) -> tuple[Membership, list[Message]] | None:
    try:
        return await retry_transient(partial(member._receive_many, most, replies))
    except MembershipEnded:
        return None


class _MessageIterator(InterruptProtected):
    """An async iterator over the messages to a member. Unlike a generator, it needs no closing, so a loop can
    be left at any time."""

    __slots__ = ("_membership",)

    MAY_WAIT: Final = False
    """Blocking clients must not prefetch a message, since no other member could then get it."""

    def __init__(self, membership: Membership | Registration) -> None:
        self._membership: Final = membership

    def __aiter__(self) -> _MessageIterator:
        return self

    async def __anext__(self) -> Message:
        try:
            return await retry_transient(self._membership.receive)
        except MembershipEnded:
            raise StopAsyncIteration from None


def _build_event_shape(codec: Codec) -> EventShape:
    return EventShape(
        value=partial(_decode_member, codec),
        key=read_key,
        page=QueryOp.PAGE,
        row=partial(_decode_page_row, codec),
        kinds={JOINED: "joined", UPDATED: "updated", LOST: "lost", LEFT: "left"},
    )


class Group(WatchedHandle, Generic[V, M, R]):
    """A group of clients that know each other: for service discovery, and for work among peers.

    ``async with await client.group("web").join("web-1", {"port": 80}) as membership:`` makes this client a
    member for the duration of the block. All clients see the members and their metadata, and :meth:`watch`
    reports who joins and leaves. If a client dies or cannot reach the cluster, the others see its member
    leave within its session timeout.

    Members receive messages and acknowledge them. :meth:`send` addresses a specific member, :meth:`send_any`
    any one member, and :meth:`send_all` every member. Senders need not be members.

    In Python, ``type=`` is the class of the metadata. ``message_type=`` and ``reply_type=`` are the classes
    of messages and replies.

    These are groups of your programs. A *Raft group* is something else: nodes that replicate a part of all
    data. On the command line, this type is ``quorate client-group``, and ``quorate group`` is about Raft
    groups.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            group = client.group("documented web servers")
            async with await group.join("web-1", {"port": 8080}) as membership:
                member = await group.member("web-1")
                assert (member.metadata, member.token) == ({"port": 8080}, membership.token)
                await membership.update({"port": 8081})
                assert [(one.id, one.metadata["port"]) async for one in group] == [("web-1", 8081)]
            assert await group.member("web-1") is None

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = GroupMachine.TYPE
    NAME = GroupMachine.NAME
    EVENTS = _build_event_shape(PLAIN)
    _shape = staticmethod(_build_event_shape)

    __slots__ = ("_message_codec", "_reply_codec")

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        message_type: TypeForm[M] = UNTYPED,
        reply_type: TypeForm[R] = UNTYPED,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        super().__init__(port, namespace, name, partitions=0, read=read, codec=codec_of(type))
        self._message_codec: Final = codec_of(message_type)
        self._reply_codec: Final = codec_of(reply_type)

    @single_request(WAIT)
    async def join(
        self, id: Key, metadata: V | None = None, *, grace: Duration | None = None
    ) -> Membership[V, M, R]:
        """Joins the group and returns the membership, which is held until it is released or its lease is
        lost.

        ``id`` names the member, and ``metadata`` is a value of at most 64 KiB that all clients see. If
        another client is the member ``id``, the call waits until that client leaves. So a program that was
        killed can be restarted with its id at once, and joins when its previous session has ended.

        ``grace``: if the lease is lost, the member stays in the group for this many seconds, marked as lost.
        If it joins again meanwhile, it gets the messages that wait for it. Without ``grace`` it leaves at
        once.

        If the call is cancelled, its member is removed within a second. While a quota is reached or a disk is
        full, only a lost member can join, and its metadata must not grow.
        """
        refuse_in_transaction(self._port, "it may wait for the id: use try_join()")
        encoded = _encode(self._codec, metadata, "metadata")
        return await self._join_when_free(id, to_ttl_ms(grace, "grace"), encoded)

    async def _join_when_free(self, id: Key, grace_ms: int, encoded: bytes) -> Membership[V, M, R]:
        key = encode_key(id)
        membership = await self._join(id, key, grace_ms, encoded)
        while membership is None:
            with suppress(Deleted), Patience(bool(PATIENCE.get())):
                async with self._watch(key=key) as events:
                    # The watch has begun, so it reports every change after this attempt.
                    membership = await self._join(id, key, grace_ms, encoded)
                    while membership is None and (await anext(events)).kind not in ("left", "lost"):
                        pass
        return membership

    @single_request(WRITE)
    async def try_join(
        self, id: Key, metadata: V | None = None, *, grace: Duration | None = None
    ) -> Membership[V, M, R] | None:
        """Like :meth:`join`, but returns None if another client is the member ``id``."""
        encoded = _encode(self._codec, metadata, "metadata")
        return await self._join(id, encode_key(id), to_ttl_ms(grace, "grace"), encoded)

    async def _join(self, id: Key, key: bytes, grace_ms: int, metadata: bytes) -> Membership[V, M, R] | None:
        answer = await self._port.command(self._ref, Op.JOIN, [key, grace_ms], metadata, deferred=True)
        if answer.code != Code.OK:
            return None
        (token,) = U64.unpack(answer.result)
        return Membership(self, token, self._port.lease(self._ref), id)

    def register(
        self, id: Key, metadata: V | None = None, *, grace: Duration | None = None
    ) -> AbstractAsyncContextManager[Registration[V, M, R]]:
        """Keeps this client a member for the duration of a block: ``async with group.register("web-1",
        address):``. The block begins once the member has joined, as with :meth:`join`. The member leaves when
        the block ends.

        If the lease is lost or the group is deleted, the block continues, and the client joins again with the
        latest metadata. Another client may take the id first, so the block does not exclude others as a lock
        does. If the client is closed or loses the right to write, the block and the registration's calls
        raise that error."""
        grace_ms, encoded = to_ttl_ms(grace, "grace"), _encode(self._codec, metadata, "metadata")
        return MaintainedBlock(lambda: Registration(self, id, grace_ms, encoded))

    def cached(self) -> AbstractAsyncContextManager[CachedMap[Member[V]]]:
        """Caches the members in this process, by id: ``async with group.cached() as members:``. Like
        :meth:`members`, it includes lost members during their grace period. Otherwise it works like
        :meth:`Map.cached`."""
        return CacheContext(self, self.watch)

    @single_request(READ)
    async def member(self, id: Key, *, read: ReadLevel | None = None) -> Member[V] | None:
        """Returns a member, or None if there is none with that id."""
        key = encode_key(id)
        answer = await self._port.query(self._ref, QueryOp.GET, [key], read=read or self._read)
        return (
            None if answer is None or answer.code != Code.OK else _decode_member(self._codec, answer.result)
        )

    def members(self, *, read: ReadLevel | None = None) -> AsyncIterator[Member[V]]:
        """Iterates over the members by id, with ``async for``. Each page of up to 1,000 members and 256 KiB
        is read atomically."""
        return PartitionScan(
            self._port,
            self._ref,
            QueryOp.PAGE,
            lambda _, row: _decode_member(self._codec, row),
            values=True,
            read=read or self._read,
        )

    def __aiter__(self) -> AsyncIterator[Member[V]]:
        """Like :meth:`members`."""
        return self.members()

    @single_request(WRITE)
    async def forget(self, id: Key) -> bool:
        """Removes a lost member before its grace period ends. Returns False if the member is not lost, or if
        there is no such member."""
        return (await self._port.command(self._ref, Op.FORGET, [encode_key(id)])).code == Code.OK

    @single_request(WAIT)
    async def send(self, id: Key, value: M) -> Reply[R] | None:
        """Sends a message of at most 64 KiB to a member, and waits until the member acknowledges it. Returns
        None if there is no such member, or if it leaves before acknowledging.

        A member receives its messages from :meth:`Membership.receive` in the order in which they were sent.
        If this call is cancelled or the sender's lease is lost, the message is dropped, unless the member has
        already received it.
        """
        answer = await self._port.command(
            self._ref,
            Op.SEND,
            [encode_key(id)],
            _encode(self._message_codec, value, "a message"),
            deferred=True,
        )
        return None if answer.code != Code.OK else self._decode_reply(answer)

    @single_request(WAIT)
    async def send_any(self, value: M) -> Reply[R]:
        """Sends a message to any one member, and waits until a member acknowledges it. The message goes to
        the member that has waited longest. If that member leaves without acknowledging, it goes to another
        member. If the group has no members, the call waits for one."""
        answer = await self._port.command(
            self._ref, Op.SEND_ANY, [], _encode(self._message_codec, value, "a message"), deferred=True
        )
        return self._decode_reply(answer)

    def _decode_reply(self, answer: Answer) -> Reply[R]:
        id, reply = decode_acknowledgement(answer.result)
        return Reply(read_key(id), self._reply_codec.read(reply))

    @single_request(WAIT)
    async def send_all(self, value: M) -> list[Reply[R]]:
        """Sends a message to every member that is not lost, and waits until each has acknowledged it or left.
        Returns the replies. Each member gets a separate message, and 200 messages are sent at a time. So two
        concurrent calls may reach the members in different orders."""
        refuse_in_transaction(self._port, "it waits for the members")
        _encode(self._message_codec, value, "a message")
        ids = [member.id async for member in self.members(read=LINEARIZABLE) if not member.is_lost]
        replies: list[Reply[R]] = []
        for start in range(0, len(ids), SENDS_MAX):
            batch_replies = await run_concurrently(
                [partial(self.send, id, value) for id in ids[start : start + SENDS_MAX]]
            )
            replies += [reply for reply in batch_replies if reply is not None]
        return replies

    def watch(
        self,
        *,
        position: Position | None = None,
        initial: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch:
        """Watches the changes from now on: ``async with group.watch() as events``. An event's key is the
        member's id, and its value the :class:`Member`. The kinds are ``joined``, ``updated`` (the member has
        new metadata), ``lost`` (its session ended and its grace period began) and ``left``. The options are
        those of :meth:`Map.watch`."""
        return self._watch(position=position, initial=initial, progress=progress, buffer_bytes=buffer_bytes)


publish(Group, Member, Membership, MembershipEnded, Message, Registration, Reply)
