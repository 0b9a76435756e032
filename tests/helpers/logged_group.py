"""A group that keeps its log, so that a test can apply it elsewhere with ``compat/apply_entries.py``."""

from __future__ import annotations

from quorate.primitives.levels import LEVEL
from tests.compat.apply_entries import SLOTS
from tests.helpers.local_group import Group


class LoggedGroup(Group):
    def __init__(self, level=LEVEL):
        super().__init__(slots=SLOTS)
        self.entry_level, self.entries = level, []

    def apply_logged(self, *records):
        self.entries.append(self.encode(*records))
        return super().apply_logged(*records)
