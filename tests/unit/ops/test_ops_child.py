"""The command of ``lock run``, without a cluster: its environment, signals, exit code and child processes."""

from __future__ import annotations

import os
import pty
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.ops.jobs.processes import find_descendants
from tests.helpers.devprocess import environment, gone
from tests.helpers.waiting import GUARD_S

HOLDER = """
import sys, trio
from quorate.ops.jobs.child import Child
from quorate.ops.jobs.front import run_behind_front

def hold(front):
    async def run():
        child = Child.start(sys.argv[1:], {"QUORATE_FENCING_TOKEN": "7"}, front)
        async def follow():
            async for order in front.receive_signals():
                child.forward_signal(order)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follow)
            code = await child.wait(grace_s=0.2, tell_stuck=print)
            nursery.cancel_scope.cancel()
        return code
    return trio.run(run)

sys.exit(run_behind_front(hold, held="the lock x", grace_s=0.2))
"""


def start(*command: str, before: tuple[str, ...] = ()) -> subprocess.Popen[str]:
    """Starts a front and a holder without a lock or a terminal."""
    return subprocess.Popen(
        [*before, sys.executable, "-c", HOLDER, *command],
        env=environment(),
        start_new_session=True,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def run(*command: str, before: tuple[str, ...] = ()) -> tuple[int, str, str]:
    process = start(*command, before=before)
    out, errors = process.communicate(timeout=GUARD_S)
    return process.returncode, out, errors


def test_the_command_has_the_token_and_its_exit_code_counts() -> None:
    assert run("sh", "-c", 'echo "$QUORATE_FENCING_TOKEN"; exit 42') == (42, "7\n", "")
    assert run("sh", "-c", "kill -KILL $$") == (128 + signal.SIGKILL, "", "")


def test_a_command_that_cannot_run_has_the_shells_codes(tmp_path: Path) -> None:
    missing, data = tmp_path / "none", tmp_path / "data"
    assert run(str(missing)) == (127, "", f"quorate: no such command: {missing}\n")
    data.write_text("x")
    assert run(str(data)) == (126, "", f"quorate: cannot run {data}: permission denied\n")


_OF_C_LIBRARY = 0b11 << 31
"""Signals 32 and 33 belong to the C library, so programs cannot change them."""


def test_a_command_inherits_descriptors_and_signal_settings() -> None:
    """Descriptors such as those of ``<(…)``, blocked signals and ignored ones."""
    started = (
        "import os, signal, sys; signal.signal(signal.SIGCHLD, signal.SIG_IGN); "
        "signal.signal(signal.SIGUSR1, signal.SIG_IGN); signal.pthread_sigmask(signal.SIG_BLOCK, [12]); "
        "reading, writing = os.pipe(); os.write(writing, b'Signed'); os.close(writing); os.dup2(reading, 9); "
        "os.execv(sys.argv[1], sys.argv[1:])"
    )
    command = ("grep", "-hE", "Sig(Blk|Ign|ned)", "/proc/self/status", "/dev/fd/9")
    code, out, errors = run(*command, before=(sys.executable, "-c", started))
    assert (code, errors) == (0, "")
    titles, masks = out.split()[::2], [int(mask, 16) & ~_OF_C_LIBRARY for mask in out.split()[1::2]]
    assert (titles, masks) == (["SigBlk:", "SigIgn:", "Signed"], [1 << 11, 1 << 9])


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGWINCH, signal.SIGRTMIN])
def test_signals_are_passed_on(number: signal.Signals) -> None:
    code = (
        "import signal, sys, time\n"
        f"signal.signal({int(number)}, lambda *_: sys.exit(33))\n"
        "print('up', flush=True)\n"
        "while True: time.sleep(1)"
    )
    process = start(sys.executable, "-c", code)
    assert process.stdout is not None
    assert process.stdout.readline() == "up\n"
    os.kill(process.pid, number)
    process.communicate(timeout=GUARD_S)
    assert process.returncode == 33


def test_what_a_command_leaves_running_is_stopped_but_daemons_stay(tmp_path: Path) -> None:
    deaf = "trap '' TERM; echo $$; exec sleep 600"
    ending = 'until [ -e "$1" ]; do sleep 0.01; done; exit 3'
    script = f"sh -c \"{deaf}\" & setsid sh -c 'echo $$; exec sleep 600' > $0 & {ending}"
    process = start("sh", "-c", script, "/dev/stderr", str(tmp_path / "both run"))
    assert process.stdout is not None
    assert process.stderr is not None
    left, daemon = int(process.stdout.readline()), int(process.stderr.readline())
    try:
        (tmp_path / "both run").touch()
        assert process.wait(timeout=GUARD_S) == 3
        assert gone(left)
        assert not gone(daemon)
    finally:
        os.kill(daemon, signal.SIGKILL)
        process.communicate(timeout=GUARD_S)


def test_ctrl_z_is_ignored_without_a_shell_to_continue_the_command() -> None:
    keys, screen = pty.openpty()
    script = "while sleep 0.05; do echo on; done"
    process = subprocess.Popen(
        ["setsid", "--ctty", sys.executable, "-c", HOLDER, "sh", "-c", script],
        stdin=screen,
        stdout=screen,
        stderr=screen,
        env=environment(),
    )
    os.close(screen)
    shown = b""

    def wait_for(text: bytes, count: int) -> None:
        nonlocal shown
        while shown.count(text) < count:
            assert select.select([keys], [], [], GUARD_S)[0], shown
            shown += os.read(keys, 100)

    try:
        wait_for(b"on", 1)
        os.write(keys, b"\x1a")
        wait_for(b"^Z", 1)
        wait_for(b"on", shown.count(b"on") + 5)
        os.write(keys, b"\x03")
        assert process.wait(timeout=GUARD_S) == -signal.SIGINT
    finally:
        os.close(keys)
        process.kill()
        process.wait()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process adopt orphans")
def test_a_child_counts_as_a_part_of_the_command_until_it_is_reaped() -> None:
    with subprocess.Popen(["true"]) as child:
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert child.pid in find_descendants(os.getsid(0), set(), is_own_session=False)
    assert child.pid not in find_descendants(os.getsid(0), set(), is_own_session=False)
