"""NOPaxos on links that are full of entries: they cost time, but no view."""

import pytest
from raft_stage import Stage

from quorate.raftgroup.types import Message, MessageKind


class Choking(Stage):
    """Replica 1 leads, and 2 is the sequencer. Messages that are ``choked`` are set aside."""

    def __init__(self):
        super().__init__()
        self.choked, self.waiting = lambda message: False, []
        self.group("voters=1,2,3", "ordering=nopaxos")
        self.start()
        self.campaign("1")
        self.settle()

    def _post(self, messages):
        self.waiting += filter(self.choked, messages)
        return super()._post([message for message in messages if not self.choked(message)])

    def release(self):
        self.choked = lambda message: False
        self._post(self.waiting)
        self.run("4")


def test_submissions_that_wait_behind_other_entries_end_no_view():
    stage = Choking()
    stage.choked = lambda message: message.kind == MessageKind.SUBMIT
    stage.propose("1", "a", "b")
    assert stage.run("100") == []
    stage.release()
    assert stage.words() == ["1: | a b", "2: | a b", "3: | a b"]


def test_a_sequencer_that_loses_each_entry_is_replaced():
    stage = Choking()
    stage.choked = lambda message: message.kind == MessageKind.SUBMIT and message.entries
    stage.propose("1", "a")
    assert any("1 is candidate" in line for line in stage.run("25"))


@pytest.mark.parametrize(("is_asked", "data"), [(True, b""), (False, b"a")])
def test_a_leader_gets_its_own_data_back_only_if_it_is_of_the_first_release(is_asked, data):
    stage = Choking()
    stage.propose("1", "a")
    stage.ready("1")
    m = stage.wire[1, 2].pop()
    assert m.reject
    stage.wire[1, 2].append(
        Message(
            m.kind,
            m.sender,
            m.receiver,
            m.term,
            index=m.index,
            commit=m.commit,
            entries=m.entries,
            context=m.context,
            reject=is_asked,
        )
    )
    stage.choked = lambda message: message.kind == MessageKind.ORDERED
    stage.deliver("1>2")
    stage.ready("2")
    assert {one.receiver: one.entries[0].data for one in stage.waiting} == {1: data, 3: b"a"}
    stage.release()
    assert stage.words() == ["1: | a", "2: | a", "3: | a"]


def test_a_candidate_is_sent_a_large_entry_once_while_it_waits():
    stage = Choking()
    stage.cut("2>3", "1>3")
    stage.propose("1", "a" * 500_000)
    stage.settle()
    stage.crash("1")
    stage.heal()
    stage.choked = lambda message: message.kind == MessageKind.FETCHED
    stage.campaign("3", "force")
    stage.run("9")
    assert len(stage.waiting) == 1
    stage.release()
    assert "3 is leader" in stage.status("3")[0]


def test_a_large_submission_gets_more_time_but_not_for_ever():
    stage = Choking()
    stage.choked = lambda message: message.kind == MessageKind.SUBMIT
    stage.propose("1", "a" * 400_000)
    assert not any("1 is candidate" in line for line in stage.run("250"))
    assert any("1 is candidate" in line for line in stage.run("60"))
