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

A partitioned primitive has a counter in each partition. A partition gets the mark when it is opened, as the
configuration in the catalog's answer. Its deletion raises the group's revision to its counter. So the
revision that frees the name is above all counters, and becomes the name's mark.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.replicated.machine import Context, Machine, View
from quorate.primitives.wire.records import U64

INHERITED_STATE: Final = 4
"""The number of the catalog's table of high-water marks. A row's key is a type, followed by a key of
``catalog.NAMES``. Release 1.3's restore wrote rows whose key is only a type, which apply to every name."""
LOSS: Final = b"\0"
"""The key of the row with the revision at which the last restore or recovery continued."""
LOSS_AT_LEVEL_16: Final = bytes((34,))
"""The key of the mark for all id generators, which only the restores and recoveries of releases up to 1.3
wrote."""
REVISION_RAISE_MAX: Final = 1 << 52
"""The highest revision to which a partition's counter raises its group. An import can set any counter, and
revisions must stay below 2**53."""


def has_numbers(view: View, machine: Machine) -> bool:
    """Returns whether the type keeps its numbers from repeating at the current feature level."""
    return 0 < machine.NUMBERS_LEVEL <= view.level


def find_mark(catalog: View, machine: Machine, name: bytes) -> bytes:
    """Returns the high-water mark of a name, or ``b""`` if a primitive of that name starts with the first
    number. ``name`` is a key of ``catalog.NAMES``."""
    if not has_numbers(catalog, machine):
        return b""
    marks, kind = catalog.view(INHERITED_STATE), bytes((machine.TYPE,))
    loss = marks.get(LOSS)
    after_loss = b"" if loss is None else raise_mark(machine, b"", U64.unpack(loss)[0])
    return max(marks.get(kind) or b"", marks.get(kind + name) or b"", after_loss)


def store_mark(catalog: Context, machine: Machine, name: bytes, mark: bytes) -> None:
    """Stores the high-water mark of a primitive that is deleted. An empty mark is not stored."""
    if mark and has_numbers(catalog, machine) and not catalog.old.forgets_deleted:
        catalog.table(INHERITED_STATE).put(bytes((machine.TYPE,)) + name, mark)


def raise_mark(machine: Machine, mark: bytes, revision: int) -> bytes:
    """Returns a high-water mark that is above all numbers that lost writes may have generated. ``revision``
    is the revision at which the cluster continues."""
    return U64.pack(machine.number_after_loss(int.from_bytes(mark, "big"), revision))


def skip_lost_numbers(machine: Machine, partition: Context, revision: int) -> None:
    """Makes a partition skip all numbers that lost writes may have generated; see :func:`raise_mark`."""
    machine.inherit(partition, raise_mark(machine, machine.state_to_inherit(partition), revision))
