"""How a NOPaxos candidate chooses its sequencer, if some members should not have that role."""

import pytest
from raft_stage import Stage

from quorate.raftgroup.types import Membership


class Group(Stage):
    """Three voters. Replica 2 answers replica 1 before 3 does."""

    def __init__(self, avoided=None):
        super().__init__()
        self.group("voters=1,2,3", "ordering=nopaxos")
        self.start()
        for number, members in (avoided or {}).items():
            self.replica(number).avoid_sequencers(frozenset(members))
        self.campaign("1")
        self.settle()

    def replica(self, number):
        return self.hosts[number].replica


@pytest.mark.parametrize(
    ("avoided", "sequencer"),
    [({}, 2), ({1: {3}}, 2), ({1: {2}}, 1), ({2: {2}}, 1), ({3: {2}}, 2), ({1: {1, 2, 3}}, 1)],
)
def test_a_member_that_the_candidate_avoids_or_that_declines_is_not_chosen(avoided, sequencer):
    group = Group(avoided)
    assert group.replica(1).sequencer == sequencer
    group.propose("1", "a", "b")
    group.run("2")
    assert group.words() == ["1: | a b", "2: | a b", "3: | a b"]
    assert [group.replica(number).commit for number in (1, 2, 3)] == [3, 3, 3]


@pytest.mark.parametrize(("down", "sequencer"), [(None, 3), ("3", 1)])
def test_one_view_change_replaces_an_avoided_sequencer(down, sequencer):
    group = Group()
    if down:
        group.crash(down)
    group.replica(1).avoid_sequencers(frozenset({2}))
    group.replica(1).replace_sequencer()
    group.run("3")
    assert group.replica(1).sequencer == sequencer
    assert group.run("100") == []


@pytest.mark.parametrize(("follower", "sequencer"), [(2, 3), (3, 2)])
def test_a_follower_that_gives_up_sequencing_ends_the_view_only_if_it_has_the_role(follower, sequencer):
    group = Group()
    view = group.replica(1).term
    group.replica(follower).give_up_sequencing()
    group.settle()
    assert group.replica(1).sequencer == sequencer
    assert (group.replica(1).term == view) == (follower == 3)


def test_entries_of_a_leader_that_was_its_own_sequencer_outlast_it():
    group = Group({1: {2, 3}})
    group.cut("1>3")
    group.propose("1", "a")
    group.settle()
    assert group.replica(1).commit == 2
    group.crash("1")
    group.campaign("3", "force")
    group.run("4")
    assert group.words("2", "3") == ["2: | a |", "3: | a |"]


def test_a_leader_that_is_its_own_sequencer_repeats_what_both_followers_have_missed():
    group = Group({1: {2, 3}})
    group.cut("1>2", "1>3")
    group.propose("1", "a")
    group.settle()
    group.heal()
    assert group.run("4") == []
    assert group.words() == ["1: | a", "2: | a", "3: | a"]


def test_a_removed_candidate_hands_over_even_if_it_avoids_all_voters():
    group = Group({1: {1, 2, 3}})
    group.transfer("1", "2")
    group.settle()
    view = group.replica(2).term
    group.transfer("2", "1")
    group.replica(1).set_membership(Membership((2, 3)))
    group.settle()
    assert group.replica(1).leader == 2
    assert group.replica(2).term > view
