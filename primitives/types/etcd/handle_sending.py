"""Sends a transaction to an etcd key space, in a form that fits the cluster's limits.

A command may scan only a limited number of entries, and its answer must fit into a frame. A transaction that
exceeds these limits is refused and changes nothing. The client then sends it again *bare*, without its reads,
and ``handle_moments.py`` reads their results afterwards. From feature level 9 on, a bare transaction also
carries verdicts on its ranges: see ``machine_verdicts.py``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

import anyio

from quorate.primitives.backoff import Pauses
from quorate.primitives.errors import CommandRefused, Overloaded, TooLarge, UpgradeNeeded
from quorate.primitives.types.etcd.handle_reading import Command, Pages, Query, Reading, until_whole
from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_entries import entry_relates
from quorate.primitives.types.etcd.machine_verdicts import FAILED, HELD, OUTDATED, to_judge
from quorate.primitives.types.etcd.wire import (
    CLEANING,
    STEPS_MAX,
    WIDTH_MAX,
    EtcdCheck,
    EtcdFlag,
    EtcdOutcome,
    EtcdRange,
    EtcdTarget,
    EtcdTransaction,
    Refusal,
    decode_outcome,
    encode_keys,
    encode_transaction,
)
from quorate.primitives.wire.limits import REQUEST_BYTES_MAX
from quorate.primitives.wire.records import U64, Answer

WAIT_S: Final = 60.0
"""How long a transaction waits for the rows of earlier removals to be cleaned up."""
PAUSE_S: Final = 0.01
PAUSE_S_MAX: Final = 0.25
PASSING: Final = (CLEANING, OUTDATED)
"""The error texts of temporary refusals, after which the transaction is retried."""
_RANGES_MAX: Final = 2
"""A read-only transaction with more ranges than this is sent as READ_LARGE, whose lower scan limit cuts the
ranges short."""


class Sent(NamedTuple):
    """The cluster's decoded answer to a transaction."""

    revision: int
    outcome: EtcdOutcome
    is_bare: bool
    """Whether the transaction was sent without its reads, so that the outcome lacks all ranges and previous
    entries."""


def _steps(transaction: EtcdTransaction) -> list[Any]:
    """Returns all steps of both branches, including those of nested transactions."""
    steps = [*transaction.then, *transaction.otherwise]
    return steps + [inner for step in steps if isinstance(step, EtcdTransaction) for inner in _steps(step)]


def _bare(transaction: EtcdTransaction) -> EtcdTransaction:
    checks, then, otherwise = transaction
    return EtcdTransaction(checks, tuple(map(_bare_step, then)), tuple(map(_bare_step, otherwise)))


def _bare_step(step: Any) -> Any:
    if isinstance(step, EtcdTransaction):
        return _bare(step)
    if isinstance(step, EtcdRange):  # A bad revision must still fail the transaction.
        return EtcdRange(step.key, revision=step.revision, flags=EtcdFlag.COUNT_ONLY)
    return step._replace(flags=step.flags & ~EtcdFlag.PREVIOUS)


def _encoded(transaction: EtcdTransaction) -> bytes:
    body = encode_transaction(transaction)
    if len(body) > REQUEST_BYTES_MAX:
        raise TooLarge(f"a transaction of {len(body)} bytes; at most {REQUEST_BYTES_MAX} are allowed")
    return body


def _decoded(transaction: EtcdTransaction, answer: Answer, *, is_bare: bool = False) -> Sent:
    revision = int(U64.unpack_from(answer.result)[0])
    return Sent(revision, decode_outcome(transaction, answer.result, U64.size), is_bare)


async def send_once(command: Command, transaction: EtcdTransaction) -> Sent:
    """Sends a transaction unchanged, in a single command and without retries."""
    return _decoded(transaction, await command(Op.TRANSACT, [], _encoded(transaction)))


class Sender:
    """Sends the transactions of one client."""

    __slots__ = ("_command", "_is_wide", "_query", "_reading")

    def __init__(
        self,
        command: Command,
        reading: Callable[[int], Reading],
        *,
        query: Query | None = None,
        is_wide: bool = False,
    ) -> None:
        """``reading`` creates the :class:`Reading` for each attempt of a read, from the number of earlier
        attempts. With ``query``, a read-only transaction is sent as a query instead of a command. ``is_wide``
        means that the caller limits the number of steps itself, and may permit more than etcd's default."""
        self._command: Final = command
        self._reading: Final = reading
        self._query: Final = query
        self._is_wide: Final = is_wide

    async def send(self, transaction: EtcdTransaction) -> Sent:
        """Runs a transaction. Raises struct.error for a number that does not fit."""
        body, steps = _encoded(transaction), _steps(transaction)
        is_read = self._query is not None and all(isinstance(s, EtcdRange | EtcdTransaction) for s in steps)
        if is_read:
            is_large = sum(isinstance(s, EtcdRange) and bool(s.range_end) for s in steps) > _RANGES_MAX
        else:
            is_large = self._is_wide and (len(transaction.then) > WIDTH_MAX or len(steps) > STEPS_MAX)
        # Checks of a range's values are evaluated by the client: a command's limits count only entries, and
        # comparing their values may read gigabytes.
        has_large, is_bare = True, any(check.target == EtcdTarget.VALUE for check in to_judge(transaction))
        if is_bare:
            body, is_large = _encoded(_bare(transaction)), True
        pauses, waited_s = Pauses(PAUSE_S, PAUSE_S_MAX), 0.0
        while True:
            try:
                if not is_large:
                    answer = await self._ask(Op.TRANSACT, QueryOp.READ, [], body, is_read)
                else:
                    revision, verdicts = await self._judge(transaction) if is_bare else (0, b"")
                    args, whole = [revision], body + verdicts
                    answer = await self._ask(Op.TRANSACT_LARGE, QueryOp.READ_LARGE, args, whole, is_read)
                return _decoded(transaction, answer, is_bare=is_bare)
            except UpgradeNeeded:
                if not is_large:
                    raise
                has_large = is_large = False
            except CommandRefused as refused:
                if is_large or not (has_large and self._is_wide and str(refused) == Refusal.TOO_MANY_STEPS):
                    raise
                is_large = True
            except (TooLarge, Overloaded) as error:
                if isinstance(error, Overloaded) and str(error) not in PASSING:
                    raise
                if not is_bare:
                    body, is_bare, is_large = _encoded(_bare(transaction)), True, has_large
                elif isinstance(error, TooLarge) or waited_s > WAIT_S:
                    raise
                else:
                    pause_s = pauses.next_s()
                    await anyio.sleep(pause_s)
                    waited_s += pause_s

    async def _ask(self, command: int, query: int, args: list[Any], body: bytes, is_read: bool) -> Answer:
        if len(body) > REQUEST_BYTES_MAX:
            raise TooLarge(f"a transaction and the keys that decide its checks have {len(body)} bytes")
        answer = await self._query(query, args, body) if is_read and self._query is not None else None
        # The query returns None if the key space does not exist yet. The command then creates it.
        return answer or await self._command(command, args, body)

    async def _judge(self, transaction: EtcdTransaction) -> tuple[int, bytes]:
        """Evaluates the transaction's checks of ranges at the client, by reading these ranges. Returns the
        revision that it read, and the encoded results (verdicts)."""
        checks = to_judge(transaction)

        async def judge(reading: Reading) -> tuple[int, bytes]:
            revision, verdicts = 0, []
            for check in checks:
                flags = EtcdFlag.UNCOUNTED | (0 if check.target == EtcdTarget.VALUE else EtcdFlag.KEYS_ONLY)
                asked = EtcdRange(check.key, check.range_end, revision, 0, flags)
                pages = Pages(reading, asked, is_kept=True)
                verdicts.append(await _verdict(check, pages))
                revision = pages.revision
            return revision, encode_keys(*verdicts)

        return await until_whole(self._reading, judge)


async def _verdict(check: EtcdCheck, pages: Pages) -> bytes:
    last = b""
    while not pages.is_done:
        for entry in (await pages.next()).entries:
            if not entry_relates(check, entry):
                return FAILED + entry.key
            last = entry.key
    return HELD + last
