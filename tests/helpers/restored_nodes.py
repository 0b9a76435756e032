"""Runs the commands and nodes of a restore."""

from __future__ import annotations

from pathlib import Path

from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.devprocess import quorate as command


def serve(data: Path, port: int, *more: str) -> NodeProcess:
    node = NodeProcess(
        ["--name", "n1", "--data", str(data), "--listen", f"127.0.0.1:{port}", *more],
        data.with_suffix(".err"),
    )
    node.wait_until_ready()
    return node


def run(*words: str, url: str = "") -> None:
    done = command(*words, url=url)
    assert done.returncode == 0, done.stderr
