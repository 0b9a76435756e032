"""The sessions of direct Go and Java clients move between nodes of release 1.3 and of this one."""

from __future__ import annotations

from contextlib import ExitStack
from itertools import count

import pytest

from tests.compat.former_clients import take_clients_of, take_release
from tests.compat.upgrading import upgrade
from tests.helpers.devprocess import CODE, free_port
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import wait_until
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java
from tests.languages.node_faults import find_peer, is_renewed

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


@pytest.mark.parametrize("is_of_1_3", [True, False], ids=["client of 1.3", "today's client"])
def test_a_term_survives_kills_before_during_and_after_the_upgrade(language, is_of_1_3, tmp_path):
    command = interpreter(language, tmp_path, *[take_clients_of("1.3")] * is_of_1_3)
    with a_cluster(tmp_path, groups=2) as cluster, ExitStack() as stack:
        ports = dict(zip(cluster.names, count(free_port(3))))
        codes = dict.fromkeys(cluster.names, take_release("1.3"))

        def start(*names):
            for name in names:
                cluster.start(name, code=codes[name], more=["--grpc", f"127.0.0.1:{ports[name]}"])
            cluster.wait_until_ready(*names)

        def survive_a_kill():
            assert leader.keeps_term()
            cluster.kill(name := find_peer({port: name for name, port in ports.items()}, leader.pid))
            assert leader.keeps_term()
            start(name)
            leader.stand()

        start(*cluster.names)
        url = "quorate+grpc://" + ",".join(f"127.0.0.1:{port}" for port in ports.values())
        leader = Leader(command, url, tmp_path, stack)
        for name in cluster.names:
            survive_a_kill()
            assert cluster.nodes.pop(name).end() == 0
            codes[name] = CODE
            start(name)
        wait_until(lambda: upgrade(cluster)[0] == 0)
        survive_a_kill()
