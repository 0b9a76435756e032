"""Fuzzing targets: the frames between nodes."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.membership import BadMembership, decode_membership, encode_membership
from quorate.raftgroup.types import Entry, EntryKind, Index, Membership, Message, MessageKind, ReplicaId, Term
from quorate.shards.engine.snapshots.wire import (
    Part,
    Reply,
    decode_end,
    decode_head,
    decode_reply,
    decode_rows,
    decode_snapshot,
    encode_end,
    encode_head,
    encode_reply,
    encode_row,
    encode_snapshot,
)
from quorate.shards.replica.messages.wire import (
    SECTION_HEADER,
    PeerFrameKind,
    SectionKind,
    decode_answer_section,
    decode_forward_section,
    decode_heartbeats,
    decode_raft,
    decode_read_ask,
    decode_read_reply,
    encode_answer_section,
    encode_forward_section,
    encode_heartbeat,
    encode_raft,
    encode_read_ask,
    encode_read_reply,
    encode_section,
    split_sections,
)
from quorate.shards.replica.system.levels import OWN_LEVELS
from quorate.shards.runtime.peers.bootstrap import BootstrapStatement, decode_statement, encode_statement
from quorate.shards.runtime.peers.handshake import (
    PEER_VERSION,
    Hello,
    Refusal,
    decode_hello,
    decode_refused,
    encode_hello,
    encode_refused,
    find_hello_refusal,
)
from quorate.shards.runtime.peers.membership import (
    Admission,
    JoinRequest,
    decode_admission,
    decode_join_request,
    encode_admission,
    encode_join_request,
)
from tests.fuzz.target import read, same, target

_AT: Final = SECTION_HEADER.size
_MEMBERS: Final = Membership(tuple(ReplicaId(n) for n in (1, 2, 3)))
_APPEND: Final = Message(
    MessageKind.APPEND,
    ReplicaId(1),
    ReplicaId(2),
    Term(3),
    index=Index(7),
    log_term=Term(2),
    entries=[
        Entry(Term(3), Index(8), EntryKind.NORMAL, b"data"),
        Entry(Term(3), Index(9), EntryKind.EMPTY, b""),
    ],
)
_BEAT: Final = Message(MessageKind.HEARTBEAT, ReplicaId(1), ReplicaId(2), Term(3), commit=Index(5), clock=99)
_PART: Final = Message(
    MessageKind.SNAPSHOT, ReplicaId(1), ReplicaId(2), Term(3), index=Index(7), log_term=Term(2), context=5
)


@target(
    "peer-sections",
    "sections of a frame between nodes: consensus, operations passed on, read indexes",
    (
        encode_raft(GroupId(1), _APPEND),
        encode_section(SectionKind.HEARTBEATS, encode_heartbeat(GroupId(1), _BEAT) * 2),
        encode_forward_section(3, 4, GroupId(1), b"record") + encode_answer_section(-3, 4, b"answer"),
        encode_read_ask(GroupId(1), 5) + encode_read_reply(GroupId(1), 5, Index(9)),
    ),
)
def peer_sections(data: bytes) -> None:
    """Each section gives a ProtocolError, or encodes to the same bytes."""
    found = read(lambda body: list(split_sections(body)), data, ProtocolError)
    if found is not None:
        same(data, b"".join(encode_section(kind, part) for kind, part in found), "sections")
    for part in (data, *(part for _, part in found or ())):
        raft = read(decode_raft, part, ProtocolError)
        if raft is not None:
            same(part, encode_raft(*raft)[_AT:], "a consensus message")
        beats = read(lambda body: list(decode_heartbeats(body)), part, ProtocolError)
        if beats is not None:
            same(part, b"".join(encode_heartbeat(*beat) for beat in beats), "heartbeats")
        _simple(part)


def _simple(part: bytes) -> None:
    pairs: tuple[tuple[Any, Any], ...] = (
        (decode_forward_section, encode_forward_section),
        (decode_answer_section, encode_answer_section),
        (decode_read_ask, encode_read_ask),
        (decode_read_reply, encode_read_reply),
    )
    for decode, encode in pairs:
        found = read(decode, part, ProtocolError)
        if found is not None:
            same(part, encode(*found)[_AT:], decode.__name__)


@target(
    "snapshot-parts",
    "parts of snapshots, and what their receivers answer",
    (
        encode_snapshot(GroupId(1), _PART, encode_head(_MEMBERS))[_AT:],
        encode_snapshot(
            GroupId(1), _PART, bytes((Part.ROWS,)) + encode_row(b"k", b"v") + encode_row(b"l", b"")
        )[_AT:],
        encode_snapshot(GroupId(1), _PART, encode_end(2, b"d" * 16))[_AT:],
        encode_reply(Reply(GroupId(1), ReplicaId(2), 5, 2, 0, "no"))[_AT:],
        encode_head(_MEMBERS),
        encode_head(_MEMBERS, 9),
    ),
)
def snapshot_parts(data: bytes) -> None:
    """Each part is decoded, or gives a ProtocolError (an answer's text a ValueError)."""
    found = read(decode_snapshot, data, ProtocolError)
    if found is not None:
        same(data, encode_snapshot(*found)[_AT:], "a part")
    part = data if found is None else found[2]
    head = read(decode_head, part, ProtocolError)
    if head is not None and head.membership.incoming:
        same(head, decode_head(encode_head(head.membership, head.version)), "a head")
    rows = read(lambda body: list(decode_rows(body)), part, ProtocolError)
    if rows is not None and part:
        same(part[1:], b"".join(encode_row(*row) for row in rows), "rows")
    end = read(decode_end, part, ProtocolError)
    if end is not None:
        same(end, decode_end(encode_end(*end)), "an end")
    reply = read(decode_reply, data, (ProtocolError, ValueError))  # type: ignore[arg-type]  # two of them
    if reply is not None:
        same(data, encode_reply(reply)[_AT:], "an answer")
    members = read(decode_membership, data, BadMembership)
    if members is not None:
        same(data, encode_membership(members), "a membership")


_HELLO: Final = Hello(PEER_VERSION, 0, "n1", "n2", b"s" * 16, b"b" * 16, b"")
_STATEMENT: Final = BootstrapStatement(
    "n1",
    b"s" * 16,
    "h:1",
    "h:2",
    (("n1", "h:2"), ("n2", "i:2")),
    4,
    2,
    (("n1", b"s" * 16), ("n2", b"t" * 16)),
    False,
    (),
    0,
)


@target(
    "handshake",
    "the greetings of two nodes, and what each was started with",
    (
        encode_hello(PeerFrameKind.HELLO, _HELLO)[8:],
        encode_refused(Refusal("part", "no\n"))[8:],
        encode_statement(_STATEMENT)[8:],
        encode_hello(PeerFrameKind.HELLO, _HELLO._replace(levels=OWN_LEVELS, node=3))[8:],
        encode_join_request(JoinRequest("h:1", "h:2", True, (("zone", "a"),))),
        encode_admission(Admission(b"c" * 16, NodeId(4), ReplicaId(9), ((ReplicaId(1), NodeId(1)),), ())),
    ),
)
def handshake(data: bytes) -> None:
    """Each frame is decoded, or gives a ProtocolError."""
    hello = read(decode_hello, data, ProtocolError)
    if hello is not None:
        same(hello, decode_hello(encode_hello(PeerFrameKind.HELLO, hello)[8:]), "a greeting")
        for dialled in (True, False):
            find_hello_refusal(_HELLO, hello, dialled=dialled)
    refusal = read(decode_refused, data, ProtocolError)
    if refusal is not None:
        same(refusal, decode_refused(encode_refused(refusal)[8:]), "a refusal")
    statement = read(decode_statement, data, ProtocolError)
    if statement is not None:
        same(statement, decode_statement(encode_statement(statement)[8:]), "a statement")
    request = read(decode_join_request, data, ProtocolError)
    if request is not None:
        same(request, decode_join_request(encode_join_request(request)), "a request to join")
    admission = read(decode_admission, data, ProtocolError)
    if admission is not None:
        same(admission, decode_admission(encode_admission(admission)), "an admission")
