"""The contents of the journal's records. This is a store format: see ``FORMAT`` in ``journal.py``.

A *step* is one change of the store. The steps of one sync make a *message*: a MessagePack array, followed by
its CRC-32C. A message is cut into the bodies of one or more records, so that standbys see new records, and
know that the writer is alive, even while a large message is being written. Each body begins with a byte that
says whether the message continues. A message counts only once it is whole. A record with an empty body
belongs to no message.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec import msgpack

from quorate.shards.replica.messages.checksum import crc32c
from quorate.shards.storage.database.journal import Incompatible

NODE_NAME: Final = "database"
"""The name of the cluster's single node, which the active process runs."""
BODY_BYTES: Final = 1 << 20
RECORD_OVERHEAD_BYTES: Final = 160
"""The size of a record in the database, without its body."""
LAST_PART: Final = b"\0"
MORE_PARTS: Final = b"\1"
BATCH: Final = 0
"""The tag of :class:`Batch`. The engine's thread encodes a batch as a plain tuple, which is faster."""


class Batch(msgspec.Struct, tag=BATCH, array_like=True):
    """A step that holds one write batch of the engine, in the form of
    :class:`~quorate.shards.storage.store.batch.RocksBatch`."""

    ranges: list[tuple[int, bytes, bytes]]
    rows: list[tuple[int, bytes, bytes | dict[bytes, bytes | None] | None]]


class Note(msgspec.Struct, tag=1, array_like=True):
    """A step that updates the groups' saved log times, by writing ``data`` at the offset ``at``. Without
    these steps, TTLs would restart at each takeover."""

    at: int
    data: bytes


class Identity(msgspec.Struct, tag=2, array_like=True, frozen=True):
    """The store's identity, which a data directory would keep in its small files. Each copy of the store in
    the journal begins with this step."""

    store_id: bytes
    level: int
    admission: bytes | None = None
    """The node's encoded admission record; None unless the cluster was restored from a backup."""


class Copy(msgspec.Struct, tag=3, array_like=True):
    """A step that holds one slice of a copy of the store. Its rows are (column family, key, value), and were
    read between two batches. Only a process that is building a new cache needs these steps."""

    rows: list[tuple[int, bytes, bytes]]


class Copied(msgspec.Struct, tag=4, array_like=True):
    """A step that marks the end of a copy of the store. ``size`` is the copy's size in bytes. A cache is
    complete if it has replayed all steps since the copy began."""

    size: int


class Resigned(msgspec.Struct, tag=5, array_like=True):
    """Marks that the writer has stopped, so that a standby can take over without waiting."""


Step = Batch | Note | Identity | Copy | Copied | Resigned
encode: Final = msgpack.Encoder().encode
_DECODER: Final = msgpack.Decoder(list[Step])


def encode_message(steps: Sequence[bytes], body_bytes: int = BODY_BYTES) -> list[bytes]:
    """Joins encoded steps into a message with a checksum, and splits it into the bodies of journal
    records."""
    message = b"".join([b"\xdd", len(steps).to_bytes(4, "big"), *steps])
    message += crc32c(message).to_bytes(4, "big")
    return [
        (MORE_PARTS if offset + body_bytes < len(message) else LAST_PART)
        + message[offset : offset + body_bytes]
        for offset in range(0, len(message), body_bytes)
    ]


def decode_message(bodies: Sequence[bytes], seq: int) -> list[Step]:
    """Joins the record bodies of a message, and decodes its steps. ``seq`` is the message's last record, for
    error messages. Raises :class:`Incompatible` if the checksum or the decoding fails."""
    data = b"".join([body[1:] for body in bodies])
    message = data[:-4]
    if crc32c(message).to_bytes(4, "big") != data[-4:]:
        raise Incompatible(f"record {seq} of the journal fails its checksum: restore a backup")
    try:
        return _DECODER.decode(message)
    except msgspec.DecodeError as error:
        raise Incompatible(
            f"this release cannot read record {seq} of the journal ({error}): use the release of Quorate "
            "that wrote it, or a later one"
        ) from error
