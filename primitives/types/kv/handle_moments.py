"""Reads the rest of the ranges that did not fit into the answer to a key space's transaction.

The cluster's answer has at most 256 KiB of each range. The rest of the range must also show the state at the
time of its step, although a later step may have removed those entries. So the client reads the revision
before the transaction, and replays the earlier steps on each page.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from quorate.primitives.errors import Compacted, OutcomeUnknown, QuorateError
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.kv.handle_steps import EncodedStep, split_results
from quorate.primitives.types.kv.machine import HEAD, QueryOp, Step
from quorate.primitives.wire.limits import INT_MAX
from quorate.primitives.wire.pages import decode_page, encode_page
from quorate.primitives.wire.records import U64, Answer

Rows = list[tuple[bytes, bytes]]
"""Pairs of a key and its entry, encoded as in the state machine's answers."""
_NEXT_KEY_SUFFIX: Final = b"\x00"


async def complete_results(
    port: ClientPort, ref: Reference, args: list[Any], body: bytes, answer: Answer
) -> tuple[bool, list[bytes]]:
    """Returns whether a transaction's checks held, and the result of each step. If the answer has cut a range
    short, reads the rest of it, up to the step's limit. Raises OutcomeUnknown if that read fails, because the
    caller must not repeat the transaction."""
    held, results = split_results(answer.result)
    for index, result in enumerate(results):
        if len(result) < 2 or not result[0]:  # Skip results that are not pages, and pages that are complete.
            continue
        branch_start = args[0] if held else args[0] + args[1]
        steps = _decode_steps(args, body)[branch_start : branch_start + index + 1]
        try:
            with suppress(Compacted):  # The page then still says that the range has more.
                results[index] = (
                    await _complete_page(port, ref, answer.revision, steps, decode_page(result)[0]) or result
                )
        except QuorateError as error:
            text = f"the transaction took effect at revision {answer.revision}, but results are lost: {error}"
            raise OutcomeUnknown(text) from error
    return held, results


def _decode_steps(args: list[Any], body: bytes) -> list[EncodedStep]:
    steps: list[EncodedStep] = []
    body_offset = 0
    for index in range(2, len(args), 5):
        kind, key, end, number, length = args[index : index + 5]
        steps.append((kind, key, end, number, body[body_offset : body_offset + length]))
        body_offset += length
    return steps


async def _complete_page(
    port: ClientPort, ref: Reference, revision: int, steps: list[EncodedStep], rows: Rows
) -> bytes:
    """Completes the result of a range step. That step is the last item of ``steps``. ``rows`` are the entries
    that came with the transaction's answer. Returns the complete encoded page, or ``b""`` if ``rows`` already
    reach the step's limit."""
    *earlier_steps, (_, _, end, limit, _) = steps
    if len(rows) == limit:
        return b""
    start = rows[-1][0] + _NEXT_KEY_SUFFIX
    while len(rows) <= limit and start < end:
        args = [start, end, limit + 1 - len(rows), True, False, revision - 1]
        answer = await port.query(ref, QueryOp.RANGE, args)
        if answer is None:
            raise Compacted("the key space was deleted")
        page, has_more = decode_page(answer.result)
        page_end = page[-1][0] + _NEXT_KEY_SUFFIX if has_more else end
        rows += _replay_steps(
            {key: row for key, row in page if row}, start, page_end, earlier_steps, revision
        )
        start = page_end
    return encode_page(rows, limit, INT_MAX)


def _replay_steps(
    rows: dict[bytes, bytes], start: bytes, end: bytes, steps: list[EncodedStep], revision: int
) -> Rows:
    """Replays ``steps`` on ``rows``, the entries with ``start <= key < end``. Returns the resulting entries
    in key order."""
    for kind, key, range_end, lease, value in steps:
        if kind == Step.DELETE and range_end:
            rows = {row_key: row for row_key, row in rows.items() if not key <= row_key < range_end}
        elif kind == Step.DELETE:
            rows.pop(key, None)
        elif kind == Step.PUT and start <= key < end:
            created, changes, _ = HEAD.unpack_from(rows[key], U64.size) if key in rows else (revision, 0, 0)
            rows[key] = U64.pack(revision) + HEAD.pack(created, changes + 1, lease) + value
    return sorted(rows.items())
