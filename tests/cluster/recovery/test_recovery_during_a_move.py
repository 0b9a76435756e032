"""A recovery repeats no number, however far the surviving replica of each group has followed a slot move."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from itertools import count, product
from pathlib import Path
from typing import Final, NamedTuple

import pytest
import trio

import quorate
from quorate.ops.commands.cluster.changes import until_slots_rest
from quorate.ops.commands.cluster.recover import recover
from quorate.shards.engine.jobs.outgoing_moves import OutgoingMove, Phase
from quorate.shards.node.offline.ownership import slots_after
from quorate.shards.node.offline.recovering import Survivor
from quorate.shards.storage.migrations.tails import iter_tail, open_applier
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.generated_numbers import NUMBERS, Numbers, assert_rising
from tests.helpers.replicas import configs, running

pytestmark = [pytest.mark.cluster, pytest.mark.interpreted, pytest.mark.long("faults")]
STOPS: Final = {"copied": Phase.FREEZE, "frozen": Phase.FINISH, "activated": Phase.PUBLISH}
"""The states of an unfinished move, each with the phase that has yet to take its step."""


class History(NamedTuple):
    config: quorate.ReplicaConfig
    source: int
    slot: int
    numbers: Numbers
    """The last numbers of the old cluster."""

    @property
    def target(self) -> int:
        return 3 - self.source


async def generate_in_slot(client: quorate.Client) -> Numbers:
    together = client.together("moving")
    kinds = {kind: number for kind, number in NUMBERS.items() if "partitions" not in number.options}
    return {
        kind: await number.generate(getattr(together, number.type)(kind, **number.options))
        for kind, number in kinds.items()
    }


async def move_until(state: str, history: History) -> None:
    advance, stopped = OutgoingMove.advance, trio.Event()
    token = trio.lowlevel.current_trio_token()

    def advance_or_stop(move: OutgoingMove, now_ms: int) -> None:
        if move.phase == STOPS[state]:
            token.run_sync_soon(stopped.set)
        else:
            advance(move, now_ms)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OutgoingMove, "advance", advance_or_stop)
        if state == "copied":
            patch.setattr(OutgoingMove, "_freeze", lambda *_: token.run_sync_soon(stopped.set))
        async with running(history.config) as client:
            await client.admin("slot-move", history.target, history.slot, history.slot)
            await stopped.wait()


async def record_history(folder: Path) -> History:
    """Leaves a copy of the node's directory in each state of a move."""
    config = configs(folder, "n1", groups=2)["n1"]
    async with running(config) as client:
        await client.admin("pause", True)
        await generate_in_slot(client)
        position = await client.together("moving").log("log index").position()
        slot = position.primitive.slot
        history = History(config, client.driver.core.shard_map.group(slot), slot, {})
    shutil.copytree(config.data, folder / "planned")
    for state in STOPS:
        await move_until(state, history)
        shutil.copytree(config.data, folder / state)
    async with running(config) as client:
        await until_slots_rest(client)
        numbers = await generate_in_slot(client)
    shutil.copytree(config.data, folder / "done")
    async with running(config) as client:
        assert_rising(numbers, numbers := await generate_in_slot(client))
    return history._replace(numbers=numbers)


@pytest.fixture(scope="module")
def history(tmp_path_factory: pytest.TempPathFactory) -> History:
    return trio.run(record_history, tmp_path_factory.mktemp("history"))


@contextmanager
def opened(path: Path) -> Iterator[RocksStore]:
    with closing(StoreDirectory.open(path, "n1")) as directory, closing(RocksStore.open(directory)) as store:
        yield store


def copy_group(origin: Path, group: int, path: Path) -> Path:
    """Makes a directory that has only the replicas of this group and of group 0."""
    shutil.copytree(origin, path)
    with opened(path) as store:
        batch = store.batch(store.last_round + 1)
        for stored in store.replicas():
            if stored.identity.group not in (0, group):
                batch.destroy(stored.identity)
        assert store.write(batch)
        store.sync()
    return path


@pytest.mark.parametrize(
    ("source", "target"), list(product(("planned", *STOPS, "done"), ("copied", "activated")))
)
async def test_one_group_serves_a_moving_slot_and_its_numbers_rise(
    history: History, source: str, target: str, tmp_path: Path
) -> None:
    folder = Path(history.config.data).parent
    data = copy_group(folder / source, history.source, tmp_path / "source")
    other = copy_group(folder / target, history.target, tmp_path / "target")
    recover(data, also=[other], lock_wait=0, yes=True)
    with opened(data) as store:
        serving = [one for one in store.replicas() if history.slot in open_applier(store, one).slots.epochs]
    assert len(serving) == 1
    numbers = history.numbers
    async with running(replace(history.config, data=data)) as client:
        has_survived = (source, target) != ("done", "copied")
        assert await client.together("moving").log("log index").size() >= has_survived
        for group in (history.target, history.source, history.target):
            assert_rising(numbers, numbers := await generate_in_slot(client))
            await client.admin("slot-move", group, history.slot, history.slot)
            await until_slots_rest(client)


async def test_a_move_that_group_0_has_forgotten_does_not_spoil_the_next_move(
    history: History, tmp_path: Path
) -> None:
    folder = Path(history.config.data).parent
    data = copy_group(folder / "planned", history.source, tmp_path / "source")
    other = copy_group(folder / "done", history.target, tmp_path / "target")
    with opened(data) as store:
        system = next(stored for stored in store.replicas() if not stored.identity.group)
    find = Survivor._find_newest_replicas
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Survivor, "_find_newest_replicas", lambda self: find(self) | {0: ("", system)})
        recover(data, also=[other], lock_wait=0, yes=True)
    async with running(replace(history.config, data=data)) as client:
        for number in count():
            value = client.value(str(number))
            await value.set("kept")
            slot = (await value.position()).primitive.slot
            if client.driver.core.shard_map.group(slot) == history.source:
                break
        await client.admin("slot-move", history.target, slot, slot)
        await until_slots_rest(client)
    with opened(data) as store:
        owned = {
            one.identity.group: slots_after(open_applier(store, one), iter_tail(store, one))
            for one in store.replicas()
        }
    assert [group for group, slots in owned.items() if slot in slots] == [history.target]
    async with running(replace(history.config, data=data)) as client:
        assert await client.value(str(number)).get() == "kept"
