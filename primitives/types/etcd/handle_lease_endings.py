"""Client calls that wait until a key space's lease has ended, and all its entries are removed.

A command removes only a batch of a lease's entries, and timers remove the others. These calls poll until
that is done.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

import anyio

from quorate.primitives.errors import Code
from quorate.primitives.types.etcd import machine as etcd_machine
from quorate.primitives.types.etcd.handle_reading import Query
from quorate.primitives.types.etcd.wire import encode_keys
from quorate.primitives.types.kv import machine as kv_machine
from quorate.primitives.types.kv.machine_leases import ALL_REMOVED
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U64, Answer

POLL_S: Final = 0.01


def is_fully_revoked(revoke_answer: Answer) -> bool:
    """Whether the answer to an etcd key space's REVOKE says that no entry is left."""
    return revoke_answer.code == Code.OK and revoke_answer.result[U64.size :] == ALL_REMOVED


async def wait_for_kv_lease(query: Query, lease: int) -> None:
    """Waits until an ended lease of a ``kv`` key space has no entries."""
    args = [lease, b"", 1, False]
    # Polls, because the state is remote.
    while _has_keys(await query(kv_machine.QueryOp.LEASE_KEYS, args, b"")):  # noqa: ASYNC110
        await anyio.sleep(POLL_S)


async def wait_for_etcd_lease(query: Query, lease: int) -> None:
    """Waits until all entries of an ended etcd lease are removed. Also returns if a new lease has been
    granted with the same id."""
    while _has_keys(await query(etcd_machine.QueryOp.LEASE_KEYS, [lease, 1], encode_keys(b""))):
        if await _lease_exists(query, lease):
            return
        await anyio.sleep(POLL_S)


async def grant_etcd_lease(
    command: Callable[[int, list[Any]], Awaitable[Answer]], query: Query, lease: int, ttl_s: int
) -> Answer:
    """Sends GRANT, and retries while the id still belongs to an ended lease whose entries are being
    removed."""
    while True:
        answer = await command(etcd_machine.Op.GRANT, [lease, ttl_s])
        if answer.code == Code.OK or await _lease_exists(query, lease):
            return answer
        await anyio.sleep(POLL_S)


async def _lease_exists(query: Query, lease: int) -> bool:
    answer = await query(etcd_machine.QueryOp.LEASE, [lease], b"")
    return answer is not None and answer.code == Code.OK


def _has_keys(page: Answer | None) -> bool:
    if page is None:
        return False
    rows, has_more = decode_page(page.result)
    return has_more or bool(rows)
