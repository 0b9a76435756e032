"""What a soak has found so far. Any thread may add to it."""

from __future__ import annotations

import threading
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from quorate.bench.verify.checker.check import VALID
from quorate.bench.verify.processes.judging import verdict_of


class Findings:
    def __init__(self) -> None:
        self.problems: Final[list[str]] = []
        self.verdicts: Final = Counter[str]()
        self.calls = self.unknown = 0
        """In the judged histories."""
        self.is_closed = False
        """Whether the run has begun to kill its processes, so that errors mean nothing any more."""
        self._lock: Final = threading.Lock()

    def say(self, text: str) -> None:
        """The time is UTC, as in the nodes' logs."""
        print(f"{time.strftime('%H:%M:%S', time.gmtime())} {text}\n", end="", flush=True)

    def add(self, *problems: str) -> None:
        for problem in () if self.is_closed else problems:
            self.problems.append(problem)
            self.say(f"PROBLEM: {problem}")

    @contextmanager
    def noting_errors(self, where: str) -> Iterator[None]:
        try:
            yield
        except Exception:
            self.add(f"{where}: {traceback.format_exc()}")

    def judge(self, history: Path) -> None:
        """Deletes a valid history. These are so short that an undecided one counts as a problem."""
        with self._lock:
            verdict = verdict_of(history)
            self.verdicts[verdict["verdict"]] += 1
            self.calls += verdict["calls"]
            self.unknown += verdict["unknown"]
        if verdict["verdict"] == VALID:
            history.unlink()
        else:
            self.add(f"{history} is {verdict['verdict']}: {verdict['text']}")
