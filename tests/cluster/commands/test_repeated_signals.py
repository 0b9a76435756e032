"""A repeated signal never cuts a node's stop short.

systemd signals every process of a unit, and a supervisor passes the signal on, so nodes often get two.
"""

from __future__ import annotations

import os
import re
import select
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from quorate.testing import cluster
from tests.helpers.devprocess import COMMAND, environment, free_port
from tests.helpers.waiting import wait_until

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.skipif(not hasattr(os, "pidfd_open"), reason="only a pidfd keeps a process id from reuse"),
]

SERVE = "serve --name n1 --data n1 --listen 127.0.0.1:{port} --cluster n1=127.0.0.1:{peer} --groups 2"
COMMANDS = {
    "processes": (f"{SERVE} --processes 2", 2),
    "serve": (SERVE, 1),
    "dev": ("dev --nodes 2 --groups 1 --port {port} --log-level info", 2),
}
"""Command lines, and how many nodes each runs."""


@contextmanager
def serving(name: str, place: Path) -> Iterator[tuple[subprocess.Popen[bytes], Path]]:
    """Runs a command until all its nodes run. Gives the process and its log."""
    words, nodes = COMMANDS[name]
    port, log = free_port(2), place / "log"
    command = [*COMMAND, *words.format(port=port, peer=port + 100).split()]
    env = environment(TMPDIR=str(place))
    with (
        log.open("ab") as file,
        subprocess.Popen(command, cwd=place, env=env, stdout=file, stderr=file) as process,
    ):
        try:
            wait_until(lambda: "ready: " in log.read_text(), state=log.read_text)
            wait_until(lambda: log.read_text().count('"node runs"') == nodes, state=log.read_text)
            yield process, log
        finally:
            process.kill()


def signal_until_end(pids: list[int], number: signal.Signals) -> None:
    """Signals ``pids`` until the first has ended, so that each step of the stop gets a signal."""
    with ExitStack() as stack:
        handles = [stack.enter_context(open(os.pidfd_open(pid), "rb")) for pid in pids]

        def has_ended() -> bool:
            for handle in handles:
                with suppress(ProcessLookupError):
                    signal.pidfd_send_signal(handle.fileno(), number)
            return bool(select.select(handles[:1], [], [], 0)[0])

        wait_until(has_ended, pause_s=0.001)


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 0), (signal.SIGHUP, 0), (signal.SIGINT, 130)])
@pytest.mark.parametrize("name", COMMANDS)
def test_every_node_finishes_its_stop(name: str, number: signal.Signals, code: int, tmp_path: Path) -> None:
    with serving(name, tmp_path) as (process, log):
        children = map(int, re.findall(r'(?:"pid": |pid=)(\d+)', log.read_text()))
        signal_until_end([process.pid, *children], number)
        ended = process.wait()
    said = log.read_text()
    assert (ended, said.count('"node stopped"')) == (code, COMMANDS[name][1]), said
    assert "Traceback" not in said
    assert not list(tmp_path.glob("quorate-*")), "dev has left its data"


@pytest.mark.long("scenarios")
def test_a_node_of_a_test_cluster_finishes_its_stop() -> None:
    with cluster(nodes=1) as running:
        [node] = running.nodes
        signal_until_end([node.pid], signal.SIGTERM)
        node.stop().wait()  # Otherwise the cluster reports that the node ended by itself.
        assert "node stopped" in node.log.read_text()
