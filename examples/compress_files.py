"""Workers on any number of hosts compress files.

    make dev                                               # in another terminal
    .venv/bin/python examples/compress_files.py work /tmp/compressed       # in a third one, and in a fourth
    .venv/bin/python examples/compress_files.py add README.md docs/*.md
    .venv/bin/python examples/compress_files.py status

If a worker dies, another one gets its file after the session timeout. So a file may be compressed twice. That
does no harm, because a worker renames its result when it is complete. A file that fails three times becomes
a dead letter, and ``status`` lists it.
"""

from __future__ import annotations

import argparse
import gzip
import os
import shutil
from pathlib import Path

import quorate.blocking

SESSION_S = 3.0
ATTEMPTS = 3


def compress(file: Path, target: Path, token: int) -> None:
    """Compresses ``file``. The target is never there in part. No other worker has the same token."""
    part = target.with_suffix(f".{token}")
    with file.open("rb") as source, gzip.open(part, "wb") as result:
        shutil.copyfileobj(source, result)
    part.rename(target)


def work(tasks: quorate.blocking.WorkQueue, directory: Path) -> None:
    """Compresses one file after the other, until the program is stopped."""
    directory.mkdir(parents=True, exist_ok=True)

    def handle(task: quorate.blocking.Task) -> None:  # After an error, the task is tried again.
        file = Path(task.value)
        print(f"{file.name}, attempt {task.attempt}", flush=True)
        compress(file, directory / f"{task.id}-{file.name}.gz", task.token)

    tasks.serve(handle)


def show(tasks: quorate.blocking.WorkQueue) -> None:
    """Prints what is done, and what is not."""
    stats = tasks.stats()
    waiting = stats.ready + stats.delayed
    print(f"{stats.completed} files are compressed, {stats.assigned} under way, {waiting} waiting")
    for task in tasks.dead_letters():
        print(f"failed {task.attempts} times: {task.value}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("work").add_argument("directory", type=Path)
    commands.add_parser("add").add_argument("files", nargs="+", type=Path)
    commands.add_parser("status")
    options = parser.parse_args()
    with quorate.blocking.connect(options.url, session_timeout=SESSION_S) as client:
        tasks = client.work_queue("files to compress", attempts=ATTEMPTS)
        try:
            if options.command == "work":
                work(tasks, options.directory)
            elif options.command == "add":
                tasks.submit_many(str(file.absolute()) for file in options.files)
            else:
                show(tasks)
        except KeyboardInterrupt:  # The file that was under way returns to the queue.
            raise SystemExit(130) from None
