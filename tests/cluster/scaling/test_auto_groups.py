"""``groups = "auto"`` bootstraps real processes with one group for each."""

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.devprocess import free_port

pytestmark = pytest.mark.cluster


def test_each_process_of_a_host_gets_a_group_and_a_restart_warns_of_nothing(tmp_path):
    port, file = free_port(2), tmp_path / "n1.toml"
    file.write_text('name = "n1"\ndata = "n1"\ngroups = "auto"\nprocesses = 2\n')
    flags = [f"--config={file}", f"--listen=127.0.0.1:{port}", f"--cluster=n1=127.0.0.1:{port + 100}"]
    for _ in range(2):
        node = NodeProcess(flags, tmp_path / "n1.log", log_level="warning")
        try:
            node.wait_until_ready()
            with blocking.connect(f"quorate://127.0.0.1:{port}") as client:
                cluster = client.admin("cluster")
        finally:
            node.end()
        assert (cluster["groups"], cluster["auto_groups"]) == (2, True)
        assert "--groups changes nothing" not in node.said()
