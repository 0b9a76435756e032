"""How a leader counts its group's leases and log time: late at worst, never early."""

from __future__ import annotations

from quorate.raftgroup.types import Term
from quorate.shards.replica.group.leases import LeaderLeases
from quorate.shards.replica.group.timers import LogTime

SESSION = (7, b"s" * 16, 1000)


def elected(now_ms: int = 0) -> LeaderLeases:
    leases = LeaderLeases()
    leases.on_elected(now_ms, [SESSION])
    return leases


def test_a_new_leader_restarts_all_leases() -> None:
    leases = elected()
    assert leases.pop_expired(999) == []
    leases.on_deposed()
    leases.on_elected(5000, [SESSION])
    assert leases.pop_expired(5999) == []
    assert leases.pop_expired(6000) == [7]


def test_a_lease_counts_from_the_arrival_of_the_last_keepalive() -> None:
    leases = elected()
    leases.on_keepalive(600, 7)
    assert leases.pop_expired(1599) == []
    assert leases.pop_expired(1600) == [7]


def test_an_expired_session_is_reported_once_and_marked_as_ending() -> None:
    leases = elected()
    assert not leases.is_expiring(7)
    assert leases.pop_expired(1000) == [7]
    assert leases.is_expiring(7)
    assert leases.pop_expired(9000) == []
    leases.on_session_ended(7)
    assert not leases.is_expiring(7)


def test_leases_are_extended_by_pauses_of_the_process() -> None:
    leases = elected()
    leases.on_registered(100, 8, 1000)
    leases.on_paused(5000)
    assert leases.pop_expired(5999) == []
    assert leases.pop_expired(6000) == [7]
    assert leases.pop_expired(6100) == [8]


def test_log_time_continues_from_the_log_or_the_last_terms_heartbeats() -> None:
    clock = LogTime()
    clock.on_heartbeat(Term(3), 500)
    clock.on_heartbeat(Term(3), 400)
    clock.on_elected(10_000, Term(3), 300)
    assert clock.now_ms(10_050) == 550
    clock.on_elected(20_000, Term(3), 700)
    assert clock.now_ms(20_000) == 700


def test_log_time_from_another_term_than_the_last_entrys_is_ignored() -> None:
    clock = LogTime()
    clock.on_heartbeat(Term(4), 9000)
    clock.on_elected(0, Term(3), 300)
    assert clock.now_ms(0) == 300


def test_the_time_of_a_rest_counts_once() -> None:
    clock = LogTime()
    clock.on_heartbeat(Term(3), 500)
    clock.on_quiesced()
    clock.on_wake(100)
    assert clock.heard_ms == 600
    clock.on_quiesced()
    clock.on_heartbeat(Term(3), 700)  # The heartbeat that ends the rest.
    clock.on_wake(100)
    assert clock.heard_ms == 700
    clock.on_quiesced()
    clock.on_heartbeat(Term(4), 650)
    clock.on_wake(100)
    assert clock.heard_ms == 650
