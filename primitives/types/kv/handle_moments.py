"""Completes the ranges that a transaction of a key space has read.

The cluster's answer has 256 KiB of each range. The rest must show the state at that step, too, although a
later step may have removed it. So the client reads the revision before the transaction, and repeats the
earlier steps on each page.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from quorate.primitives.errors import Compacted, OutcomeUnknown, QuorateError
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.kv.handle_steps import Encoded, results_of
from quorate.primitives.types.kv.machine import HEAD, QueryOp, Step
from quorate.primitives.wire.limits import INT_MAX
from quorate.primitives.wire.pages import decode_page, encode_page
from quorate.primitives.wire.records import U64, Answer

Rows = list[tuple[bytes, bytes]]
"""Pairs of a key and its entry, encoded as in the state machine's answers."""
_BEHIND: Final = b"\x00"


async def completed(
    port: ClientPort, ref: Reference, args: list[Any], body: bytes, answer: Answer
) -> tuple[bool, list[bytes]]:
    """Returns whether a transaction's checks held, and the result of each step. Ranges that the answer has
    cut short are read up to their limits. Raises OutcomeUnknown if that read fails, because the caller must
    not repeat the transaction."""
    held, results = results_of(answer.result)
    for at, result in enumerate(results):
        if len(result) < 2 or not result[0]:  # Skip results that are not pages, and pages that are complete.
            continue
        first = args[0] if held else args[0] + args[1]
        steps = _steps(args, body)[first : first + at + 1]
        try:
            with suppress(Compacted):  # The page then still says that the range has more.
                results[at] = await _page(port, ref, answer.revision, steps, decode_page(result)[0]) or result
        except QuorateError as error:
            text = f"the transaction took effect at revision {answer.revision}, but results are lost: {error}"
            raise OutcomeUnknown(text) from error
    return held, results


def _steps(args: list[Any], body: bytes) -> list[Encoded]:
    steps: list[Encoded] = []
    taken = 0
    for at in range(2, len(args), 5):
        kind, key, end, number, length = args[at : at + 5]
        steps.append((kind, key, end, number, body[taken : taken + length]))
        taken += length
    return steps


async def _page(port: ClientPort, ref: Reference, revision: int, steps: list[Encoded], rows: Rows) -> bytes:
    """Reads the rest of the range of the last of ``steps``, whose first ``rows`` came with the transaction.
    Returns the complete encoded page, or ``b""`` if ``rows`` already reach the step's limit."""
    *earlier, (_, _, end, limit, _) = steps
    if len(rows) == limit:
        return b""
    start = rows[-1][0] + _BEHIND
    while len(rows) <= limit and start < end:
        args = [start, end, limit + 1 - len(rows), True, False, revision - 1]
        answer = await port.query(ref, QueryOp.RANGE, args)
        if answer is None:
            raise Compacted("the key space was deleted")
        page, more = decode_page(answer.result)
        until = page[-1][0] + _BEHIND if more else end
        rows += _changed({key: row for key, row in page if row}, start, until, earlier, revision)
        start = until
    return encode_page(rows, limit, INT_MAX)


def _changed(rows: dict[bytes, bytes], start: bytes, end: bytes, steps: list[Encoded], revision: int) -> Rows:
    """Replays ``steps`` on ``rows``, the entries with ``start <= key < end``. Returns the resulting entries
    in key order."""
    for kind, key, until, lease, value in steps:
        if kind == Step.DELETE and until:
            rows = {other: row for other, row in rows.items() if not key <= other < until}
        elif kind == Step.DELETE:
            rows.pop(key, None)
        elif kind == Step.PUT and start <= key < end:
            created, changes, _ = HEAD.unpack_from(rows[key], U64.size) if key in rows else (revision, 0, 0)
            rows[key] = U64.pack(revision) + HEAD.pack(created, changes + 1, lease) + value
    return sorted(rows.items())
