"""Random cancellations against real processes leave the primitives as if the calls had never been made."""

from __future__ import annotations

import subprocess
import sys

import pytest

from quorate.bench.verify.cancellations.programs import PROGRAMS
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.loops import LOOPS
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]


@pytest.mark.parametrize("loop", LOOPS)
def test_cancelled_calls_leave_a_clusters_primitives_as_if_never_called(loop: str, quorate_url: str) -> None:
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "quorate.bench.cancellations",
            "--url",
            quorate_url,
            "--count",
            "700",
            "--loop",
            loop,
        ],
        cwd=ROOT,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=3 * GUARD_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "nothing is left of them" in done.stdout


@pytest.mark.parametrize("style", PROGRAMS)
def test_nothing_that_an_interrupted_program_took_is_lost(style: str, quorate_url: str) -> None:
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "quorate.bench.cancellations",
            "--url",
            quorate_url,
            "--count",
            "100",
            "--interrupt",
            style,
        ],
        cwd=ROOT,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=3 * GUARD_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "nothing is lost" in done.stdout


IN_FINALIZERS = """
import gc, signal, sys
from quorate.bench.verify.cancellations.programs import Program

class Garbage:
    def __del__(self):
        pass

def descend(depth):
    return depth and descend(depth - 1)

signals = []
signal.signal(signal.SIGALRM, lambda *_: signals.append(1))
program = Program(None, "", 0, 0)
program.dice.random, program.STEPS, program.FILES = lambda: 0.9, 1, "finalizer"
Garbage.__del__.__code__ = Garbage.__del__.__code__.replace(co_filename="finalizer")
for threshold in range(1, 100):
    gc.collect()
    gc.set_threshold(threshold)
    garbage = Garbage()
    garbage.itself = garbage
    del garbage
    program.schedule_signal()
    descend(100)
    sys.setprofile(None)
assert signals
"""


def test_a_signal_at_the_start_of_a_finalizer_does_not_crash_the_program() -> None:
    done = subprocess.run(
        [sys.executable, "-c", IN_FINALIZERS],
        cwd=ROOT,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=3 * GUARD_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
