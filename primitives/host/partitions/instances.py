"""The partitions that a group has, each an instance of its type's state machine."""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import Final

from quorate.primitives.host.clients.deduplication import Target
from quorate.primitives.host.partitions.history import History
from quorate.primitives.host.rows.layout import INTERNAL_ID, TARGET, HostTable, host_prefix, table_prefix
from quorate.primitives.host.rows.tables import BufferedTable, Tables
from quorate.primitives.host.slots import MovedSlot
from quorate.primitives.replicated.machine import Machine
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.limits import INT_MAX
from quorate.primitives.wire.records import Type

_INSTANCE_BYTES: Final = 460
"""The approximate bytes of memory of an instance with its key, without its tables and its configuration."""
_SLOT_ENTRY_BYTES: Final = 60
"""The approximate memory, in bytes, of one key in the cache of per-slot bookkeeping tables."""


class Instance:
    """A partition of a primitive, with its state machine and tables."""

    __slots__ = (
        "_digests",
        "_tables",
        "_tables_by_number",
        "config",
        "history",
        "is_user_machine",
        "key",
        "machine",
        "moved",
        "target",
        "type",
    )

    def __init__(
        self,
        tables: Tables,
        key: Target,
        machine: Machine,
        type: int,
        config: bytes,
        moved: MovedSlot | None,
        digests: BufferedTable | None = None,
    ) -> None:
        self._tables: Final = tables
        self._tables_by_number: Final[list[BufferedTable | None]] = []
        """The partition's tables by number; None for a table that was not used yet."""
        self.key: Final = key
        """Slot, primitive and partition."""
        self.machine: Final = machine
        self.is_user_machine: Final = digests is not None
        """Whether a user wrote the state machine."""
        self._digests: Final = digests
        self.type: Final = type
        self.config: Final = config
        slot, primitive, partition = key
        self.target: Final = TARGET.pack(slot, primitive[0], primitive[1], partition)
        self.history: History | None = None
        """The partition's stored watch events, or None if the state machine has not accessed them yet."""
        self.moved: Final = moved
        """The state of the partition's slot if the slot came from another group, otherwise None."""

    @property
    def digest(self) -> bytes | None:
        """The partition's digest row, or None if there is none; see ``user_machines/digest_rows.py``."""
        return None if self._digests is None else self._digests.get(self.target)

    def set_digest(self, row: bytes) -> None:
        """Stores the partition's digest row. Does nothing for built-in types."""
        if self._digests is not None:
            self._digests.put(self.target, row)

    def drop_digest(self) -> None:
        """Removes the partition's digest row. Does nothing for built-in types."""
        if self._digests is not None:
            self._digests.delete(self.target)

    def table(self, number: int) -> BufferedTable:
        """Returns one of the key-value tables in which the partition's state machine keeps its data. Raises
        ``struct.error`` unless ``number`` is from 0 to 255."""
        tables = self._tables_by_number
        if 0 <= number < len(tables):
            table = tables[number]
            if table is not None:
                return table
        slot, primitive, partition = self.key
        table = self._tables.table(table_prefix(slot, primitive, partition, number))
        tables += [None] * (number + 1 - len(tables))
        tables[number] = table
        return table


class Instances:
    """The partitions of primitives (instances) in a group. Each is described by a row in its slot, and the
    recently used partitions are cached in memory."""

    __slots__ = ("_cache", "_last", "_machines", "_moved", "_slot_tables", "_tables", "has_user_machines")

    def __init__(
        self, tables: Tables, machines: Mapping[int, Machine], moved: Mapping[int, MovedSlot]
    ) -> None:
        self._moved: Final = moved
        self._tables: Final = tables
        self._machines: Final = machines
        self._cache: dict[Target, Instance] = {}
        self._last: Instance | None = None
        """The instance that :meth:`find` returned last. Consecutive commands mostly go to the same
        instance."""
        self._slot_tables: dict[tuple[int, int], BufferedTable] = {}
        self.has_user_machines = False
        """Whether an instance of a user's state machine has been loaded or created since the group was
        opened."""

    def slot_table(self, slot: int, table: int) -> BufferedTable:
        """Returns one of a slot's bookkeeping tables, which belong to no primitive. ``table`` is a number
        from ``HostTable``."""
        cached_table = self._slot_tables.get((slot, table))
        if cached_table is None:
            cached_table = self._tables.host_table(host_prefix(slot, table))
            self._slot_tables[slot, table] = cached_table
            self._tables.count_object(_SLOT_ENTRY_BYTES)
        return cached_table

    def machine(self, type: int) -> Machine | None:
        """Returns the state machine of a type, or None for an unknown type."""
        return self._machines.get(type)

    def find(self, key: Target) -> Instance | None:
        """Returns the partition whose ``key`` is (slot, primitive id, partition number), or None if the group
        does not have it. Catalogs, and the state machine for the cluster's own metadata, exist without being
        created."""
        last = self._last
        if last is not None:
            last_key = last.key
            if last_key[1] is key[1] and last_key[0] == key[0] and last_key[2] == key[2]:
                return last
        instance = self._cache.get(key)
        if instance is None:
            instance = self._load(key)
            if instance is None:
                return None
            self._cache[key] = instance
            self._tables.count_object(_INSTANCE_BYTES + len(instance.config))
        self._last = instance
        return instance

    def _load(self, key: Target) -> Instance | None:
        slot, primitive, partition = key
        if primitive == CATALOG_ID:
            type, config = Type.CATALOG, b""
            if partition:
                return None
        elif primitive == INTERNAL_ID:
            type, config = Type.SYSTEM, b""
            if partition or slot != GROUP_SLOT:
                return None
        else:
            row = self.slot_table(slot, HostTable.INSTANCE).get(_row_key(primitive, partition))
            if row is None:
                return None
            type, config = row[0], row[1:]
        machine = self._machines.get(type)
        return None if machine is None else self.make(key, machine, type, config)

    def make(self, key: Target, machine: Machine, type: int, config: bytes) -> Instance:
        """Creates the in-memory object for the partition ``key``, without storing a row."""
        digests = None
        if machine.IS_USER_WRITTEN:
            self.has_user_machines = True
            digests = self.slot_table(key[0], HostTable.DIGEST)
        moved = self._moved.get(key[0])
        return Instance(self._tables, key, machine, type, config, moved=moved, digests=digests)

    def make_empty_machine(self, slot: int, class_name: object) -> Instance | None:
        """Returns a user's state machine without rows, for a query. No primitive has its id. Returns None if
        ``class_name`` is no text, or if the group hosts no state machines."""
        machine = self._machines.get(Type.MACHINE)
        if machine is None or not isinstance(class_name, str):
            return None
        key = (slot, PrimitiveId(SlotId(slot), Revision(INT_MAX)), 0)
        config, digests = class_name.encode(errors="replace"), self.slot_table(slot, HostTable.DIGEST)
        return Instance(self._tables, key, machine, Type.MACHINE, config, None, digests)

    def open(self, key: Target, machine: Machine, config: bytes) -> Instance:
        """Creates and returns the partition ``key``, which must not exist yet. The creation is undone if the
        current command fails."""
        slot, primitive, partition = key
        row = bytes((machine.TYPE,)) + config
        self.slot_table(slot, HostTable.INSTANCE).put(_row_key(primitive, partition), row)
        return self.make(key, machine, machine.TYPE, config)

    def close(self, key: Target) -> None:
        """Removes the partition ``key``. The rows of its tables are removed later, in bounded steps. The
        removal is undone if the current command fails."""
        slot, primitive, partition = key
        self.slot_table(slot, HostTable.INSTANCE).delete(_row_key(primitive, partition))
        instance = self._cache.pop(key, None)
        if instance is not None:
            instance.drop_digest()
        self._last = None

    def forget_slots(self, slots: Container[int]) -> None:
        """Drops everything of these slots from memory. Call it after a flush."""
        for key in [key for key in self._cache if key[0] in slots]:
            del self._cache[key]
        for cache_key in [cache_key for cache_key in self._slot_tables if cache_key[0] in slots]:
            del self._slot_tables[cache_key]
        self._last = None

    def forget(self) -> None:
        """Drops all cached partition objects, and the slots' cached bookkeeping tables, from memory. Call it
        after a flush."""
        self._cache.clear()
        self._slot_tables.clear()
        self._last = None


def instance_key(slot: int, primitive: PrimitiveId, partition: int) -> bytes:
    """Returns the key of the row that describes a partition. The first byte of that row is the primitive's
    type."""
    return host_prefix(slot, HostTable.INSTANCE) + _row_key(primitive, partition)


def _row_key(primitive: PrimitiveId, partition: int) -> bytes:
    return primitive.to_bytes() + partition.to_bytes(2, "big")
