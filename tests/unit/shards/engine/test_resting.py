"""Groups at rest: when they rest, what wakes them, and that nobody misses their heartbeats."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import lookup_id_query
from quorate.primitives.wire.ids import NodeId
from quorate.primitives.wire.records import decode_answer, encode_query
from quorate.raftgroup.types import Config, Index, Message, MessageKind
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.messages.wire import SectionKind, encode_read_reply, split_sections
from tests.helpers.stepped_engines import GROUP, SETTINGS, Engines

OFF = replace(SETTINGS, raft=Config(tail_bytes_max=1))


def at_rest(engines: Engines) -> bool:
    return not any(engine.local_groups.awake for engine in engines.up.values())


def rested() -> Engines:
    """Three nodes whose groups all rest."""
    engines = Engines()
    settle(engines)
    return engines


def settle(engines: Engines) -> None:
    """Runs until all groups rest."""
    for _ in range(50):
        engines.sleep(100)
        if at_rest(engines):
            return
    raise AssertionError("some groups do not rest")


def until_led(engines: Engines, former: NodeId) -> int:
    """Runs until another node leads the group. Returns the milliseconds that it took."""
    for ms in range(0, 5000, 5):
        engines.run(5)
        led = [node for node, engine in engines.up.items() if engine.groups[GROUP].leads and node != former]
        if led:
            return ms
    raise AssertionError("no other node leads")


def asked(engine: Engine) -> list[int]:
    """Asks a node a linearizable query of its group. The list will have the answer's code."""
    found: list[int] = []
    engine._answer_handlers[NodePart.OPENINGS] = lambda origin, answer: found.append(
        decode_answer(answer).code
    )
    slot = next(slot for slot in range(1 << 14) if engine.groups[GROUP].applier.owns(slot, 1))
    record = encode_query(lookup_id_query(slot, 1, 1))
    engine.routing.route(Origin(engine.node, NodePart.OPENINGS, 0), GROUP, record)
    return found


def test_a_group_at_rest_sends_only_its_nodes_sign_of_life() -> None:
    class WithoutBalancer(Engines):
        def settings_of(self, node: NodeId) -> EngineSettings:
            return replace(SETTINGS, balance_interval_ms=1 << 40)  # It would ask for reports.

    engines = WithoutBalancer()
    settle(engines)
    engine = engines.leader
    kinds: set[tuple[int, bytes]] = set()
    for _ in range(200):
        engines.clock.now_ms += 10
        for parts in engine.round().peers.values():
            kinds.update(found for _, data in parts for found in split_sections(data))
        for other in engines.up.values():
            if other is not engine:
                engine.peer_sections(other.node, bytes([SectionKind.HEARTBEATS, 0, 0, 0, 0]))
    assert kinds == {(SectionKind.HEARTBEATS, b"")}


def test_a_write_wakes_the_group_and_then_it_rests_again() -> None:
    engines = rested()
    engines.write(3)
    assert not at_rest(engines)
    settle(engines)
    engines.sleep(100)
    assert engines.have_met()


def test_a_new_leader_follows_one_that_died_while_the_group_rested() -> None:
    engines = rested()
    former = engines.leader.node
    engines.crash(former)
    assert until_led(engines, former) < 500
    engines.write(1)


def test_log_time_does_not_run_ahead_if_the_leader_dies_soon_after_a_rest() -> None:
    engines = rested()
    engines.sleep(60_000)
    former = engines.leader
    codes = asked(former)
    engines.run(20)
    assert codes
    then_ms, log_ms = engines.clock.now_ms, former.groups[GROUP].replica.clock
    engines.crash(former.node)
    until_led(engines, former.node)
    passed_ms = engines.clock.now_ms - then_ms
    assert log_ms <= engines.leader.groups[GROUP].replica.clock <= log_ms + passed_ms + SETTINGS.tick_ms


def test_a_new_leader_follows_one_that_died_and_came_back_at_once() -> None:
    engines = rested()
    former, term = engines.leader.node, engines.leader.groups[GROUP].replica.term
    engines.crash(former)
    engines.start(former)
    engines.run(1000)
    assert engines.leader.groups[GROUP].replica.term > term
    engines.write(1)


def test_a_restart_that_shows_only_in_the_boot_id_wakes_the_groups_that_the_node_led() -> None:
    engines = rested()
    former = engines.leader.node
    term = engines.leader.groups[GROUP].replica.term
    others = [engine for node, engine in engines.up.items() if node != former]
    del engines.up[former]
    for engine in others:
        engine.peer_up(former, b"another boot id.")
    assert until_led(engines, former) < 500
    assert engines.leader.groups[GROUP].replica.term > term


def test_a_silent_node_loses_its_leaderships_and_serves_no_read_from_then_on() -> None:
    engines = rested()
    former = engines.leader
    for node in engines.up:
        engines.lost_sections |= {(former.node, node), (node, former.node)}
    assert until_led(engines, former.node) < 1500
    answers = asked(former)
    engines.write(1)
    engines.run(300)
    assert Code.OK not in answers and Code.UNKNOWN_PRIMITIVE not in answers
    engines.lost_sections.clear()
    settle(engines)
    engines.sleep(100)
    assert engines.have_met()


def deposed(engines: Engines) -> Engine:
    """Replaces the leader without its knowledge. Returns its node."""
    former = engines.leader
    others = [engine for engine in engines.up.values() if engine is not former]
    successor, replica = others[0].groups[GROUP], former.groups[GROUP].replica
    successor.step(Message(MessageKind.TIMEOUT_NOW, replica.id, successor.replica.id, replica.term))
    others[0].local_groups.touch(successor)
    engines.lost_sections = {(engine.node, former.node) for engine in others}
    for _ in range(4):
        for engine in others:
            engines.turn(engine.node)
    assert former.groups[GROUP].leads and successor.leads
    return former


def test_a_deposed_leader_at_rest_serves_no_stale_read() -> None:
    engines = rested()
    answers = asked(deposed(engines))
    engines.run(400)
    assert not answers or answers == [Code.NOT_LEADER]


@pytest.mark.parametrize("is_deposed", [False, True])
def test_only_the_present_leader_begins_a_backup(is_deposed: bool) -> None:
    engines, codes = rested(), []
    engine = deposed(engines) if is_deposed else engines.leader
    engine._serving._send_admin_request("backup", [GROUP, 1, 0], lambda code, _: codes.append(code))
    engines.run(400)
    assert (Code.OK in codes) != is_deposed


def test_followers_give_up_a_leader_that_hears_nobody() -> None:
    """Its node still gives them signs of life."""
    engines = rested()
    former = engines.leader.node
    engines.lost_sections = {(node, former) for node in engines.up}
    assert until_led(engines, former) < 4000


def test_a_follower_that_restarts_learns_the_leader_of_a_group_at_rest() -> None:
    engines = rested()
    leader = engines.leader
    term = leader.groups[GROUP].replica.term
    follower = next(node for node in engines.up if node != leader.node)
    engines.crash(follower)
    engines.start(follower)
    engines.run(400)
    driver = engines.up[follower].groups[GROUP]
    assert driver.leader_node == leader.node
    assert driver.replica.term == term
    settle(engines)


def test_a_group_rests_without_a_lost_node_and_wakes_when_it_returns() -> None:
    engines = rested()
    lost = next(node for node in engines.up if node != engines.leader.node)
    engines.crash(lost)
    engines.write(2)
    settle(engines)
    engines.start(lost)
    settle(engines)
    engines.sleep(100)
    assert engines.have_met()


def test_a_leader_that_lost_its_quorum_does_not_rest() -> None:
    engines = rested()
    leader = engines.leader
    for node in [node for node in engines.up if node != leader.node]:
        engines.crash(node)
    engines.sleep(1500)
    assert not leader.groups[GROUP].leads


def test_a_lease_ends_while_the_group_rests() -> None:
    engines = rested()
    engines.write(1)
    engines.sleep(50_000)
    assert at_rest(engines)
    assert engines.leader.groups[GROUP].applier.sessions
    engines.sleep(12_000)
    assert not engines.leader.groups[GROUP].applier.sessions


def test_log_time_goes_on_while_a_group_rests_and_its_leader_changes() -> None:
    engines = rested()
    engines.write(1)
    engines.sleep(40_000)
    before = engines.leader.groups[GROUP].applier.log_time_ms
    engines.crash(engines.leader.node)
    engines.run(1000)
    engines.write(1)
    assert engines.leader.groups[GROUP].applier.log_time_ms - before > 39_000


def test_whatever_a_node_sends_shows_that_it_lives() -> None:
    """So a snapshot or a busy group in front of the signs of life costs no leader."""
    engines = rested()
    follower = next(engine for engine in engines.up.values() if engine is not engines.leader)
    leader = engines.leader.node
    for _ in range(40):
        engines.clock.now_ms += 50
        follower.peer_sections(leader, encode_read_reply(GROUP, 0, Index(0)))
        follower.round()
    assert follower.groups[GROUP].leader_node == leader
    for _ in range(10):
        engines.clock.now_ms += 150
        follower.round()
    assert follower.groups[GROUP].leader_node != leader


class Mixed(Engines):
    """Node 3 runs a release that does not know rest."""

    def settings_of(self, node: NodeId) -> EngineSettings:
        return OFF if node == 3 else SETTINGS


def test_a_group_with_a_replica_that_does_not_know_rest_keeps_its_heartbeats() -> None:
    engines = Mixed()
    engines.sleep(3000)
    assert engines.leader.node == 1
    assert GROUP in engines.leader.local_groups.awake
    engines.crash(1)
    assert until_led(engines, NodeId(1)) < 500
    engines.start(1)
    engines.sleep(12_000)
    engines.write(2)
    engines.run(1000)
    assert engines.have_met()


def test_a_node_that_starts_opens_no_state_but_that_of_group_0() -> None:
    engines = rested()
    follower = next(node for node in engines.up if node != engines.leader.node)
    engines.crash(follower)
    engines.start(follower)
    assert engines.up[follower].groups[GROUP].applying.opened is None
