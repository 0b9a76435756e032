"""Reads the primitive names and the earliest timer of each slot that arrives in a group or leaves it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.primitives.host.partitions.catalog import NAMES
from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.host.rows.layout import PREFIX, HostTable, host_prefix, table_prefix
from quorate.primitives.host.rows.ranges import RangeReader, prefix_ranges
from quorate.primitives.host.rows.tables import Rows
from quorate.primitives.wire.ids import CATALOG_ID


class SlotSurvey:
    """Collects the primitives' names and the earliest timer of each given slot. The slots' stored rows must
    not change during the scan."""

    __slots__ = ("_reader", "_rows", "first_timers", "names")

    def __init__(self, rows: Rows, slots: Iterable[int], *, with_timers: bool) -> None:
        self._rows: Final = rows
        self.names: Final[dict[int, list[tuple[bytes, bytes]]]] = {slot: [] for slot in slots}
        """For each slot, its primitives' names, each with its row in the catalog."""
        self.first_timers: Final[dict[int, bytes]] = {}
        """The handle of the earliest timer, for each slot that has timers."""
        prefixes = [table_prefix(slot, CATALOG_ID, 0, NAMES) for slot in self.names]
        if with_timers:
            prefixes += [host_prefix(slot, HostTable.TIMER) for slot in self.names]
        self._reader: Final = RangeReader(prefix_ranges(prefixes))

    def advance(self, budget: WorkBudget) -> bool:
        """Continues reading until ``budget`` is spent. Returns whether everything is read."""
        for key, row in self._reader.read(self._rows, budget):
            slot = key[0] << 8 | key[1]
            if key.startswith(host_prefix(slot, HostTable.TIMER)):
                self.first_timers[slot] = key[PREFIX.size :]
                self._reader.skip_range()
            else:
                self.names[slot].append((key[PREFIX.size :], row))
        return not self._reader.ranges_left
