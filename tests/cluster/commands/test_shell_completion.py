"""Shells complete commands, options and names: typed into a real bash, zsh and fish at a terminal."""

from __future__ import annotations

import json
import os
import pty
import select
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorate.blocking import connect
from quorate.testing import Node
from tests.helpers.devprocess import COMMAND, Run, environment
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

HOSTILE = """zoë's $(touch HIT) `touch HIT`; touch HIT !! "~*\\ :x"""
"""Run by a shell that does not quote it rightly, it creates the file ``HIT``."""
_TAKE_TERMINAL = """
import fcntl, os, sys, termios
fcntl.ioctl(0, termios.TIOCSCTTY, 0)
os.execvp(sys.argv[1], sys.argv[1:])
"""
"""fish runs only at a terminal that controls its session."""
_START = {
    "bash": ["bash", "--norc", "--noprofile", "-i"],
    "zsh": ["zsh", "-f", "-i"],
    "fish": ["fish", "--no-config", "-i"],
}
_LOAD = {
    "bash": "source <(quorate completion bash)",
    "zsh": "autoload -Uz compinit; compinit -u -D; source <(quorate completion zsh)",
    "fish": "quorate completion fish | source",
}


class Shell:
    """An interactive shell in which ``quorate`` completes, but otherwise only writes down its arguments."""

    def __init__(self, name: str, folder: Path, node: Node) -> None:
        self.name = name
        self.folder = folder
        program = folder / "quorate"
        real = shlex.join(COMMAND)
        program.write_text(
            f'#!/bin/sh\n[ "$1" = completion ] && exec {real} "$@"\n'
            f'printf "%s\\0" "$@" > {folder}/part && mv {folder}/part {folder}/typed\n'
        )
        program.chmod(0o755)
        more = {
            "PATH": f"{folder}:{os.environ['PATH']}",
            "QUORATE_URL": node.url,
            "HOME": str(folder),
            "QUORATE_COMPLETION_TIMEOUT": f"{GUARD_S}s",
            "TERM": "xterm",
            "LC_ALL": "C.UTF-8",
            "XDG_CONFIG_HOME": str(folder),
        }
        self._terminal, inner = pty.openpty()
        self._process = subprocess.Popen(
            [sys.executable, "-c", _TAKE_TERMINAL, *_START[name]],
            stdin=inner,
            stdout=inner,
            stderr=inner,
            cwd=folder,
            env=environment(**more),
            start_new_session=True,
        )
        os.close(inner)
        self.shown = b""
        self.type(f"{_LOAD[name]}; quorate loaded\r")

    def type(self, keys: str) -> list[str]:
        """Types a line, and returns the arguments that ``quorate`` got."""
        typed = self.folder / "typed"
        os.write(self._terminal, keys.encode())
        deadline = time.monotonic() + GUARD_S
        while not typed.exists():
            assert time.monotonic() < deadline, self.shown.decode(errors="replace")
            if select.select([self._terminal], [], [], 0.05)[0]:
                self.shown += os.read(self._terminal, 65536)
        arguments = typed.read_text().split("\0")[:-1]
        typed.unlink()
        return arguments

    def close(self) -> None:
        """Ends the shell."""
        self._process.kill()
        self._process.wait()
        os.close(self._terminal)


@pytest.fixture
def shell(tmp_path: Path, node: Node) -> Iterator[Callable[[str], Shell]]:
    """Starts a shell by name."""
    started: list[Shell] = []

    def start(name: str) -> Shell:
        if shutil.which(name) is None:
            pytest.skip(f"{name} is not installed")
        started.append(Shell(name, tmp_path, node))
        return started[-1]

    yield start
    for one in started:
        one.close()


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("name", ["bash", "zsh", "fish"])
def test_a_shell_completes_and_quotes_every_name(shell: Callable[[str], Shell], run: Run, name: str) -> None:
    for made in (HOSTILE, "app:users"):
        assert run("map", "put", made, "key", "1")[0] == 0
    assert run("counter", "add", "app:visits")[0] == 0
    opened = shell(name)
    assert opened.type("quorate map ge\tap\tkey --write=jsonl\r") == [
        "map",
        "get",
        "app:users",
        "key",
        "--write=jsonl",
    ]
    assert opened.type("quorate map get zo\tkey\r") == ["map", "get", HOSTILE, "key"]
    assert opened.type("quorate member remove n\t--canc\t\r") == ["member", "remove", "n1", "--cancel"]
    if name != "fish":  # fish closes the quote only when one types on.
        for quote in "'\"":
            assert opened.type(f"quorate map get {quote}zo\tkey\r") == ["map", "get", HOSTILE, "key"]
    assert not (opened.folder / "HIT").exists()


def test_names_of_users_roles_tokens_namespaces_and_sessions_are_completed(
    run: Run, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORATE_COMPLETION_TIMEOUT", f"{GUARD_S}s")
    assert run("role", "set", "editor", "write")[0] == 0
    assert run("user", "set", "ann", "editor")[0] == 0
    assert run("token", "create", "ann")[0] == 0
    assert run("quota", "set", "shop", "--keys", "10")[0] == 0
    token = json.loads(run("token", "ls", "-w", "jsonl")[1])["id"]
    for words, expected in [
        (["user", "remove", ""], "ann"),
        (["user", "set", "ann", "ed"], "editor"),
        (["token", "revoke", token[:3]], token),
        (["quota", "remove", ""], "shop"),
    ]:
        assert expected in run("completion", "next", "--", *words)[1].splitlines()
    with connect(node.url) as client, client.lock("nightly"):
        sessions = [json.loads(line)["id"] for line in run("session", "ls", "-w", "jsonl")[1].splitlines()]
        assert sessions
        assert run("completion", "next", "--", "session", "end", "")[1].splitlines() == sessions
