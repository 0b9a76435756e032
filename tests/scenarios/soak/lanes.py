"""Workers that serve a queue with lanes and sequences."""

from __future__ import annotations

import threading
import time
from collections import Counter
from typing import Final

import quorate
from quorate import blocking
from tests.helpers.waiting import GUARD_S, wait_until
from tests.scenarios.soak.clients import Rounds, Scene
from tests.scenarios.soak.hosts import PATIENCE_S

LANES: Final = 3
SEQUENCES: Final = 3
"""In each lane."""
RUNNING: Final = 2
"""The limit of each lane."""
WORKERS: Final = 2


class Lanes(Rounds):
    """Two clients call ``serve`` throughout the soak. Tasks have lanes once the feature level allows it.

    No session is lost, so each task must run once, in the order of its sequence and within its lane's limit.
    """

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self._queue = self.connect("lanes").work_queue("jobs")
        self._has_lanes = False
        self._submitted, self._started, self._running = Counter[str](), Counter[str](), Counter[str]()
        """By sequence. ``_running`` also counts by lane."""
        self._ended = 0
        self._lock, self._stop = threading.Lock(), threading.Event()
        self._workers = [
            threading.Thread(target=self._serve, args=[self.connect("lanes")], daemon=True)
            for _ in range(WORKERS)
        ]
        scene.stack.callback(self._stop.set)
        for worker in self._workers:
            worker.start()

    def successes(self) -> dict[str, int]:
        return {"serve": self._ended}

    def _serve(self, client: blocking.Client) -> None:
        with self.findings.noting_errors("serve"):
            client.work_queue("jobs").serve(self._handle, concurrency=4, until=self._stop.wait)

    def _handle(self, task: blocking.Task) -> None:
        sequence, number = task.value
        limits = {task.lane: RUNNING, sequence: 1} if task.lane else {}
        with self._lock:
            if number != self._started[sequence]:
                self.findings.add(f"{sequence} runs task {number}, not {self._started[sequence]}")
            self._started[sequence] = number + 1
            self._running.update(limits.keys())
            self.findings.add(*(f"{one} runs too many" for one in limits if self._running[one] > limits[one]))
        time.sleep(0.05)  # Instant handlers would never overlap, so a broken limit would go unnoticed.
        with self._lock:
            self._running.subtract(limits.keys())
            self._ended += 1

    def _submit(self, name: str, **options: str) -> None:
        self._queue.submit([name, self._submitted[name]], timeout=GUARD_S, **options)
        self._submitted[name] += 1

    def play(self, number: int) -> None:
        if not self._has_lanes:
            try:
                self._queue.set_lane_limits(running=RUNNING, timeout=GUARD_S)
                self._has_lanes = True
            except quorate.UpgradeNeeded:
                self._submit(f"plain {number}")
                return
        lane = f"lane {self.random.randrange(LANES)}"
        for _ in range(2 * SEQUENCES):
            sequence = f"{lane}/{self.random.randrange(SEQUENCES)}"
            self._submit(sequence, lane=lane, sequence=sequence)

    def finish(self) -> None:
        assert self._has_lanes, "no task has had a lane"
        wait_until(lambda: not self._queue.size(timeout=GUARD_S), PATIENCE_S, lambda: "tasks are left")
        self._stop.set()
        for worker in self._workers:
            worker.join()
        assert (self._started, self._ended) == (self._submitted, self._submitted.total())
