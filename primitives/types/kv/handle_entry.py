"""The public class that represents an entry of a key space."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic

from quorate.primitives.handles.values import V
from quorate.primitives.public import publish


@dataclass(frozen=True, slots=True)
class KvEntry(Generic[V]):
    """The value of a key, with its revisions and its lease."""

    value: V
    """The entry's value, or a ``quorate.Unreadable`` if the stored bytes are not a valid value."""
    revision: int
    """The revision of the change that set the value: etcd's ``mod_revision``."""
    created: int
    """The revision of the change that created the entry: etcd's ``create_revision``."""
    changes: int
    """How often the value was set since the entry was created, counting from 1: etcd's ``version``."""
    lease: int | None
    """The number of the lease that the entry is attached to, or None."""


publish(KvEntry)
