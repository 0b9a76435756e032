"""Direct Go and Java clients work with nodes of another release. A session moves only if its client is newer
than 1.2, and its cluster has feature level 16."""

from __future__ import annotations

from contextlib import ExitStack
from itertools import count

import pytest

import quorate.testing
from tests.compat.former_clients import take_clients_of
from tests.compat.upgrading import upgrade
from tests.helpers.devprocess import CODE, free_port
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import wait_until
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java
from tests.languages.node_faults import failing, find_node, find_peer, is_renewed

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long("languages"),
    pytest.mark.parametrize(
        "language", [pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
    ),
]
TIMEOUT_S = 10


class Leader:
    """A program that has a watch, and leads a new election before each fault."""

    def __init__(self, command, url, folder, stack):
        program = Program(command, url, launcher(folder), TIMEOUT_S)
        stack.callback(program.kill)
        self.client, self.pid, self.names = program.client, program.process.pid, map(str, count())
        self.entries = self.client("map", "entries")
        self.entries("put", "key", "first")
        self.watch = self.entries("watch")
        self.stand()

    def stand(self):
        """Also checks that writes and the watch work."""
        self.entries("get", "key")  # A read outwaits a broken session, in which a write could fail.
        self.entries("put", "key", name := next(self.names))
        assert self.watch("next")["value"] == name
        self.term = self.client("election", name)("stand")

    def keeps_term(self):
        return is_renewed(self.term, TIMEOUT_S)


def test_a_client_of_1_2_loses_its_term_with_its_node_and_goes_on(language, tmp_path):
    command = interpreter(language, tmp_path, take_clients_of("1.2"))
    with quorate.testing.cluster(groups=2, grpc=True) as cluster, ExitStack() as stack:
        leader = Leader(command, cluster.grpc_url, tmp_path, stack)
        for how in ("kill", "restart"):
            assert leader.keeps_term()
            with failing(cluster, find_node(cluster, leader.pid), how):
                assert not leader.keeps_term()
                leader.stand()


def test_a_session_moves_only_after_the_upgrade_but_need_not_be_new(language, release_1_2, tmp_path):
    command, port = interpreter(language, tmp_path), free_port(3)
    with a_cluster(tmp_path, groups=2) as cluster, ExitStack() as stack:
        ports = dict(zip(cluster.names, count(port)))

        def start(code, *names):
            for name in names:
                cluster.start(name, code=code, more=["--grpc", f"127.0.0.1:{ports[name]}"])
            cluster.wait_until_ready(*names)

        def survives_a_kill(code):
            assert leader.keeps_term()
            cluster.kill(name := find_peer({port: name for name, port in ports.items()}, leader.pid))
            is_kept = leader.keeps_term()
            start(code, name)
            leader.stand()
            return is_kept

        start(release_1_2, *cluster.names)
        url = "quorate+grpc://" + ",".join(f"127.0.0.1:{port}" for port in ports.values())
        leader = Leader(command, url, tmp_path, stack)
        assert not survives_a_kill(release_1_2)
        for name in cluster.names:
            assert cluster.nodes.pop(name).end() == 0
            start(CODE, name)
        leader.stand()
        assert not survives_a_kill(CODE)
        wait_until(lambda: upgrade(cluster)[0] == 0)
        assert survives_a_kill(CODE)
