"""Until a cluster has feature level 14, a transaction across groups fails before any step takes effect."""

from __future__ import annotations

from contextlib import contextmanager

import pytest

import quorate.blocking
from quorate import UpgradeNeeded
from quorate.bench.harness.nodes.process import NodeProcess
from tests.compat.former import take_former_release
from tests.helpers.devprocess import CODE, free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.slot_order import names_in_slot_order
from tests.helpers.waiting import GUARD_S
from tests.languages.api import Api, Failed, packed, proxy

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]


def add_to_all(client):
    steps = [(client.counter(name).add, 1) for name in names_in_slot_order(client.shard_map())]
    return client.transact(*steps, across_groups=True, timeout=GUARD_S)


def check_refusals(client, url):
    names = names_in_slot_order(client.shard_map())
    with pytest.raises(UpgradeNeeded, match="quorate cluster upgrade"):
        add_to_all(client)
    done = command("transact", "--across-groups", *(f"counter add {name} 1" for name in names), url=url)
    assert done.returncode and "quorate cluster upgrade" in done.stderr
    with proxy(url) as process, Api(process.address) as api, pytest.raises(Failed) as failed:
        steps = [packed("Counter.Add", target={"name": name}, n=1) for name in names]
        api.open().call("Client.Transact", {}, steps=steps, across_groups=True)
    assert failed.value.error.kind == "UpgradeNeeded"
    assert [client.counter(name).add(0, timeout=GUARD_S) for name in names] == [0, 0, 0]


def test_only_an_upgraded_cluster_runs_the_steps(tmp_path):
    address = f"127.0.0.1:{free_port(1)}"
    url = f"quorate://{address}"

    @contextmanager
    def serving(code):
        flags = ["--name", "n1", "--data", str(tmp_path / "n1"), "--listen", address, "--groups", "2"]
        node = NodeProcess(flags, tmp_path / "errors", code=code)
        try:
            node.wait_until_ready()
            with quorate.blocking.connect(url) as client:
                yield client
        finally:
            node.end()

    with serving(take_former_release(tmp_path / "former", "16af584d")) as client:
        check_refusals(client, url)
    with serving(CODE) as client:
        check_refusals(client, url)
        done = command("cluster", "upgrade", url=url)
        assert done.returncode == 0, done.stderr
        assert add_to_all(client) == (1, 1, 1)
