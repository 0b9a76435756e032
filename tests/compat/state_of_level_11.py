"""Fills the directories of three nodes whose logs NOPaxos orders, while messages are lost, and dies:

python -P tests/compat/state_of_level_11.py DIRECTORY
"""

import os
import signal
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.harness.ports import free_node_port

NAMES = [f"counter {number}" for number in range(16)]
ROUNDS = 10


@contextmanager
def serving(data, *flags):
    """Runs the nodes, and yields them with a client."""
    port = free_node_port(3)
    cluster = ",".join(f"n{at + 1}=127.0.0.1:{port + 100 + at}" for at in range(3))
    data.mkdir(exist_ok=True)
    with ExitStack() as stack:
        nodes = []
        for at in range(3):
            name = f"n{at + 1}"
            options = "--name", name, "--data", str(data / name), "--listen", f"127.0.0.1:{port + at}"
            log = data.with_name(f"{name}.log")
            nodes.append(NodeProcess([*options, "--cluster", cluster, "--groups", "2", *flags], log))
            stack.callback(nodes[-1].end)
        for node in nodes:
            node.wait_until_ready()
        yield nodes, stack.enter_context(quorate.blocking.connect(f"quorate://127.0.0.1:{port}"))


def check(client):
    """Checks what :func:`main` has left."""
    assert [client.counter(name).add(1) for name in NAMES] == [ROUNDS + 1] * len(NAMES)
    assert client.status()["ordering"] == "nopaxos"


def main(directory):
    """Fills the directory."""
    os.environ["QUORATE_LOSE_PERCENT"] = "10"
    with serving(Path(directory), "--ordering", "nopaxos") as (nodes, client):
        for _ in range(ROUNDS):
            for added in [client.submit(client.counter(name).add, 1) for name in NAMES]:
                added.result()
        for pid in (*(node.process.pid for node in nodes), os.getpid()):
            os.kill(pid, signal.SIGKILL)


if __name__ == "__main__":
    main(sys.argv[1])
