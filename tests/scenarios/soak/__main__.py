"""A soak with everything on.

Three hosts with two processes each, TLS and access control serve Python, Go, Java, etcd and Celery clients.
Meanwhile an operator upgrades them, kills and replaces nodes, adds and removes groups, rotates tokens and
certificates, and saves backups. It also drains a host and changes the number of replicas. A disk hangs, a
host is starved of CPU time, and another stays down until its replicas are copied. Each of these events
happens at least once, even with --minutes 0.

The run exits with code 1, and keeps its logs, unless all of this holds:

- The checker finds every history valid, and every kind of client makes progress after every event.
- No process ends by itself or logs a traceback, and all replicas are equal at the end.
- Anonymous memory, descriptors and disk level off. That is judged only in runs of an hour or more.
- The last backup restores whole.

It needs Linux, a C compiler, Go, Maven and a JDK. The nodes run the Quorate that this Python has installed.
The seed chooses the events and the calls, but not their timing.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import sys
import tempfile
from importlib.util import find_spec
from pathlib import Path


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.scenarios.soak",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--minutes", type=float, default=120.0, help="how long events go on (default: 120)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: a random one")
    parser.add_argument(
        "--directory", type=Path, help="where to make its folder (default: the temporary one)"
    )
    options = parser.parse_args()
    if not 0 <= options.minutes < float("inf"):
        parser.error(f"--minutes {options.minutes:g}: expected a number from 0")
    if options.directory is not None and not options.directory.is_dir():
        parser.error(f"--directory {options.directory}: there is no such directory; create it first")
    if missing := [name for name in ("cc", "go", "mvn", "javac") if not shutil.which(name)]:
        parser.error(f"{', '.join(missing)} not found in PATH; see docs/develop/testing.md")
    # They may name another cluster or broker, or another user.
    for name in [name for name in os.environ if name.startswith(("QUORATE_", "CELERY_"))]:
        del os.environ[name]
    if find_spec("quorate__mypyc") is not None:  # The checkout's sources must not hide the compiled wheel.
        root = Path(__file__).resolve().parents[3]
        sys.path.sort(key=lambda entry: Path(entry).resolve() == root)

    from quorate.bench.harness.program import EXIT_INTERRUPTED, interrupt_on_sigterm
    from tests.scenarios.soak.run import Soak

    interrupt_on_sigterm()
    folder = Path(tempfile.mkdtemp(prefix="quorate-soak-", dir=options.directory)).resolve()
    soak, code = Soak(folder, options.minutes, options.seed), 0
    try:
        soak.run()
    except KeyboardInterrupt:
        code = EXIT_INTERRUPTED
    soak.report()
    if soak.findings.problems:
        print(f"FAILED: the logs, data and histories are in {folder}")
        return 1
    shutil.rmtree(folder, ignore_errors=True)  # After an interrupt, a round may still write its history.
    print("interrupted" if code else "passed")
    return code


if __name__ == "__main__":
    sys.exit(main())
