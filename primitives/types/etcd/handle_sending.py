"""Sends a transaction to an etcd key space, in a form that fits the cluster's limits.

A command may scan only a limited number of entries, and its answer must fit into a frame. A transaction that
exceeds these limits is refused and changes nothing. The client then sends it again *bare*, without its reads,
and ``handle_moments.py`` reads their results afterwards. A bare transaction also carries *verdicts*, the
results of its range checks as the client has computed them: see ``machine_verdicts.py``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

import anyio

from quorate.primitives.backoff import RetryDelays
from quorate.primitives.errors import CommandRefused, Overloaded, TooLarge
from quorate.primitives.types.etcd.handle_reading import (
    Command,
    PageReader,
    Query,
    RangeReader,
    retry_if_compacted,
)
from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_entries import entry_satisfies
from quorate.primitives.types.etcd.machine_verdicts import FAILED, HELD, OUTDATED, list_range_checks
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
    encode_transaction_parts,
)
from quorate.primitives.wire.limits import REQUEST_BYTES_MAX
from quorate.primitives.wire.records import U64, Answer

WAIT_S: Final = 60.0
"""The maximum time, in seconds, that a transaction waits for the cleanup of earlier range deletions."""
PAUSE_S: Final = 0.01
PAUSE_S_MAX: Final = 0.25
TRANSIENT_ERRORS: Final = (CLEANING, OUTDATED)
"""The error texts of temporary refusals, after which the transaction is retried."""
_RANGES_MAX: Final = 2
"""The maximum number of ranges in a read-only transaction that is sent as READ. With more ranges, it is sent
as READ_LARGE, which has a lower scan limit and cuts the ranges short."""


class TransactionAnswer(NamedTuple):
    """The cluster's decoded answer to a transaction."""

    revision: int
    outcome: EtcdOutcome
    is_bare: bool
    """Whether the transaction was sent without its reads, so that the outcome lacks all ranges and previous
    entries."""


def _flatten_steps(transaction: EtcdTransaction) -> list[Any]:
    """Returns all steps of both branches, including those of nested transactions."""
    steps = [*transaction.then, *transaction.otherwise]
    return steps + [
        inner for step in steps if isinstance(step, EtcdTransaction) for inner in _flatten_steps(step)
    ]


def _strip_reads(transaction: EtcdTransaction) -> EtcdTransaction:
    checks, then, otherwise = transaction
    return EtcdTransaction(
        checks, tuple(map(_strip_step_reads, then)), tuple(map(_strip_step_reads, otherwise))
    )


def _strip_step_reads(step: Any) -> Any:
    if isinstance(step, EtcdTransaction):
        return _strip_reads(step)
    if isinstance(step, EtcdRange):  # A bad revision must still fail the transaction.
        return EtcdRange(step.key, revision=step.revision, flags=EtcdFlag.COUNT_ONLY)
    return step._replace(flags=step.flags & ~EtcdFlag.PREVIOUS)


def _encode_checked(transaction: EtcdTransaction) -> bytes:
    parts = encode_transaction_parts(transaction)
    if (size := sum(map(len, parts))) > REQUEST_BYTES_MAX:
        raise TooLarge(f"a transaction of {size} bytes; at most {REQUEST_BYTES_MAX} are allowed")
    return b"".join(parts)


def _decode_answer(
    transaction: EtcdTransaction, answer: Answer, *, is_bare: bool = False
) -> TransactionAnswer:
    revision = int(U64.unpack_from(answer.result)[0])
    return TransactionAnswer(revision, decode_outcome(transaction, answer.result, U64.size), is_bare)


async def send_once(command: Command, transaction: EtcdTransaction) -> TransactionAnswer:
    """Sends a transaction unchanged, in a single command and without retries."""
    return _decode_answer(transaction, await command(Op.TRANSACT, [], _encode_checked(transaction)))


class Sender:
    """Sends the transactions of one client."""

    __slots__ = ("_allows_many_steps", "_command", "_query", "_reading")

    def __init__(
        self,
        command: Command,
        reading: Callable[[int], RangeReader],
        *,
        query: Query | None = None,
        is_wide: bool = False,
    ) -> None:
        """``reading`` gets the number of earlier attempts of a read, and creates the :class:`RangeReader` for
        the next attempt. With ``query``, a read-only transaction is sent as a query instead of a command.
        ``is_wide`` means that the caller limits the number of steps itself, and may permit more steps than
        etcd's default."""
        self._command: Final = command
        self._reading: Final = reading
        self._query: Final = query
        self._allows_many_steps: Final = is_wide

    async def send(self, transaction: EtcdTransaction) -> TransactionAnswer:
        """Runs a transaction. Raises struct.error for a number that does not fit."""
        body, steps = _encode_checked(transaction), _flatten_steps(transaction)
        is_read = self._query is not None and all(
            isinstance(step, EtcdRange | EtcdTransaction) for step in steps
        )
        if is_read:
            is_large = (
                sum(isinstance(step, EtcdRange) and bool(step.range_end) for step in steps) > _RANGES_MAX
            )
        else:
            is_large = self._allows_many_steps and (
                len(transaction.then) > WIDTH_MAX or len(steps) > STEPS_MAX
            )
        # The client itself evaluates checks that compare the values in a range. A command's limits count only
        # entries, so comparing their values in the cluster could read gigabytes.
        is_bare = any(check.target == EtcdTarget.VALUE for check in list_range_checks(transaction))
        if is_bare:
            body, is_large = _encode_checked(_strip_reads(transaction)), True
        pauses, waited_s = RetryDelays(PAUSE_S, PAUSE_S_MAX), 0.0
        while True:
            try:
                if not is_large:
                    answer = await self._send_request(Op.TRANSACT, QueryOp.READ, [], body, is_read)
                else:
                    revision, verdicts = await self._compute_verdicts(transaction) if is_bare else (0, b"")
                    args, full_body = [revision], body + verdicts
                    answer = await self._send_request(
                        Op.TRANSACT_LARGE, QueryOp.READ_LARGE, args, full_body, is_read
                    )
                return _decode_answer(transaction, answer, is_bare=is_bare)
            except CommandRefused as refused:
                if is_large or not (self._allows_many_steps and str(refused) == Refusal.TOO_MANY_STEPS):
                    raise
                is_large = True
            except (TooLarge, Overloaded) as error:
                if isinstance(error, Overloaded) and str(error) not in TRANSIENT_ERRORS:
                    raise
                if not is_bare:
                    body, is_bare, is_large = _encode_checked(_strip_reads(transaction)), True, True
                elif isinstance(error, TooLarge) or waited_s > WAIT_S:
                    raise
                else:
                    pause_s = pauses.next_s()
                    await anyio.sleep(pause_s)
                    waited_s += pause_s

    async def _send_request(
        self, command_op: int, query_op: int, args: list[Any], body: bytes, is_read: bool
    ) -> Answer:
        if len(body) > REQUEST_BYTES_MAX:
            raise TooLarge(f"a transaction and the keys that decide its checks have {len(body)} bytes")
        answer = await self._query(query_op, args, body) if is_read and self._query is not None else None
        # The query returns None if the key space does not exist yet. The command then creates it.
        return answer or await self._command(command_op, args, body)

    async def _compute_verdicts(self, transaction: EtcdTransaction) -> tuple[int, bytes]:
        """Evaluates the transaction's range checks in the client, by reading their ranges. Returns the
        revision at which they were read, and the encoded results (verdicts)."""
        checks = list_range_checks(transaction)

        async def evaluate_checks(reading: RangeReader) -> tuple[int, bytes]:
            revision, verdicts = 0, []
            for check in checks:
                flags = EtcdFlag.UNCOUNTED | (0 if check.target == EtcdTarget.VALUE else EtcdFlag.KEYS_ONLY)
                request = EtcdRange(check.key, check.range_end, revision, 0, flags)
                pages = PageReader(reading, request, is_kept=True)
                verdicts.append(await _compute_verdict(check, pages))
                revision = pages.revision
            return revision, encode_keys(*verdicts)

        return await retry_if_compacted(self._reading, evaluate_checks)


async def _compute_verdict(check: EtcdCheck, pages: PageReader) -> bytes:
    last_key = b""
    while not pages.is_done:
        for entry in (await pages.next()).entries:
            if not entry_satisfies(check, entry):
                return FAILED + entry.key
            last_key = entry.key
    return HELD + last_key
