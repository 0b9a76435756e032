"""Small models of the protocols that order entries, move slots and replace voters: every interleaving, to a
small bound.

``python -m tests.models`` explores larger bounds. Each rule of a protocol is also left out once: the model
must then find a fault, or it would not notice if the rule were wrong.
"""

from __future__ import annotations

import pytest

from tests.models import membership, moved_lease, nopaxos, slot_move, takeover
from tests.models.explore import State, explore
from tests.models.slot_move import Bounds


def _without_fault(state: State) -> None:
    found = explore(state)
    assert found.fault is None, "\n".join((found.fault, *found.trace))
    assert found.is_complete


@pytest.mark.parametrize("bounds", [Bounds(1, 1, 2, 1, 1), Bounds(1, 0, 1, 2, 1), Bounds(2, 1, 1, 1, 1)])
def test_a_moving_slot_has_one_owner_and_keeps_every_write(bounds: Bounds) -> None:
    _without_fault(slot_move.initial(slot_move.Rules(), bounds))


@pytest.mark.long("planted-bugs")
@pytest.mark.parametrize("rule", slot_move.Rules._fields)
def test_each_rule_of_slot_moves_is_needed(rule: str) -> None:
    bounds = Bounds(1, 0, 1, 2, 1) if rule == "thaw_names_attempt" else Bounds(2, 1, 1, 1, 1)
    assert explore(slot_move.initial(slot_move.Rules(**{rule: False}), bounds)).fault


def test_a_lock_is_never_released_before_its_promised_time_during_moves() -> None:
    _without_fault(moved_lease.initial(moved_lease.Rules(), 2, 2))


def test_a_client_whose_messages_arrive_keeps_its_lock_while_the_slot_returns_again_and_again() -> None:
    _without_fault(moved_lease.initial(moved_lease.Rules(), 4, 2, is_punctual=True))


@pytest.mark.long("planted-bugs")
@pytest.mark.parametrize("rule", moved_lease.Rules._fields)
def test_each_rule_of_leases_in_moved_slots_is_needed(rule: str) -> None:
    assert explore(moved_lease.initial(moved_lease.Rules(**{rule: False}), 2, 2)).fault


@pytest.mark.parametrize("holds_lock", [True, False])
def test_a_takeover_during_moves_keeps_the_lock_and_applies_each_write_once(holds_lock: bool) -> None:
    _without_fault(takeover.initial(takeover.Rules(), 2, 1, holds_lock=holds_lock))


@pytest.mark.parametrize("rule", takeover.Rules._fields)
def test_each_rule_of_takeovers_is_needed(rule: str) -> None:
    holds_lock = rule != "generations_name_rows_differently"
    assert explore(takeover.initial(takeover.Rules(**{rule: False}), 2, 1, holds_lock=holds_lock)).fault


REPLACED: list[tuple[set[int], ...]] = [({0}, {1}), ({0}, {0, 1}, {1}), ({0, 1}, {1, 2}), ({0, 1}, {2, 3})]


@pytest.mark.parametrize("voters", REPLACED, ids=str)
def test_a_group_that_replaces_voters_loses_nothing_and_finds_a_leader(voters: tuple[set[int], ...]) -> None:
    _without_fault(membership.initial(membership.Rules(), *voters, terms=2, entries=5))


def test_a_single_voter_can_be_replaced_twice() -> None:
    _without_fault(membership.initial(membership.Rules(), {0}, {1}, {2}, terms=3, entries=9))


@pytest.mark.long("planted-bugs")
@pytest.mark.parametrize("rule", membership.Rules._fields)
def test_each_rule_of_membership_is_needed(rule: str) -> None:
    voters = ({0, 1}, {2, 3}) if rule == "joint" else ({0}, {1})
    assert explore(membership.initial(membership.Rules(**{rule: False}), *voters, terms=3, entries=5)).fault


@pytest.mark.parametrize(("views", "slots"), [(1, 2), (2, 1), (4, 0)])
def test_nopaxos_keeps_what_is_committed_and_commits_each_proposal_once(views: int, slots: int) -> None:
    _without_fault(nopaxos.initial(nopaxos.Rules(), nopaxos.Bounds(views, slots)))


@pytest.mark.long("planted-bugs")
@pytest.mark.parametrize("rule", nopaxos.Rules._fields)
def test_each_rule_of_nopaxos_is_needed(rule: str) -> None:
    larger = {"slots_are_given_once": (1, 3), "commits_from_first_slot": (2, 1), "newest_view_wins": (3, 0)}
    bounds = nopaxos.Bounds(*larger.get(rule, (1, 2)))
    assert explore(nopaxos.initial(nopaxos.Rules(**{rule: False}), bounds)).fault
