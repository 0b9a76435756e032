"""Collects what a round sends, for each peer and each client connection."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.limits import KEEPALIVE_LEASES_MAX, NODE_FRAME_BYTES_MAX
from quorate.primitives.wire.records import count_answers, decode_answer, shorten_errors
from quorate.raftgroup.types import Message, MessageKind
from quorate.router.wire.frames import ANSWER_OVERHEAD_BYTES, AnswerWriter, FrameKind, encode_control
from quorate.shards.replica.interfaces.effects import Effects, Priority
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.messages.congestion import Congestion
from quorate.shards.replica.messages.wire import (
    HEARTBEAT_KINDS,
    SectionKind,
    differ_only_in_receiver,
    encode_answer_section,
    encode_heartbeat,
    encode_raft,
    encode_section,
    replace_receiver,
)
from quorate.shards.replica.telemetry.counts import FIRST_REFUSAL_CODE, Counts

EARLY_GROUPS: Final = 4
"""Scales the number of answers that are collected before they are sent in the middle of a round. The
threshold is ``answers_early * max(min(groups, EARLY_GROUPS), groups // EARLY_GROUPS)``."""

_URGENT = frozenset(
    (
        MessageKind.PRE_VOTE,
        MessageKind.PRE_VOTE_REPLY,
        MessageKind.VOTE,
        MessageKind.VOTE_REPLY,
        MessageKind.TIMEOUT_NOW,
        MessageKind.SUSPECT,
        MessageKind.SUSPECT_REPLY,
        MessageKind.VIEW_REQUEST,
        MessageKind.VIEW_REPORT,
    )
)


class KeepaliveReply:
    """The reply to one keepalive from a client. Each group adds one of three results: the session's lease is
    confirmed, the session is gone, or a slot move delays the confirmation."""

    __slots__ = ("confirmed", "gone", "moving")

    def __init__(self) -> None:
        self.confirmed: list[list[int]] = []
        self.gone: list[list[int]] = []
        self.moving: list[list[int]] = []
        """The session registrations that cannot be confirmed until the client has a newer shard map. This
        list is sent only to clients that can keep a session across slot moves."""

    def frames(self, number: int) -> Iterator[bytes]:
        """Yields the reply to the keepalive ``number``, split into frames within the size limit."""
        parts = [self.confirmed, self.gone]
        if self.moving:
            parts.append(self.moving)
        for offset in range(0, max(1, *map(len, parts)), KEEPALIVE_LEASES_MAX):
            end = offset + KEEPALIVE_LEASES_MAX
            yield encode_control(FrameKind.KEEPALIVE_REPLY, [number, *[part[offset:end] for part in parts]])


class Outbox:
    """Collects everything that one round sends to clients, to other nodes and to the node's log, and hands it
    to the driver as effects."""

    __slots__ = (
        "_answer_count",
        "_answers",
        "_answers_early",
        "_beats",
        "_early_min",
        "_keepalives",
        "_last_group",
        "_last_raft",
        "_last_section",
        "_node",
        "audited",
        "congestion",
        "counts",
        "effects",
        "event_bytes",
        "internal",
        "over_quota",
        "send",
    )

    def __init__(self, node: NodeId, answers_early: int, counts: Counts | None = None) -> None:
        self.counts: Final = Counts() if counts is None else counts
        self.congestion: Final = Congestion(node)
        self._node = node
        self._answers_early = self._early_min = answers_early
        self.send: Callable[[Effects], object] | None = None
        """A callback that sends effects before the end of the round. If it is None, all effects wait for the
        end of the round."""
        self.over_quota: Callable[[int, str], object] | None = None
        """A callback that is called whenever a quota refuses a request from one of this node's clients. It
        receives the connection number and the error text."""
        self.audited: Final[dict[Origin, Callable[[int], object]]] = {}
        """The requests of this node's clients that are being audited, each with a callback that gets the code
        of its answer."""
        self.effects = Effects()
        self.event_bytes: Final[dict[int, int]] = {}
        """For each client connection: the bytes of new watch events that this round sends to it."""
        self._beats: dict[NodeId, list[bytes]] = {}
        self._answers: dict[int, AnswerWriter] = {}
        self._answer_count = 0
        """How many answers ``_answers`` has."""
        self._last_group = GroupId(0)
        self._last_raft: Message | None = None
        """The last consensus message that was encoded, for the group ``_last_group``."""
        self._last_section = b""
        self._keepalives: dict[tuple[NodeId, int, int], KeepaliveReply] = {}
        self.internal: list[tuple[Origin, bytes]] = []
        """The answers to requests of this node's own components, which the engine delivers. Answers that are
        added during the delivery wait for the next round."""

    def answer(self, origin: Origin, answer: bytes) -> None:
        """Sends an encoded answer to ``origin``: a client's connection on this or another node, or a
        component of this node. The answer is discarded if the origin's node is 0."""
        node, connection, request = origin
        # Queries have errors of any size, and so have some stored answers.
        if len(answer) > NODE_FRAME_BYTES_MAX - ANSWER_OVERHEAD_BYTES:
            answer = shorten_errors(answer)
        if node != self._node:
            if node:
                self.peer(node, Priority.LOG, encode_answer_section(connection, request, answer))
        elif connection < 0:
            self.internal.append((origin, answer))
        else:
            answers = self._answers.get(connection)
            if answers is None:
                answers = self._answers[connection] = AnswerWriter()
            answers.add(request, answer)
            code: int = answer[0]
            if self.audited and origin in self.audited:
                self.audited.pop(origin)(code)
            if code < Code.BATCH:
                self._answer_count += 1
            else:
                self._answer_count += count_answers(answer)
                if code >= FIRST_REFUSAL_CODE:
                    self.counts.refused[code] += 1
                if code == Code.QUOTA and self.over_quota is not None:
                    self.over_quota(connection, decode_answer(answer).result.decode(errors="replace"))

    def connections_with_answers(self) -> Iterable[int]:
        """The numbers of the client connections for which answers are waiting to be sent in this round."""
        return self._answers

    def peer(self, node: NodeId, priority: int, data: bytes) -> None:
        """Sends an encoded section to a peer."""
        sections = self.effects.peers.get(node)
        if sections is None:
            sections = self.effects.peers[node] = []
        sections.append((priority, data))

    def raft(self, node: NodeId, group: GroupId, message: Message) -> None:
        """Sends a consensus message of ``group`` to ``node``, which runs the receiving replica. The
        heartbeats of all groups for one node are combined into one section."""
        if message.kind in HEARTBEAT_KINDS:
            beats = self._beats.get(node)
            if beats is None:
                beats = self._beats[node] = []
            beats.append(encode_heartbeat(group, message))
            return
        priority = Priority.CONTROL if message.kind in _URGENT else Priority.LOG
        last = self._last_raft
        if last is not None and group == self._last_group and differ_only_in_receiver(message, last):
            # A leader mostly sends all followers the same message, one after the other.
            data = replace_receiver(self._last_section, message.receiver)
        else:
            data = encode_raft(group, message)
            self._last_group, self._last_raft, self._last_section = group, message, data
        self.peer(node, priority, data)

    def client(self, connection: int, frame: bytes) -> None:
        """Sends a whole frame to a client."""
        self.effects.clients.setdefault(connection, []).append(frame)

    def close(self, connection: int) -> None:
        """Closes a client's connection once its frames are sent."""
        self.effects.close.append(connection)

    def log_warning(self, text: str) -> None:
        """Writes a warning to the node's log."""
        self.effects.notes.append(text)

    def log_info(self, text: str) -> None:
        """Writes a routine event to the node's log."""
        self.effects.news = (*self.effects.news, text)

    def alarm(self, text: str) -> None:
        """Writes a line to the node's log that an operator should see."""
        self.effects.alarms.append(text)

    def keepalive(self, node: NodeId, connection: int, number: int) -> KeepaliveReply:
        """Returns the reply that is being built for the keepalive ``number`` from a connection on ``node``,
        and creates it if needed. Each group adds to it whether the session's lease is confirmed."""
        key = (node, connection, number)
        reply = self._keepalives.get(key)
        if reply is None:
            reply = self._keepalives[key] = KeepaliveReply()
        return reply

    def expect_answers(self, groups: int) -> None:
        """Sets how many answers must accumulate before they are sent in the middle of a round. ``groups`` is
        the number of groups that are about to answer. The threshold grows with ``groups``, because small
        batches of answers would make clients send small batches of requests in return."""
        # In compiled code, max() is fast only with two arguments.
        parts = max(min(groups, EARLY_GROUPS), groups // EARLY_GROUPS)
        self._early_min = self._answers_early * max(1, parts)

    def answer_early(self) -> None:
        """Sends the answers collected so far, if their number has reached the threshold. Their clients can
        then proceed while the round is still running."""
        if self._answer_count >= self._early_min and self.send is not None:
            self.counts.record_latencies()
            self.send(Effects(clients=self._take_answers()))

    def _take_answers(self) -> dict[int, list[bytes]]:
        """Removes the answers that were collected for this node's clients, and returns them as encoded
        frames, by connection number."""
        answers, self._answers, self._answer_count = self._answers, {}, 0
        return {connection: writer.frames() for connection, writer in answers.items()}

    def take_peers(self) -> dict[NodeId, list[tuple[int, bytes]]]:
        """Removes and returns the messages that were collected for other nodes, as (priority, encoded
        section) by node. Replies to forwarded keepalives are not included; they are encoded at the end of the
        round."""
        self._combine_heartbeats()
        peers, self.effects.peers = self.effects.peers, {}
        return peers

    def _combine_heartbeats(self) -> None:
        if not self._beats:
            return
        for peer, beats in self._beats.items():
            self.peer(peer, Priority.CONTROL, encode_section(SectionKind.HEARTBEATS, b"".join(beats)))
        self._beats = {}

    def take(self) -> Effects:
        """Returns all messages, answers and log lines of this round as effects for the driver, and empties
        the outbox."""
        self._combine_heartbeats()
        if self._keepalives:
            self._send_keepalive_replies()
        effects = self.effects
        if self._answers:
            answers = self._take_answers()
            if effects.clients:
                for connection, frames in answers.items():
                    effects.clients.setdefault(connection, []).extend(frames)
            else:
                effects.clients = answers
        self.effects = Effects()
        if self.event_bytes:
            self.event_bytes.clear()
        self._last_raft, self._last_section = None, b""
        return effects

    def _send_keepalive_replies(self) -> None:
        for (node, connection, number), reply in self._keepalives.items():
            for frame in reply.frames(number):
                if node == self._node:
                    self.client(connection, frame)
                else:
                    payload = connection.to_bytes(8, "big", signed=True) + frame
                    self.peer(node, Priority.CONTROL, encode_section(SectionKind.KEEPALIVE_REPLY, payload))
        self._keepalives = {}
