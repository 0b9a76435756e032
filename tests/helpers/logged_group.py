"""A group that keeps its log, so that a test can apply it elsewhere with ``compat/apply_entries.py``."""

from __future__ import annotations

from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.records import encode_entry
from tests.compat.apply_entries import SLOTS
from tests.helpers.local_group import Group


class LoggedGroup(Group):
    def __init__(self, level=LEVEL):
        super().__init__(slots=SLOTS)
        self.entry_level, self.entries = level, []

    def apply(self, *records):
        self.entries.append(encode_entry(self.now_ms, records, self.entry_level))
        return super().apply(*records)
