"""The state machine of one connection of the client protocol, the same for both ends.

It has no socket: received bytes go in, frames come out, and every frame to be sent passes through it. One
table says which frames each end may send in which state. A received frame that violates the table raises
:class:`~quorate.ProtocolError`. Sending such a frame raises :class:`LocalProtocolError`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import Enum
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import InvariantViolation, ProtocolError
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.limits import (
    CLIENT_FRAME_BYTES_MAX,
    NAME_BYTES_MAX,
    NODE_FRAME_BYTES_MAX,
    UNAUTHENTICATED_FRAME_BYTES_MAX,
)
from quorate.router.wire.frames import (
    KIND_NAMES,
    VERSION,
    FrameKind,
    NoFrame,
    Splitter,
    decode_control,
    encode_control,
    malformed_error,
)

REFUSAL_CHARS_MAX: Final = 1000


class LocalProtocolError(InvariantViolation):
    """This end tried to send a frame that the protocol does not allow here: a bug in this process."""


class Role(Enum):
    """An end of a connection."""

    CLIENT = "client"
    NODE = "node"


class State(Enum):
    """A connection's state. Both ends go through the same states."""

    START = "start"
    """Waiting for the client's HELLO."""
    GREETED = "greeted"
    """Waiting for the node's WELCOME or REFUSED."""
    OPEN = "open"
    LEAVING = "leaving"
    """The node is stopping, but still answers."""
    CLOSED = "closed"
    """The connection was refused, or ended by a frame that was not allowed. No more frames follow."""


def _transitions_to(state: State, *kinds: int) -> dict[int, State]:
    return dict.fromkeys(kinds, state)


_REQUESTS: Final = (
    FrameKind.OPS,
    FrameKind.MAP_REQUEST,
    FrameKind.KEEPALIVE,
    FrameKind.STATUS_REQUEST,
    FrameKind.WATCH,
    FrameKind.CREDIT,
    FrameKind.UNWATCH,
    FrameKind.ADMIN,
    FrameKind.TRACES,
)
_REPLIES: Final = (
    FrameKind.ANSWERS,
    FrameKind.MAP,
    FrameKind.KEEPALIVE_REPLY,
    FrameKind.STATUS,
    FrameKind.LEADERS,
    FrameKind.WATCHING,
    FrameKind.WATCH_ENDED,
    FrameKind.EVENTS,
    FrameKind.MARKS,
    FrameKind.ADMIN_REPLY,
)
_REFUSED: Final = _transitions_to(State.CLOSED, FrameKind.REFUSED)

TRANSITIONS: Final[dict[tuple[State, Role], dict[int, State]]] = {
    (State.START, Role.CLIENT): _transitions_to(State.GREETED, FrameKind.HELLO),
    (State.START, Role.NODE): _REFUSED,
    (State.GREETED, Role.CLIENT): {},
    (State.GREETED, Role.NODE): _transitions_to(State.OPEN, FrameKind.WELCOME) | _REFUSED,
    (State.OPEN, Role.CLIENT): _transitions_to(State.OPEN, *_REQUESTS),
    (State.OPEN, Role.NODE): _transitions_to(State.OPEN, *_REPLIES)
    | _transitions_to(State.LEAVING, FrameKind.GOODBYE)
    | _REFUSED,
    (State.LEAVING, Role.CLIENT): _transitions_to(State.LEAVING, *_REQUESTS),
    (State.LEAVING, Role.NODE): _transitions_to(State.LEAVING, *_REPLIES) | _REFUSED,
    (State.CLOSED, Role.CLIENT): {},
    (State.CLOSED, Role.NODE): {},
}
"""Maps (state, sending end) to the kinds of frames that this end may send in that state. Each kind is mapped
to the next state."""


class Capabilities(NamedTuple):
    """The protocol versions and features that one end supports. They are sent in the binary payload of HELLO
    and WELCOME."""

    lowest: int
    highest: int
    """The highest version, inclusive."""
    features: tuple[str, ...] = ()
    """The optional protocol features that this end supports, in addition to what its versions include."""

    def __str__(self) -> str:
        if self.lowest == self.highest:
            return f"version {self.lowest}"
        return f"versions {self.lowest} to {self.highest}"


MOVES: Final = "moves"
"""The protocol feature that lets a client handle slot moves between groups. With it, keepalives include the
version of the shard map."""
JOINS: Final = "joins"
"""The protocol feature for JOIN requests, which attach a moved slot to the client's registration in the
slot's new group. With it, nodes send the cluster's feature level along with the shard map. Clients of release
1.3 follow moved slots only at nodes that name this feature and ``MOVES``."""
TRACES: Final = "traces"
"""The protocol feature for sending the trace contexts of requests."""
CAPABILITIES: Final = Capabilities(VERSION, VERSION, (MOVES, TRACES, JOINS))
"""Versions and features of this release, as a client and as a node."""
SPARE: Final = "spare"
"""The protocol feature that marks a connection as optional for its client. The node closes such a connection
when it needs room for others."""


def with_spare(capabilities: Capabilities) -> Capabilities:
    """Returns ``capabilities`` plus the feature ``SPARE``, which marks a connection that the node may
    close."""
    return Capabilities(capabilities.lowest, capabilities.highest, (*capabilities.features, SPARE))


class Negotiated(NamedTuple):
    """The version and the features that both ends use."""

    version: int
    features: tuple[str, ...] = ()


class NoCommonVersion(ProtocolError):
    """The two ends have no version in common, or the client lacks a feature that the node relies on."""


def negotiate(client: Capabilities, node: Capabilities) -> Negotiated:
    """Chooses the highest version and all features that both ends have. Raises :class:`NoCommonVersion`,
    which names both ranges and the end to upgrade."""
    version = min(client.highest, node.highest)
    if version < max(client.lowest, node.lowest):
        older = "client" if client.highest < node.lowest else "node"
        raise NoCommonVersion(f"the client speaks protocol {client}, the node {node}: upgrade the {older}")
    return Negotiated(version, tuple(feature for feature in client.features if feature in node.features))


class Connection:
    """The protocol state of one end of a connection. ``role`` says whether this end is the client or the
    node."""

    __slots__ = ("_own_transitions", "_peer_transitions", "_role", "_splitter", "_state", "negotiated")

    def __init__(self, role: Role) -> None:
        self.negotiated = Negotiated(VERSION)
        """The protocol version and features that both ends have agreed on. Valid once the connection is
        open."""
        self._role = role
        self._splitter = Splitter(UNAUTHENTICATED_FRAME_BYTES_MAX)
        self.state = State.START

    @property
    def state(self) -> State:
        return self._state

    @state.setter
    def state(self, state: State) -> None:
        is_client = self._role is Role.CLIENT
        self._state = state
        self._own_transitions = TRANSITIONS[state, self._role]
        self._peer_transitions = TRANSITIONS[state, Role.NODE if is_client else Role.CLIENT]
        if self.is_open:
            self._splitter.frame_bytes_max = NODE_FRAME_BYTES_MAX if is_client else CLIENT_FRAME_BYTES_MAX

    @property
    def is_open(self) -> bool:
        """Whether requests and answers may be sent."""
        return self._state is State.OPEN or self._state is State.LEAVING

    @property
    def buffered_bytes(self) -> int:
        """Received bytes that were not returned as frames yet."""
        return self._splitter.buffered_bytes

    def prepare_send(self, frame: bytes) -> bytes:
        """Checks that ``frame``, one whole frame, may be sent in the current state, advances the state, and
        returns the frame. Raises :class:`LocalProtocolError` if it may not be sent now."""
        next_state = self._own_transitions.get(frame[4])
        if next_state is None:
            raise LocalProtocolError(self._describe_violation(self._role, frame[4]))
        if next_state is not self._state:
            self.state = next_state
        return frame

    def prepare_send_all(self, frames: Sequence[bytes]) -> bytes:
        """Checks ``frames`` like :meth:`prepare_send`, and joins them for sending. Drops the frames after a
        frame that ends the connection. Raises :class:`LocalProtocolError` for a frame that may not be sent
        now."""
        checked_frames = [self.prepare_send(frame) for frame in frames if self.is_open]
        return checked_frames[0] if len(checked_frames) == 1 else b"".join(checked_frames)

    def receive(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Yields (kind, payload) for each frame that ``data`` completes. Exhaust the iterator before the next
        call. The state changes before a frame is yielded, so the caller can answer the frame at once. Raises
        :class:`ProtocolError`, after which the state is CLOSED."""
        try:
            self._splitter.push(data)
            while (frame := self._splitter.pop()) is not None:
                next_state = self._peer_transitions.get(frame[0])
                if next_state is None:
                    peer = Role.NODE if self._role is Role.CLIENT else Role.CLIENT
                    error = ProtocolError if frame[0] in KIND_NAMES else NoFrame
                    raise error(self._describe_violation(peer, frame[0]))
                if next_state is not self._state:
                    self.state = next_state
                yield frame
        except ProtocolError:
            self.state = State.CLOSED
            raise

    def _describe_violation(self, sender: Role, kind: int) -> str:
        name = KIND_NAMES.get(kind, f"kind {kind}")
        return f"a {sender.value} may not send {name} in state {self.state.value!r}"


class SeenState(NamedTuple):
    """What a reconnecting client has seen of a one-node cluster. The node uses it to detect lost writes."""

    cluster_id: bytes
    boot_ids: list[bytes]
    """The boot ids from the most recent WELCOME frames that the client has received."""
    revisions: list[tuple[int, int]]
    """Pairs of a group id and the highest revision that the client has seen of that group, for some of the
    groups."""


class Hello(NamedTuple):
    """The contents of a HELLO frame, with which a client opens the handshake."""

    name: str
    capabilities: Capabilities
    has_range: bool
    """Whether the client sent a range of versions. A client that sent no range expects no range in the
    WELCOME."""
    token: str = ""
    """The client's token, which identifies its user; empty if it has sent none."""
    seen: SeenState | None = None
    caller_address: str = ""
    """The host of the caller on whose behalf a node opens this connection. Empty for a direct connection."""


class Welcome(NamedTuple):
    """The contents of a WELCOME frame, with which a node accepts the handshake."""

    version: int
    """The version that the connection uses from here on."""
    cluster_id: bytes
    node_id: int
    boot_id: bytes
    map_version: int
    capabilities: Capabilities | None = None
    """The node's protocol versions and features; None if the node sent none."""


_GREETING: Final = 2
"""The first item of every HELLO. The versions that the client supports are in the blob."""


def encode_hello(
    name: str,
    capabilities: Capabilities = CAPABILITIES,
    token: str = "",
    seen: SeenState | None = None,
    caller_address: str = "",
) -> bytes:
    """Encodes the client's first frame. ``name`` is shown to people, and cut to ``NAME_BYTES_MAX`` bytes."""
    short_name = name.encode()[:NAME_BYTES_MAX].decode(errors="ignore")
    extra_items: list[Any] = [token] if token or seen is not None or caller_address else []
    if seen is not None:
        # One flat list, since nodes limit the nesting depth.
        extra_items.append(
            [seen.cluster_id, *seen.boot_ids, *[part for pair in seen.revisions for part in pair]]
        )
    if caller_address:
        extra_items += [caller_address] if seen is not None else [[], caller_address]
    return encode_control(
        FrameKind.HELLO, [_GREETING, short_name], _encode_capabilities(capabilities, extra_items)
    )


def decode_hello(payload: bytes) -> Hello:
    """Decodes the payload of a HELLO frame. Raises :class:`ProtocolError`."""
    (version, name), blob = _decode_typed_items(payload, FrameKind.HELLO, (int, str))
    if blob == _OWN_CAPABILITIES_BLOB:  # Most clients have this release's capabilities, and no token.
        return Hello(name, CAPABILITIES, True)
    if not blob:
        return Hello(name, Capabilities(version, version), False)
    capabilities, extra_items = _decode_capabilities(blob, FrameKind.HELLO)
    token = extra_items[0] if extra_items and type(extra_items[0]) is str else ""
    seen = _decode_seen(extra_items[1]) if len(extra_items) > 1 else None
    caller_address = extra_items[2] if len(extra_items) > 2 and type(extra_items[2]) is str else ""
    return Hello(name, capabilities, True, token=token, seen=seen, caller_address=caller_address)


def _decode_seen(item: Any) -> SeenState | None:
    """Decodes the revisions that a client reports in its HELLO. Returns None for an item of an unknown form,
    which a later release may send."""
    if type(item) is not list:
        return None
    ids = [part for part in item if type(part) is bytes]
    numbers = [part for part in item if type(part) is int]
    if not ids or len(numbers) % 2 or len(ids) + len(numbers) < len(item):
        return None
    return SeenState(ids[0], ids[1:], list(zip(numbers[::2], numbers[1::2], strict=True)))


def encode_welcome(welcome: Welcome) -> bytes:
    *items, capabilities = welcome
    blob = b"" if capabilities is None else _encode_capabilities(capabilities)
    return encode_control(FrameKind.WELCOME, items, blob)


def decode_welcome(payload: bytes) -> Welcome:
    """Decodes the payload of a WELCOME frame. Raises :class:`ProtocolError`."""
    items, blob = _decode_typed_items(payload, FrameKind.WELCOME, (int, bytes, int, bytes, int))
    version, cluster_id, node_id, boot_id, map_version = items
    if len(cluster_id) != 16 or len(boot_id) != 16:
        raise ProtocolError("a WELCOME has a cluster id or boot id that is not 16 bytes long")
    capabilities = _decode_capabilities(blob, FrameKind.WELCOME)[0] if blob else None
    return Welcome(version, cluster_id, node_id, boot_id, map_version, capabilities=capabilities)


def accept_welcome(welcome: Welcome, capabilities: Capabilities = CAPABILITIES) -> Negotiated:
    """Negotiates with a node, for a client that has ``capabilities``. Raises :class:`ProtocolError` if there
    is no common version, or if the node chose a different version."""
    offered = welcome.capabilities or Capabilities(welcome.version, welcome.version)
    negotiated = negotiate(capabilities, offered)
    if negotiated.version != welcome.version:
        raise ProtocolError(f"the node chose version {welcome.version}, not {negotiated.version}")
    return negotiated


def _encode_capabilities(capabilities: Capabilities, extra_items: Sequence[Any] = ()) -> bytes:
    return pack([capabilities.lowest, capabilities.highest, list(capabilities.features), *extra_items])


_OWN_CAPABILITIES_BLOB: Final = _encode_capabilities(CAPABILITIES)


def _decode_capabilities(blob: bytes, kind: int) -> tuple[Capabilities, list[Any]]:
    """Decodes the blob of a HELLO or WELCOME. Returns the capabilities, and the items that follow them. Later
    releases may add more such items."""
    try:
        items = unpack(blob)
    except ValueError as error:
        raise ProtocolError(f"the blob of {KIND_NAMES[kind]} cannot be decoded: {error}") from error
    if [type(item) for item in items[:3]] == [int, int, list]:
        lowest, highest, features = items[:3]
        if 0 < lowest <= highest and all(type(feature) is str for feature in features):
            return Capabilities(lowest, highest, tuple(features)), items[3:]
    expected = "[lowest version, highest version, [feature, …]]"
    raise ProtocolError(f"malformed blob of {KIND_NAMES[kind]}: {str(items[:3])[:100]}; expected {expected}")


def encode_refused(code: str, text: str) -> bytes:
    """Encodes a REFUSED frame, after which the node closes the connection. ``code`` is for programs. ``text``
    is for people, and is cut to ``REFUSAL_CHARS_MAX`` characters."""
    return encode_control(FrameKind.REFUSED, [code, text[:REFUSAL_CHARS_MAX]])


def decode_refused(payload: bytes) -> tuple[str, str]:
    """Returns code and text of a refusal. Raises :class:`ProtocolError`."""
    (code, text), _ = _decode_typed_items(payload, FrameKind.REFUSED, (str, str))
    return str(code), str(text)


def _decode_typed_items(payload: bytes, kind: int, types: tuple[type, ...]) -> tuple[list[Any], bytes]:
    """Decodes a control frame, and returns its list of items and its blob. Raises :class:`ProtocolError`
    unless the items have the given ``types``."""
    items, blob = decode_control(payload)
    if tuple(type(item) for item in items) != types:
        raise malformed_error(kind, items)
    return items, blob
