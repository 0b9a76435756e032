"""Without the calls and files that only Linux has, a command works or says that it needs Linux."""

from __future__ import annotations

import os
import pty
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from subprocess import PIPE

import pytest

from tests.helpers import devprocess
from tests.helpers.devprocess import CODE, COMMAND, ROOT, Dev, environment, gone
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.interpreted]  # mypyc drops the branches for other systems.
MACOS = environment(PYTHONPATH=os.pathsep.join((str(Path(__file__).with_name("like_macos")), str(CODE))))


def run(*command, cwd=None, **variables):
    return subprocess.run(
        command, env=MACOS | variables, cwd=cwd, capture_output=True, text=True, timeout=GUARD_S, check=False
    )


@pytest.fixture(scope="module")
def url():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(devprocess, "environment", lambda: MACOS)
        dev = Dev(nodes=2, groups=1)
    with dev:
        dev.wait_until_ready()
        yield dev.url


def test_commands_work_from_a_write_to_a_restored_backup(url, tmp_path):
    for words in (
        "map put ages bob 30",
        "support-bundle",
        "snapshot save backup",
        "snapshot restore backup restored --name n1 --lock-wait 0",
        "check data restored",
    ):
        done = run(*COMMAND, *words.split(), cwd=tmp_path, QUORATE_URL=url)
        assert done.returncode == 0, (words, done.stderr)


def test_every_command_loads_and_programs_run_nodes(tmp_path):
    program = """
import quorate.blocking, quorate.testing
from quorate.ops.cli.app import App, build
from quorate.ops.nodes.fitness import processors

def load(app):
    for found in map(app.open, app):
        if isinstance(found, App):
            load(found)

load(build())
assert processors() > 0
with quorate.testing.cluster(1) as cluster:
    for opened in quorate.blocking.connect(cluster.url), quorate.blocking.embedded("data"):
        with opened as client, client.lock("x"):
            print(client.counter("visits").increment())
"""
    done = run(sys.executable, "-c", program, cwd=tmp_path)
    assert (done.returncode, done.stdout) == (0, "1\n1\n"), done.stderr


def test_a_command_keeps_its_lock_until_it_exits(url):
    second = (*COMMAND, "lock", "run", "job", "--wait", "60s", "--timeout", "100ms", "--", "true")
    done = run(*COMMAND, "lock", "run", "job", "--", *second, QUORATE_URL=url)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (4, "quorate: the lock job was not obtained")


@pytest.mark.parametrize("killed", ["front", "holder"])
@pytest.mark.parametrize("setsid", [["setsid"], ["setsid", "--ctty"]], ids=["service", "terminal"])
def test_a_command_and_its_children_end_if_lock_run_is_killed(url, setsid, killed, tmp_path):
    script = "trap '' HUP TERM; sleep 100 & trap - TERM; echo $PPID $$ $!; wait"
    command = [*setsid, *COMMAND, "lock", "run", tmp_path.name, "--url", url, "--grace", "100ms", "--"]
    keys, screen = pty.openpty()
    with (
        open(keys, "rb"),
        open(screen, "rb") as stdin,
        subprocess.Popen(
            [*command, "sh", "-c", script], env=MACOS, stdin=stdin, stdout=subprocess.PIPE
        ) as front,
    ):
        holder, *started = map(int, front.stdout.readline().split())
        os.kill(holder if killed == "holder" else front.pid, signal.SIGKILL)
        front.communicate(timeout=GUARD_S)
        assert all(map(gone, started))


@pytest.mark.parametrize("leaves", ["", "process_group=0", "start_new_session=True"])
@pytest.mark.parametrize("setsid", [["setsid"], ["setsid", "--ctty"]], ids=["service", "terminal"])
def test_no_background_process_but_a_daemon_outlasts_the_lock(url, setsid, leaves, tmp_path):
    start = f"from subprocess import *; print(Popen(['sleep', '100'], stderr=DEVNULL, {leaves}).pid)"
    command = [
        *setsid,
        *COMMAND,
        "lock",
        "run",
        tmp_path.name,
        "--url",
        url,
        "--",
        sys.executable,
        "-c",
        start,
    ]
    is_daemon = "session" in leaves
    keys, screen = pty.openpty()
    with (
        open(keys, "rb"),
        open(screen, "rb") as stdin,
        subprocess.Popen(command, env=MACOS, stdin=stdin, stdout=PIPE, stderr=PIPE, text=True) as front,
    ):
        left = int(front.stdout.readline())
        try:
            if "--ctty" in setsid and not is_daemon:
                assert f"(process {left}: it may belong to another program)" in front.stderr.readline()
                assert run(*COMMAND, "lock", "show", tmp_path.name, "--url", url).returncode == 0
                os.kill(left, signal.SIGKILL)
            assert front.wait(GUARD_S) == 0
            assert gone(left) != is_daemon
        finally:
            if not gone(left):
                os.kill(left, signal.SIGKILL)


@pytest.mark.parametrize("words", ["quorate check perf", "quorate bench run", "quorate.bench.names"])
def test_a_measurement_says_that_it_needs_linux(words, tmp_path):
    done = run(sys.executable, "-m", *words.split(), cwd=tmp_path)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1), done.stderr
    assert "needs Linux" in done.stderr


@pytest.mark.parametrize(
    ("goal", "works"), [("dev", True), ("test", True), ("wheel", False), ("test-all", False)]
)
def test_make_says_which_goals_need_linux(goal, works, tmp_path):
    (tmp_path / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tmp_path / "uname").chmod(0o755)
    done = run(
        shutil.which("make"), "--dry-run", "SOURCES=", goal, cwd=ROOT, PATH=str(tmp_path), MAKEFLAGS=""
    )
    assert (done.returncode == 0, "needs Linux" not in done.stderr) == (works, works), done.stderr
