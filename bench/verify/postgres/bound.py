"""Measures the size of the journal under steady writes and slow dumps, and compares it with the bound in
``docs/run/postgres.md``."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import cycle
from pathlib import Path
from typing import Final, NamedTuple

import trio

from quorate.bench.harness.arguments import show
from quorate.bench.harness.ports import reserve_ports
from quorate.bench.verify.postgres.dumps import check_restore, stalled_dump
from quorate.bench.verify.postgres.processes import Processes
from quorate.bench.verify.postgres.server import Postgres
from quorate.bench.verify.postgres.site import FAST_SETTINGS
from quorate.bench.verify.postgres.writing import Writes, check_cluster
from quorate.router.client.client import connect
from quorate.shards.storage.database.growth import Growth, journal_bound
from quorate.shards.storage.database.steps import RECORD_OVERHEAD_BYTES

MIB: Final = 1 << 20
GROUPS: Final = 2
SAMPLE_S: Final = 0.1
GAP_S: Final = 2.0
"""Seconds between consecutive dumps of a phase."""
TURN_S: Final = 600.0
"""The timeout for one *turn* of the journal. In a turn, the journal writes a new complete copy of the
store."""
_SIZE: Final = f"""
SELECT pg_total_relation_size('quorate.journal'), max(seq), max(base),
    sum(octet_length(body) + {RECORD_OVERHEAD_BYTES}) FILTER (WHERE seq > {{seq}})
FROM quorate.journal WHERE seq >= {{seq}}
"""


class Dumps(NamedTuple):
    """One phase of the measurement, which is a series of consecutive dumps."""

    repeats: int
    turns: int
    """How long each dump keeps its snapshot open, in journal turns. A turn is the writing of one new complete
    copy of the store."""
    jobs: int = 1


PHASES: Final = {
    "none": Dumps(0, 0),
    "slow": Dumps(1, 5),
    "parallel": Dumps(1, 5, jobs=3),
    "often": Dumps(8, 1),
    "long": Dumps(1, 60),
}
DEFAULT_PHASES: Final = "slow,parallel,often"
QUIET_TURNS: Final = 3


class Sample(NamedTuple):
    """The journal at one moment."""

    size: int
    store_bytes: int
    recent_bytes: int
    """See :func:`journal_bound`."""
    dumped_bytes: int
    """The largest number of bytes written to the journal during a single dump so far."""


class _Gauge:
    """Measures the journal several times a second, on another thread."""

    def __init__(self, server: Postgres, url: str, writes: Writes) -> None:
        self._server: Final = server
        self._url: Final = url
        self._writes: Final = writes
        self._samples: list[Sample] = []
        self._is_over: Final = threading.Event()
        self._ended: Future[None] = Future()
        self.turns = 0
        """The number of journal turns: how many new copies of the store have been completed."""
        self.entered_bytes = 0
        self._dumped_bytes = 0
        self._dump_began: int | None = None

    @contextmanager
    def track_dump(self) -> Iterator[None]:
        self._dump_began = self.entered_bytes
        yield
        self._dump_began = None

    @contextmanager
    def running(self) -> Iterator[_Gauge]:
        with ThreadPoolExecutor(1) as pool:
            self._ended = pool.submit(trio.run, self._run)
            try:
                yield self
            finally:
                self._is_over.set()
        self._ended.result()

    async def _run(self) -> None:
        from quorate.shards.storage.database.connection import (
            DatabaseConnection,  # Imported late, because it needs the ``postgres`` extra.
        )

        last_base, seq, store_bytes, growth = 1, 0, 0, Growth()
        with closing(DatabaseConnection(self._server.url, TURN_S)) as database:
            async with connect(self._url) as client:
                while not self._is_over.is_set():
                    [row] = await trio.to_thread.run_sync(database.run, _SIZE.format(seq=seq).encode())
                    size, seq, base, entered = (int(one or 0) for one in row)
                    self.entered_bytes += entered
                    growth.entered_bytes += entered
                    growth.note(round(1000 * time.monotonic()), size)
                    if (began := self._dump_began) is not None:
                        self._dumped_bytes = max(self._dumped_bytes, self.entered_bytes - began)
                    if base != last_base:
                        with trio.fail_after(TURN_S):
                            store_bytes = (await client.status())["database"]["copy_bytes"]
                    self._samples.append(Sample(size, store_bytes, growth.recent_bytes, self._dumped_bytes))
                    self.turns += base != last_base
                    last_base = base
                    await trio.sleep(SAMPLE_S)

    def wait_for_turns(self, count: int) -> None:
        """Waits until the journal has completed ``count`` more copies of the store. Raises RuntimeError if
        that stalls."""
        for turn in range(self.turns + 1, self.turns + count + 1):
            deadline = time.monotonic() + TURN_S
            while self.turns < turn:
                self._writes.check()
                if self._ended.done():
                    self._ended.result()
                if time.monotonic() > deadline:
                    raise RuntimeError(f"the journal has not turned for {TURN_S:g} s: choose a higher --rate")
                time.sleep(SAMPLE_S)

    def take(self) -> Sample:
        """Returns a sample that holds each field's maximum since the previous call, and discards the
        collected samples."""
        samples, self._samples = self._samples, []
        return Sample(*map(max, zip(*samples, strict=True)))


class Peak(NamedTuple):
    """The largest values of a phase."""

    phase: str
    sample: Sample

    @property
    def bound(self) -> int:
        """The bound that ``docs/run/postgres.md`` states."""
        _, store_bytes, recent_bytes, dumped_bytes = self.sample
        return journal_bound(store_bytes, recent_bytes) + dumped_bytes * 11 // 10

    @property
    def share(self) -> float:
        """The journal's peak size as a fraction of the bound."""
        return self.sample.size / self.bound

    def __str__(self) -> str:
        size, store_bytes, recent_bytes, dumped_bytes = self.sample
        return (
            f"{self.phase:>8}: journal {size / MIB:5.0f} MiB, bound {self.bound / MIB:5.0f} MiB "
            f"({self.share:4.0%}), store {store_bytes / MIB:4.0f} MiB, {recent_bytes / MIB:5.0f} MiB "
            f"in three minutes, {dumped_bytes / MIB:5.0f} MiB during a dump"
        )


def measure(
    phases: Sequence[str],
    seconds: float,
    folder: Path,
    *,
    store_bytes: int,
    value_bytes: int,
    bytes_a_second: float,
) -> list[Peak]:
    """Cycles through the phases for ``seconds``, running each at least once. No dump runs between phases.
    Raises RuntimeError if a write is lost, or a dump fails or cannot be restored."""
    peaks: list[Peak] = []
    with ExitStack() as stack:
        port = stack.enter_context(reserve_ports())
        server = stack.enter_context(closing(Postgres(port + 3)))
        spare = stack.enter_context(closing(Postgres(port + 4, FAST_SETTINGS)))
        processes = Processes(server.url, folder, port, "--groups", str(GROUPS), count=2)
        stack.callback(processes.stop)
        for number in range(2):
            processes.start(number, *processes.cache(number))
        (folder / "restored").mkdir()
        writes = Writes(processes.url, store_bytes // value_bytes, value_bytes, bytes_a_second)
        with writes.running(), _Gauge(server, processes.url, writes).running() as gauge:

            def end_phase(name: str) -> None:
                peaks.append(Peak(name, gauge.take()))
                show(str(peaks[-1]))

            began, restored = time.monotonic(), 0
            gauge.wait_for_turns(QUIET_TURNS)
            end_phase("no dump")
            for index, name in enumerate(cycle(phases)):
                if index >= len(phases) and time.monotonic() >= began + seconds:
                    break
                dumps = list(_dump(server, PHASES[name], writes, gauge))
                gauge.wait_for_turns(2)
                end_phase(name)
                turns = gauge.turns
                for path, acknowledged in dumps:
                    check_restore(path, acknowledged, spare, port + 2, folder / "restored")
                restored += len(dumps)
                gauge.wait_for_turns(max(1, turns + QUIET_TURNS - gauge.turns))
                end_phase("no dump")
        took_s = time.monotonic() - began
        check_cluster(processes.url, writes.acknowledged)
    show(
        f"{writes.count} writes in {took_s / 60:.1f} min ({writes.count * value_bytes / MIB / took_s:.1f} "
        f"MiB/s), {gauge.turns} turns, {restored} dumps restored and recovered"
    )
    return peaks


def _dump(
    server: Postgres, dumps: Dumps, writes: Writes, gauge: _Gauge
) -> Iterator[tuple[Path, dict[int, int]]]:
    """Makes the dumps of a phase. Yields the path of each dump, with the acknowledged writes that it must
    contain."""
    for number in range(dumps.repeats):
        acknowledged = writes.acknowledged.copy()
        with gauge.track_dump(), stalled_dump(server, f"dump-{number}", dumps.jobs) as path:
            gauge.wait_for_turns(dumps.turns)
        yield path, acknowledged
        time.sleep(GAP_S)
