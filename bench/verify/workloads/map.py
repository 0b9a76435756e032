"""Workloads for maps. They test entries as registers, locks on keys, and entries that are tied to a
session."""

from __future__ import annotations

from typing import Protocol

from quorate.bench.verify.workloads.histories import (
    History,
    HistoryViolation,
    Operation,
    attempt,
    check_real_time,
    complete,
    require_position,
)
from quorate.bench.verify.workloads.lock import LockWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.map.handle import Entry
from quorate.primitives.wire.codec import Value
from quorate.router.client.openers import Openers


class Registers(Protocol):
    """The part of the map interface that :class:`RegisterWorkload` uses. Each key has a value and the
    revision of its last change."""

    async def put(self, key: str, value: Value) -> int:
        """Sets a value; returns its revision."""

    async def replace(self, key: str, value: Value, *, revision: int) -> bool:
        """Sets the value if the entry still has ``revision``. Returns whether the value was set."""

    async def entry(self, key: str) -> Entry | None:
        """Returns a value with its revision, or None if the key is absent."""


class RegisterWorkload(Workload):
    """Puts, conditionally replaces and reads a few entries of a map. Checks the results by their
    revisions."""

    NAME = "register"
    IS_RECORDED = True

    def __init__(self, name: str = "registers", *, keys: int = 4, pinned: bool = False) -> None:
        super().__init__(name)
        self._pinned = pinned
        self._keys = [f"k{number}" for number in range(keys)]
        self._histories = {key: History() for key in self._keys}
        self._written: dict[int, tuple[str, Operation]] = {}
        """Maps each written value to its key and the call that wrote it. No value is written twice."""
        self._replaced: dict[int, int] = {}
        """Maps each value that a successful ``replace`` wrote to the revision that the call expected."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        registers = self._open(client)
        key = runtime.random.choice(self._keys)
        kind = runtime.random.randrange(10)
        if kind < 4:
            await self._put(registers, runtime, key)
        elif kind < 9:
            await self._read(registers, runtime, key)
        else:
            revision = await self._read(registers, runtime, key)
            if revision:
                await self._replace(registers, runtime, key, revision)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        registers = self._open(client)
        for key in self._keys:
            await self._read(registers, runtime, key)
            self._check_key(key)

    def _open(self, client: Openers) -> Registers:
        return client.map(self.name, pinned=self._pinned)

    async def _put(self, registers: Registers, runtime: Runtime, key: str) -> None:
        value, operation = self._begin_write(runtime, key, "put")
        limit_ms = runtime.random.choice(LIMITS_MS)
        await complete(
            operation, runtime, lambda: registers.put(key, value), lambda revision: revision, limit_ms
        )

    async def _replace(self, registers: Registers, runtime: Runtime, key: str, revision: int) -> None:
        value, operation = self._begin_write(runtime, key, f"replace at {revision}")
        call = registers.replace
        is_replaced = await complete(
            operation, runtime, lambda: call(key, value, revision=revision), lambda _: None
        )
        if is_replaced:
            self._replaced[value] = revision
        elif is_replaced is not None:
            operation.is_void = True

    def _begin_write(self, runtime: Runtime, key: str, label: str) -> tuple[int, Operation]:
        """Picks a new value and records the start of its write. Returns the value and the operation."""
        value = len(self._written) + 1
        operation = self._histories[key].begin(runtime, f"{label} {key} {value}", writes=True)
        self._written[value] = (key, operation)
        return value, operation

    async def _read(self, registers: Registers, runtime: Runtime, key: str) -> int | None:
        """Reads an entry and returns its revision. Returns 0 if there is no entry, and None if the call
        failed."""
        operation = self._histories[key].begin(runtime, f"read {key}", writes=False)
        entry = await complete(
            operation, runtime, lambda: registers.entry(key), lambda entry: entry.revision if entry else 0
        )
        if entry is not None:
            self._record_read(key, entry.value, entry.revision)
        return operation.position

    def _record_read(self, key: str, value: object, revision: int) -> None:
        """Notes that a read returned ``value`` with ``revision``."""
        if not isinstance(value, int) or value not in self._written:
            raise HistoryViolation(f"{key} holds {value!r}, which was never written")
        written_key, operation = self._written[value]
        if written_key != key or operation.is_void or operation.position not in (None, revision):
            raise HistoryViolation(f"{key} holds {value!r} at {revision}, but {operation} wrote it")
        operation.position = revision

    def _check_key(self, key: str) -> None:
        operations = self._histories[key].operations
        check_real_time(operations)
        for written_key, operation in self._written.values():
            if written_key == key and operation.is_void and operation.position is not None:
                raise HistoryViolation(f"{operation} was refused, but took effect")
        revisions = sorted(
            require_position(entry_call)
            for entry_call in operations
            if entry_call.writes and entry_call.position is not None
        )
        if len(set(revisions)) != len(revisions):
            raise HistoryViolation(f"{key}: two writes have the same revision, among {revisions}")
        for value, expected_revision in self._replaced.items():
            written_key, operation = self._written[value]
            if written_key == key and operation.position is not None:
                between = [one for one in revisions if expected_revision < one < operation.position]
                if between:
                    raise HistoryViolation(f"{operation} succeeded, but the entry had changed at {between}")


class KeyLockWorkload(LockWorkload):
    """Contention for the lock of one key of a map."""

    NAME = "key"
    IS_RECORDED = False

    def __init__(self, name: str = "guarded") -> None:
        super().__init__(name)

    async def _acquire(self, client: Openers, wait: bool) -> Held | None:
        lock = client.map(self.name).lock("key")
        return await (lock.acquire() if wait else lock.try_acquire())


class PresenceWorkload(Workload):
    """Puts entries that are tied to the client's session. The entries of dead clients must disappear."""

    NAME = "presence"

    def __init__(self, name: str = "members") -> None:
        super().__init__(name)
        self._dead_keys: set[str] = set()
        """Keys of clients that have died."""
        self._names: dict[Openers, str] = {}
        self._key_count = 0

    async def call(self, client: Openers, runtime: Runtime) -> None:
        key = self._names.get(client)
        if key is None:
            # No key is used twice, so an entry of a dead client is recognised by its key.
            self._key_count += 1
            key = self._names[client] = f"m{self._key_count}"
        members = client.map(self.name, pinned=True)
        kind = runtime.random.randrange(4)
        if kind < 2:
            number = runtime.random.randrange(5)
            await attempt(runtime, 3000, lambda: members.put(f"{key}/{number}", key, session=True), self.name)
        elif kind == 2:
            await attempt(runtime, 3000, lambda: members.remove(f"{key}/0"), self.name)
        else:
            await attempt(runtime, 3000, members.size, self.name)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        members = client.map(self.name, pinned=True)
        while True:
            owners = [value async for value in members.values()]
            if not self._dead_keys.intersection(owners):
                break
            await runtime.sleep_ms(500)  # Wait for the sessions of recently dead clients to expire.

    def on_client_died(self, client: Openers) -> None:
        if client in self._names:
            self._dead_keys.add(self._names.pop(client))
