"""The connection's state machine: both ends share one table, and the exception says which end is at fault."""

from __future__ import annotations

import re

import pytest

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.limits import UNAUTHENTICATED_FRAME_BYTES_MAX
from quorate.router.wire.connection import (
    TRANSITIONS,
    Connection,
    LocalProtocolError,
    Role,
    State,
    Welcome,
    decode_hello,
    decode_refused,
    decode_welcome,
    encode_hello,
    encode_refused,
    encode_welcome,
)
from quorate.router.wire.frames import (
    VERSION,
    FrameKind,
    NoFrame,
    encode_control,
    encode_frame,
    encode_requests,
)

WELCOME = Welcome(VERSION, b"c" * 16, 3, b"b" * 16, 7)


def greeted() -> tuple[Connection, Connection]:
    """The two ends of a connection after the handshake."""
    client, node = Connection(Role.CLIENT), Connection(Role.NODE)
    ((kind, payload),) = node.receive(client.prepare_send(encode_hello("me")))
    assert kind == FrameKind.HELLO
    assert decode_hello(payload).name == "me"
    ((kind, payload),) = client.receive(node.prepare_send(encode_welcome(WELCOME)))
    assert kind == FrameKind.WELCOME
    assert decode_welcome(payload) == WELCOME
    return client, node


def test_both_ends_go_through_the_same_states() -> None:
    client, node = greeted()
    assert client.state is node.state is State.OPEN
    list(client.receive(node.prepare_send(encode_control(FrameKind.GOODBYE, ["stopping"]))))
    assert client.state is node.state is State.LEAVING
    list(node.receive(client.prepare_send(encode_requests([(1, 1, b"x")]))))
    list(client.receive(node.prepare_send(encode_refused("x", "y"))))
    assert client.state is node.state is State.CLOSED


def test_the_first_frame_must_be_a_hello() -> None:
    node = Connection(Role.NODE)
    with pytest.raises(ProtocolError, match="may not send OPS"):
        list(node.receive(encode_requests([(1, 1, b"x")])))
    assert node.state is State.CLOSED


@pytest.mark.parametrize("state", list(State))
@pytest.mark.parametrize("role", list(Role))
def test_a_forbidden_frame_is_a_local_error_for_its_sender_and_a_protocol_error_for_its_receiver(
    state: State, role: Role
) -> None:
    kinds = {value for name, value in vars(FrameKind).items() if not name.startswith("_")} | {99}
    for kind in kinds - set(TRANSITIONS[state, role]):
        sender = Connection(role)
        sender.state = state
        with pytest.raises(LocalProtocolError):
            sender.prepare_send(encode_frame(kind, b""))
        receiver = Connection(Role.CLIENT if role is Role.NODE else Role.NODE)
        receiver.state = state
        with pytest.raises(ProtocolError):
            list(receiver.receive(encode_frame(kind, b"")))


def test_a_frame_of_http2_counts_as_another_protocol() -> None:
    client, _ = greeted()
    with pytest.raises(NoFrame):
        list(client.receive(b"\x00\x00\x12\x04" + bytes(0x1204 + 4)))


def test_frames_before_the_handshake_have_a_lower_limit() -> None:
    node = Connection(Role.NODE)
    with pytest.raises(ProtocolError, match="the limit is 4096"):
        list(node.receive(encode_frame(FrameKind.HELLO, bytes(UNAUTHENTICATED_FRAME_BYTES_MAX + 1))))


def test_frames_behind_a_hello_are_read_after_the_welcome() -> None:
    node = Connection(Role.NODE)
    kinds = []
    for kind, _ in node.receive(encode_hello("me") + encode_frame(FrameKind.OPS, bytes(8000))):
        kinds.append(kind)
        if kind == FrameKind.HELLO:
            node.prepare_send(encode_welcome(WELCOME))
    assert kinds == [FrameKind.HELLO, FrameKind.OPS]


@pytest.mark.parametrize(
    "items", [[], [VERSION], [VERSION, 2], [str(VERSION), "me"], [True, "me"], [VERSION, "me", 3]]
)
def test_the_error_for_a_malformed_hello_shows_what_came_and_what_is_expected(items: list[object]) -> None:
    with pytest.raises(ProtocolError, match=re.escape(f"malformed HELLO: {items}; expected [2, name]")):
        decode_hello(encode_control(FrameKind.HELLO, items)[8:])


def test_ids_of_another_length_are_refused() -> None:
    with pytest.raises(ProtocolError, match="not 16 bytes long"):
        decode_welcome(encode_welcome(WELCOME._replace(boot_id=b"short"))[8:])


def test_a_refusal_is_read_back() -> None:
    assert decode_refused(encode_refused("busy", "later")[8:]) == ("busy", "later")


def test_a_long_name_is_cut() -> None:
    assert decode_hello(encode_hello("é" * 1000)[8:]).name == "é" * 256
