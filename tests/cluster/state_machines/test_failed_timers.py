"""An operator finds and repairs a state machine's failed timers, on a real node."""

import json
from contextlib import contextmanager
from functools import partial
from urllib.request import urlopen

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.router.slots import slot_of_name
from tests.helpers import failing_timers
from tests.helpers.devprocess import quorate
from tests.helpers.ports import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]


@contextmanager
def serving(data, port, *more):
    flags = ["--name=n1", f"--data={data}", f"--listen=127.0.0.1:{port}", f"--admin=127.0.0.1:{port + 200}"]
    node = NodeProcess([*flags, "--machine", failing_timers.__name__, *more], data.with_suffix(".log"))
    try:
        node.wait_until_ready()
        with blocking.connect(f"quorate://127.0.0.1:{port}") as client:
            yield client
    finally:
        node.end()


def metrics(port):
    with urlopen(f"http://127.0.0.1:{port + 200}/metrics", timeout=GUARD_S) as page:
        return page.read().decode()


def wait_for_report(client, group):
    report = {"group": group, "machine": "porch", "namespace": "", "class": "Chime", "kept": 3, "lost": 0}
    wait_until(lambda: client.status()["failed_calls"] == [report])


def test_failed_timers_are_reported_after_a_move_a_restart_and_a_restore_until_they_are_handled(tmp_path):
    port, backup = free_port(1), str(tmp_path / "backup")
    run = partial(quorate, url=f"quorate://127.0.0.1:{port}")
    with serving(tmp_path / "old", port, "--groups=2") as client:
        assert run("machine", "call", "porch", "set", "a", "b", "c", "--kind=Chime").returncode == 0
        shard_map = client.shard_map()
        slot = slot_of_name(shard_map.salt, "", "porch")
        wait_for_report(client, shard_map.group(slot))
        group = 3 - shard_map.group(slot)
        assert run("slot", "move", str(slot), str(group)).returncode == 0
        wait_for_report(client, group)
        assert run("snapshot", "save", backup).returncode == 0
    with serving(tmp_path / "old", port) as client:
        wait_for_report(client, group)
        client.machine("porch").delete()
        assert not client.status()["failed_calls"]
    assert (
        run("snapshot", "restore", "--lock-wait=0", backup, str(tmp_path / "new"), "--name=n1").returncode
        == 0
    )
    with serving(tmp_path / "new", port) as client:
        wait_for_report(client, group)
        health = json.loads(run("status", "-w", "json").stdout)["health"]
        assert [one["weight"] for one in health if "'porch' has 3 failed" in one["text"]] == ["warning"]
        assert 'quorate_machine_failed_calls{class="Chime"} 3' in metrics(port)
        assert "porch" not in metrics(port)
        listed = json.loads(run("machine", "failed", "porch", "-w", "json").stdout)
        assert [one["arguments"] for one in listed] == [["a"], ["b"], ["c"]]
        again = run("machine", "retry", "porch", "--all")
        assert (again.returncode, again.stderr.count("is kept: KeyError in Chime.ring")) == (1, 3)
        assert [run("machine", "drop", "porch", *ids).returncode for ids in ([], ["2"], ["2"])] == [2, 0, 3]
        assert run("machine", "upgrade", "porch", "--kind=Chime:2").returncode == 0
        assert run("machine", "retry", "porch", "--all").stdout == "2\n"
        assert client.machine("porch").ask("bells") == ["a", "c"]
        assert "porch" not in run("status").stdout
        assert "Chime" not in metrics(port)
