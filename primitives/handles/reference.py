"""The reference to a primitive, which a handle and its client share."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.wire.ids import PrimitiveId, SlotId


class Resolved(NamedTuple):
    """The result of looking up a name: the primitive's id, number of partitions and configuration."""

    primitive: PrimitiveId
    spread: int
    config: bytes


class Reference:
    """Names a primitive, and caches what the client has found out about it.

    The handle sets the first five fields, and they never change. ``partitions`` is the number to create the
    primitive with: 0 for pinned, None for ``PARTITIONS_DEFAULT``. If ``config`` is not None, an existing
    primitive must have the same partitions and configuration. If it is None, any existing primitive is
    accepted. The client sets the other fields when it resolves the name.
    """

    __slots__ = (
        "config",
        "last",
        "name",
        "namespace",
        "only",
        "partitions",
        "primitive",
        "slots",
        "spread",
        "type",
    )

    def __init__(
        self, namespace: str, name: str, type: int, partitions: int | None, config: bytes | None
    ) -> None:
        self.namespace: Final = namespace
        self.name: Final = name
        self.type: Final = type
        self.partitions: Final = partitions
        self.config: Final = config
        self.primitive: PrimitiveId | None = None
        """The primitive's id, or None before the name is resolved."""
        self.spread: int | None = None
        """The primitive's number of partitions, 0 if it is pinned, or None before the name is resolved."""
        self.last: Resolved | None = None
        """The primitive that the name was last resolved to. It is kept after the primitive is deleted, since
        grants may still belong to it."""
        self.slots: list[SlotId | None] = []
        """A cache of each partition's slot. An entry is None until that slot is first needed."""
        self.only: PrimitiveId | None = None
        """If set, calls reach only the primitive with this id. They never create a primitive, and raise
        Deleted if another primitive has taken the name."""

    def bind_to(self, resolved: Resolved) -> Reference:
        """Returns a new reference that is bound to the primitive ``resolved``. It never reaches a later
        primitive of the same name."""
        ref = Reference(self.namespace, self.name, self.type, self.partitions, None)
        ref.only = resolved.primitive
        ref.resolve(resolved)
        return ref

    def resolve(self, resolved: Resolved) -> None:
        """Records the result of looking up the name."""
        self.primitive, self.spread, self.last = resolved.primitive, resolved.spread, resolved
        self.slots = [None] * resolved.spread
