"""Transactions of release 1.3 that are in progress survive a rolling upgrade and the new level."""

from __future__ import annotations

import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from quorate import blocking, step
from tests.compat.former_clients import take_release
from tests.compat.upgrading import change, upgrade
from tests.helpers.devprocess import CODE, environment
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("releases")]

CLERKS = """
import asyncio, contextlib, sys, quorate

async def work(client, own):
    accounts, fee = client.map("accounts"), client.value("fee")

    async def transfer(tx):
        amount = await tx.get(fee)
        tx.put(accounts, own, await tx.get(accounts, own) - amount)
        tx.step(accounts.increment, (own + 1) % 8, amount)
        tx.step(client.counter("transfers").add, 1)

    while True:
        with contextlib.suppress(quorate.SessionLost, quorate.OutcomeUnknown, quorate.Overloaded):
            await client.atomically(transfer)

async def main(url):
    async with quorate.connect(url) as client:
        await asyncio.gather(*[work(client, own) for own in range(8)])

asyncio.run(main(sys.argv[1]))
"""


def test_transfers_of_a_client_of_1_3_stay_whole(tmp_path):
    release_1_3 = take_release("1.3")
    with a_cluster(tmp_path, groups=3) as cluster, ExitStack() as stack:
        for name in cluster.names:
            cluster.start(name, code=release_1_3)
        cluster.wait_until_ready(*cluster.names)
        url = cluster.url(*cluster.names)
        client = stack.enter_context(blocking.connect(url, call_timeout=GUARD_S))
        accounts, transfers = client.map("accounts"), client.counter("transfers")
        accounts.put_many(dict.fromkeys(range(8), 0))
        client.value("fee").set(3)
        client.sorted_map("hours").put(1, 1)
        command = [sys.executable, "-P", "-c", CLERKS, url]
        clerks = subprocess.Popen(command, env=environment(PYTHONPATH=str(release_1_3)))
        stack.callback(clerks.wait, GUARD_S)
        stack.callback(clerks.kill)

        def check():
            count = transfers.get()
            wait_until(lambda: clerks.poll() is not None or transfers.get() > count + 20)
            (balances,) = client.transact(step(accounts.get_many, range(8)), across_groups=True)
            assert (clerks.poll(), sum(balances.values())) == (None, 0)

        def read_anew(tx):
            return tx.range(client.sorted_map("hours")), tx.get(client.counter("missing"))

        for name in cluster.names:
            check()
            assert client.atomically(read_anew) == ([(1, 1)], 0)
            change(cluster, name, CODE)
        check()
        clerks.send_signal(signal.SIGSTOP)  # Its reservations of level 16 now meet the next level.
        wait_until(lambda: upgrade(cluster)[0] == 0)
        clerks.send_signal(signal.SIGCONT)
        check()
        assert client.atomically(read_anew) == ([(1, 1)], 0)
        assert client.status()["alarms"] == []
