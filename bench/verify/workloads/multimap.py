"""A workload that adds values to the keys of a multimap, and removes them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from quorate.bench.verify.workloads.histories import History, HistoryViolation, Operation, attempt, complete
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.multimap.handle import Multimap
from quorate.router.client.openers import Openers


class MultimapWorkload(Workload):
    """Puts unique values under one key, and checks that they are stored in the order of the calls. Applies
    every kind of change to other keys, and leaves those results to the history checker. At the end, checks
    that all ways of listing the multimap agree."""

    NAME = "multimap"
    IS_RECORDED = True

    def __init__(self, name: str = "tags of pages", *, keys: int = 6) -> None:
        super().__init__(name)
        self._history = History()
        self._puts: list[Operation] = []
        """The calls that put a value under the key "kept", indexed by that value."""
        self._other_keys = [f"changed {number}" for number in range(keys)]

    async def call(self, client: Openers, runtime: Runtime) -> None:
        multimap = client.multimap(self.name, pinned=True)
        if runtime.random.randrange(4):
            # Time out rarely, because the checker must try each call of unknown outcome at every place in the
            # order.
            limit_ms = 2000 if runtime.random.randrange(8) == 0 else None
            await attempt(runtime, limit_ms, self._pick_operation(multimap, runtime))
            return
        limit_ms = runtime.random.choice(LIMITS_MS)
        value = len(self._puts)
        operation = self._history.begin(runtime, f"put {value}", writes=True)
        self._puts.append(operation)
        is_new = await complete(
            operation, runtime, lambda: multimap.put("kept", value), lambda _: None, limit_ms
        )
        if is_new is False:
            raise HistoryViolation(f"{self.name}: {operation} found its value, which no other call puts")

    def _pick_operation(self, multimap: Multimap, runtime: Runtime) -> Callable[[], Awaitable[Any]]:
        key, value = runtime.random.choice(self._other_keys), runtime.random.randrange(4)
        return runtime.random.choice(
            (
                partial(multimap.put, key, value),
                partial(multimap.put, key, value),
                partial(multimap.put, key, value),
                partial(multimap.remove, key, value),
                partial(multimap.remove, key, value),
                partial(multimap.replace_values, key, [value, 3 - value]),
                partial(multimap.remove_all, key),
                partial(multimap.contains, key, value),
                partial(multimap.get, key),
            )
        )

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        multimap = client.multimap(self.name, pinned=True)
        values_by_key: dict[Any, list[Any]] = {}
        async for key, value in multimap.items():
            values_by_key.setdefault(key, []).append(value)
        for key in ("kept", *self._other_keys):
            values = await multimap.get(key)
            if values != values_by_key.get(key, []):
                raise HistoryViolation(
                    f"{self.name}: {key!r} has {values}, but lists {values_by_key.get(key)}"
                )
        sizes = await multimap.size(), await multimap.key_count()
        if sizes != (sum(map(len, values_by_key.values())), len(values_by_key)):
            raise HistoryViolation(f"{self.name}: sizes of {sizes}, but it has {values_by_key}")
        self._check_puts(values_by_key.get("kept", []))

    def _check_puts(self, values: list[int]) -> None:
        """Checks that every put took effect once, and in the order of the calls."""
        missing = set(range(len(self._puts))) - set(values)
        lost = [self._puts[value] for value in missing if self._puts[value].ended_ms is not None]
        if lost or len(values) != len(set(values)):
            raise HistoryViolation(f"{self.name}: of {values} some came twice, or are missing: {lost}")
        latest_ms = 0
        for value in values:
            operation = self._puts[value]
            if operation.ended_ms is not None and operation.ended_ms < latest_ms:
                raise HistoryViolation(f"{self.name}: {operation} is behind a later call, in {values}")
            latest_ms = max(latest_ms, operation.begun_ms)
