"""Judges histories, each in its own process, within limits of time and memory."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from quorate.bench.harness.launcher import bench_command, child_environment
from quorate.bench.verify.checker.check import check
from quorate.bench.verify.checker.page import render_page
from quorate.bench.verify.checker.record import HistoryFormatError, parse

SECONDS: Final = 40.0
MEMORY_MB: Final = 1024.0
CONCURRENCY: Final = 2
START_SECONDS: Final = 60.0
"""Extra time for the checker process. It covers reading the history, and the checks that have no timeout of
their own."""


def judge(workloads: Sequence[str], directory: Path) -> dict[str, dict[str, Any]]:
    """The verdict on the history of each workload."""
    with ThreadPoolExecutor(CONCURRENCY) as pool:
        verdicts = pool.map(_judge_in_subprocess, [directory / f"{name}.jsonl" for name in workloads])
        return dict(zip(workloads, verdicts, strict=True))


def _judge_in_subprocess(path: Path) -> dict[str, Any]:
    began = time.monotonic()
    verdict: dict[str, Any] = {"verdict": "broken", "calls": 0, "unknown": 0, "text": ""}
    if not path.exists():
        return {**verdict, "text": "there is no history", "seconds": 0.0}
    try:
        done = subprocess.run(
            bench_command("verify.processes.judging", str(path)),
            capture_output=True,
            text=True,
            check=False,
            env=child_environment(),
            timeout=SECONDS + START_SECONDS,
        )
    except subprocess.TimeoutExpired:
        verdict |= {"verdict": "undecided", "text": "the checker did not end in time"}
    else:
        verdict |= {"text": done.stderr[-2000:]} if done.returncode else json.loads(done.stdout)
    return {**verdict, "seconds": time.monotonic() - began}


def verdict_of(path: Path) -> dict[str, Any]:
    """Checks one history file and returns the verdict. If the history is not valid, also writes an HTML page
    that shows why, next to the history file."""
    with path.open("rb") as file:
        history = parse(file)
    answer = {"calls": len(history.calls), "unknown": sum(call.is_unknown for call in history.calls)}
    try:
        verdict = check(history, seconds=SECONDS, memory_mb=MEMORY_MB)
    except HistoryFormatError as error:
        return {**answer, "verdict": "broken", "text": str(error)}
    worst = verdict.worst()
    if worst is not None:
        path.with_suffix(".html").write_text(render_page(verdict, worst, path.stem), encoding="utf-8")
    text = "" if worst is None else f"{worst.title}: {worst.reason}"
    return {**answer, "verdict": verdict.outcome, "text": text}


if __name__ == "__main__":
    print(json.dumps(verdict_of(Path(sys.argv[1]))))
