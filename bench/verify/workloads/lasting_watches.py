"""A workload whose watches last through all faults, so that the checker can find one that falls silent.

That needs a partition of over ten seconds: ``--faults lasting_cut --fault-ms 20000`` in the simulator, or
``--faults partial,long-one-way`` on real processes. Run this workload alone, because a client moves any watch
that delays its own calls. Leave out the fault ``client``, which can keep a watcher away for longer.
``tests/languages/test_histories.py -k links`` does the same for Go and Java.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.checker.silences import SILENCE_MS
from quorate.bench.verify.workloads.histories import attempt, raise_if_final
from quorate.bench.verify.workloads.recording import limit_silence
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit
from quorate.bench.verify.workloads.workload import Workload
from quorate.primitives.errors import QuorateError
from quorate.primitives.types.map.handle import Map
from quorate.router.client.openers import Openers

KEYS: Final = 4
PAUSE_MS: Final = 100
WRITE_LIMIT_MS: Final = 2000
QUIET_MS: Final = 4000
"""A watch ends once it has all events, and no write has begun for this long."""


class LastingWatchWorkload(Workload):
    """One client writes to a map, and the others only watch it.

    Run it alone. A client moves a watch that delays the answer to any of its own calls, which hides a node
    that keeps a silent watch.
    """

    NAME = "lasting-watch"
    IS_RECORDED = True
    IS_DRAWN = False
    KEEPS_OBJECT = True

    def __init__(self, name: str = "lasting") -> None:
        super().__init__(name)
        self._writer: Openers | None = None
        self._last_value = 0
        self._written_ms = 0
        self._acknowledged: Final[set[int]] = set()
        """The values of the acknowledged writes."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        entries = client.map(self.name, partitions=KEYS)
        if self._writer is None:
            self._writer = client
        if client is self._writer:
            await self._write(entries, runtime)
        elif not self._acknowledged:
            await runtime.sleep_ms(PAUSE_MS)
        else:
            try:
                await self._watch(entries, runtime)
            except QuorateError as error:
                raise_if_final(error, self.name)

    async def _write(self, entries: Map, runtime: Runtime) -> None:
        value = self._last_value = self._last_value + 1
        key, self._written_ms = value % KEYS, runtime.now_ms()
        if await attempt(runtime, WRITE_LIMIT_MS, lambda: entries.put(key, value), self.name) is not None:
            self._acknowledged.add(value)
        await runtime.sleep_ms(PAUSE_MS)

    async def _watch(self, entries: Map, runtime: Runtime) -> None:
        watch = entries.watch()
        limit_silence(watch, SILENCE_MS)
        async with watch as events:
            seen = set(range(self._last_value + 1))  # These writes may precede the watch.
            while runtime.now_ms() < self._written_ms + QUIET_MS or self._acknowledged - seen:
                try:
                    event = await runtime.within(QUIET_MS, events.__anext__)
                except TimeLimit:
                    continue
                seen.add(event.value)

    def on_client_died(self, client: Openers) -> None:
        if client is self._writer:
            self._writer = None

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        """Does nothing, because the checker judges the history."""
