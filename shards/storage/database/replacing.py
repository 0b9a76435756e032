"""Replaces the journal's contents with a store that was made offline, for ``snapshot restore`` and
``recover``.

All new records except the last are marked as unfinished. So if the replacement is interrupted, no process
takes over, either with a partial copy or with the old contents.
"""

from __future__ import annotations

import secrets

from quorate.shards.storage.database.journal import UNFINISHED, Journal, JournalState, Record
from quorate.shards.storage.database.kept import KeptRecords
from quorate.shards.storage.database.shipping import Cache, ShippingStore
from quorate.shards.storage.database.steps import BODY_BYTES
from quorate.shards.storage.database.writer import Writer


async def force_takeover(journal: Journal, state: JournalState) -> Writer:
    """Takes over the journal as it was in ``state``, even if it lacks acknowledged records. Returns the new
    writer. Raises ``JournalError``."""
    head = state.head
    takeover = Record(head.seq + 1, secrets.token_bytes(16), head.cluster, head.base, UNFINISHED)
    await journal.append(takeover, head.writer, state.timeline)
    return Writer(journal, KeptRecords(0), takeover, state.timeline)


async def replace_contents(writer: Writer, cache: Cache, cluster: bytes) -> None:
    """Copies a store into a journal that :func:`force_takeover` has taken over, and then resigns, so that any
    process can take over. Raises ``JournalError``."""
    store = ShippingStore(cache, 0, BODY_BYTES // 2)
    store.begin_copy()
    while store.copy_slice():
        writer.add(store.take())
        await writer.flush()
    store.resign()
    writer.add(store.take())
    writer.finish(cluster)
    await writer.flush()
