"""``lock run`` with signals from shells, terminals, systemd and containers: the command never runs without
the lock, and an interrupted wait leaves the queue."""

from __future__ import annotations

import os
import pty
import select
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from quorate.testing import Node
from tests.helpers.devprocess import COMMAND, Run, environment, gone, quorate
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
UP = "echo up $$; exec sleep 180"
UP_ALONE = (
    f"{sys.executable} -Sc s=__import__('signal');s.signal(2,s.SIG_DFL);print('up',flush=True);s.pause()"
)
"""A single process, because a shell can lose a Ctrl-C while it starts ``sleep``. Python can lose one while it
imports, and before it waits for signals, unless the system handles them."""


class Job:
    """A running ``lock run``."""

    def __init__(
        self,
        node: Node,
        name: str,
        script: str,
        *options: str,
        before: tuple[str, ...] = (),
        kind: str = "lock",
    ) -> None:
        self.process = subprocess.Popen(
            [*before, *COMMAND, kind, "run", name, *options, "--", "sh", "-c", script],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=environment(QUORATE_URL=node.url),
            start_new_session=True,
        )

    def line(self) -> str:
        """Waits for the next line of standard output."""
        assert self.process.stdout is not None
        assert select.select([self.process.stdout], [], [], GUARD_S)[0]
        return self.process.stdout.readline().rstrip("\n")

    def wait_until_up(self) -> int:
        """Waits until the command runs. Returns its process id."""
        up, pid = self.line().split()
        assert up == "up"
        return int(pid)

    def end(self) -> tuple[int, str, str]:
        """Waits for the end. Returns the exit code and the remaining output."""
        out, errors = self.process.communicate(timeout=GUARD_S)
        return self.process.returncode, out, errors


@contextmanager
def job(
    node: Node, name: str, script: str = UP, *options: str, before: tuple[str, ...] = (), kind: str = "lock"
) -> Iterator[Job]:
    started = Job(node, name, script, *options, before=before, kind=kind)
    try:
        yield started
    finally:
        if started.process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(started.process.pid, signal.SIGKILL)
        started.process.communicate(timeout=GUARD_S)


def state(pid: int) -> str:
    """The state of a process as ``ps`` shows it: S for sleeping, T for stopped, Z for ended."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError:
        return "Z"


def session_of(pid: int) -> str:
    """The session for which the command runs, from its environment."""
    while True:  # The kernel shows no environment in the middle of an ``exec``.
        environ = Path(f"/proc/{pid}/environ").read_text()
        if environ:
            return environ.partition("QUORATE_SESSION=")[2][:32]


def is_held(run: Run, name: str) -> bool:
    """Whether the lock is held."""
    code, _, errors = run("lock", "show", name)
    assert code in (0, 3), errors
    return code == 0


def wait_for_queue(run: Run, name: str, waiters: int) -> None:
    """Waits until a lock has this many waiters."""
    wait_until(lambda: run("lock", "waiting", name)[1] == f"{waiters}\n")


@pytest.mark.long("faults")
def test_a_signal_at_any_moment_leaves_no_command_without_its_lock(node: Node) -> None:
    numbers = (signal.SIGHUP, signal.SIGUSR1, signal.SIGHUP, signal.SIGALRM)
    jobs = [Job(node, f"early{at}", UP) for at in range(len(numbers))]
    for one, number in zip(jobs[:-1], numbers, strict=False):
        time.sleep(0.1)
        one.process.send_signal(number)
    pids = [jobs[-1].wait_until_up()]
    jobs[-1].process.send_signal(numbers[-1])
    for one, number in zip(jobs, numbers, strict=True):
        code, out, errors = one.end()
        assert code in (-number, 128 + number), errors
        assert errors == ""
        pids += [int(line.split()[1]) for line in out.splitlines()]
    assert all(map(gone, pids))


def test_an_interrupted_wait_leaves_the_queue_at_once(node: Node, run: Run) -> None:
    numbers = (signal.SIGHUP, signal.SIGUSR2)
    with job(node, "queue") as holder:
        holder.wait_until_up()
        waiting = [Job(node, "queue", UP) for _ in numbers]
        wait_for_queue(run, "queue", 2)
        for one, number in zip(waiting, numbers, strict=True):
            one.process.send_signal(number)
        assert [one.end() for one in waiting] == [(128 + number, "", "") for number in numbers]
        holder.process.terminate()
        assert holder.end()[0] == 128 + signal.SIGTERM
    assert not is_held(run, "queue")


@pytest.mark.long("faults")
def test_a_worker_that_a_signal_stops_has_not_failed(node: Node, run: Run) -> None:
    assert run("work-queue", "submit", "stopped", "x", "--attempts", "1")[0] == 0
    for ends in signal.SIGTERM, signal.SIGHUP:
        with job(node, "stopped", kind="work-queue") as worker:
            worker.wait_until_up()
            worker.process.send_signal(ends)
            assert worker.end()[0] == 128 + ends
        assert "ready" in run("work-queue", "items", "stopped", "-w", "simple")[1]
    assert run("work-queue", "run", "stopped", "--", "false")[0] == 1
    assert "its attempts failed" in run("work-queue", "items", "stopped", "--dead", "-w", "simple")[1]


def test_a_worker_that_is_killed_counts_as_lost(run: Run) -> None:
    assert run("work-queue", "submit", "killed", "x", "--attempts", "1")[0] == 0
    assert run("work-queue", "run", "killed", "--", "sh", "-c", "kill -KILL $$")[0] == 128 + signal.SIGKILL
    assert "ready" in run("work-queue", "items", "killed", "-w", "simple")[1]


def test_what_was_taken_but_cannot_be_printed_is_in_the_error(node: Node, run: Run) -> None:
    assert run("queue", "offer", "unprinted", "an element")[0] == 0
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [*COMMAND, "queue", "poll", "unprinted"],
            env=environment(QUORATE_URL=node.url),
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            check=False,
        )
    assert done.returncode == 1 and '"value": "an element"' in done.stderr


def test_deleting_the_lock_stops_its_command(node: Node, run: Run) -> None:
    with job(node, "deleted") as one:
        pid = one.wait_until_up()
        assert run("primitive", "delete", "deleted", "--yes")[0] == 0
        code, _, errors = one.end()
    assert code == 8 and "lost the lock deleted while the command ran" in errors
    assert gone(pid)


@pytest.mark.parametrize("lost", [False, True])
def test_a_command_of_another_user_is_reported_as_still_running(node: Node, run: Run, lost: bool) -> None:
    if os.getuid() != 0 or not shutil.which("setpriv"):
        pytest.skip("needs root and setpriv, to run the command as another user")
    name, script = f"other{lost}", f"exec setpriv --reuid=65534 sh -c '{UP}'"
    timeout = "1s" if lost else "1h"  # The shorter, the sooner it hears that its session was ended.
    weak = ("setpriv", "--bounding-set=-kill")
    with job(node, name, script, "--session-timeout", timeout, before=weak) as one:
        pid = one.wait_until_up()
        assert one.process.stderr is not None
        if lost:
            assert run("session", "end", session_of(pid))[0] in (0, 3)  # It may have expired.
            said = one.process.stderr.readline()
            assert f"lost the lock {name}, but the command cannot be stopped and runs on without it" in said
        else:
            one.process.terminate()
            assert "cannot pass on SIGTERM: " in one.process.stderr.readline()
            assert is_held(run, name)
        assert not gone(pid)
        assert one.process.poll() is None
        os.kill(pid, signal.SIGINT)
        assert one.end()[0] == (8 if lost else 130)


@pytest.mark.parametrize("killed", ["front", "holder"])
def test_a_command_does_not_outlive_a_quorate_that_is_killed(node: Node, killed: str) -> None:
    script = "trap 'sleep 0.3; exit' TERM; sleep 180 & echo up $!; while :; do sleep 0.05; done"
    with job(node, killed, script) as one:
        pid = one.wait_until_up()
        front = one.process.pid
        holder = int(subprocess.check_output(["ps", "-o", "pid=", "--ppid", str(front)]))
        os.kill(front if killed == "front" else holder, signal.SIGKILL)
        if killed == "front":
            script = f"kill -0 {pid} 2> /dev/null && echo it runs"
            done = quorate("lock", "run", killed, "--", "sh", "-c", script, url=node.url)
            assert (done.returncode, done.stdout) == (1, "")
        else:
            code, _, errors = one.end()
            assert code == 8
            assert "quorate: lost the lock holder: " in errors
        assert gone(pid)


def test_as_process_1_it_reaps_orphans_and_ends_with_the_command(node: Node) -> None:
    isolated = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
    if subprocess.run([*isolated, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs the right to make a pid namespace")
    script = (
        "for pid in $(sleep 0 & echo $!) $(setsid sleep 0 & echo $!); do "
        "while [ -e /proc/$pid ]; do sleep 0.01; done; done; ps -eo stat= | grep -c Z; exit 4"
    )
    # With this grace period, waiting for an orphan that has ended would take too long for the test.
    with job(node, "container", script, "--grace", "10m", before=isolated) as one:
        assert one.line() == "0"
        assert one.end() == (4, "", "")


def test_nohup_applies_to_the_command_and_to_quorate(node: Node, tmp_path: Path) -> None:
    sent = tmp_path / "sent"
    script = f"echo up $$; kill -HUP $$; until [ -e {sent} ]; do sleep 0.05; done; echo on"
    with job(node, "nohup", script, before=("nohup",)) as one:
        one.wait_until_up()
        one.process.send_signal(signal.SIGHUP)
        sent.touch()
        assert one.end()[:2] == (0, "on\n")


class Terminal:
    """An interactive shell in its own terminal."""

    def __init__(self, node: Node) -> None:
        self._keys, screen = pty.openpty()
        self.process = subprocess.Popen(
            ["setsid", "--ctty", "bash", "--norc", "--noediting", "-i"],
            stdin=screen,
            stdout=screen,
            stderr=screen,
            env=environment(QUORATE_URL=node.url, PS1="$ ", Q=" ".join(COMMAND), UP=UP_ALONE),
        )
        os.close(screen)
        self._shown = ""

    def type(self, text: str) -> None:
        """Types keys."""
        os.write(self._keys, text.encode())

    def wait_for(self, text: str) -> str:
        """Waits until the terminal shows ``text``. Returns the output before it."""
        deadline = time.monotonic() + GUARD_S
        while text not in self._shown:
            assert select.select([self._keys], [], [], deadline - time.monotonic())[0], self._shown
            self._shown += os.read(self._keys, 4096).decode()
        before, _, self._shown = self._shown.partition(text)
        return before

    def close(self) -> None:
        """Closes the terminal like a closed window."""
        os.close(self._keys)
        self.process.wait(timeout=GUARD_S)


@pytest.mark.long("scenarios")
def test_at_a_terminal_passwords_and_job_control_work_and_the_lock_is_kept(node: Node, run: Run) -> None:
    terminal = Terminal(node)
    try:
        script = 'read word < /dev/tty; echo "got $word $$."; exec sleep 180'
        terminal.type(f"$Q lock run tty -- sh -c '{script}' < /dev/null | cat\n")
        terminal.wait_for("| cat\r\n")
        terminal.type("secret\n")
        terminal.wait_for("got secret ")
        pid = int(terminal.wait_for("."))
        terminal.type("\x1a")
        terminal.wait_for("Stopped")
        assert is_held(run, "tty")
        assert state(pid) == "T"
        terminal.type("fg\n")
        while state(pid) != "S":
            time.sleep(0.01)
        terminal.type("\x03")
        terminal.wait_for("^C")
        terminal.wait_for("$ ")
        with job(node, "tty") as holder:
            holder.wait_until_up()
            terminal.type("$Q lock run tty -- $UP; echo code $?\n")
            wait_for_queue(run, "tty", 1)
            terminal.type("\x1a")
            terminal.wait_for("Stopped")
            terminal.wait_for("$ ")
            holder.process.terminate()
            holder.end()
        # The lock is granted to a command that Ctrl-Z keeps from starting.
        time.sleep(0.2)
        terminal.type("echo still; fg\n")
        terminal.wait_for("\nstill\r\n")
        terminal.wait_for("up\r\n")
        terminal.type("\x03")
        terminal.wait_for("$ ")
        # Ctrl-C ends a loop around it, too.
        terminal.type("for n in 1 2; do $Q lock run tty -- $UP; done\n")
        terminal.wait_for("up\r\n")
        terminal.type("\x03")
        terminal.wait_for("$ ")
        terminal.type("echo code $?\n")
        terminal.wait_for("code 130")
        terminal.type("$Q lock run tty --session-timeout 1h -- $UP\n")  # So only a release frees the lock.
        terminal.wait_for("up\r\n")
    finally:
        terminal.close()
    wait_until(lambda: not is_held(run, "tty"))


@pytest.mark.parametrize("ending", ["delete", "kill"])
def test_a_nested_command_ends_before_the_outer_lock_passes_on(node: Node, ending: str) -> None:
    inner = [
        *COMMAND,
        "lock",
        "run",
        f"inner {ending}",
        "--grace",
        "10m",
        "--",
        "sh",
        "-c",
        f"trap '' TERM; {UP}",
    ]
    with job(node, f"outer-{ending}", f"exec {shlex.join(inner)}", "--grace", "100ms") as one:
        pid = one.wait_until_up()
        if ending == "kill":
            one.process.kill()
        else:
            assert quorate("primitive", "delete", "outer-delete", "--yes", url=node.url).returncode == 0
        script = f"kill -0 {pid} 2> /dev/null && echo it runs"
        done = quorate("lock", "run", f"outer-{ending}", "--", "sh", "-c", script, url=node.url)
        assert (done.returncode, done.stdout) == (1, "")
