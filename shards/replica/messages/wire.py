"""The protocol between nodes: frames, their sections, and the encoding of Raft messages.

A frame is a header, ``length u32 | kind u8 | flags u8 | reserved u16``, and a payload of ``length`` bytes, at
most ``PEER_FRAME_BYTES_MAX``. Flags and reserved are zero. A SECTIONS frame has everything that one round of
the engine sends to this peer, as sections: ``kind u8 | length u32 | payload``. All integers are big-endian.

All input is checked completely, including the checksums of log records. Input that breaks the protocol raises
:class:`ProtocolError`, and the caller closes the connection.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.binary import u32_at, u64_at
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.limits import PEER_FRAME_BYTES_MAX
from quorate.primitives.wire.records import ANSWER_HEADER
from quorate.raftgroup.types import Entry, Index, Message, MessageKind, ReplicaId, Term
from quorate.router.wire.frames import encode_frame
from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.log_record import decode_record, encode_record


class PeerFrameKind:
    """The type codes of the frames that nodes send each other. Never renumber them, because other releases
    use the same codes."""

    HELLO: Final = 1
    """The first frame on a connection, sent by the node that opened it."""
    WELCOME: Final = 2
    """The reply to HELLO."""
    REFUSED: Final = 3
    """The last frame of a connection, from either node: a code and a text."""
    SECTIONS: Final = 4
    """The usual frame: a series of typed messages, each with a :class:`SectionKind`."""
    FOUNDING: Final = 5
    """Announces the configuration with which the sender was started, so that a new cluster can form; see
    ``bootstrap.py``."""
    PING: Final = 6
    """Sent when there is nothing else to send, as a sign of life."""
    JOIN: Final = 7
    """A new node's request to be admitted, see ``membership.py``."""
    ADMITTED: Final = 8
    """The reply to JOIN."""
    PIECE: Final = 9
    """A part of a section: ``lane u64 | is last u8 | bytes``. A lane is a stream of sections that keep their
    order, and pieces of different lanes may alternate."""
    MARK: Final = 10
    """Asks the receiver to acknowledge all earlier frames with a RECEIPT, for flow control; see
    ``window.py``. It has no payload."""
    RECEIPT: Final = 11
    """Acknowledges that all frames before the oldest unanswered MARK have arrived. The payload is the
    shortest round-trip time that the sender knows, in µs, as a u64; 0 if it knows none."""


class SectionKind:
    """The type codes of the sections in a frame between nodes. Never renumber them, because other releases
    use the same codes."""

    RAFT: Final = 1
    """One Raft message."""
    FORWARD: Final = 2
    """A client's operation, forwarded to the node that leads its group."""
    ANSWER: Final = 3
    """The answer to a FORWARD."""
    KEEPALIVE: Final = 4
    KEEPALIVE_REPLY: Final = 5
    HASH: Final = 6
    HEARTBEATS: Final = 7
    """The heartbeats and heartbeat replies of all groups. Combining them means that all idle groups together
    need only one section."""
    SNAPSHOT: Final = 9
    """A part of a snapshot; see :mod:`quorate.shards.engine.snapshots.wire`."""
    SNAPSHOT_REPLY: Final = 10
    READ_ASK: Final = 16
    """A follower's request for the leader's commit index. The follower needs the index to serve reads
    itself."""
    READ_REPLY: Final = 17
    """The reply to a READ_ASK: the commit index of a ReadIndex round that began after the request."""
    ADMIN: Final = 18
    """An administrator's request, forwarded to the node that leads its group: [number, operation, group,
    arguments…]."""
    ADMIN_REPLY: Final = 19
    """The reply to an ADMIN: [number, code, text, encoded value]. A large value comes in pieces."""
    REPORT_ASK: Final = 20
    """A request for a REPORT, sent by the leader of group 0."""
    REPORT: Final = 21
    """Lists the groups that the sending node leads; see :mod:`quorate.shards.engine.balancing.reports`."""
    TRACES: Final = 22
    """The trace contexts of the forwarded request that follows."""
    WITHDRAWN: Final = 23
    """Tells the receiver to drop the forwarded requests of one client connection, unless it has already
    logged them. The reason is that the connection has closed or that its permissions have changed."""
    OBSTACLE: Final = 24
    """Gives a reason why the number of groups should not double now. It follows a REPORT in a cluster with
    ``groups = "auto"``."""
    DELAYS: Final = 25
    """Reports how long a node waits for its disk and CPU; see ``shards/engine/balancing/delays.py``."""
    SPACE_REQUEST: Final = 27
    """Asks the receiver to reserve disk space for a copy of a group's data. ``shards/engine/copying/wire.py``
    encodes the sections SPACE_REQUEST, GRANT and SPARE."""
    GRANT: Final = 28
    """The answer to a SPACE_REQUEST."""
    SPARE: Final = 29
    """Reports the free space on the sender's disk. It follows a REPORT."""


SECTION_HEADER: Final = struct.Struct(">BI")
SECTION_HEADER_BYTES: Final = 5
PIECE_HEADER: Final = struct.Struct(">Q?")
_RAFT: Final = struct.Struct(">IBB9QI")
_KIND_OFFSET: Final = 4
_FLAGS_OFFSET: Final = 5
_INDEX_OFFSET: Final = 30
_COUNT_OFFSET: Final = 78
"""The offset of the number of entries in an encoded Raft message. The three offsets above also refer to
``_RAFT``."""
_RAFT_SECTION: Final = struct.Struct(">BI" + "IBB9QI")
_RECEIVER_OFFSET: Final = struct.calcsize(">BI" + "IBBQ")
RAFT_BYTES: Final = _RAFT.size
"""Size of a Raft message without entries."""
_FORWARD: Final = struct.Struct(">qQI")
_FORWARD_SECTION: Final = struct.Struct(">BI" + "qQI")
_ANSWER: Final = struct.Struct(">qQ")
_ANSWER_SECTION: Final = struct.Struct(">BI" + "qQ")
_READ_ASK: Final = struct.Struct(">IQ")
_READ_REPLY: Final = struct.Struct(">IQQ")
_WITHDRAWN: Final = struct.Struct(">q")
HEARTBEAT_KINDS: Final = frozenset((MessageKind.HEARTBEAT, MessageKind.HEARTBEAT_REPLY))
"""Kinds of messages that share a HEARTBEATS section."""
_FIRST_KIND: Final = MessageKind.PRE_VOTE
_LAST_KIND: Final = MessageKind.FETCHED
_NO_ENTRIES: Final[tuple[Entry, ...]] = ()


def encode_peer_frame(kind: int, payload: bytes) -> bytes:
    """Encodes a frame for another node, with its header. Raises :class:`InvariantViolation` if the payload
    exceeds ``PEER_FRAME_BYTES_MAX``."""
    return encode_frame(kind, payload, PEER_FRAME_BYTES_MAX)


def encode_section(kind: int, payload: bytes) -> bytes:
    """Encodes one section for a frame to another node: its :class:`SectionKind`, its length and its
    payload."""
    return SECTION_HEADER.pack(kind, len(payload)) + payload


def split_sections(payload: bytes) -> Iterator[tuple[int, bytes]]:
    """Splits the payload of a frame from another node into its sections, and yields (kind, payload) for each.
    Raises :class:`ProtocolError` at a truncated section, after yielding the sections before it."""
    offset = 0
    while offset < len(payload):
        stop = section_end(payload, offset)
        yield payload[offset], payload[offset + SECTION_HEADER_BYTES : stop]
        offset = stop


def section_end(payload: bytes, offset: int) -> int:
    """Returns the offset just after the section that begins at ``offset`` in a frame's payload. Raises
    :class:`ProtocolError` if the section is truncated."""
    begin = offset + SECTION_HEADER_BYTES
    if begin > len(payload):
        raise ProtocolError("a section's header is cut off")
    size = u32_at(payload, offset + 1)
    if begin + size > len(payload):
        raise ProtocolError(f"a section of {size} bytes runs beyond its frame")
    return begin + size


def lane_of(data: bytes) -> bytes:
    """Returns a key that identifies the lane of the encoded section ``data``. A lane is a stream of sections
    to another node that keep their order; sections of different lanes may overtake each other.

    There is a lane for each group's consensus messages, for each client connection's forwarded requests, for
    the answers to each connection, and for each other kind of section. A request's trace contexts use the
    request's lane, because they must arrive before the request. The notice that a connection has closed uses
    that lane too, because it must arrive after the request.
    """
    kind = data[0]
    if kind == SectionKind.RAFT:
        return b"g" + data[SECTION_HEADER_BYTES : SECTION_HEADER_BYTES + 4]
    if kind in (SectionKind.FORWARD, SectionKind.TRACES, SectionKind.WITHDRAWN):
        return b"r" + data[SECTION_HEADER_BYTES : SECTION_HEADER_BYTES + 8]
    if kind == SectionKind.ANSWER:
        return b"a" + data[SECTION_HEADER_BYTES : SECTION_HEADER_BYTES + 8]
    return data[:1]


def is_submission(data: bytes) -> bool:
    """Whether the encoded consensus message ``data`` is a NOPaxos leader's proposal to the sequencer. The
    sequencer numbers proposals and sends them to all replicas."""
    return data[SECTION_HEADER_BYTES + _KIND_OFFSET] == MessageKind.SUBMIT


def encode_raft(group: GroupId, message: Message) -> bytes:
    """Encodes a group's consensus message as a section for another node. Its log entries are sent in the
    format in which they are stored, so each entry is encoded only once."""
    entries = message.entries
    if not entries:
        return _RAFT_SECTION.pack(
            SectionKind.RAFT,
            RAFT_BYTES,
            group,
            message.kind,
            message.reject,
            message.sender,
            message.receiver,
            message.term,
            message.index,
            message.log_term,
            message.commit,
            message.hint,
            message.context,
            message.clock,
            0,
        )
    parts = [b""]
    size = RAFT_BYTES
    for entry in entries:
        record = entry.record or encode_record(entry)
        parts.append(len(record).to_bytes(4, "big"))
        parts.append(record)
        size += 4 + len(record)
    parts[0] = _RAFT_SECTION.pack(
        SectionKind.RAFT,
        size,
        group,
        message.kind,
        message.reject,
        message.sender,
        message.receiver,
        message.term,
        message.index,
        message.log_term,
        message.commit,
        message.hint,
        message.context,
        message.clock,
        len(entries),
    )
    return b"".join(parts)


def differ_only_in_receiver(first: Message, second: Message) -> bool:
    """Whether two messages of a group differ only in their receivers."""
    if (
        first.kind != second.kind
        or first.sender != second.sender
        or first.term != second.term
        or first.index != second.index
        or first.log_term != second.log_term
        or first.commit != second.commit
        or first.reject != second.reject
        or first.hint != second.hint
        or first.context != second.context
        or first.clock != second.clock
        or len(first.entries) != len(second.entries)
    ):
        return False
    return all(entry is second.entries[position] for position, entry in enumerate(first.entries))


def replace_receiver(section: bytes, receiver: ReplicaId) -> bytes:
    """Returns a copy of an encoded consensus message with ``receiver`` as its receiving replica. This saves
    encoding the same message again for each follower."""
    return section[:_RECEIVER_OFFSET] + receiver.to_bytes(8, "big") + section[_RECEIVER_OFFSET + 8 :]


def decode_raft(payload: bytes) -> tuple[GroupId, Message]:
    """Decodes the payload of a section that carries one consensus message, and returns (group, message).
    Raises :class:`ProtocolError` if it is malformed, if a log entry fails its checksum, or if the entries'
    indexes have a gap."""
    return decode_raft_at(payload, 0, len(payload))


def decode_raft_at(data: bytes, start: int, end: int) -> tuple[GroupId, Message]:
    """Decodes the consensus message in ``data[start:end]`` without copying that slice, and returns (group,
    message). Raises :class:`ProtocolError` if the message or one of its log entries is malformed."""
    if end - start < RAFT_BYTES:
        raise ProtocolError(f"a Raft message of {end - start} bytes is too short")
    kind, flags, count = (
        data[start + _KIND_OFFSET],
        data[start + _FLAGS_OFFSET],
        u32_at(data, start + _COUNT_OFFSET),
    )
    if not _FIRST_KIND <= kind <= _LAST_KIND or flags > 1:
        raise ProtocolError(f"a Raft message of unknown kind {kind}, flags {flags}")
    if count:
        if kind != MessageKind.APPEND and kind < MessageKind.SUBMIT:
            raise ProtocolError(f"entries in a Raft message of kind {kind}")
        entries = _decode_entries(data, start + RAFT_BYTES, end, u64_at(data, start + _INDEX_OFFSET), count)
    elif kind == MessageKind.COPY:
        raise ProtocolError("a copy of a log without entries")
    elif end - start == RAFT_BYTES:
        entries = _NO_ENTRIES
    else:
        raise ProtocolError("extra bytes after a Raft message")
    return GroupId(u32_at(data, start)), _decode_message_at(data, start, entries)


def _decode_message_at(data: bytes, offset: int, entries: tuple[Entry, ...]) -> Message:
    """Decodes the consensus message at ``offset``, which the caller has validated, and attaches
    ``entries``. The fields' offsets follow the struct ``_RAFT``."""
    return Message(
        data[offset + _KIND_OFFSET],
        ReplicaId(u64_at(data, offset + 6)),
        ReplicaId(u64_at(data, offset + 14)),
        Term(u64_at(data, offset + 22)),
        Index(u64_at(data, offset + _INDEX_OFFSET)),
        Term(u64_at(data, offset + 38)),
        Index(u64_at(data, offset + 46)),
        entries,
        data[offset + _FLAGS_OFFSET] == 1,
        Index(u64_at(data, offset + 54)),
        u64_at(data, offset + 62),
        u64_at(data, offset + 70),
    )


def encode_heartbeat(group: GroupId, message: Message) -> bytes:
    """Encodes one group's heartbeat or heartbeat reply, as an item of the section that carries the heartbeats
    of all groups to a node."""
    return _RAFT.pack(
        group,
        message.kind,
        message.reject,
        message.sender,
        message.receiver,
        message.term,
        message.index,
        message.log_term,
        message.commit,
        message.hint,
        message.context,
        message.clock,
        0,
    )


def decode_heartbeats(payload: bytes) -> Iterator[tuple[GroupId, Message]]:
    """Decodes the section that carries the heartbeats and heartbeat replies of many groups, and yields
    (group, message) for each. Raises :class:`ProtocolError` at a malformed message, after yielding the
    messages before it."""
    if len(payload) % RAFT_BYTES:
        raise ProtocolError(f"a HEARTBEATS section of {len(payload)} bytes is cut off")
    offset = 0
    while offset < len(payload):
        kind, flags = payload[offset + _KIND_OFFSET], payload[offset + _FLAGS_OFFSET]
        if kind not in HEARTBEAT_KINDS or flags > 1 or u32_at(payload, offset + _COUNT_OFFSET):
            raise ProtocolError(f"a message of kind {kind}, flags {flags}, in a HEARTBEATS section")
        yield GroupId(u32_at(payload, offset)), _decode_message_at(payload, offset, _NO_ENTRIES)
        offset += RAFT_BYTES


def _decode_entries(data: bytes, offset: int, end: int, previous_index: int, count: int) -> tuple[Entry, ...]:
    entries: list[Entry] = []
    try:
        for expected_index in range(previous_index + 1, previous_index + 1 + count):
            begin = offset + 4
            offset = begin + u32_at(data, offset) if begin <= end else begin
            if offset > end:
                raise ProtocolError("the entries of a Raft message are cut off")
            entry = decode_record(data[begin:offset])
            if entry.index != expected_index:
                raise ProtocolError(f"entry {entry.index} instead of {expected_index}")
            entries.append(entry)
    except StoreDamaged as error:
        raise ProtocolError(f"a Raft message: {error}") from None
    if offset != end:
        raise ProtocolError("extra bytes after the entries of a Raft message")
    return tuple(entries)


def encode_forward_section(connection: int, request: int, group: GroupId, record: bytes) -> bytes:
    """Encodes the section that forwards a client's request ``record`` to the node that leads ``group``. The
    answer will repeat the numbers ``connection`` and ``request``, so that this node can pass it on to the
    client."""
    size = _FORWARD.size + len(record)
    return _FORWARD_SECTION.pack(SectionKind.FORWARD, size, connection, request, group) + record


def decode_forward_section(payload: bytes) -> tuple[int, int, GroupId, bytes]:
    """Decodes a client's request that another node has forwarded. Returns (connection number, request number,
    group, encoded record). Raises :class:`ProtocolError` if the payload is malformed."""
    try:
        connection, request, group = _FORWARD.unpack_from(payload)
    except struct.error:
        raise ProtocolError("a forwarded operation is cut off") from None
    return connection, request, group, payload[_FORWARD.size :]


def encode_answer_section(connection: int, request: int, answer: bytes) -> bytes:
    """Encodes the section that returns ``answer`` to the node that forwarded a request. ``connection`` and
    ``request`` are the numbers that came with the request."""
    return _ANSWER_SECTION.pack(SectionKind.ANSWER, _ANSWER.size + len(answer), connection, request) + answer


def decode_answer_section(payload: bytes) -> tuple[int, int, bytes]:
    """Decodes another node's answer to a request that this node forwarded. Returns (connection number,
    request number, encoded answer). Raises :class:`ProtocolError` if the payload is malformed."""
    if len(payload) < _ANSWER.size + ANSWER_HEADER.size:
        raise ProtocolError("the answer to a forwarded operation is cut off")
    connection, request = _ANSWER.unpack_from(payload)
    return connection, request, payload[_ANSWER.size :]


def encode_traces_section(connection: int, request: int, contexts: bytes) -> bytes:
    """Encodes the TRACES section, which carries the trace contexts of the request that is forwarded next."""
    return encode_section(SectionKind.TRACES, _ANSWER.pack(connection, request) + contexts)


def decode_traces_section(payload: bytes) -> tuple[int, int, bytes]:
    """Decodes the section that precedes a forwarded request if the client uses distributed tracing. Returns
    (connection number, request number, concatenated trace contexts). Raises :class:`ProtocolError` if the
    payload is malformed."""
    if len(payload) < _ANSWER.size:
        raise ProtocolError("the traces of a forwarded operation are cut off")
    connection, request = _ANSWER.unpack_from(payload)
    return connection, request, payload[_ANSWER.size :]


def encode_withdrawn_section(connection: int) -> bytes:
    """Encodes a WITHDRAWN section. It tells a peer to drop the forwarded requests of one client connection,
    unless the peer has already logged them. ``connection`` is the number with which the requests were
    forwarded."""
    return encode_section(SectionKind.WITHDRAWN, _WITHDRAWN.pack(connection))


def decode_withdrawn_section(payload: bytes) -> int:
    """Decodes another node's notice that one of its client connections has closed or changed its rights.
    Returns the number of that connection, whose forwarded requests must be dropped unless they are logged
    already. Raises :class:`ProtocolError` if the payload is malformed."""
    if len(payload) != _WITHDRAWN.size:
        raise ProtocolError(f"a WITHDRAWN section of {len(payload)} bytes")
    connection: int = _WITHDRAWN.unpack(payload)[0]
    return connection


def encode_read_ask(group: GroupId, number: int) -> bytes:
    """Encodes the READ_ASK section, by which a follower asks the group's leader for its commit index. The
    reply repeats ``number``."""
    return encode_section(SectionKind.READ_ASK, _READ_ASK.pack(group, number))


def decode_read_ask(payload: bytes) -> tuple[GroupId, int]:
    """Decodes a READ_ASK section, a follower's request for the commit index, into the group and the request's
    number. Raises :class:`ProtocolError`."""
    if len(payload) != _READ_ASK.size:
        raise ProtocolError(f"a READ_ASK section of {len(payload)} bytes")
    group, number = _READ_ASK.unpack(payload)
    return GroupId(group), number


def encode_read_reply(group: GroupId, number: int, index: Index) -> bytes:
    """Encodes a READ_REPLY section, the leader's answer to a follower's request for the commit index.
    ``number`` identifies the request. The reply guarantees that no entry after ``index`` was committed at the
    time of the request."""
    return encode_section(SectionKind.READ_REPLY, _READ_REPLY.pack(group, number, index))


def decode_read_reply(payload: bytes) -> tuple[GroupId, int, Index]:
    """Decodes a leader's reply to a follower's request for the commit index. Returns (group, number of the
    request, commit index). Raises :class:`ProtocolError` if the payload is malformed."""
    if len(payload) != _READ_REPLY.size:
        raise ProtocolError(f"a READ_REPLY section of {len(payload)} bytes")
    group, number, index = _READ_REPLY.unpack(payload)
    return GroupId(group), number, Index(index)
