"""Conditional writes, and writes that return the previous value."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from quorate.bench.verify.workloads.histories import attempt
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.router.client.openers import Openers

Call = Callable[[], Awaitable[Any]]

GUESSES: Final = (0, 1, 2)
"""The only values that the workload writes, so that a guess of the current value is often right."""


class ConditionWorkload(Workload):
    """Exercises a map, a value and a counter with all their conditional writes, and with all writes that
    return the previous value. The workload checks nothing itself; the history checker judges the results."""

    NAME = "conditions"
    IS_RECORDED = True

    def __init__(self, name: str = "conditions", *, keys: int = 3) -> None:
        super().__init__(name)
        self._keys = [f"k{number}" for number in range(keys)]
        self._revisions: dict[str, int] = {}
        """The highest revision read so far, for each map key and for the value primitive's name."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        kind = runtime.random.randrange(4)
        if kind < 2:
            operation = self._pick_map_call(client, runtime)
        else:
            operation = (
                self._pick_value_call(client, runtime)
                if kind == 2
                else self._pick_counter_call(client, runtime)
            )
        await attempt(runtime, runtime.random.choice(LIMITS_MS), operation)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        """Reads everything once more, so that the history checker also verifies the final state."""
        entries = client.map(self.name)
        for key in self._keys:
            await entries.entry(key)
        await client.value(self.name + "/value").entry()
        await client.counter(self.name + "/counter").get()

    def _pick_map_call(self, client: Openers, runtime: Runtime) -> Call:
        entries, key = client.map(self.name), runtime.random.choice(self._keys)
        old, new, revision = _guess(runtime), _guess(runtime), self._revisions.get(key, 1)
        return runtime.random.choice(
            (
                partial(entries.put_if_absent, key, new),
                partial(entries.get_and_put, key, new),
                partial(entries.compare_and_set, key, old, new),
                partial(entries.compare_and_set, key, old, new),
                partial(entries.replace, key, new, revision=revision),
                partial(entries.increment, key, new),
                partial(entries.remove, key),
                partial(entries.pop, key),
                partial(entries.remove, key, revision=revision),
                partial(entries.check, key, revision=runtime.random.choice((0, revision))),
                partial(self._read_revision, entries, key, key),
            )
        )

    def _pick_value_call(self, client: Openers, runtime: Runtime) -> Call:
        name = self.name + "/value"
        value, old, new = client.value(name), _guess_any(runtime), _guess_any(runtime)
        revision = self._revisions.get(name, 0)
        return runtime.random.choice(
            (
                partial(value.get_and_set, new),
                partial(value.compare_and_set, runtime.random.choice((old, None)), new),
                partial(value.compare_and_set, old, new),
                partial(value.replace, new, revision=revision),
                value.unset,
                partial(value.unset, revision=revision),
                partial(value.check, revision=revision),
                partial(self._read_revision, value, name),
            )
        )

    def _pick_counter_call(self, client: Openers, runtime: Runtime) -> Call:
        counter, old, new = client.counter(self.name + "/counter"), _guess(runtime), _guess(runtime)
        return runtime.random.choice(
            (
                partial(counter.get_and_add, new),
                partial(counter.compare_and_set, old, new),
                partial(counter.compare_and_set, old, new),
                partial(counter.add, -new),
                partial(counter.set, new),
                counter.get,
            )
        )

    async def _read_revision(self, handle: Any, revision_key: str, *key: str) -> None:
        """Reads an entry, and remembers its revision for later conditions."""
        entry = await handle.entry(*key)
        if entry is not None:
            self._revisions[revision_key] = max(entry.revision, self._revisions.get(revision_key, 0))


def _guess(runtime: Runtime) -> int:
    return runtime.random.choice(GUESSES)


def _guess_any(runtime: Runtime) -> Any:
    """Returns a random number or dict. The dict's key order is random, and must not affect equality."""
    parts = [("a", 1), ("b", _guess(runtime))]
    if runtime.random.random() < 0.5:
        parts.reverse()
    return runtime.random.choice((parts[0][1], dict(parts), dict(parts)))
