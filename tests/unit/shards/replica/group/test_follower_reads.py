"""Reads that any replica may answer: as fresh as requested, or refused."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.ids import CATALOG_ID, NodeId, SlotId
from quorate.primitives.wire.records import Query, Read, Type, decode_answer, encode_query, is_follower_read
from quorate.raftgroup.types import Index, Role
from quorate.router.wire.frames import HEADER_BYTES, decode_answers
from quorate.shards.replica.group.follower_reads import (
    ROUND_MS,
    WAIT_MS,
    WAITING_MAX,
    FollowerReads,
    ReadDecision,
)
from quorate.shards.replica.group.linearizable_reads import FreshnessCheck, LinearizableReads
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.wire import (
    SectionKind,
    decode_read_ask,
    decode_read_reply,
    split_sections,
)
from tests.helpers.led_group import GROUP, NODE, Led

LEADER = NodeId(2)


def question(read: int, bound: int = 0) -> Query:
    return Query(
        SlotId(1), 1, CATALOG_ID, 0, Type.CATALOG, CatalogOp.LOOKUP, read, bound, ["", "nothing"], b""
    )


def origin(request: int) -> Origin:
    return Origin(NODE, 5, request)


def verdicts(
    local: FollowerReads, now_ms: int, *, applied: int = 0, revision: int = 0, leads: bool = False
) -> dict[int, ReadDecision]:
    due = local.pop_due(now_ms, Index(applied), revision, leads=leads)
    return {one.origin.request: verdict for one, verdict in due}


def test_a_sequential_query_waits_for_the_revision_its_client_has_seen() -> None:
    local = FollowerReads()
    local.add(origin(1), question(Read.SEQUENTIAL, 7))
    local.add(origin(2), question(Read.CAUSAL, 8))
    assert verdicts(local, 0, revision=6) == {}
    assert verdicts(local, 10, revision=7) == {1: ReadDecision.SERVE}
    assert verdicts(local, 20, revision=9) == {2: ReadDecision.SERVE}
    assert not local.has_waiting


def test_a_query_is_refused_if_its_revision_is_not_applied_in_time() -> None:
    local = FollowerReads()
    local.add(origin(1), question(Read.SEQUENTIAL, 7))
    assert verdicts(local, 1000) == {}
    assert verdicts(local, 1000 + WAIT_MS - 1) == {}
    assert verdicts(local, 1000 + WAIT_MS) == {1: ReadDecision.BEHIND}
    local.add(origin(2), question(Read.SEQUENTIAL, 7))
    assert verdicts(local, 5000, leads=True) == {2: ReadDecision.BEHIND}, "a leader has another way"


def test_a_states_age_counts_from_the_beginning_of_the_exchange() -> None:
    local = FollowerReads()
    local.add(origin(1), question(Read.STALE, 100))
    assert verdicts(local, 1000, applied=5) == {}
    number = local.begin(1000)
    assert number is not None
    local.on_round_confirmed(number, Index(9))
    assert verdicts(local, 1150, applied=8) == {}, "not applied"
    assert verdicts(local, 1160, applied=9) == {1: ReadDecision.SERVE}
    local.add(origin(2), question(Read.STALE, 100))
    assert verdicts(local, 1098, applied=9) == {2: ReadDecision.SERVE}
    local.add(origin(3), question(Read.STALE, 100))
    assert verdicts(local, 1100, applied=9) == {}, "though the answer may have come at 1160"
    assert local.begin(1100) == number + 1
    assert verdicts(local, 1100 + WAIT_MS, applied=9) == {3: ReadDecision.UNPROVEN}


def test_one_exchange_serves_all_waiting_queries_but_no_later_ones() -> None:
    local = FollowerReads()
    local.set_first_number(1 << 40)
    for request in range(5):
        local.add(origin(request), question(Read.STALE, 0))
    assert verdicts(local, 1000) == {}
    number = local.begin(1000)
    assert number == (1 << 40) + 1
    assert local.begin(1000) is None
    local.add(origin(9), question(Read.STALE, 0))
    assert verdicts(local, 1001) == {}
    assert local.begin(1001) is None
    local.on_round_confirmed(number, Index(0))
    assert set(verdicts(local, 1002)) == set(range(5))
    assert local.begin(1002) == number + 1
    local.on_round_confirmed(number, Index(0))
    assert verdicts(local, 1003) == {}, "an answer to the round before proves nothing for this one"
    local.on_round_confirmed(number + 1, Index(0))
    assert verdicts(local, 1004) == {9: ReadDecision.SERVE}


def test_an_unanswered_exchange_is_repeated_and_a_late_reply_counts_from_its_own_beginning() -> None:
    local = FollowerReads()
    local.add(origin(1), question(Read.STALE, 0))
    assert verdicts(local, 1000) == {}
    first = local.begin(1000)
    local.add(origin(2), question(Read.STALE, 0))
    assert verdicts(local, 1050) == {}
    assert local.begin(1000 + ROUND_MS - 1) is None
    second = local.begin(1000 + ROUND_MS)
    assert first is not None
    assert second is not None
    local.on_round_confirmed(first, Index(0))
    assert verdicts(local, 1000 + ROUND_MS) == {1: ReadDecision.SERVE}
    local.on_round_confirmed(first, Index(0))
    assert verdicts(local, 1000 + ROUND_MS) == {}
    local.on_round_confirmed(second, Index(0))
    assert verdicts(local, 1000 + ROUND_MS) == {2: ReadDecision.SERVE}


def test_the_number_of_waiting_queries_is_limited() -> None:
    local = FollowerReads()
    assert all(local.add(origin(number), question(Read.SEQUENTIAL, 1)) for number in range(WAITING_MAX))
    assert not local.add(origin(0), question(Read.SEQUENTIAL, 1))


@pytest.mark.interpreted
def test_a_leader_confirms_freshness_with_a_later_round() -> None:
    contexts = iter(range(1, 9))
    replica: Any = type("Leading", (), {"read": lambda self: next(contexts)})()
    reads = LinearizableReads()
    reads.begin(replica)
    reads.add_freshness_check(FreshnessCheck(LEADER, 7))
    assert reads.on_round_confirmed(0, Index(3)) == []
    reads.begin(replica)
    assert reads.on_round_confirmed(1, Index(4)) == [FreshnessCheck(LEADER, 7)]
    assert reads.on_round_confirmed(2, Index(4)) == []
    reads.add_freshness_check(FreshnessCheck(LEADER, 8))
    reads.begin(replica)
    assert reads.clear() == []
    assert reads.on_round_confirmed(9, Index(5)) == [], "deposed: who asked asks the next leader"


# --- Through a group's driver ------------------------------------------------------------------------------


class PendingRead(Led):
    """A replica that gets queries."""

    def __init__(self, *, leads: bool = False, learner: bool = False) -> None:
        super().__init__()
        replica = self.driver.replica
        replica.role = Role.LEADER if leads else Role.FOLLOWER
        replica.id = 1
        replica.leader = 1 if leads else 2
        replica.is_voter = not learner
        self.driver.leadership.nodes[2] = LEADER

    def ask(self, query: Query) -> None:
        self.driver.intake.submit(origin(1), encode_query(query), self.outbox)

    def serve(self, now_ms: int) -> list[int]:
        """Codes of the answers."""
        self.driver.serve(now_ms, self.outbox)
        effects = self.outbox.take()
        self.peers = effects.peers
        frames = effects.clients.get(5, [])
        answers = [answer for frame in frames for answer in decode_answers(frame[HEADER_BYTES:])]
        return [decode_answer(data).code for _, data in answers]


@pytest.mark.interpreted
def test_a_follower_serves_follower_reads_and_redirects_the_rest() -> None:
    asked = PendingRead()
    asked.ask(question(Read.SEQUENTIAL, asked.driver.applier.revision))
    assert asked.serve(0) == [Code.CONDITION]
    asked.ask(question(Read.LINEARIZABLE))
    assert asked.serve(0) == [Code.NOT_LEADER]
    asked.ask(question(Read.SEQUENTIAL, asked.driver.applier.revision + 1))
    assert asked.serve(10) == []
    assert asked.serve(10 + WAIT_MS) == [Code.NOT_LEADER]
    asked.ask(question(Read.SEQUENTIAL)._replace(slot=SlotId(60), epoch=9))
    assert asked.serve(1000) == [Code.NOT_LEADER], "the leader will say whose the slot is"
    asked.ask(question(9))
    assert asked.serve(1000) == [Code.BAD_REQUEST]


@pytest.mark.interpreted
def test_a_learner_refuses_reads() -> None:
    asked = PendingRead(learner=True)
    asked.ask(question(Read.SEQUENTIAL))
    assert asked.serve(0) == [Code.NOT_LEADER]


@pytest.mark.interpreted
def test_a_follower_asks_its_leader_for_a_stale_query_and_refuses_without_an_answer() -> None:
    asked = PendingRead()
    asked.ask(question(Read.STALE, 50))
    assert asked.serve(1000) == []
    [(_, data)] = asked.peers[LEADER]
    [(kind, payload)] = split_sections(data)
    assert kind == SectionKind.READ_ASK
    group, number = decode_read_ask(payload)
    assert group == GROUP
    asked.driver.reads.follower.on_round_confirmed(number, Index(0))
    assert asked.serve(1005) == [Code.CONDITION]
    asked.ask(question(Read.STALE, 0))
    assert asked.serve(1010) == []
    assert asked.serve(1010 + WAIT_MS) == [Code.UNAVAILABLE]


@pytest.mark.interpreted
def test_a_leader_refuses_a_position_that_is_ahead_of_the_group() -> None:
    asked = PendingRead(leads=True)
    asked.ask(question(Read.CAUSAL, 1 << 50))
    assert asked.serve(0) == []
    asked.driver.replica.read = lambda: 1
    asked.driver.reads.linearizable.begin(asked.driver.replica)
    asked.driver.reads.linearizable.on_round_confirmed(1, Index(0))
    assert asked.serve(1) == [Code.BAD_REQUEST]


@pytest.mark.parametrize("payload", [b"", b"\0" * 11, b"\0" * 13, b"\0" * 19])
def test_read_sections_of_other_lengths_are_refused(payload: bytes) -> None:
    for decode in (decode_read_ask, decode_read_reply):
        with pytest.raises(Exception, match=r"READ_(ASK|REPLY) section of"):
            decode(payload)


def test_follower_reads_are_recognized_by_one_byte() -> None:
    assert not is_follower_read(encode_query(question(Read.LINEARIZABLE)))
    others = (Read.SEQUENTIAL, Read.CAUSAL, Read.STALE)
    assert all(is_follower_read(encode_query(question(read))) for read in others)
    assert not is_follower_read(b"")
    assert not is_follower_read(b"\x10")


def test_with_a_longer_election_timeout_a_distant_leader_can_prove_freshness() -> None:
    local = FollowerReads()
    local.patience = 4.0
    local.add(origin(1), question(Read.STALE, 0))
    assert verdicts(local, 1000) == {}
    first = local.begin(1000)
    assert first is not None
    for now_ms in range(1050, 1850, 50):
        assert verdicts(local, now_ms) == {}
        local.begin(now_ms)
    local.on_round_confirmed(first, Index(0))
    assert verdicts(local, 1850) == {1: ReadDecision.SERVE}
