"""A workload that uses and checks value primitives in the same way as the entries of a map."""

from __future__ import annotations

from quorate.bench.verify.workloads.map import Registers, RegisterWorkload
from quorate.primitives.types.map.handle import Entry
from quorate.primitives.wire.codec import Value
from quorate.router.client.openers import Openers


class _Values:
    """Implements ``Registers`` with a separate value primitive for each key."""

    def __init__(self, client: Openers, name: str) -> None:
        self._client = client
        self._name = name

    async def put(self, key: str, value: Value) -> int:
        return await self._client.value(f"{self._name}/{key}").set(value)

    async def replace(self, key: str, value: Value, *, revision: int) -> bool:
        return await self._client.value(f"{self._name}/{key}").replace(value, revision=revision)

    async def entry(self, key: str) -> Entry | None:
        return await self._client.value(f"{self._name}/{key}").entry()


class ValueWorkload(RegisterWorkload):
    """Sets, conditionally replaces and reads a few values. Checks the results by their revisions."""

    NAME = "value"

    def __init__(self, name: str = "values", *, keys: int = 3) -> None:
        super().__init__(name, keys=keys)

    def _open(self, client: Openers) -> Registers:
        return _Values(client, self.name)
