"""Directories of previous releases open with each stored form that their level added."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
import trio

import quorate
from quorate import blocking
from quorate.ops.cli.exits import Failure
from quorate.shards.node.embedded import embedding
from quorate.shards.replica.interfaces.settings import EngineSettings
from tests.compat import (
    records_of_level_16,
    rights_of_level_4,
    state_of_level_5,
    state_of_level_6,
    state_of_level_7,
    state_of_level_8,
    state_of_level_9,
    state_of_level_10,
    state_of_level_11,
    state_of_level_12,
    state_of_level_13,
    state_of_level_14,
    state_of_level_15,
    state_of_level_16,
    state_of_level_17,
    types_of_level_3,
)
from tests.compat.everything import WRITTEN, read
from tests.compat.old_directories import read_rows_and_unapplied_entries, recover, serving
from tests.helpers import devprocess, generated_numbers
from tests.helpers.archives import unpack
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
FIXTURES = Path(__file__).parents[1] / "fixtures"


@pytest.fixture(autouse=True)
def stored_sessions_live_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """As on a node with a network. An embedded one would end them, and so hide whether it has read them."""
    monkeypatch.setattr(embedding, "EngineSettings", lambda has_all_clients: EngineSettings())


@pytest.mark.parametrize("number", [3, 4])
async def test_a_store_of_each_format_opens_with_every_value_and_all_that_is_held(
    tmp_path: Path, number: int
) -> None:
    unpack(FIXTURES / f"store_format_{number}.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            assert await read(client) == WRITTEN
            other_order = {"a": {}, "b": [1, {"a": []}]}
            assert await client.map("spread map").remove("nested", value=other_order)
            deadline = await client.map("deadlines").entry("k")
            assert deadline is not None and deadline.expires is not None
            lock = client.lock("held lock")
            assert await lock.try_acquire() is None
            holder = await lock.holder()
            assert holder is not None and holder.token > 0
            assert await client.map("spread map").lock("held").holder() is not None
            leader = (await client.election("led election").leadership()).leader
            assert leader is not None and leader.data == "somebody"
            bound = await client.map("bound").entry("k")
            assert bound is not None and bound.session is not None
            while await client.map("brief").get("k") is not None:  # noqa: ASYNC110  # There is no event for it.
                await trio.sleep(0.02)


async def test_a_store_of_level_3_opens_with_all_types_that_it_added(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_3.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data", machines=types_of_level_3.MACHINES) as client:
            assert await types_of_level_3.read(client) == types_of_level_3.WRITTEN
            assert await client.id_generator("ids").next() > 1000, "a block is never given twice"


async def test_a_store_of_level_4_opens_with_users_roles_tokens_and_quotas(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_4.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            assert await rights_of_level_4.read(client) == rights_of_level_4.WRITTEN


async def test_a_store_of_level_5_opens_with_what_deleted_primitives_left(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_5.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            await state_of_level_5.check(client)
            assert (await client.admin("cluster"))["level"] >= 5


async def test_a_store_of_level_6_opens_with_all_revisions_of_etcds_clients(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_6.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            await state_of_level_6.check(client)


async def test_a_store_of_level_7_opens_with_limits_members_and_transactions(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_7.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            await state_of_level_7.check(client)


async def test_a_store_of_level_8_opens_with_joined_rows_and_deleted_locks_that_are_held(
    tmp_path: Path,
) -> None:
    unpack(FIXTURES / "store_level_8.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            await state_of_level_8.check(client)


async def test_a_store_of_level_9_opens_with_a_compaction_that_waits_and_an_alarm(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_9.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            await state_of_level_9.check(client)


def test_a_host_of_level_10_is_recovered_with_the_groups_of_both_processes(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_10.tar.xz", tmp_path)
    recover(tmp_path / "data")
    with serving(tmp_path / "data") as url, blocking.connect(url) as client:
        state_of_level_10.check(client)


def test_nodes_of_level_11_are_recovered_from_logs_with_no_ops_and_go_on_with_nopaxos(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_11.tar.xz", tmp_path)
    nodes = [tmp_path / "data" / name for name in ("n1", "n2", "n3")]
    recover(*nodes)
    with serving(nodes[0]) as url, blocking.connect(url) as client:
        state_of_level_11.check(client)


async def test_a_store_of_level_12_opens_with_the_effects_of_more_stored_answers(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_12.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            await state_of_level_12.check(client)


async def test_a_store_of_level_13_opens_and_returns_a_dead_takers_elements(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unpack(FIXTURES / "store_level_13.tar.xz", tmp_path)
    with trio.fail_after(GUARD_S):
        async with quorate.embedded(tmp_path / "data") as client:
            assert await client.queue("mail").size() == 0
        monkeypatch.setattr(embedding, "EngineSettings", EngineSettings)  # Stored sessions end.
        async with quorate.embedded(tmp_path / "data") as client:
            await state_of_level_13.check(client)


def test_a_node_of_level_13_keeps_its_settings_imports_lifetimes_and_stopped_machine(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_13_served.tar.xz", tmp_path)
    with serving(tmp_path / "data", module=state_of_level_13.MACHINE, flags=["--groups", "auto"]) as url:
        state_of_level_13.check_served(url)


def test_a_store_of_level_14_opens_and_its_export_names_the_damaged_tables(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_14.tar.xz", tmp_path)
    with serving(tmp_path / "data", module=state_of_level_14.MODULE) as url:
        exported = devprocess.quorate("export", "--without-timers", url=url)
        state_of_level_14.check(url)
    assert exported.returncode == 0
    (warning,) = [line for line in exported.stderr.splitlines() if "warning" in line]
    assert "state machine 'damaged'," in warning and ": sums." in warning


@pytest.mark.slow
def test_a_store_of_level_15_opens_with_its_checks_ttls_and_failed_timers(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_15.tar.xz", tmp_path)
    with serving(tmp_path / "data", module=state_of_level_15.MODULE) as url:
        trio.run(state_of_level_15.check, url)
        state_of_level_15.check_machine(url)


@pytest.mark.slow
def test_a_store_of_level_16_opens_with_an_edited_class_and_the_effects_of_its_calls(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_16.tar.xz", tmp_path)
    with serving(tmp_path / "data", module=state_of_level_16.EDITED) as url:
        state_of_level_16.check(url)


@pytest.mark.slow
async def test_a_cluster_of_level_16_keeps_its_numbers_and_refuses_an_import_before_it_deletes(
    tmp_path: Path,
) -> None:
    unpack(FIXTURES / "store_level_16.tar.xz", tmp_path)
    with serving(tmp_path / "data", module=state_of_level_16.EDITED) as url:
        async with quorate.connect(f"{url}/numbers") as client:
            before = await generated_numbers.generate(client, "")
            exported = await generated_numbers.export(client, "numbers")
            with pytest.raises(Failure, match="level 17, and the cluster has 16"):
                await generated_numbers.load(client, exported, "numbers")
            deleted_names = (FIXTURES / "export_deleted_names.jsonl").read_text()
            with pytest.raises(Failure, match="deleted 'jobs': it needs the feature level 17"):
                await generated_numbers.load(client, deleted_names, "numbers")
            assert await client.log("log index").append("second") == 1
            assert await client.log("log index").size() == 2
            await client.admin("upgrade")
            await generated_numbers.delete(client, "")
            after = await generated_numbers.generate(client, "")
    generated_numbers.assert_rising(before, after)
    assert max(after.values()) < 2**31


@pytest.fixture(scope="module")
def url_of_level_16(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """One node serves all checks, since each of them has its own primitives."""
    folder = tmp_path_factory.mktemp("level_16")
    unpack(FIXTURES / "store_level_16.tar.xz", folder)
    with serving(folder / "data", module=state_of_level_16.EDITED) as url:
        yield url


@pytest.mark.slow
@pytest.mark.parametrize("namespace", [records_of_level_16.STORED, records_of_level_16.LOGGED])
@pytest.mark.parametrize("check", records_of_level_16.CHECKS, ids=lambda check: check.__name__)
async def test_rows_and_log_entries_of_level_16_keep_their_effect(
    url_of_level_16: str, check: Callable[[quorate.Client, str], Awaitable[None]], namespace: str
) -> None:
    url = f"{url_of_level_16}/{namespace}"
    with trio.fail_after(GUARD_S):
        async with quorate.connect(url, session_timeout=GUARD_S) as client:
            await check(client, url)


def test_a_store_of_level_16_has_one_namespace_as_rows_and_the_other_only_in_its_log(tmp_path: Path) -> None:
    """Otherwise the checks above could pass without a replay, or without a row."""
    unpack(FIXTURES / "store_level_16.tar.xz", tmp_path)
    rows, entries = read_rows_and_unapplied_entries(tmp_path / "data")
    stored, logged = map(
        records_of_level_16.list_traces, (records_of_level_16.STORED, records_of_level_16.LOGGED)
    )
    assert [trace for trace in stored if trace not in rows] == []
    assert [trace for trace in logged if trace in rows or trace not in entries] == []
    assert len(entries) > state_of_level_16.PAGES * state_of_level_16.PAGE_BYTES, "the effects in parts"


@pytest.mark.slow
async def test_a_store_of_level_17_opens_with_its_high_water_marks_and_gaps(tmp_path: Path) -> None:
    unpack(FIXTURES / "store_level_17.tar.xz", tmp_path)
    with serving(
        tmp_path / "data", module=Path(__file__).with_name("machine_of_level_17.py").read_text()
    ) as url:
        async with quorate.connect(url, session_timeout=GUARD_S) as client:
            await state_of_level_17.check(client)
