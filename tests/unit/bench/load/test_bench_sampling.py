"""What processes spend, as the kernel tells it."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.bench.load.runs.sampling import Meter, age_s, command_line, find_processes, resident_mb

pytestmark = pytest.mark.long("laboratory")
BURN = """
import os, sys, time
sys.stdin.readline()
with open(sys.argv[1], "wb") as file:
    file.write(bytes(3_000_000))
    file.flush()
    os.fsync(file.fileno())
while time.process_time() < 0.3:
    pass
print("burnt", flush=True)
sys.stdin.readline()
"""


@pytest.fixture
def burner(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [sys.executable, "-c", BURN, tmp_path / "file"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        yield process
        process.kill()


def say(process: subprocess.Popen[str]) -> None:
    assert process.stdin is not None
    process.stdin.write("\n")
    process.stdin.flush()


def test_a_meter_counts_from_its_creation(burner: subprocess.Popen[str]) -> None:
    meter = Meter([burner.pid], iter([7, 10]).__next__)
    say(burner)
    assert burner.stdout is not None
    assert burner.stdout.readline() == "burnt\n"
    cost = meter.read([burner.pid])
    assert cost is not None
    assert 0.2 <= cost.cpu_seconds <= 0.5
    assert cost.written_bytes is not None
    assert 3_000_000 <= cost.written_bytes <= 10_000_000  # The file system adds its own blocks.
    assert cost.syncs == 3
    assert cost.resident_mb == [pytest.approx(resident_mb(burner.pid), abs=1)]
    assert 3 < resident_mb(burner.pid) < 100
    again = Meter([burner.pid]).read([burner.pid])
    assert again is not None
    assert again.cpu_seconds <= 0.02, "only what was spent since"
    assert again.syncs is None


def test_children_count_once_while_they_run_and_after_their_end(burner: subprocess.Popen[str]) -> None:
    me = os.getpid()
    family, alone = Meter([me], parent=me), Meter([me])
    say(burner)
    assert burner.stdout is not None
    assert burner.stdout.readline() == "burnt\n"
    for _ in ("running", "ended"):
        both, own = family.read([me]), alone.read([me])
        assert both is not None
        assert own is not None
        assert 0.15 <= both.cpu_seconds - own.cpu_seconds <= 0.45
        assert both.written_bytes is not None
        assert 3_000_000 <= both.written_bytes <= 10_000_000
        assert both.resident_mb == []
        burner.kill()
        burner.wait()


def test_replaced_processes_have_no_cost(burner: subprocess.Popen[str]) -> None:
    assert Meter([os.getpid()]).read([burner.pid]) is None


def test_an_ended_process_raises_an_error(burner: subprocess.Popen[str]) -> None:
    meter = Meter([burner.pid])
    burner.kill()
    os.waitid(os.P_PID, burner.pid, os.WEXITED | os.WNOWAIT)
    with pytest.raises(ProcessLookupError):
        meter.read([burner.pid])  # Its parent has not asked for it yet.
    burner.wait()
    with pytest.raises(ProcessLookupError):
        meter.read([burner.pid])


def test_a_process_is_found_by_its_command_line_and_has_an_age(burner: subprocess.Popen[str]) -> None:
    before = age_s(burner.pid)
    assert 0 <= before < 60
    time.sleep(0.1)
    assert age_s(burner.pid) >= before + 0.08
    assert find_processes(command_line(burner.pid)) == [burner.pid]
