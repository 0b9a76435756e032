"""A pool of worker processes counts the words of many files into one map.

    make dev                                     # in another terminal
    .venv/bin/python examples/worker_pool.py docs/*.md

Each file has a lock, so one worker counts it, even if several hosts run the program. If a worker is
killed, run the program again: it counts only the files that are not in the map yet.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import sys
from concurrent.futures import ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from pathlib import Path

import quorate.blocking

URL = os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400")
SESSION_S = 3.0
"""A file whose worker was killed can be counted again after this long."""

client = quorate.blocking.connect(URL, session_timeout=SESSION_S)  # Each process gets a session of its own.
counts = client.map("word counts")


def count(path: str) -> int:
    """Counts the words of a file, unless another worker has. Runs in a worker process."""
    with counts.lock(path):
        words: int | None = counts.get(path)
        if words is None:
            print(f"worker {os.getpid()} counts {path}", flush=True)
            words = len(Path(path).read_text(encoding="utf-8").split())
            counts.put(path, words)
    return words


if __name__ == "__main__":
    paths = sys.argv[1:] or sys.exit(f"usage: {sys.argv[0]} FILE...")
    fork = multiprocessing.get_context("fork")
    try:
        with ProcessPoolExecutor(4, fork) as pool:
            # Ctrl-C is for this process. Workers inherit that it is ignored, and finish what they have begun.
            heeded = signal.signal(signal.SIGINT, signal.SIG_IGN)
            numbers = pool.map(count, paths)  # Starts the workers.
            signal.signal(signal.SIGINT, heeded)
            print(sum(numbers), "words")
    except BrokenProcessPool:
        sys.exit("a worker was killed: run this again to count what is missing")
    except KeyboardInterrupt:
        sys.exit(130)
