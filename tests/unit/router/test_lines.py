"""Lines that cannot be written are dropped. They neither raise nor delay the program. systemd's journal
gets the priority of each."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.router.lines import write_line
from tests.helpers.devprocess import environment

pytestmark = pytest.mark.slow

NODE = """
import sys, structlog, trio, quorate
from quorate.ops.cli import logs
from quorate.shards.logs import log

async def run():
    async with quorate.embedded(sys.argv[1], groups=1) as client:
        log.warning("a warning", text="x" * 100_000)
        print(await client.counter("c").add(1))

trio.run(run)  # as a program that knows nothing of structlog
structlog.configure(logger_factory=structlog.PrintLoggerFactory(open("/dev/full", "w")))
trio.run(run)
logs.configure("debug")
trio.run(run)
"""


def test_a_stalled_reader_delays_no_writer_and_later_gets_whole_lines() -> None:
    reading, writing = os.pipe()
    with open(reading, "rb") as reader, open(writing, "w") as stream:
        for _ in range(3):
            write_line(stream, "x" * 50_000)
        os.set_blocking(reading, False)
        assert set(reader.read()) <= set(b"x\n")
        write_line(stream, "again")
        assert reader.read() == b"\nagain\n"


@pytest.mark.cluster
def test_a_node_runs_on_when_its_log_cannot_be_written(tmp_path: Path) -> None:
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [sys.executable, "-c", NODE, str(tmp_path)],
            stderr=full,
            stdout=subprocess.PIPE,
            env=environment(),
            timeout=60,
            check=False,
        )
    assert (done.returncode, done.stdout) == (0, b"1\n2\n3\n")


SERVICE = """
import os, sys
from quorate.ops.cli import app, logs
from quorate.shards.logs import log

log.warning("not configured")
logs.configure("debug")
log.info("fine")
log.warning("odd")
log.error("bad")
sys.exit(app.run(["serve", "--data", "/", "--name", "n1"]))
"""


@pytest.mark.parametrize("is_journal", [True, False])
def test_the_journal_gets_the_priority_of_each_line_and_nothing_else_does(is_journal: bool) -> None:
    reading, writing = socket.socketpair()
    with reading, writing:
        found = os.fstat(writing.fileno())
        stream = f"{found.st_dev}:{found.st_ino + (not is_journal)}"
        done = subprocess.run(
            [sys.executable, "-c", SERVICE],
            stderr=writing,
            env=environment(JOURNAL_STREAM=stream),
            timeout=60,
            check=False,
        )
        writing.close()
        with reading.makefile() as lines:
            said = [line.partition('"level"')[0].rstrip("\n, ") for line in lines]
    marks = ["<4>", "", "<4>", "<3>", "<3>"] if is_journal else [""] * 5
    assert done.returncode == 2
    texts = ["quorate: not configured", '{"event": "fine"', '{"event": "odd"', '{"event": "bad"']
    assert said[:4] == [mark + text for mark, text in zip(marks, texts, strict=False)]
    assert said[4].startswith(f"{marks[4]}quorate: ") and len(said) == 5


def test_a_closed_pipe_raises_nothing() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "w") as stream:
        write_line(stream, "unread")
