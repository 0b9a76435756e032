"""Clients of release 1.3 and of this one watch through a rolling upgrade."""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.compat.former_clients import take_release
from tests.compat.upgrading import change, upgrade
from tests.helpers.devprocess import CODE, environment
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]

WATCHER = """
import asyncio, itertools, sys, quorate

async def main(url, own):
    async with quorate.connect(url) as writer, quorate.connect(url) as reader:
        written, read = writer.map("entries"), reader.map("entries")
        async with written.watch("quiet"), read.watch(own) as events:
            for number in itertools.count():
                await written.put(own, number)  # Its answer waits for the quiet watch.
                assert (await anext(events)).value == number
                assert await read.get(own, read=quorate.SEQUENTIAL) == number
                print(number, flush=True)
                await asyncio.sleep(0.01)

asyncio.run(main(*sys.argv[1:]))
"""


@pytest.mark.parametrize("ordering", ["raft", "nopaxos"])
def test_each_change_arrives_once_and_in_order(ordering, tmp_path):
    release_1_3 = take_release("1.3")
    with a_cluster(tmp_path, groups=2) as cluster, ExitStack() as stack:
        for name in cluster.names:
            cluster.start(name, code=release_1_3, more=["--ordering", ordering])
        cluster.wait_until_ready(*cluster.names)
        outputs = {}
        for own, code in (("old", release_1_3), ("new", CODE)):
            output = stack.enter_context((tmp_path / own).open("w"))
            command = [sys.executable, "-P", "-c", WATCHER, cluster.url(*cluster.names), own]
            watcher = subprocess.Popen(command, env=environment(PYTHONPATH=str(code)), stdout=output)
            stack.callback(watcher.wait, GUARD_S)
            stack.callback(watcher.kill)
            outputs[watcher] = tmp_path / own

        def wait_for_more():
            for watcher, path in outputs.items():
                size = path.stat().st_size + 200
                wait_until(lambda w=watcher, p=path, s=size: w.poll() is not None or p.stat().st_size > s)
                assert watcher.poll() is None

        wait_for_more()
        for name in cluster.names:
            change(cluster, name, CODE)
            wait_for_more()
        wait_until(lambda: upgrade(cluster)[0] == 0)
        wait_for_more()
