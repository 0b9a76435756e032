"""Fills the directory of a computer with two processes, and dies:

python -P tests/compat/state_of_level_10.py DIRECTORY
"""

import os
import re
import signal
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.harness.ports import free_node_port

NAMES = [f"counter {number}" for number in range(32)]


@contextmanager
def serving(data):
    """Runs the computer, and yields it with a client."""
    port = free_node_port(2)
    ports = "--listen", f"127.0.0.1:{port}", "--peer", f"127.0.0.1:{port + 100}"
    options = "--name", "n1", "--data", str(data), *ports, "--groups", "2", "--processes", "2"
    computer = NodeProcess(options, data.with_name("log"), log_level="info")
    try:
        computer.wait_until_ready()
        with quorate.blocking.connect(f"quorate://127.0.0.1:{port}") as client:
            yield computer, client
    finally:
        computer.end()


def is_spread(client):
    cluster = client.admin("cluster")
    return [node["replicas"] for node in cluster["nodes"]] == [1, 1] and not cluster["changing_groups"]


def check(client):
    """Checks what :func:`main` has left."""
    assert [client.counter(name).get() for name in NAMES] == list(range(1, len(NAMES) + 1))
    assert is_spread(client)
    assert client.admin("cluster")["election_s"] == 0.6


def main(directory):
    """Fills the directory."""
    with serving(Path(directory)) as (computer, client):
        client.admin("timing", 600, -1)
        for number, name in enumerate(NAMES, start=1):
            client.counter(name).add(number)
        while not is_spread(client):
            time.sleep(0.1)  # No event says that the balancer has moved a group.
        for pid in (computer.process.pid, *re.findall(r'"pid": (\d+)', computer.said()), os.getpid()):
            os.kill(int(pid), signal.SIGKILL)


if __name__ == "__main__":
    main(sys.argv[1])
