"""The commands that advise operators know of the etcd API."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.devprocess import quorate as command
from tests.helpers.etcd_client import EtcdClient
from tests.helpers.ports import free_ports
from tests.helpers.restored_nodes import serve
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]


def test_printed_commands_serve_the_etcd_api_and_status_names_its_alarms(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    port, peer, first, second = free_ports(4)
    url = f"quorate://127.0.0.1:{port}"
    flags = "--etcd", f"127.0.0.1:{first}", "--etcd", f"127.0.0.1:{second}/two words"
    nodes = [serve(tmp_path / "n1", port, "--cluster", f"n1=127.0.0.1:{peer}", "--groups", "1", *flags)]
    try:
        words = shlex.split(command("member", "add", url=url).stdout)
        words[words.index("--data") + 1] = str(tmp_path / "n2")
        served = [words[at + 1] for at, word in enumerate(words) if word == "--etcd"]
        assert sorted(one.partition("/")[2] for one in served) == ["", "two words"]
        nodes.append(NodeProcess(words[2:], tmp_path / "n2.err"))
        nodes[1].wait_until_ready()
        with EtcdClient(next(one for one in served if "/" not in one), GUARD_S) as etcd:
            etcd.ask("Alarm", action=1, memberID=1, alarm=2)
            wait_until(lambda: "the alarm CORRUPT" in command("status", url=url).stdout)
            assert "is healthy" not in command("status", url=url).stdout
            etcd.ask("Alarm", action=2, memberID=1, alarm=2)
            wait_until(lambda: "CORRUPT" not in command("status", url=url).stdout)
        assert command("snapshot", "save", "backup", url=url).returncode == 0
    finally:
        for node in nodes:
            node.end()
    restored = command("snapshot", "restore", "backup", "new", "--name", "n1", "--lock-wait", "0")
    assert " --etcd HOST:PORT --etcd 'HOST:PORT/two words'`" in restored.stderr
    assert "leader keys belong again to their holders" in restored.stderr
