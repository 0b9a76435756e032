"""The systemd unit is valid and hardened."""

from __future__ import annotations

import platform
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.ops.cli import app
from tests.helpers.devprocess import environment, free_port
from tests.helpers.waiting import GUARD_S

FOLDER = Path(__file__).parents[3] / "ops" / "deploy" / "systemd"
ANALYZE = shutil.which("systemd-analyze")
CONFINED = """
import ctypes, socket, struct, sys
from quorate.ops.cli import main
from quorate.ops.nodes.own_address import find_own_address

number, *families = map(int, sys.argv.pop(1).split())
LOAD, EQUAL, RETURN, PERMIT, REFUSE = 0x20, 0x15, 0x06, 0x7FFF0000, 0x50000 | 97
steps = [(LOAD, 0, 0, 0), (EQUAL, 0, len(families) + 2, number), (LOAD, 0, 0, 16)]
steps += [(EQUAL, len(families) - at, 0, family) for at, family in enumerate(families)]
steps += [(RETURN, 0, 0, REFUSE), (RETURN, 0, 0, PERMIT)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
libc = ctypes.CDLL(None)
assert libc.prctl(38, 1, 0, 0, 0) == 0  # PR_SET_NO_NEW_PRIVS
libc.prctl(65, 1, 0, 0, 0)  # PR_SET_MDWE, as MemoryDenyWriteExecute=yes; Linux has it since 6.3
assert libc.prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0  # PR_SET_SECCOMP
try:
    socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)
except OSError:
    print("address:", find_own_address(ipv6=False), flush=True)
    main.main()
"""
"""Runs the command line with the kinds of sockets and of memory that the unit permits."""
SOCKET_CALLS = {"x86_64": 41, "aarch64": 198}


@pytest.fixture
def unit(tmp_path: Path) -> Path:
    """The unit, with a program that this computer has."""
    text = (FOLDER / "quorate.service").read_text()
    assert "ExecStart=/opt/quorate/bin/quorate serve " in text
    copy = tmp_path / "quorate.service"
    copy.write_text(text.replace("/opt/quorate/bin/quorate", sys.executable))
    return copy


def analyze(*arguments: str) -> subprocess.CompletedProcess[str]:
    if ANALYZE is None:
        pytest.skip("systemd-analyze is not installed")
    return subprocess.run([ANALYZE, *arguments], capture_output=True, text=True, timeout=60, check=False)


def test_systemd_accepts_every_line_of_the_unit(unit: Path) -> None:
    done = analyze("verify", "--man=no", str(unit))
    assert (done.returncode, done.stderr) == (0, "")


def test_the_node_may_write_where_the_guides_put_backups_and_the_audit_log() -> None:
    docs = FOLDER.parents[2] / "docs"
    guide = "".join((docs / page).read_text() for page in ("run/backup.md", "run/security.md"))
    lines = (FOLDER / "quorate.service").read_text().splitlines()
    (backups,), (audit,) = (set(re.findall(rf'{name} = "([^ "]+)', guide)) for name in ("backup", "audit"))
    assert f"ReadWritePaths=-{backups}" in lines
    assert audit.startswith("/var/log/quorate/") and "LogsDirectory=quorate" in lines


@pytest.mark.parametrize("content", ['nmae = "n1"', 'name = "n1"', "groups = "])
def test_a_wrong_settings_file_is_not_tried_again(
    content: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "RestartPreventExitStatus=2" in (FOLDER / "quorate.service").read_text().splitlines()
    (tmp_path / "quorate.toml").write_text(content)
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "socket"))
    assert app.run(["serve", "--config", str(tmp_path / "quorate.toml")]) == 2


@pytest.mark.cluster
@pytest.mark.skipif(platform.machine() not in SOCKET_CALLS, reason="the number of a system call is not known")
def test_a_node_needs_no_sockets_and_no_memory_that_the_unit_denies(tmp_path: Path) -> None:
    lines = (FOLDER / "quorate.service").read_text().splitlines()
    assert "MemoryDenyWriteExecute=yes" in lines
    [names] = [line for line in lines if line.startswith("RestrictAddressFamilies=")]
    families = [getattr(socket, name) for name in names.partition("=")[2].split()]
    permitted = [SOCKET_CALLS[platform.machine()], *families]
    port = free_port(1)
    node = ("serve", "--name", "n1", "--data", str(tmp_path / "n1"), "--listen", f"127.0.0.1:{port}")
    with subprocess.Popen(
        [
            sys.executable,
            "-P",
            "-c",
            CONFINED,
            " ".join(map(str, permitted)),
            *node,
            "--admin",
            f"127.0.0.1:{port + 1}",
            "--log-level",
            "error",
            "--groups",
            "1",
        ],
        stdout=subprocess.PIPE,
        text=True,
        env=environment(),
    ) as process:
        assert process.stdout is not None
        try:
            assert re.fullmatch(r"address: \d+\.\d+\.\d+\.\d+\n", process.stdout.readline())
            assert process.stdout.readline() == f"ready: 127.0.0.1:{port}\n"
        finally:
            process.terminate()
        assert process.wait(timeout=GUARD_S) == 0


def test_systemd_rates_the_exposure_of_the_unit_as_ok(unit: Path) -> None:
    done = analyze("security", "--offline=yes", "--no-pager", "--threshold=20", str(unit))
    assert done.returncode == 0, done.stdout + done.stderr
