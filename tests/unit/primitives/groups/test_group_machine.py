"""The machine of groups in a real applier, command by command."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.group import machine as group_machine
from quorate.primitives.types.group.machine import (
    DATA_BYTES_MAX,
    JOINED,
    LEFT,
    LOST,
    MEMBER_HEADER,
    RECEIVED,
    SLICE_MESSAGES,
    UPDATED,
    GroupMachine,
    Op,
    QueryOp,
    decode_acknowledgement,
    split_deliveries,
)
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U64, Answer
from tests.helpers.local_group import OnePrimitive, Session

GRACE_MS = 5_000


class OneGroup(OnePrimitive):
    """A group of clients in a Raft group, spoken to in bytes."""

    def __init__(self) -> None:
        super().__init__("g", GroupMachine.TYPE, kept=(Op.JOIN, Op.SEND, Op.SEND_ANY, Op.RECEIVE))

    def join(self, session: Session, name: str, grace_ms: int = 0) -> int:
        """The token, or 0 if another session has that member."""
        answer = self.do(session, Op.JOIN, encode_key(name), grace_ms, body=b"about " + name.encode())
        return int(U64.unpack(answer.result)[0]) if answer.code == Code.OK else 0

    def members(self) -> dict[str, tuple[int, bool]]:
        """By id: the token, and whether the member is lost."""
        rows, more = decode_page(self.ask(QueryOp.PAGE, b"", 1000, True).result)
        assert not more
        found = {}
        for id, content in rows:
            _, token, _, lost, length = MEMBER_HEADER.unpack_from(content)
            assert content[MEMBER_HEADER.size : MEMBER_HEADER.size + length] == id
            assert self.ask(QueryOp.GET, id).result == content
            found[id[1:].decode()] = (token, lost)
        return found

    def answer(self, session: Session, at: int) -> Answer | None:
        return session.answers.get((self.slot, at))

    def received(self, session: Session, at: int) -> tuple[int, bytes] | None:
        """The number and content of the message that a RECEIVE was given."""
        answer = self.answer(session, at)
        if answer is None or answer.code != Code.OK:
            return None
        return RECEIVED.unpack_from(answer.result)[1], answer.result[RECEIVED.size :]

    def waiting(self) -> int:
        """Messages and receivers that the machine counts."""
        own = self.primitive.to_bytes()
        rows = [row for key, row in self.group.state().items() if key[2:12] == own and key.endswith(b"w")]
        return sum(U64.unpack(row)[0] for row in rows if len(row) == U64.size)


@pytest.fixture
def one() -> OneGroup:
    return OneGroup()


def test_members_are_listed_until_they_leave(one: OneGroup) -> None:
    a, b = one.sessions(2)
    first, second = one.join(a, "a"), one.join(b, "b")
    assert 0 < first < second
    assert one.members() == {"a": (first, False), "b": (second, False)}
    assert one.do(b, Op.LEAVE, first).code == Code.CONDITION, "a membership belongs to its session"
    assert one.do(a, Op.UPDATE, first, body=b"new").code == Code.OK
    assert one.ask(QueryOp.GET, encode_key("a")).result.endswith(b"new")
    assert one.do(a, Op.LEAVE, first).code == Code.OK
    assert one.do(a, Op.LEAVE, first).code == Code.CONDITION
    assert one.do(a, Op.UPDATE, first, body=b"newer").code == Code.CONDITION
    assert one.members() == {"b": (second, False)}
    assert one.do(b, Op.LEAVE, second).code == Code.OK
    assert one.ask(QueryOp.GET, encode_key("b")).code == Code.CONDITION
    assert one.rows() == one.holdings() == 0


def test_an_id_belongs_to_one_living_session(one: OneGroup) -> None:
    a, b = one.sessions(2)
    token = one.join(a, "x")
    assert one.join(b, "x") == one.join(a, "x") == 0
    a.expire()
    later = one.join(b, "x")
    assert later > token, "it joins before what the ended session held is removed"
    one.group.settle()
    assert one.members() == {"x": (later, False)}
    assert one.holdings() == 1


def test_the_entry_that_ends_a_session_ends_its_memberships(one: OneGroup) -> None:
    (a,) = one.sessions(1)
    for name in "uvwxyz":
        one.join(a, name)
    a.expire()
    assert one.members() == {}
    one.group.settle()
    assert one.rows() == one.holdings() == 0


def test_a_lost_member_stays_for_its_grace_period_and_never_leaves_early(one: OneGroup) -> None:
    (a,) = one.sessions(1)
    token = one.join(a, "a", GRACE_MS)
    a.expire()
    assert one.members() == {"a": (token, True)}
    one.group.settle()
    one.group.advance(GRACE_MS)
    assert one.members() == {"a": (token, True)}
    one.group.reload()
    one.group.advance(1)
    assert one.members() == {}
    assert one.rows() == 0


def test_a_lost_member_that_comes_back_stays(one: OneGroup) -> None:
    a, b = one.sessions(2)
    one.join(a, "a", GRACE_MS)
    a.expire()
    one.group.advance(GRACE_MS - 1)
    token = one.join(b, "a", GRACE_MS)
    one.group.advance(10 * GRACE_MS)
    assert one.members() == {"a": (token, False)}


@pytest.mark.parametrize("settled", [True, False])
def test_only_a_lost_member_can_be_forgotten(one: OneGroup, settled: bool) -> None:
    (a,) = one.sessions(1)
    one.join(a, "a", GRACE_MS)
    assert one.do(one.creator, Op.FORGET, encode_key("a")).code == Code.CONDITION
    a.expire()
    if settled:
        one.group.settle()
    assert one.do(one.creator, Op.FORGET, encode_key("a")).code == Code.OK
    assert one.do(one.creator, Op.FORGET, encode_key("a")).code == Code.CONDITION
    one.group.advance(2 * GRACE_MS)
    assert one.rows() == 0


def test_events_tell_of_each_change(one: OneGroup) -> None:
    a, b = one.sessions(2)
    token = one.join(a, "a", GRACE_MS)
    one.do(a, Op.UPDATE, token, body=b"new")
    a.expire()
    one.group.settle()
    token = one.join(b, "a")
    one.do(b, Op.LEAVE, token)
    history = one.group.applier.history(one.slot, one.primitive, 0)
    assert history is not None
    events = list(history.after(history.floor))
    assert [event.kind for event in events] == [JOINED, UPDATED, LOST, JOINED, LEFT]
    assert {event.key for event in events} == {encode_key("a")}
    assert [MEMBER_HEADER.unpack_from(event.value)[3] for event in events] == [
        False,
        False,
        True,
        False,
        False,
    ]


def test_a_message_waits_for_its_member_and_its_acknowledgement_answers_the_sender(one: OneGroup) -> None:
    (a,) = one.sessions(1)
    sender = one.creator
    assert one.do(sender, Op.SEND, encode_key("a"), body=b"x").code == Code.CONDITION
    token = one.join(a, "a")
    sends = [one.send(sender, Op.SEND, encode_key("a"), body=text) for text in (b"m1", b"m2")]
    for at, text in zip(sends, (b"m1", b"m2"), strict=True):
        received = one.received(a, one.send(a, Op.RECEIVE, token))
        assert received is not None
        assert received[1] == text
        assert one.answer(sender, at) is None
        assert one.do(a, Op.ACKNOWLEDGE, token, received[0], body=b"re " + text).code == Code.OK
        assert one.do(a, Op.ACKNOWLEDGE, token, received[0], body=b"again").code == Code.CONDITION
        answer = one.answer(sender, at)
        assert answer is not None
        assert decode_acknowledgement(answer.result) == (encode_key("a"), b"re " + text)
    assert one.waiting() == 0


def test_messages_to_any_go_to_the_members_that_wait_longest(one: OneGroup) -> None:
    crowd = one.sessions(3)
    places = [(member, one.join(member, str(at))) for at, member in enumerate(crowd)]
    asked = [one.send(member, Op.RECEIVE, token) for member, token in places]
    for text in (b"m0", b"m1", b"m2", b"m3"):
        one.send(one.creator, Op.SEND_ANY, body=text)
    got = [one.received(member, at) for (member, _), at in zip(places, asked, strict=True)]
    assert [found and found[1] for found in got] == [b"m0", b"m1", b"m2"]
    member, token = places[1]
    found = one.received(member, one.send(member, Op.RECEIVE, token))
    assert found is not None
    assert found[1] == b"m3", "the next to ask gets the one that nobody waited for"


@pytest.mark.parametrize("how", ["leave", "expire"])
def test_a_message_to_any_goes_on_when_its_member_goes(one: OneGroup, how: str) -> None:
    a, b = one.sessions(2)
    first, second = one.join(a, "a", GRACE_MS), one.join(b, "b")
    sent = one.send(one.creator, Op.SEND_ANY, body=b"work")
    assert one.received(a, one.send(a, Op.RECEIVE, first)) is not None
    waits = one.send(b, Op.RECEIVE, second)
    assert one.received(b, waits) is None
    if how == "leave":
        one.do(a, Op.LEAVE, first)
    else:
        a.expire()
        one.group.settle()
    found = one.received(b, waits)
    assert found is not None
    one.do(b, Op.ACKNOWLEDGE, second, found[0], body=b"done")
    answer = one.answer(one.creator, sent)
    assert answer is not None
    assert decode_acknowledgement(answer.result) == (encode_key("b"), b"done")


def test_messages_to_a_lost_member_wait_for_its_return_in_their_order(one: OneGroup) -> None:
    a, b = one.sessions(2)
    token = one.join(a, "a", GRACE_MS)
    for text in (b"m1", b"m2"):
        one.send(one.creator, Op.SEND, encode_key("a"), body=text)
    assert one.received(a, one.send(a, Op.RECEIVE, token)) is not None
    a.expire()
    one.group.settle()
    one.send(one.creator, Op.SEND, encode_key("a"), body=b"m3")
    token = one.join(b, "a", GRACE_MS)
    found = [one.received(b, one.send(b, Op.RECEIVE, token)) for _ in range(3)]
    assert [text for _, text in filter(None, found)] == [b"m1", b"m2", b"m3"]


@pytest.mark.parametrize("how", ["leave", "expire", "grace"])
def test_senders_are_told_when_the_member_has_left(one: OneGroup, how: str) -> None:
    (a,) = one.sessions(1)
    token = one.join(a, "a", GRACE_MS if how == "grace" else 0)
    count = 3 * SLICE_MESSAGES
    sends = [one.send(one.creator, Op.SEND, encode_key("a"), body=b"x") for _ in range(count)]
    for _ in range(SLICE_MESSAGES + 5):
        assert one.received(a, one.send(a, Op.RECEIVE, token)) is not None
    if how == "leave":
        one.do(a, Op.LEAVE, token)
    else:
        a.expire()
    one.group.settle()
    if how == "grace":
        assert one.waiting() == count
        one.group.advance(GRACE_MS + 1)
    codes = {answer.code for at in sends if (answer := one.answer(one.creator, at)) is not None}
    assert codes == {Code.CONDITION}
    assert one.rows() == one.waiting() == one.holdings() == 0


def test_what_an_ended_session_sent_and_awaited_is_removed_in_slices(one: OneGroup) -> None:
    a, b = one.sessions(2)
    token, other = one.join(a, "a"), one.join(b, "b")
    for _ in range(120):
        one.send(a, Op.RECEIVE, token)
    for _ in range(130):
        one.send(a, Op.SEND, encode_key("b"), body=b"x")
    a.expire()
    one.group.settle()
    assert one.waiting() == 0
    waits = one.send(b, Op.RECEIVE, other)
    one.send(one.creator, Op.SEND_ANY, body=b"work")
    assert one.received(b, waits) is not None
    assert one.holdings() == 2, "the sender's message, and the membership"


def test_dead_receivers_are_passed_over_in_slices(one: OneGroup) -> None:
    dead, b = one.sessions(2)
    token = one.join(dead, "dead")
    for _ in range(SLICE_MESSAGES + 10):
        one.send(dead, Op.RECEIVE, token)
    other = one.join(b, "b")
    waits = one.send(b, Op.RECEIVE, other)
    dead.expire()
    one.send(one.creator, Op.SEND_ANY, body=b"work")
    one.group.settle()
    assert one.received(b, waits) is not None


def test_withdrawn_calls_leave_no_trace(one: OneGroup) -> None:
    a, b = one.sessions(2)
    joined = one.send(a, Op.JOIN, encode_key("a"), 0, body=b"about")
    assert "a" in one.members()
    a.withdraw(one.slot, joined)
    assert one.members() == {}
    assert one.rows() == 0
    token = one.join(b, "b")
    waits = one.send(b, Op.RECEIVE, token)
    b.withdraw(one.slot, waits)
    sent = one.send(a, Op.SEND, encode_key("b"), body=b"m1")
    one.send(a, Op.SEND, encode_key("b"), body=b"m2")
    taken = one.send(b, Op.RECEIVE, token)
    assert one.received(b, taken) is not None
    b.withdraw(one.slot, taken)
    a.withdraw(one.slot, sent)
    found = one.received(b, one.send(b, Op.RECEIVE, token))
    assert found is not None
    assert found[1] == b"m2", "the first message was put back, then withdrawn by its sender"
    one.do(b, Op.ACKNOWLEDGE, token, found[0], body=U64.pack(token))
    a.withdraw(one.slot, sent + 1)
    assert "b" in one.members(), "a reply that looks like a token ends no membership"


def test_a_leaving_member_answers_its_own_receivers(one: OneGroup) -> None:
    (a,) = one.sessions(1)
    token = one.join(a, "a")
    waits = one.send(a, Op.RECEIVE, token)
    one.do(a, Op.LEAVE, token)
    answer = one.answer(a, waits)
    assert answer is not None
    assert answer.code == Code.CONDITION
    assert one.do(a, Op.RECEIVE, token).code == Code.CONDITION


@pytest.mark.interpreted
def test_limits_and_malformed_commands_are_refused(one: OneGroup, monkeypatch: pytest.MonkeyPatch) -> None:
    (a,) = one.sessions(1)
    id = encode_key("a")
    for op, args, body in [
        (Op.JOIN, [id], b"x"),
        (Op.JOIN, [id, -1], b"x"),
        (Op.JOIN, ["a", 0], b"x"),
        (Op.JOIN, [id, 0], b""),
        (Op.LEAVE, [], b""),
        (Op.LEAVE, [-1], b""),
        (Op.LEAVE, [1], b"x"),
        (Op.SEND, [b""], b"x"),
        (Op.SEND_ANY, [1], b"x"),
        (Op.RECEIVE, [None], b""),
        (Op.ACKNOWLEDGE, [1, -1], b"x"),
        (99, [], b""),
    ]:
        assert one.do(a, op, *args, body=body).code == Code.BAD_REQUEST, (op, args, body)
    assert one.do(a, Op.JOIN, id, 0, body=bytes(DATA_BYTES_MAX + 1)).code == Code.TOO_LARGE
    assert one.ask(QueryOp.GET, b"").code == one.ask(9).code == Code.BAD_REQUEST
    token = one.join(a, "a")
    monkeypatch.setattr(group_machine, "MEMBERS_MAX", 1)
    monkeypatch.setattr(group_machine, "WAITERS_MAX", 1)
    assert one.do(a, Op.JOIN, encode_key("b"), 0, body=b"x").code == Code.OVERLOADED
    one.send(a, Op.RECEIVE, token)
    assert one.do(a, Op.RECEIVE, token).code == one.do(a, Op.SEND, id, body=b"x").code == Code.OVERLOADED


def batching() -> tuple[OneGroup, Session, Session, int]:
    """A group at the newest feature level, a sender, and a member with its token."""
    one = OneGroup()
    one.group.entry_level, one.kept = LEVEL, (*one.kept, Op.RECEIVE_MANY)
    sender, member = one.sessions(2)
    return one, sender, member, one.join(member, "a")


def batch_of(answer: Answer) -> dict[int, bytes]:
    return {RECEIVED.unpack_from(one)[1]: one[RECEIVED.size :] for one in split_deliveries(answer.result)}


@pytest.mark.parametrize("is_withdrawn", [True, False])
def test_a_whole_batch_returns_to_waiting_members_after_a_restart(is_withdrawn: bool) -> None:
    one, sender, member, token = batching()
    for number in range(SLICE_MESSAGES):
        one.send(sender, Op.SEND_ANY, body=b"%d" % number)
    at = one.send(member, Op.RECEIVE_MANY, token, SLICE_MESSAGES)
    batch = batch_of(member.answers[one.slot, at])
    other_token = one.join(sender, "b")
    waits = [one.send(sender, Op.RECEIVE_MANY, other_token, 5) for _ in batch]
    one.group.reload()
    if is_withdrawn:
        member.withdraw(one.slot, at)
    else:
        one.do(member, Op.ACKNOWLEDGE_MANY, token, *[item for number in batch for item in (number, 0)])
    assert len(batch) == SLICE_MESSAGES
    assert [one.received(sender, wait) for wait in waits] == list(batch.items())


def test_a_batch_has_a_members_own_messages_first_and_a_limited_size() -> None:
    one, sender, member, token = batching()
    large = bytes(DATA_BYTES_MAX)
    one.send(sender, Op.SEND_ANY, body=b"any")
    for body in (b"own", large, b"later"):
        one.send(sender, Op.SEND, encode_key("a"), body=body)
    batches = [list(batch_of(one.do(member, Op.RECEIVE_MANY, token, 10)).values()) for _ in range(3)]
    assert batches == [[b"own"], [large], [b"later", b"any"]]


def test_replicas_refuse_malformed_batches_and_all_batches_before_the_upgrade() -> None:
    one, _, member, token = batching()
    for args, body in ([token, 0], b""), ([token, 1, 7], b""), ([token, 1, 7, 2], b"x"), ([token, "1"], b""):
        assert one.do(member, Op.RECEIVE_MANY, *args, body=body).code == Code.BAD_REQUEST
    old = OneGroup()
    (member,) = old.sessions(1)
    unknown = old.do(member, 99)
    for op in (Op.RECEIVE_MANY, Op.ACKNOWLEDGE_MANY):
        answer = old.do(member, op, old.join(member, str(op)))
        assert (answer.code, answer.result) == (unknown.code, unknown.result)
