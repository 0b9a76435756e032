"""A restarted node whose peers still dial its previous address: it connects, or says that it is not ready."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.shards.runtime.peers.awaited import AwaitedPeers, peers_found_by_dns
from tests.helpers.router_server import until
from tests.unit.shards.runtime.peers.mux_places import QUICK, log, places

TIMING = replace(QUICK, missing_s=0.01, missing_s_max=0.05, awaited_s=3600)


@pytest.mark.parametrize("names", ["abx", "bax"])
async def test_a_node_reaches_a_peer_that_has_its_previous_address(names: str) -> None:
    moved, peer, unused = places(names, TIMING)
    peer.cluster = {**peer.cluster, moved.name: unused.cluster["x"]}
    async with peer.running() as in_peer:
        for boot in (1, 2):
            async with moved.running() as in_moved:
                in_moved.said = in_moved.said._replace(peer_address="")
                await in_moved.saw("up", peer.name, f"{peer.name}1")
                await in_peer.saw("up", moved.name, f"{moved.name}{boot}")
                peer.mux.send(moved.name, [log(b"entry")])
                await in_moved.until(lambda: bool(in_moved.payloads))


@pytest.mark.parametrize("is_alive", [True, False])
async def test_a_started_node_awaits_only_a_peer_that_another_reaches(is_alive: bool) -> None:
    a, b, c, unused = places("abcx", TIMING)
    previous = ("localhost", unused.cluster.pop("x")[1])
    a.cluster = {**a.cluster, "c": ("localhost", c.cluster["c"][1]) if is_alive else previous}
    b.cluster = {**b.cluster, "c": previous}
    b.timing = replace(TIMING, missing_s=3600)
    c.cluster = {"c": c.cluster["c"]}
    async with a.running() as in_a, c.running():
        if is_alive:
            await in_a.saw("up", "c", "c1")
        async with b.running() as in_b:
            await in_b.saw("up", "a", "a1")
            assert b.mux.awaited_peers() == (["c"] if is_alive else [])
            b.mux.on_peer_located("c", c.cluster["c"])
            await until(lambda: not b.mux.awaited_peers())


def test_the_wait_is_only_for_names_of_other_hosts_and_has_an_end() -> None:
    hosts = {"a": "pod-0", "a.2": "pod-0", "b": "pod-1", "c": "pod-2", "d": "::1"}
    awaited = AwaitedPeers(peers_found_by_dns("a", {name: [(host, 7500)] for name, host in hosts.items()}))
    awaited.on_connected("b", misses_peer=False)
    awaited.on_connected("a.2", misses_peer=True)
    assert awaited.names == ["c"]
    awaited.give_up()
    assert not awaited.names
