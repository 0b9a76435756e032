"""Runs programs and tests of others, made for etcd, against a cluster of three nodes.

go          etcd's Go client: mutexes, elections, STM, leases and watches. Needs Go
jetcd       the same with the Java client. Needs Maven and Java 25
kubernetes  an API server keeps every object. Needs root, Linux, and micromamba unless kube-apiserver and
            kubectl are in PATH
storage     the tests of Kubernetes' storage. Needs Go. Some wait only 150 ms, and can fail on a busy host
crowd       50 watches and 2,000 leases beside large writes. Needs Go, and up to 4 GiB of disk
leases      one client keeps 20,000 leases. Needs Go

All but storage kill nodes and start them again. Each suite installs its libraries. The nodes run the Quorate
that this Python has installed. Run crowd and leases with .venv-fast/bin/python and a free core, since leases
expire on a node that gets too little CPU time.
"""

from __future__ import annotations

import argparse
import random
import shutil
import tempfile
import time
from pathlib import Path

from tests.etcd import crowd, kubernetes, programs, storage

SUITES = {
    "go": programs.run_go,
    "jetcd": programs.run_jetcd,
    "leases": crowd.run_leases,
    "storage": storage.run,
}


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tests.etcd", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("suite", choices=[*SUITES, "crowd", "kubernetes"])
    parser.add_argument("--objects", type=int, default=500, help="how many Kubernetes has to keep")
    parser.add_argument("--minutes", type=float, default=20, help="how long the suite crowd runs")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="for its writes and faults")
    arguments = parser.parse_args()
    if arguments.suite == "kubernetes":
        kubernetes.prepare()
    folder = Path(tempfile.mkdtemp(prefix=f"quorate-etcd-{arguments.suite}-"))
    print(f"logs and data are in {folder} until all has succeeded", flush=True)
    began = time.monotonic()
    if arguments.suite == "kubernetes":
        kubernetes.run(folder, arguments.objects)
    elif arguments.suite == "crowd":
        crowd.run(folder, arguments.minutes, arguments.seed)
    else:
        SUITES[arguments.suite](folder)
    shutil.rmtree(folder)
    print(f"{arguments.suite}: all holds, after {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()
