"""One round of measurements on one broker."""

from __future__ import annotations

import os
import statistics
import time
from pathlib import Path
from typing import Any, Final, NamedTuple

from kombu import pools

from quorate.bench.harness.launcher import bench_command
from quorate.bench.harness.servers import Servers
from quorate.bench.load.tasks.app import TIMES_RECORD, make_app

WARM_UP_TASKS: Final = 50
"""The number of tasks at the start of a new publisher or worker that are left out of the measurement."""
SINGLE_TASKS: Final = 100
"""The number of tasks that are sent one at a time."""
WAIT_SECONDS: Final = 300.0


class Round(NamedTuple):
    """The results of a round."""

    publish: float
    """The tasks per second that one thread publishes while no worker is running."""
    run: float
    """The tasks per second that the worker runs when the queue is already full."""
    whole: float
    """Tasks per second end to end, from the first publish to the last run, while publisher and worker run
    concurrently."""
    latency_ms: float
    """The median time from starting to publish a task until an idle worker runs it."""


def measure(url: str, tasks: int, directory: Path) -> Round:
    """Measures one round on the broker at ``url``, with a new worker. Raises RuntimeError if the worker
    fails, or runs a task twice."""
    file, worker = directory / "times", Servers(directory)
    file.write_bytes(b"")
    sent = 0

    def publish(task: Any, count: int) -> float:
        nonlocal sent
        start = time.monotonic()
        for _ in range(count):
            task.delay(time.monotonic())
        sent += count
        return time.monotonic() - start

    def wait_for_times(count: int) -> list[tuple[float, float]]:
        worker.wait(lambda: file.stat().st_size >= sent * TIMES_RECORD.size, WAIT_SECONDS)
        times = list(TIMES_RECORD.iter_unpack(file.read_bytes()))
        if len(dict(times)) != len(times):
            raise RuntimeError(f"a task ran twice on {url}, so the results would be wrong; measure again")
        return times[-count:]

    with make_app(url, file) as app:
        task = app.tasks["note"]
        try:
            publish(task, WARM_UP_TASKS)
            publish_seconds = publish(task, tasks)
            command = bench_command("load.tasks.app", url, str(file))
            worker.start("worker", command, {**os.environ, "C_FORCE_ROOT": "1"})
            run_times = [ran for _, ran in wait_for_times(tasks + 1)]
            publish(task, tasks)
            concurrent_times = wait_for_times(tasks)
            single_times = []
            for _ in range(SINGLE_TASKS):
                publish(task, 1)
                single_times += wait_for_times(1)
        finally:
            worker.stop()
            pools.reset()  # kombu shares its connection pools among all applications with the same URL.
    return Round(
        publish=tasks / publish_seconds,
        run=tasks / (max(run_times) - min(run_times)),
        whole=tasks / (max(ran for _, ran in concurrent_times) - min(began for began, _ in concurrent_times)),
        latency_ms=1000 * statistics.median(ran - began for began, ran in single_times),
    )
