"""Starts programs that use the blocking client, and waits for them."""

from __future__ import annotations

import subprocess
import sys

from quorate.testing import Cluster
from tests.helpers.devprocess import environment
from tests.helpers.replicas import complaints
from tests.helpers.waiting import GUARD_S

START = f"""
import os, signal, sys, threading, time
import quorate, quorate.blocking
GUARD_S = {GUARD_S:.0f}
client = quorate.blocking.connect(session_timeout=10 * GUARD_S)
visits, lock = client.counter("visits"), client.lock("lock")

def interrupt_soon():
    threading.Timer(0.2, os.kill, (os.getpid(), signal.SIGINT)).start()
"""


def start(node: Cluster, program: str) -> subprocess.Popen[str]:
    """Runs a program, which finds the cluster in its environment. It may fork beside threads."""
    return subprocess.Popen(
        [
            sys.executable,
            "-W",
            "error",
            "-W",
            "ignore:This process:DeprecationWarning",
            "-c",
            START + program,
        ],
        env=environment(QUORATE_URL=node.url),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def finish(process: subprocess.Popen[str]) -> str:
    """Waits for a program, which must neither fail nor complain. Returns what it printed."""
    try:
        output, errors = process.communicate(timeout=60)
    finally:
        process.kill()
    assert (process.returncode, complaints(errors)) == (0, [])
    return output
