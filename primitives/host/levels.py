"""The feature level at which a group applies an entry of its log.

The cluster's level is in group 0, and nodes learn of a new one at different times. So from level 5 on, each
entry carries the level at which its leader logged it, and a group keeps the highest one that it has
applied. What an entry does therefore depends on the log alone.

Entries of earlier releases carry no level. They are applied at the level that the cluster had before it was
raised to 5.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.levels import LEVEL, LEVEL_OF_ENTRIES


class Levels:
    """A node's view of the cluster's feature level. Its groups share it."""

    __slots__ = ("_is_raised", "cluster", "former", "is_final")

    def __init__(
        self, cluster: int = LEVEL, former: int = LEVEL, is_raised: Callable[[int], object] | None = None
    ) -> None:
        """``is_raised`` is called with each new level, before anything that needs it is stored. Without a
        cluster, as in tests of state machines, everything has the highest level."""
        self.cluster = cluster
        """The cluster's level, as far as this node knows."""
        self.former = former
        """The level of entries that carry none."""
        self.is_final = former >= LEVEL_OF_ENTRIES - 1
        """Whether ``former`` can rise no more."""
        self._is_raised: Final = is_raised

    @property
    def of_entries(self) -> int:
        """The level that a leader writes into its entries; 0 for none."""
        return self.cluster if self.cluster >= LEVEL_OF_ENTRIES else 0

    def follow(self, cluster: int, former: int) -> None:
        """Takes what group 0 says."""
        self.heard(cluster)
        self.former = former
        self.is_final = cluster >= LEVEL_OF_ENTRIES - 1

    def heard(self, level: int) -> None:
        """Takes the level of an entry that another node has logged. Its leader may know the cluster's new
        level before this node does."""
        if level > self.cluster:
            if self._is_raised is not None:
                self._is_raised(level)
            self.cluster = level
