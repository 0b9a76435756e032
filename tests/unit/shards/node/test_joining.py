"""Nodes that join a running cluster: how they come back, and what is refused."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio
from structlog.testing import capture_logs

import quorate
from quorate.ops.nodes.issuing import create_ca, create_node
from quorate.primitives.levels import LEVEL
from tests.helpers.devprocess import free_port
from tests.helpers.replicas import members, refusal, running
from tests.helpers.waiting import GUARD_S


class Place:
    """A founding node, and the configuration of a node that can join it."""

    def __init__(self, tmp_path: Path) -> None:
        port = free_port(4)
        self.founder = quorate.ReplicaConfig(
            name="n2",
            data=tmp_path / "n2",
            listen=f"127.0.0.1:{port}",
            peer=f"127.0.0.1:{port + 100}",
            cluster=f"n2=127.0.0.1:{port + 100}",
            groups=2,
        )
        self.joiner = quorate.ReplicaConfig(
            name="n1",
            data=tmp_path / "n1",
            listen=f"127.0.0.1:{port + 1}",
            peer=f"127.0.0.1:{port + 101}",
            join=f"127.0.0.1:{port + 102},127.0.0.1:{port + 100}",
            labels={"zone": "a"},
        )
        self.other_peer = f"127.0.0.1:{port + 103}"


@asynccontextmanager
async def sole_voter(founder: quorate.ReplicaConfig) -> AsyncIterator[None]:
    """Runs a node with a paused balancer, so that it keeps its majority when a joined node stops."""
    async with members({founder.name: founder}) as replicas:
        async with replicas[founder.name].client() as client:
            await client.admin("pause", True)
        yield


@pytest.fixture
async def place(tmp_path: Path) -> AsyncIterator[Place]:
    """The founding node runs."""
    place = Place(tmp_path)
    async with sole_voter(place.founder):
        yield place


async def nodes(client: quorate.Client) -> dict[str, tuple[Any, ...]]:
    status = await client.status()
    assert status["level"] == LEVEL
    return {node["name"]: (node["node"], node["peer"]) for node in status["nodes"]}


@pytest.mark.cluster
async def test_a_node_joins_and_comes_back_at_another_address_without_being_told_the_cluster(
    place: Place,
) -> None:
    async with running(place.joiner) as client:
        assert await client.counter("c").increment() == 1
        assert await nodes(client) == {"n2": (1, place.founder.peer), "n1": (2, place.joiner.peer)}
    moved = replace(place.joiner, join=None, peer=place.other_peer)
    async with running(moved) as client:
        assert await client.counter("c").increment() == 2
        with trio.fail_after(GUARD_S):
            while (await nodes(client))["n1"] != (2, place.other_peer):  # noqa: ASYNC110
                await trio.sleep(0.02)  # Nothing tells of a new state.
    async with running(place.joiner) as client:  # with the flags of its first start, as a service has them
        assert await client.counter("c").increment() == 3


@pytest.mark.cluster
@pytest.mark.long("scenarios")
@pytest.mark.parametrize("name", ["n1", "n3"])
async def test_a_joined_node_finds_its_cluster_after_all_addresses_have_changed(
    tmp_path: Path, name: str
) -> None:
    """The name decides which of the two nodes dials."""
    old = Place(tmp_path)
    async with members({"n2": old.founder}), running(replace(old.joiner, name=name)) as client:
        assert await client.counter("c").increment() == 1
    new = Place(tmp_path)
    # The founder is not there yet when the other node first asks it.
    joiner = replace(new.joiner, name=name)
    with trio.fail_after(GUARD_S):
        async with quorate.Replica(joiner) as one, quorate.Replica(new.founder), one.client() as client:
            assert await client.counter("c").increment() == 2


@pytest.mark.cluster
@pytest.mark.long("scenarios")
async def test_joined_nodes_find_a_founder_that_comes_to_its_new_address_after_them(tmp_path: Path) -> None:
    async def has_three_voters(client: quorate.Client) -> bool:
        groups = (await client.shard_map()).groups.values()
        cluster = await client.admin("cluster")
        is_settled = not cluster["changing_groups"] and not cluster["balancing"]
        return is_settled and all(len(group.replicas) == 3 for group in groups)

    def configs() -> dict[str, quorate.ReplicaConfig]:
        place, other = Place(tmp_path), Place(tmp_path)
        first = replace(place.joiner, join=f"{other.joiner.peer},{place.founder.peer}")
        join = f"{first.peer},{place.founder.peer}"
        third = replace(other.joiner, name="n3", data=tmp_path / "n3", join=join)
        return {"n2": place.founder, "n1": first, "n3": third}

    async with members(configs()) as replicas, replicas["n2"].client() as client:
        with trio.fail_after(GUARD_S):
            while not await has_three_voters(client):  # noqa: ASYNC110
                await trio.sleep(0.1)
    new = configs()
    founder = new.pop("n2")
    async with members(new) as replicas, replicas["n1"].client() as client:
        with trio.fail_after(GUARD_S):
            wanted = {one.peer for one in new.values()}
            while wanted - {peer for _, peer in (await nodes(client)).values()}:  # noqa: ASYNC110
                await trio.sleep(0.1)
        async with running(founder) as late:
            assert await late.counter("c").increment() == 1


@pytest.mark.cluster
async def test_a_name_in_use_and_an_emptied_directory_are_refused_without_any_effect(place: Place) -> None:
    text = await refusal(replace(place.joiner, name="n2"))
    assert "the name n2 belongs to another node" in text
    assert "member replace n2" in text
    # A spare gets no vote, so the founder keeps its majority without it.
    async with running(replace(place.joiner, spare=True)) as client:
        before = await nodes(client)
    shutil.rmtree(place.joiner.data)
    assert "the name n1 belongs to another node" in await refusal(place.joiner)
    async with running(replace(place.joiner, name="n4")) as client:
        assert await nodes(client) == before | {"n4": (3, place.joiner.peer)}


@pytest.mark.cluster
async def test_a_node_that_asks_at_a_port_for_clients_says_so(place: Place) -> None:
    wrong = replace(place.joiner, join=place.founder.listen)
    with capture_logs() as logged, trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(refusal, wrong)
            while not any(line["event"] == "cannot join yet" for line in logged):  # noqa: ASYNC110
                await trio.sleep(0.02)
            nursery.cancel_scope.cancel()
    [reason] = [line["reason"] for line in logged if line["event"] == "cannot join yet"]
    assert reason.startswith(f"{place.founder.listen}: this is no port for nodes: give the address of --peer")


@pytest.mark.cluster
async def test_a_node_that_waits_to_join_takes_new_certificates(tmp_path: Path) -> None:
    def issue(folder, name):
        create_node(folder, name, ["127.0.0.1"], 50)
        return quorate.Tls(folder / "ca.crt", folder / f"{name}.crt", folder / f"{name}.key")

    async def correct():
        while not any("CA" in line.get("reason", "") for line in logged):  # noqa: ASYNC110
            await trio.sleep(0.02)
        issue(right, "n1")
        shutil.copytree(right, wrong, dirs_exist_ok=True)

    place, right, wrong = Place(tmp_path), tmp_path / "right", tmp_path / "wrong"
    for folder in (right, wrong):
        create_ca(folder, 100)
    founder = replace(place.founder, tls=issue(right, "n2"))
    twin = replace(Place(tmp_path / "other").joiner, name="n2", join=founder.peer, tls=founder.tls)
    with capture_logs() as logged, trio.fail_after(GUARD_S):
        async with sole_voter(founder), trio.open_nursery() as nursery:
            nursery.start_soon(correct)
            async with running(replace(place.joiner, tls=issue(wrong, "n1"))) as client:
                assert set(await nodes(client)) == {"n1", "n2"}
                assert "belongs to another node" in await refusal(twin)


@pytest.mark.cluster
async def test_a_directory_of_another_cluster_is_refused(place: Place, tmp_path: Path) -> None:
    other = Place(tmp_path / "other")
    async with sole_voter(other.founder):
        async with running(other.joiner):
            pass
        used = replace(other.joiner, join=place.joiner.join)
        assert "n1 belongs to cluster" in await refusal(used)
    founded = replace(place.joiner, name="n2", data=other.founder.data)
    assert "belongs to a node that founded a cluster" in await refusal(founded)


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"cluster": "n1=127.0.0.1:7500"}, "use one of them"),
        ({"peer": None}, "--peer is missing"),
        ({"join": None, "spare": True}, "--spare needs --join"),
        ({"join": "127.0.0.1"}, "expected HOST:PORT"),
        ({"join": "0.0.0.0:7500"}, "name the host"),
        ({"labels": {"zone": ""}}, "expected NAME=VALUE"),
    ],
)
def test_flags_that_cannot_be_meant_are_refused(tmp_path: Path, change: dict[str, Any], said: str) -> None:
    with pytest.raises(ValueError, match=said):
        quorate.Replica(replace(Place(tmp_path).joiner, **change))
