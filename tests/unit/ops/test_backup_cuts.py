"""A backup shows one moment, with all of a transaction or none, whatever happens while it is taken."""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

import quorate
from quorate.ops.backups import cuts, saving
from quorate.ops.backups.streaming import stream_backup
from quorate.ops.cli.common import administer
from quorate.ops.commands.cluster.changes import until_slots_rest
from quorate.primitives.host.two_phase.participant import TICK_MS
from quorate.shards.engine.snapshots.backups import PROBE, TRANSFERS_MAX
from tests.helpers.backed_up_bank import Bank
from tests.helpers.replicas import NAMES, configs, members
from tests.helpers.waiting import guard_each_wait

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def patient_backups(monkeypatch):
    monkeypatch.setattr(cuts, "PAUSE_MS", 60_000)
    monkeypatch.setattr(cuts, "_ANSWER_S", 60.0)


@asynccontextmanager
async def banking(folder, names=("n1",), groups=2):
    async with members(configs(folder, *names, groups=groups)) as replicas, replicas["n1"].client() as client:
        with guard_each_wait():
            yield Bank(client, folder, await client.shard_map())


@pytest.mark.parametrize("write", [Bank.transfer, Bank.transfer_by_plain_writes])
async def test_writes_wait_while_the_cursors_open_and_reads_do_not(tmp_path, write):
    async with banking(tmp_path) as bank, trio.open_nursery() as nursery:
        done = trio.Event()

        async def transfer():
            await write(bank)
            done.set()

        async def try_to_transfer():
            assert await bank.client.counter(next(iter(bank.slots))).get() == 1
            nursery.start_soon(transfer)
            with trio.move_on_after(0.5):
                await done.wait()

        await write(bank)
        bank.between_cursors = try_to_transfer
        await bank.save()
    assert (await bank.restored(), bank.cuts) == ([1, -1], 1)


async def test_no_entry_expires_while_the_cursors_open(tmp_path):
    async with banking(tmp_path) as bank:
        await bank.transfer()
        await bank.client.map("map").put_many(dict.fromkeys(range(50), 0), ttl=0.5)
        bank.between_cursors = partial(trio.sleep, 0.6)
        await bank.save()
    assert bank.cuts == 1


async def test_a_write_after_a_change_of_leaders_voids_the_cut(tmp_path):
    """The new leader has no freeze, and the pause of commits is still there."""
    async with banking(tmp_path, NAMES) as bank:

        async def change():
            other = (await administer(bank.client, "group", 1))["leader"] % len(NAMES) + 1
            while await administer(bank.client, "group-transfer", 1, other):  # noqa: ASYNC110
                await trio.sleep(0.05)
            await bank.transfer_by_plain_writes()

        await bank.transfer_by_plain_writes()
        bank.between_cursors = change
        await bank.save()
    assert await bank.restored() == [2, -2]


async def test_two_backups_at_once_void_no_cut_for_good(tmp_path):
    async with banking(tmp_path) as bank, trio.open_nursery() as nursery:
        await bank.transfer()
        for name in "ab":
            nursery.start_soon(saving.save, bank.client, tmp_path / name)
        await bank.save()
    assert await bank.restored() == [1, -1]


async def test_a_pause_that_expires_lets_transactions_go_on_and_voids_the_cut(tmp_path):
    async with banking(tmp_path) as bank:

        async def transfer_and_repeat_the_pauses():
            await bank.transfer()
            for group in (1, 2):
                await bank.client.admin("backup", group, bank.id, "pause", 60_000)

        await bank.transfer()
        bank.first_pause_ms, bank.between_cursors = 200, transfer_and_repeat_the_pauses
        await bank.save()
    assert await bank.restored() == [2, -2]


@pytest.mark.long("scenarios")
async def test_a_group_that_is_added_meanwhile_voids_the_cut(tmp_path):
    async with banking(tmp_path) as bank:
        await bank.transfer()
        bank.between_cursors = lambda: administer(bank.client, "group-add", 1)
        await bank.save()
    assert (3, "open") in bank.asked
    assert await bank.restored() == [1, -1]


@pytest.mark.parametrize(("account", "target"), [(0, 2), (1, 1)])
async def test_a_slot_that_begins_to_move_while_the_cursors_open_is_saved(tmp_path, account, target):
    async with banking(tmp_path) as bank:
        await bank.transfer()
        slot = list(bank.slots.values())[account]
        bank.between_cursors = lambda: administer(bank.client, "slot-move", target, slot, slot)
        await bank.save()
    assert await bank.restored() == [1, -1]


@pytest.mark.long("scenarios")
async def test_a_cut_outlives_the_leaders_and_replicas_of_its_groups(tmp_path, monkeypatch):
    monkeypatch.setattr(cuts, "KEEPALIVE_S", 0.0)
    async with banking(tmp_path, NAMES) as bank:

        async def change():
            await bank.transfer()
            other = (await administer(bank.client, "group", 1))["leader"] % len(NAMES) + 1
            while await administer(bank.client, "group-transfer", 1, other):  # noqa: ASYNC110
                await trio.sleep(0.05)
            await administer(bank.client, "group-remove", -1, 2)
            await until_slots_rest(bank.client)

        await bank.transfer()
        bank.before["read", 1, 0] = change
        await bank.save()
    assert not bank.before
    assert await bank.restored() == [1, -1]


async def test_a_stream_of_many_groups_starts_over_when_a_node_has_lost_its_cursors(tmp_path):
    async with banking(tmp_path, groups=2 * TRANSFERS_MAX) as bank:

        async def lose():
            await bank.transfer()
            await bank.client.admin("backup-cursors", 1, bank.id, "close")

        await bank.transfer()
        bank.before["read", 2, 0] = lose
        async with await trio.open_file(bank.backup, "wb") as file:
            await file.write(await stream_backup(bank, file.write))
    assert await bank.restored() == [2, -2]


async def test_a_cancelled_backup_leaves_no_pause_and_no_cursor(tmp_path, monkeypatch):
    monkeypatch.setattr(cuts, "_CLOSE_S", 60.0)
    async with banking(tmp_path) as bank:

        async def cancel():
            scope.cancel()

        await bank.transfer()
        bank.first_pause_ms, bank.between_cursors = 300_000, cancel
        with trio.CancelScope() as scope:
            await bank.save()
        assert scope.cancelled_caught
        assert not await bank.client.admin("backup-cursors", 1, bank.id, "keep")
        await bank.transfer()


async def test_an_older_command_cannot_read_a_transactions_slot_wherever_it_moves(tmp_path):
    async with banking(tmp_path, groups=3) as bank:
        await bank.transfer()
        await trio.sleep(2.5 * TICK_MS / 1000)  # Only the data remain of the transaction.
        assert await bank.client.admin("backup", 3, 1, 0)
        await bank.move(min(bank.slots.values()), 3)
        for group in (1, 2, 3):
            with pytest.raises(quorate.ProtocolError, match="command of the nodes' release"):
                await bank.client.admin("backup", group, 2, 0)


async def test_an_older_command_is_told_to_take_a_cut(tmp_path):
    async with banking(tmp_path) as bank:
        assert await bank.client.admin("backup", 1, 0, PROBE)


async def test_bad_steps_of_a_cut_are_refused(tmp_path):
    async with banking(tmp_path) as bank:
        for operation, to, *arguments in (
            ("backup", 0, "pause", 1),
            ("backup", 1, "pause", 0),
            ("backup", 1, "pause", 1 << 40),
            ("backup", 1, "pause"),
            ("backup", 1, "resume", b""),
            ("backup", 1, "groups"),
            ("backup-cursors", 1),
            ("backup-cursors", 1, "read", 1),
            ("backup-cursors", 1, "open"),
        ):
            with pytest.raises(quorate.ProtocolError, match=r"no such step|other arguments|, not \d"):
                await bank.client.admin(operation, to, 1, *arguments)
