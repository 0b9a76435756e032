"""Administrators' requests: the group's leader serves them, or they are refused with a reason."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from quorate.primitives.errors import Code, ProtocolError
from quorate.primitives.wire.codec import decode_value, encode_value, pack, unpack
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.records import encode_answer
from quorate.raftgroup.types import Index, Role, Term
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_control
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.control import READ_ONLY_OPERATIONS
from quorate.shards.engine.access.guard import Guard
from quorate.shards.engine.admin.admin import REQUESTS_PER_TICK_MAX, Administration
from quorate.shards.engine.admin.audited_requests import AuditedRequests
from quorate.shards.engine.admin.cluster_admin import ClusterAdministration
from quorate.shards.engine.admin.group_admin import GroupAdministration
from quorate.shards.engine.admin.observing import DashboardQueries
from quorate.shards.engine.admin.pending_requests import UNANSWERED, WAIT_MS, PendingRequests
from quorate.shards.engine.routing import Routing
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.interfaces.requests import NodePart
from quorate.shards.replica.interfaces.surroundings import NoProcess
from quorate.shards.replica.messages.forwarding import Forwarding
from quorate.shards.replica.messages.wire import SectionKind, split_sections
from tests.helpers.led_group import NODE, SESSION_ID, Led

pytestmark = pytest.mark.interpreted

OTHER = NodeId(2)
CLIENT = 5


class Stage(Led):
    """A node with a replica of group 1, and an administrator's client."""

    def __init__(self, *, leads: bool = True) -> None:
        super().__init__()
        self.transfers: list[int] = []
        self.audited: list[tuple[Caller, str, str, str]] = []
        self.lagging: set[int] = set()
        """Replicas that lag too far behind to lead."""
        self.driver.leadership.term = Term(3) if leads else Term(0)
        replica: Any = self.driver.replica
        replica.id = 1
        replica.role = Role.LEADER if leads else Role.FOLLOWER
        replica.leader = 1 if leads else 2
        replica.membership = SimpleNamespace(incoming=(1, 2), learners=())
        replica.transfer = self.transfers.append
        replica.is_up_to_date = lambda member, entries: member not in self.lagging
        replica.is_handing_over = True
        self.driver.leadership.nodes[2] = OTHER
        forwarding = self.forwarding = Forwarding(bytes(16))
        forwarding.connected_peers[OTHER] = b"boot"
        cluster: Any = SimpleNamespace(
            state=None,
            shard_map=SimpleNamespace(
                groups={1: None, 7: SimpleNamespace(replicas=((9, OTHER),))},
                nodes={OTHER: SimpleNamespace(name="n2")},
            ),
        )
        here = Groups()
        here.all[GroupId(1)] = self.driver
        unused: Any = None
        outbox, up = self.outbox, forwarding.connected_peers
        routing = Routing(NODE, cluster, here, forwarding, outbox, unused)
        audited = AuditedRequests(cluster, self)
        under_way = PendingRequests(
            NODE, bytes(16), outbox.client, outbox.peer, outbox.alarm, audited.on_reply
        )
        self.admin = Administration(
            NODE,
            cluster,
            here,
            up,
            routing.next_nodes,
            unused,
            lambda guard, operation: None,
            audited.begin,
            under_way,
            GroupAdministration(NODE, here.touch, outbox, unused, under_way.wait, under_way.reply),
            ClusterAdministration(NODE, cluster, up, up, {}, unused, unused, {}, lambda: None),
            DashboardQueries(
                cluster,
                here.all,
                bytes(16),
                unused,
                NoProcess(),
                unused,
                unused,
                unused,
                connected_peers=(),
                note_cut=unused,
            ),
        )
        self.guard = Guard(CLIENT, Caller("10.0.0.7", "alice"))
        self.guard.set_grants((), is_unrestricted=True)

    def note(self, caller: Caller, operation: str, target: str, outcome: str, reason: str = "") -> None:
        """Takes a line for the audit log."""
        self.audited.append((caller, operation, target, outcome))

    def ask(self, *request: Any, now_ms: int = 0) -> None:
        self.admin.on_frame(now_ms, self.guard, list(request))

    def check_state(self) -> None:
        """Shows that the leader has applied everything that the group has acknowledged."""
        reads = self.driver.reads.linearizable
        reads._serving.append((Index(0), reads._queued))
        reads._queued = []
        self.driver.serve(0, self.outbox)
        self.pass_answers()

    def pass_answers(self) -> None:
        """Gives this node's parts their answers."""
        internal, self.outbox.internal = self.outbox.internal, []
        for origin, answer in internal:
            assert origin.connection == NodePart.ADMIN
            self.admin.on_answer(origin, answer)

    def replies(self, *, checked: bool = True) -> list[tuple[int, int, str, Any]]:
        """The request, code, text and value of each reply to the client. ``checked``: after a check of the
        state, if requests wait for one."""
        if checked:
            self.check_state()
        effects = self.outbox.take()
        self.peers = [
            (node, kind, unpack(payload))
            for node, sent in effects.peers.items()
            for _, data in sent
            for kind, payload in split_sections(data)
        ]
        replies = []
        for frame in effects.clients.get(CLIENT, []):
            assert frame[4] == FrameKind.ADMIN_REPLY
            items, blob = decode_control(frame[HEADER_BYTES:])
            replies.append((*items, decode_value(blob) if blob else None))
        return sorted(replies, key=lambda reply: reply[0])


@pytest.mark.parametrize(
    "request_", [[], [1], ["1", "group"], [-1, "group"], [1 << 64, "group"], [1, 2], [True, "group"]]
)
def test_a_malformed_frame_closes_the_clients_connection(request_: list[Any]) -> None:
    with pytest.raises(ProtocolError):
        Stage().ask(*request_)


def test_invalid_requests_are_refused_with_a_reason() -> None:
    stage = Stage()
    wrong: list[list[Any]] = [
        ["dance", 1],
        ["group"],
        ["group", "1"],
        ["group", 99],
        ["group-transfer", 1],
        ["sessions", 1],
        ["group-transfer", 1, 9],
        ["session", 1, "id"],
        ["session-end", 1],
        ["sessions", 1, None],
    ]
    for number, request in enumerate(wrong):
        stage.ask(number, *request)
    replies = stage.replies()
    assert [reply[:2] for reply in replies] == [(number, Code.BAD_REQUEST) for number in range(len(wrong))]
    assert all(text for _, _, text, _ in replies)


def test_a_leader_lists_sessions_in_pages_and_transfers_its_leadership() -> None:
    stage = Stage()
    _, number = stage.commit(1, 3, proposed_in=3)
    stage.driver.leases.on_keepalive(400, number)
    stage.ask(1, "sessions", 1, 0, now_ms=1000)
    stage.ask(2, "session", 1, SESSION_ID, now_ms=1000)
    stage.ask(3, "session", 1, b"nobody", now_ms=1000)
    stage.ask(4, "group-transfer", 1, 2, now_ms=1000)
    stage.ask(5, "group-transfer", 1, 1, now_ms=1000)
    page, one, none, handed, stays = stage.replies()
    session = page[3]["sessions"][0]
    assert (session["number"], session["heard_ms_ago"]) == (number, 600)
    assert (session["holdings"], session["waiting"]) == (0, 0)
    assert page[3]["behind"] is None
    assert one[3] == [session]
    assert (none[3], handed[3], stays[3]) == ([], True, False)
    assert stage.transfers == [2]


def test_a_transfer_to_a_replica_that_lags_is_refused_and_writes_continue() -> None:
    stage = Stage()
    stage.lagging.add(2)
    stage.ask(1, "group-transfer", 1, 2)
    ((request, code, text, _),) = stage.replies()
    assert (request, code) == (1, Code.UNAVAILABLE)
    assert "node 2 is too far behind" in text
    assert "again" in text
    assert stage.transfers == []


def test_ending_a_session_is_answered_once_it_is_logged() -> None:
    stage = Stage()
    stage.ask(1, "session-end", 1, SESSION_ID)
    assert stage.replies() == [(1, Code.OK, "", False)]
    _, number = stage.commit(1, 3, proposed_in=3)
    for request in (2, 3):
        stage.ask(request, "session-end", 1, SESSION_ID)
    assert stage.replies() == []
    origins = [origin for _, _, origin in stage.driver.intake.proposals]
    assert [origin.connection for origin in origins] == [NodePart.ADMIN, NodePart.ADMIN]
    stage.admin.on_answer(origins[0], encode_answer(Code.OK, 9))
    stage.admin.on_answer(origins[1], encode_answer(Code.LOST, 0))
    (ended, lost) = stage.replies()
    assert ended == (2, Code.OK, "", True)
    assert lost[:2] == (3, Code.LOST)  # It may have taken effect.
    assert number


def test_a_leader_answers_and_decides_by_all_that_was_acknowledged_before_the_request() -> None:
    stage = Stage()
    stage.ask(1, "session", 1, SESSION_ID)
    stage.ask(2, "session-end", 1, SESSION_ID)
    stage.driver.serve(0, stage.outbox)
    stage.pass_answers()
    assert stage.replies(checked=False) == [], "the leader has yet to apply the entries of former leaders"
    _, number = stage.commit(1, 3, proposed_in=3)
    ((request, code, _, sessions),) = stage.replies()
    assert (request, code, [one["number"] for one in sessions]) == (1, Code.OK, [number])
    assert len(stage.driver.intake.proposals) == 1, "the session's end waits to be logged"


def test_a_leader_that_was_replaced_neither_answers_nor_changes_anything() -> None:
    stage = Stage()
    stage.commit(1, 3, proposed_in=3)
    stage.ask(1, "session", 1, SESSION_ID)
    stage.ask(2, "session-end", 1, SESSION_ID)
    stage.driver._on_leadership_lost(stage.outbox)
    stage.pass_answers()
    assert [reply[:2] for reply in stage.replies()] == [(1, Code.UNAVAILABLE), (2, Code.UNAVAILABLE)]
    stage.ask(3, "session-end", 1, SESSION_ID)
    stage.admin.tick(WAIT_MS)
    assert [reply[:2] for reply in stage.replies(checked=False)] == [(3, Code.UNAVAILABLE)]
    stage.check_state()
    assert not stage.driver.intake.proposals, "a request that was refused is not carried out later"


def test_a_request_is_forwarded_and_fails_without_a_reply_in_time() -> None:
    stage = Stage(leads=False)
    stage.ask(1, "group", 1)
    stage.ask(2, "group", 7)
    assert stage.replies() == []
    assert [(node, kind, rest[1:]) for node, kind, rest in stage.peers] == [
        (OTHER, SectionKind.ADMIN, ["group", 1]),
        (OTHER, SectionKind.ADMIN, ["group", 7]),
    ]
    stage.admin.on_peer_reply(0, OTHER, pack([stage.peers[0][2][0], Code.OK, "", encode_value({"group": 1})]))
    assert stage.replies() == [(1, Code.OK, "", {"group": 1})]
    stage.admin.tick(WAIT_MS)
    assert [reply[:2] for reply in stage.replies()] == [(2, Code.UNAVAILABLE)]
    stage.forwarding.connected_peers.clear()
    stage.ask(3, "group", 1)
    assert [reply[:2] for reply in stage.replies()] == [(3, Code.UNAVAILABLE)]


def test_a_node_serves_forwarded_requests_only_for_groups_that_it_leads() -> None:
    stage = Stage()
    stage.admin.on_forwarded_request(0, OTHER, pack([7, "session", 1, b"nobody"]))
    stage.admin.on_forwarded_request(0, OTHER, pack([8, "session", 99, b"nobody"]))
    stage.admin.on_forwarded_request(0, OTHER, pack([9, "dance", 1]))
    assert stage.replies() == []
    assert [(node, kind) for node, kind, _ in stage.peers] == [(OTHER, SectionKind.ADMIN_REPLY)] * 3
    assert sorted(rest[:2] for _, _, rest in stage.peers) == [
        [7, Code.OK],
        [8, Code.UNAVAILABLE],
        [9, Code.BAD_REQUEST],
    ]


@pytest.mark.parametrize("payload", [b"", b"\xff", pack([]), pack([1]), pack(["1", "group", 1])])
def test_malformed_sections_raise_a_protocol_error(payload: bytes) -> None:
    stage = Stage()
    with pytest.raises(ProtocolError):
        stage.admin.on_forwarded_request(0, OTHER, payload)
    with pytest.raises(ProtocolError):
        stage.admin.on_peer_reply(0, OTHER, payload)


def test_too_many_requests_in_one_tick_are_refused() -> None:
    stage = Stage()
    for number in range(REQUESTS_PER_TICK_MAX + 1):
        stage.ask(number, "session", 1, b"nobody")
    codes = [code for _, code, _, _ in stage.replies()]
    assert codes == [Code.OK] * REQUESTS_PER_TICK_MAX + [Code.OVERLOADED]
    stage.admin.tick(50)
    stage.ask(9, "session", 1, b"nobody")
    assert [code for _, code, _, _ in stage.replies()] == [Code.OK]


def test_changes_are_audited_with_their_outcome_and_questions_are_not() -> None:
    stage = Stage()
    stage.ask(1, "group-transfer", 1, 2)
    stage.ask(2, "group-transfer", 1, 9)
    stage.ask(3, "sessions", 1, 0)
    alice = Caller("10.0.0.7", "alice")
    assert stage.audited == [
        (alice, "group-transfer", "group 1 to n2", "done"),
        (alice, "group-transfer", "group 1 to node 9", "refused"),
    ]


def test_a_change_without_an_answer_is_audited_as_unknown() -> None:
    stage = Stage(leads=False)
    stage.ask(1, "session-end", 1, SESSION_ID, now_ms=0)
    assert stage.audited == []
    stage.admin.tick(WAIT_MS)
    assert [entry[1:] for entry in stage.audited] == [
        ("session-end", f"session {SESSION_ID.hex()[:12]} in group 1", "unknown")
    ]


def test_counting_namespaces_is_not_audited_and_may_be_retried_after_a_timeout() -> None:
    leader = Stage()
    leader.ask(1, "namespaces", 1, b"")
    assert leader.replies() == [(1, Code.OK, "", {"namespaces": {}, "following": None})]
    follower = Stage(leads=False)
    follower.ask(1, "namespaces", 1, b"")
    follower.admin.tick(WAIT_MS)
    assert follower.replies() == [(1, Code.UNAVAILABLE, UNANSWERED, None)]
    assert leader.audited == follower.audited == []


def test_every_observing_operation_is_listed_as_read_only() -> None:
    observation = Stage().admin._observation
    assert {
        *observation.local_handlers,
        *observation.node_handlers,
        *observation.group_handlers,
    } <= READ_ONLY_OPERATIONS.keys()
