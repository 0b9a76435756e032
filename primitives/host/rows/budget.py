"""Limits the work of background jobs, so that no job keeps a node from answering.

**Every background job has a budget for each round, and its seeks, rows and bytes count toward it.** A row
counts once it is read, even if the job then skips it. A job stops after the row that spends its budget, and
continues in a later round. All groups of a node share the budget of one kind of job, so adding groups does
not make a round longer. Different kinds share nothing, so none starves another.

- Three kinds of job each have a :class:`WorkBudget` in the engine's ``NodeContext``: measuring a copy,
  exporting moving slots, and applying the log entries of jobs.
- Snapshots, backups, hashes and the counts for quotas read with one cursor. They take one slice in a round,
  which is no larger than that budget.
- Deletions and expiry run as timers, and every replica must stop them at the same row. So a FIRE record has a
  budget of its own (``firing.py``), which counts only work that does not depend on caching or flushing.

Seeks have a limit of their own, because even a seek that finds nothing reads a block from each level of the
store. Next to a large value, that block is as large as the value.
"""

from __future__ import annotations

from typing import Final

SEEKS_PER_ROUND: Final = 32
ROWS_PER_ROUND: Final = 4000
BYTES_PER_ROUND: Final = 1 << 20


class WorkBudget:
    """Counts the seeks, rows and bytes of one slice of work."""

    __slots__ = ("_rows_max", "_seeks_max", "_size_max", "is_limited", "rows", "seeks", "size")

    def __init__(
        self,
        seeks_max: int = SEEKS_PER_ROUND,
        rows_max: int = ROWS_PER_ROUND,
        size_max: int = BYTES_PER_ROUND,
    ) -> None:
        self._seeks_max: Final = seeks_max
        self._rows_max: Final = rows_max
        self._size_max: Final = size_max
        self.seeks = self.rows = self.size = 0
        self.is_limited = True
        """If false, the budget only counts the work, and ``is_spent`` never becomes true."""

    @property
    def is_spent(self) -> bool:
        """Whether a limit is reached, so that the current slice of work must end."""
        return self.is_limited and (
            self.size >= self._size_max or self.rows >= self._rows_max or self.seeks >= self._seeks_max
        )

    def renew(self) -> None:
        """Resets the counters for the next slice of work."""
        self.seeks = self.rows = self.size = 0

    def count_row(self, size: int) -> None:
        """Counts a row of ``size`` bytes that was read or written."""
        self.rows += 1
        self.size += size

    def add(self, other: WorkBudget) -> None:
        """Adds the seeks, rows and bytes that ``other`` has counted."""
        self.seeks += other.seeks
        self.rows += other.rows
        self.size += other.size


def unlimited_budget() -> WorkBudget:
    """Returns a budget that is never spent, for work that cannot wait for another round."""
    budget = WorkBudget()
    budget.is_limited = False
    return budget
