"""Keeps a generated number from repeating under one name.

Fencing tokens, terms and lease ids are revisions. A new cluster and a restored one take their first revision
from the clock (``wire/succession.py``), and ``catalog.py`` keeps revisions rising across a deletion.

Other numbers are counted by their primitive: task ids, sequential names, queue positions, log indexes,
generated ids and etcd's revisions. Such a type sets ``Machine.NUMBERS_LEVEL``, and implements
``state_to_inherit`` and ``inherit``. Its *high-water mark* is 8 bytes, and tells a later primitive where to
continue. The marks are in the catalog's table ``INHERITED_STATE``:

- A deletion stores the primitive's mark under its type and name. An unused name has no mark, so its numbers
  begin with the first one.
- A restore or a recovery raises all marks, and the counters of all primitives. It cannot know which names the
  lost writes have used. So it also stores its revision under ``LOSS``, which applies to every name.
- An export lists the marks of names, and an import raises them; see ``ops/transfer/marks.py``.

A partitioned primitive has a counter in each partition. A partition gets the mark when it is opened, as the
configuration in the catalog's answer. Its deletion raises the group's revision to its counter. So the
revision that frees the name is above all counters, and becomes the name's mark.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.levels import LEVEL_OF_LASTING_NUMBERS
from quorate.primitives.replicated.machine import CatalogContext, Context, Machine, TableView, View
from quorate.primitives.wire.ids import SLOTS
from quorate.primitives.wire.limits import PAGE_BYTES_MAX, PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page, encode_page
from quorate.primitives.wire.records import U64

INHERITED_STATE: Final = 4
"""The number of the catalog's table of high-water marks. A row's key is a type, followed by a key of
``catalog.NAMES``. Release 1.3's restore wrote rows whose key is only a type, which apply to every name."""
LOSS: Final = b"\0"
"""The key of the row with the revision at which the last restore or recovery continued."""
FIRST_MARK: Final = b"\1"
"""The lowest key after ``LOSS``."""
LOSS_AT_LEVEL_16: Final = bytes((34,))
"""The key of the mark for all id generators, which only the restores and recoveries of releases up to 1.3
wrote."""
REVISION_RAISE_MAX: Final = 1 << 52
"""The highest revision to which a partition's counter raises its group. An import can set any counter, and
revisions must stay below 2**53."""
SEEKS_PER_PAGE: Final = 128
"""The maximum number of seeks with which one page of marks searches for slots that have marks."""
SLOT_BYTES: Final = 2


class NameMark(NamedTuple):
    """One row of a listing of high-water marks."""

    slot: int
    type: int
    namespace: str
    name: str
    mark: int


def position_of(mark: NameMark) -> bytes:
    """Returns a mark's position in a listing: its slot, and its key in ``INHERITED_STATE``."""
    return (
        mark.slot.to_bytes(SLOT_BYTES, "big")
        + bytes((mark.type,))
        + f"{mark.namespace}\0{mark.name}".encode()
    )


def has_numbers(view: View, machine: Machine) -> bool:
    """Returns whether the type keeps its numbers from repeating at the current feature level."""
    return 0 < machine.NUMBERS_LEVEL <= view.level


def find_mark(catalog: View, machine: Machine, name: bytes) -> bytes:
    """Returns the high-water mark of a name, or ``b""`` if a primitive of that name starts with the first
    number. ``name`` is a key of ``catalog.NAMES``."""
    if not has_numbers(catalog, machine):
        return b""
    return _read_mark(catalog.view(INHERITED_STATE), machine, name)


def _read_mark(marks: TableView, machine: Machine, name: bytes) -> bytes:
    kind, loss = bytes((machine.TYPE,)), marks.get(LOSS)
    after_loss = b"" if loss is None else raise_mark(machine, b"", U64.unpack(loss)[0])
    return max(marks.get(kind) or b"", marks.get(kind + name) or b"", after_loss)


def store_mark(catalog: Context, machine: Machine, name: bytes, mark: bytes) -> None:
    """Stores the high-water mark of a primitive that is deleted. An empty mark is not stored. A higher mark
    stays, since an import may have stored it while the primitive existed."""
    if mark and has_numbers(catalog, machine) and not catalog.old.forgets_deleted:
        marks, key = catalog.table(INHERITED_STATE), bytes((machine.TYPE,)) + name
        if catalog.level < LEVEL_OF_LASTING_NUMBERS or mark > (marks.get(key) or b""):
            marks.put(key, mark)


def list_marks(catalog: CatalogContext, prefix: bytes, start: bytes) -> bytes:
    """Returns a page of the group's marks, from the position ``start`` on. ``prefix`` selects keys of
    ``catalog.NAMES``, and includes the namespace and its zero byte."""
    first = int.from_bytes(start[:SLOT_BYTES], "big")
    tables, end = catalog.group_marks(first)
    rows: list[tuple[bytes, bytes]] = []
    scanned = size = 0
    for slot, marks in tables:
        for key, _ in marks.scan(max(FIRST_MARK, start[SLOT_BYTES:] if slot == first else b"")):
            position = slot.to_bytes(SLOT_BYTES, "big") + key
            if scanned == PAGE_ROWS_MAX or size > PAGE_BYTES_MAX:
                return _encode_rows(rows, position)
            scanned, size = scanned + 1, size + len(key)
            machine = catalog.machine(key[0])
            if machine is not None and key.startswith(prefix, 1):
                rows.append((position, _read_mark(marks, machine, key[1:])))
    return _encode_rows(rows, end.to_bytes(SLOT_BYTES, "big") if end < SLOTS else b"")


def _encode_rows(rows: list[tuple[bytes, bytes]], next_start: bytes) -> bytes:
    """Encodes a page whose first row's key is the position at which the next page starts."""
    return encode_page([(next_start, b""), *rows], len(rows) + 1, 1 << 32)


def encode_marks_page(marks: list[NameMark], next_start: bytes) -> bytes:
    """Encodes an answer of ``CatalogOp.LIST_MARKS``; the inverse of :func:`decode_marks_page`."""
    return _encode_rows([(position_of(mark), U64.pack(mark.mark)) for mark in marks], next_start)


def decode_marks_page(data: bytes) -> tuple[list[NameMark], bytes]:
    """Decodes an answer of ``CatalogOp.LIST_MARKS``. Returns the marks, and the position at which the next
    page starts, which is empty on the last page."""
    rows, _ = decode_page(data)
    marks = []
    for position, mark in rows[1:]:
        namespace, _zero, name = position[SLOT_BYTES + 1 :].decode().partition("\0")
        slot = int.from_bytes(position[:SLOT_BYTES], "big")
        marks.append(NameMark(slot, position[SLOT_BYTES], namespace, name, int.from_bytes(mark, "big")))
    return marks, rows[0][0]


def raise_mark(machine: Machine, mark: bytes, revision: int) -> bytes:
    """Returns a high-water mark that is above all numbers that lost writes may have generated. ``revision``
    is the revision at which the cluster continues."""
    return U64.pack(machine.number_after_loss(int.from_bytes(mark, "big"), revision))


def skip_lost_numbers(machine: Machine, partition: Context, revision: int) -> None:
    """Makes a partition skip all numbers that lost writes may have generated; see :func:`raise_mark`."""
    machine.inherit(partition, raise_mark(machine, machine.state_to_inherit(partition), revision))
