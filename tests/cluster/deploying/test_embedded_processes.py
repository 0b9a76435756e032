"""Embedded nodes in processes that are killed, or whose directory is in use."""

from __future__ import annotations

import random
import subprocess
import sys
import time
from pathlib import Path

import pytest
import trio

import quorate
from tests.helpers.chance import SEED
from tests.helpers.devprocess import environment
from tests.helpers.waiting import EXPIRY_S, GUARD_S

pytestmark = pytest.mark.cluster

WRITER = f"""
import sys, trio, quorate

async def main():
    async with quorate.embedded(sys.argv[1], session_timeout={EXPIRY_S}) as client:
        grant = await client.lock("held").acquire()
        numbers = client.map("numbers")
        print("begun", await client.counter("visits").get(), flush=True)
        while True:
            visits = await client.counter("visits").increment()
            await numbers.put(visits, visits * visits)
            print(visits, flush=True)

trio.run(main)
"""
KILLS = 5


class Writer:
    """A process that counts in its embedded node, and prints each acknowledged number."""

    def __init__(self, directory: Path) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-W", "error", "-c", WRITER, str(directory)],
            stdout=subprocess.PIPE,
            text=True,
            env=environment(),
        )
        assert self.process.stdout is not None
        self.lines = self.process.stdout
        begun = self.lines.readline().split()
        assert begun[:1] == ["begun"]
        self.found = int(begun[1])

    def kill_after(self, seconds: float) -> list[int]:
        """Kills the process ``seconds`` after its first write. Returns the numbers that it has printed."""
        first = self.lines.readline()
        time.sleep(seconds)
        self.process.kill()
        said = [line for line in self.lines.read().splitlines(keepends=True) if line.endswith("\n")]
        self.process.wait()
        self.lines.close()
        return [int(line) for line in (first, *said)]


@pytest.mark.long("faults")
async def test_acknowledged_writes_survive_each_kill(tmp_path: Path) -> None:
    said: list[int] = []
    dice = random.Random(f"{SEED} kills")
    for _ in range(KILLS):
        writer = Writer(tmp_path)
        # The last increment and its put may be stored, but not printed.
        assert 0 <= writer.found - (said[-1] if said else 0) <= KILLS
        said += writer.kill_after(dice.uniform(0.05, 0.5))
    assert said == sorted(set(said))
    async with quorate.embedded(tmp_path, session_timeout=GUARD_S) as client:
        assert said[-1] <= await client.counter("visits").get() <= len(said) + KILLS
        assert await client.map("numbers").get_many(said) == {at: at * at for at in said}
        # The lock of the killed process is released when its lease ends.
        with trio.fail_after(GUARD_S):
            await client.lock("held").acquire()


async def test_a_directory_that_another_process_has_open_is_refused(tmp_path: Path) -> None:
    writer = Writer(tmp_path)
    try:
        with pytest.raises(quorate.DirectoryInUse, match=rf"in use by process {writer.process.pid}: "):
            async with quorate.embedded(tmp_path):
                raise AssertionError("opened twice")
    finally:
        writer.kill_after(0)


CRASHING = """
import os, signal, sys, quorate.blocking

client = quorate.blocking.embedded(sys.argv[1], session_timeout=300)
client.work_queue("work").submit("task")
held = client.work_queue("work").take(), client.lock("held").acquire()
if os.fork() == 0:
    print("child", end=" ")
    sys.exit(3)
print(os.waitstatus_to_exitcode(os.wait()[1]), flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.fixture(scope="module")
def crashed(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str]:
    """The directory and the output of a program that forked, and was killed while it held things."""
    directory = tmp_path_factory.mktemp("crashed")
    command = [sys.executable, "-c", CRASHING, str(directory)]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, env=environment(), check=False)
    return directory, done.stdout


def test_a_child_that_was_forked_beside_the_node_exits_with_its_own_code(crashed: tuple[Path, str]) -> None:
    assert crashed[1] == "child 3\n"


async def test_a_start_frees_what_a_crashed_run_held(crashed: tuple[Path, str]) -> None:
    async with quorate.embedded(crashed[0]) as client:
        assert await client.lock("held").try_acquire()
        assert not (await client.work_queue("work").stats()).assigned
