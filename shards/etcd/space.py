"""The key space of a namespace, with the rights of one caller."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

import trio

from quorate.primitives.errors import Code, QuorateError
from quorate.primitives.etcd_machine import EtcdMachine, Op, QueryOp
from quorate.primitives.etcd_steps import (
    MANY,
    EtcdDelete,
    EtcdDeleted,
    EtcdFlag,
    EtcdOutcome,
    EtcdPage,
    EtcdRange,
    EtcdTransaction,
    decode_outcome,
    decode_page,
    encode_keys,
    encode_range,
    encode_transaction,
    rest_of,
)
from quorate.primitives.handle import LINEARIZABLE, SEQUENTIAL
from quorate.primitives.position import Position
from quorate.primitives.records import U64, Answer
from quorate.primitives.reference import Reference
from quorate.primitives.watch import WatchPort
from quorate.router.client.client import Client
from quorate.shards.etcd.refusals import failure_of
from quorate.shards.etcd.translation import changes_nothing
from quorate.shards.etcd.varints import varint

NAME: Final = "etcd"
"""The primitive's name in each namespace."""
REQUEST_S: Final = 7.0
"""A request that takes longer fails, as with etcd. Its client may have a shorter limit of its own."""
FEED_BYTES: Final = 32 << 20
"""What a watch of the whole key space buffers."""
FIRST: Final = 1
"""The revision of a key space without changes."""


class State(NamedTuple):
    """What is known of the whole key space."""

    revision: int
    oldest: int
    """The oldest revision that can be read; 0: any."""


class Member(NamedTuple):
    """What each answer says of the node that sends it."""

    cluster: int
    number: int
    term: int


class Found(NamedTuple):
    """The answer to a range."""

    revision: int
    """The present one."""
    page: EtcdPage
    """Everything that was asked for. Something follows only if the limit has kept it out."""


_NOTHING: Final = EtcdPage((), 0, True, b"")


class KeySpace:
    """The key space. Except where they say otherwise, the methods raise Failure."""

    def __init__(self, client: Client, namespace: str, member: Member) -> None:
        self._client: Final = client
        self.ref: Final = Reference(namespace, NAME, EtcdMachine.TYPE, 0, None)
        self.member: Final = member
        self.header_parts: Final = (
            b"\x08" + varint(member.cluster) + b"\x10" + varint(member.number),
            b"\x20" + varint(member.term),
        )
        """What an encoded ``ResponseHeader`` has before and behind the revision."""

    def header(self, revision: int) -> bytes:
        """An encoded ``ResponseHeader``."""
        begin, end = self.header_parts
        return b"".join((begin, b"\x18", varint(revision), end)) if revision else begin + end

    async def create(self) -> None:
        """Creates the key space, so that operators see it before it has keys. Raises QuorateError."""
        await self._client.spread(self.ref, [], create=True)

    async def command(self, op: int, arguments: list[Any], body: bytes = b"") -> Answer:
        """Runs a command."""
        try:
            with trio.fail_after(REQUEST_S):
                return await self._client.command(self.ref, op, arguments, body)
        except (QuorateError, trio.TooSlowError) as error:
            raise failure_of(error) from error

    async def query(
        self, op: int, arguments: list[Any], body: bytes = b"", *, is_local: bool = False
    ) -> Answer | None:
        """Answers a query; None if the key space does not exist. ``is_local``: the answer may be a little
        old."""
        level = SEQUENTIAL if is_local else LINEARIZABLE
        try:
            with trio.fail_after(REQUEST_S):
                return await self._client.query(self.ref, op, arguments, body, read=level)
        except (QuorateError, trio.TooSlowError) as error:
            raise failure_of(error) from error

    # --- Keys -----------------------------------------------------------------------------------------

    async def transact(self, transaction: EtcdTransaction) -> tuple[int, EtcdOutcome]:
        """Runs a transaction. Returns the revision after it."""
        body = encode_transaction(transaction)
        if changes_nothing(transaction):
            answer = await self.query(QueryOp.READ, [], body)
            if answer is None:  # The key space has nothing that the transaction could read.
                answer = await self.command(Op.TRANSACT, [], body)
        else:
            answer = await self.command(Op.TRANSACT, [], body)
        revision: int = U64.unpack_from(answer.result)[0]
        outcome = decode_outcome(transaction, answer.result, U64.size)
        return revision, outcome

    async def range(self, asked: EtcdRange, *, is_local: bool = False) -> Found:
        """Reads a range at one revision, in as many parts as it takes."""
        answer = await self.query(QueryOp.RANGE, [], encode_range(asked), is_local=is_local)
        if answer is None:
            return Found(FIRST, _NOTHING)
        revision: int = U64.unpack_from(answer.result)[0]
        page = decode_page(answer.result, U64.size)
        if page.after or not page.is_counted:
            page = await self.completed(asked, page, asked.revision or revision, is_local=is_local)
        return Found(revision, page)

    async def completed(
        self, asked: EtcdRange, page: EtcdPage, revision: int, *, is_local: bool = False
    ) -> EtcdPage:
        """Adds to the first page of a range what it lacks, as it was at ``revision``."""
        entries, last = list(page.entries), page
        rest = rest_of(asked, page, revision)
        while rest is not None:
            answer = await self.query(QueryOp.RANGE, [], encode_range(rest), is_local=is_local)
            if answer is None:  # Somebody has just deleted the key space.
                return _NOTHING
            last = decode_page(answer.result, U64.size)
            entries += last.entries
            rest = rest_of(rest, last, revision)
        total = page.total
        if not page.is_counted:
            total = await self.count(asked.key, asked.range_end, revision)
        return EtcdPage(tuple(entries), total, True, last.after)

    async def count(self, key: bytes, range_end: bytes, revision: int) -> int:
        """Counts the entries of a range."""
        total = 0
        while key:
            answer = await self.query(QueryOp.COUNT, [revision], encode_keys(key, range_end))
            if answer is None:
                break
            total += U64.unpack_from(answer.result)[0]
            key = answer.result[U64.size :]
        return total

    async def deleted(self, step: EtcdDelete, found: EtcdDeleted, revision: int) -> EtcdDeleted:
        """What a step has removed at ``revision``, if it was too much to be counted at once."""
        if found.deleted != MANY:
            return found
        if step.flags & EtcdFlag.PREVIOUS:
            removed = await self.range(EtcdRange(step.key, step.range_end, revision - 1))
            return EtcdDeleted(removed.page.total, removed.page.entries)
        return EtcdDeleted(await self.count(step.key, step.range_end, revision - 1), ())

    # --- For watches ----------------------------------------------------------------------------------

    async def state(self) -> State:
        """The present state."""
        answer = await self.query(QueryOp.STATE, [])
        if answer is None:
            return State(FIRST, 0)
        return State(*(number for (number,) in U64.iter_unpack(answer.result)))

    async def watch(self, after: int) -> WatchPort:
        """The events after a revision."""
        answer = await self.query(QueryOp.AT, [after])
        now = await self._client.position(self.ref)
        if answer is None or answer.code != Code.OK or now is None:
            return self._client.watch(self.ref, previous=True, buffer_bytes=FEED_BYTES)
        position = Position.at(now.cluster, now.primitive, [U64.unpack(answer.result)[0]])
        return self._client.watch(self.ref, after=position, previous=True, buffer_bytes=FEED_BYTES)
