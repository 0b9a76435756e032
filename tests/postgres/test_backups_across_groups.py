"""A backup of a cluster on a database has all of a transaction across groups or none."""

import pytest
import trio

import quorate
from tests.helpers.backed_up_bank import Bank

pytestmark = pytest.mark.cluster


def test_a_transaction_between_the_reads_of_two_groups_is_in_neither(cluster, tmp_path):
    async def save_and_restore():
        async with quorate.connect(cluster.url) as client:
            bank = Bank(client, tmp_path, await client.shard_map())
            await bank.transfer()
            bank.before["read", 2, 0] = bank.transfer
            await bank.save()
        assert not bank.before
        return await bank.restored()

    cluster.start(0)
    assert trio.run(save_and_restore) == [1, -1]
