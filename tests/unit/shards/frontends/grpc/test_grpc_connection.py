"""The server's end of gRPC, against a client of the package h2, and against frames that break the rules."""

from __future__ import annotations

import gzip
import struct
from random import Random

import hpack
import pytest

from quorate.shards.frontends.grpc.wire.connection import (
    ACK,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    ENHANCE_YOUR_CALM,
    FLOW_CONTROL_ERROR,
    FRAME_SIZE_ERROR,
    GOAWAY,
    HEADERS,
    HELD_BYTES_MAX,
    INFLATED_MESSAGES,
    LARGE_BYTES_MAX,
    MESSAGE_BYTES_MAX,
    OVERHEAD_FRAMES_MAX,
    OVERHEAD_FRAMES_PER_S,
    PADDED,
    PING,
    PING_S,
    PREFACE,
    PRIORITY,
    PROTOCOL_ERROR,
    PUSH_PROMISE,
    READY_BYTES,
    REFUSED_STREAM,
    RST_STREAM,
    SETTINGS,
    STREAM_CLOSED,
    STREAMS_MAX,
    TOO_MANY_REQUESTS,
    UNSENT_BYTES_MAX,
    WINDOW_UPDATE,
    Broken,
    Call,
    Http2Connection,
    NotHttp2,
    encode_frame,
)
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.grpcclient import GrpcClient, Reply, prefixed

LARGE_MAX = LARGE_BYTES_MAX // MESSAGE_BYTES_MAX
PATH = "/etcdserverpb.KV/Put"
GZIP = (b"grpc-encoding", b"gzip")
REQUEST = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", PATH.encode()),
    (b"content-type", b"application/grpc"),
    (b"te", b"trailers"),
]


class Server:
    """A connection that answers by a function, and joins what it is told."""

    def __init__(self) -> None:
        self.connection = Http2Connection()
        self.received: dict[int, list[bytes]] = {}
        self.ended: set[int] = set()
        self.cancelled: list[int] = []
        self.calls: dict[int, Call] = {}
        self.now = 100.0

    def take(self, data: bytes, *, takes: bool = True) -> None:
        for call, message, is_end in self.connection.receive(data, self.now):
            self.calls[call.stream] = call
            if message is not None:
                self.received.setdefault(call.stream, []).append(message)
                if takes and not is_end and call.request.is_grpc:
                    self.connection.mark_taken(call, message)
            elif not is_end:
                self.cancelled.append(call.stream)
            if is_end:
                self.ended.add(call.stream)


def sent(connection: Http2Connection) -> bytes:
    """All that a connection sends now."""
    return b"".join(iter(connection.take, b""))


def exchange(client: GrpcClient, server: Server) -> None:
    """Lets both sides speak until neither has anything to say."""
    while True:
        asked = client.take()
        if asked:
            server.take(asked)
        told = sent(server.connection)
        if told:
            client.receive(told)
        if not (asked or told):
            return


def frames(data: bytes) -> list[tuple[int, int, int, bytes]]:
    """Kind, flags, stream and payload of each frame."""
    found = []
    while data:
        length = int.from_bytes(data[:3], "big")
        found.append((data[3], data[4], int.from_bytes(data[5:9], "big"), data[9 : 9 + length]))
        data = data[9 + length :]
    return found


def greeted() -> Server:
    """A server whose client has greeted it, and has got its greeting."""
    server = Server()
    server.take(PREFACE + encode_frame(SETTINGS, 0, 0, b""))
    sent(server.connection)
    return server


def block(*more: tuple[bytes, bytes], without: bytes = b"") -> bytes:
    """A header block that needs no table."""
    fields = [field for field in REQUEST if field[0] != without] + list(more)
    return b"".join(b"\x00%c%b%c%b" % (len(name), name, len(value), value) for name, value in fields)


def asked(stream: int, message: bytes = b"hi", flags: int = END_STREAM) -> bytes:
    """A call with one message."""
    return encode_frame(HEADERS, END_HEADERS, stream, block()) + encode_frame(
        DATA, flags, stream, prefixed(message)
    )


def break_it(server: Server, data: bytes) -> int:
    """Sends frames that end the connection, and returns the reason that the client is told."""
    with pytest.raises(Broken):
        server.take(data)
    kind, _, _, payload = frames(sent(server.connection))[-1]
    assert kind == GOAWAY
    return int.from_bytes(payload[4:8], "big")


# --- Calls --------------------------------------------------------------------------------------------------


def test_a_message_is_answered_with_one() -> None:
    client, server = GrpcClient(), Server()
    for _ in range(3):  # Later calls have shorter headers, both ways.
        stream = client.call(PATH, b"question")
        exchange(client, server)
        assert server.received[stream] == [b"question"]
        assert server.calls[stream].path == PATH.encode()
        server.connection.answer(server.calls[stream], b"answer")
        exchange(client, server)
        reply = client.replies[stream]
        assert (reply.messages, reply.status, reply.has_ended, reply.reset) == ([b"answer"], 0, True, None)
    assert server.connection.calls == 0


@pytest.mark.parametrize("seed", range(24))
def test_messages_arrive_whole_and_in_order_however_they_are_cut(seed: int) -> None:
    """Both ways: over small windows, in pieces of any size, with many calls at a time."""
    random = Random(seed)
    client, server = GrpcClient(window=random.choice((9, 1000, 65535, 1 << 20))), Server()
    largest = random.choice((10, 3000, 3000, 100_000))
    streams = [client.begin(PATH) for _ in range(random.randint(1, 8))]
    wanted: dict[int, list[bytes]] = {stream: [] for stream in streams}
    answers: dict[int, list[bytes]] = {stream: [] for stream in streams}
    for _ in range(30):
        stream = random.choice(streams)
        message = random.randbytes(random.randint(0, largest))
        wanted[stream].append(message)
        client.send(stream, message)
        data = client.take()
        while data:
            size = random.choice((1, 9, 1000, 65536)) if len(data) < 5000 else 65536
            server.take(data[:size])
            data = data[size:]
        if stream in server.calls:
            answer = random.randbytes(random.randint(0, 2000))
            answers[stream].append(answer)
            server.connection.send(server.calls[stream], answer)
        client.receive(sent(server.connection))
    for stream in streams:
        client.send_raw(stream, b"", is_end=True)
    exchange(client, server)
    assert {stream: server.received.get(stream, []) for stream in streams} == wanted
    assert server.ended == set(streams)
    for stream in streams:
        server.connection.end(server.calls[stream])
    exchange(client, server)
    assert {stream: client.replies[stream].messages for stream in streams} == answers
    assert all(client.replies[stream].status == 0 for stream in streams)
    assert (server.connection.calls, server.connection.queued_bytes) == (0, 0)


def test_a_failure_ends_a_call_with_its_status_and_text() -> None:
    client, server = GrpcClient(), Server()
    early, late = client.call(PATH, b""), client.call(PATH, b"")
    exchange(client, server)
    server.connection.fail(server.calls[early], Status.NOT_FOUND, "100% größer")
    server.connection.send(server.calls[late], b"one")
    server.connection.fail(server.calls[late], Status.UNAVAILABLE, "gone")
    server.connection.answer(server.calls[late], b"too late")
    exchange(client, server)
    assert (client.replies[early].status, client.replies[early].text) == (Status.NOT_FOUND, "100% größer")
    assert (client.replies[late].messages, client.replies[late].status) == ([b"one"], Status.UNAVAILABLE)


def test_an_answer_before_the_client_has_sent_all_ends_the_call() -> None:
    client, server = GrpcClient(), Server()
    stream = client.begin(PATH)
    client.send(stream, b"first")
    exchange(client, server)
    server.connection.answer(server.calls[stream], b"enough")
    server.take(client.take())
    client.receive(sent(server.connection))
    reply = client.replies[stream]
    assert (reply.messages, reply.status, reply.reset) == ([b"enough"], 0, 0)


@pytest.mark.parametrize(
    "late",
    [
        encode_frame(DATA, END_STREAM, 1, b""),
        encode_frame(DATA, 0, 1, b"more"),
        encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, b""),
    ],
    ids=["the end", "data", "trailers"],
)
@pytest.mark.parametrize("how", ["answered", "failed", "cancelled"])
def test_frames_that_follow_the_end_of_a_stream_are_discarded(late: bytes, how: str) -> None:
    server = greeted()
    server.take(asked(1, flags=0))
    connection, call = server.connection, server.calls[1]
    if how == "cancelled":
        connection.cancel(call)
    else:
        connection.fail(call, Status.OK if how == "answered" else Status.ABORTED, "")
    assert [kind for kind, *_ in frames(sent(connection))].count(RST_STREAM) == 1
    server.take(late + asked(3))
    assert (sent(connection), server.received[3]) == (b"", [b"hi"])


def test_any_number_of_calls_may_be_answered_before_their_clients_end_them() -> None:
    server = greeted()
    headers = block()
    for stream in range(1, 2 * OVERHEAD_FRAMES_MAX + 10, 2):
        server.take(
            encode_frame(HEADERS, END_HEADERS, stream, headers) + encode_frame(DATA, 0, stream, prefixed(b""))
        )
        server.connection.end(server.calls.pop(stream))
        server.take(encode_frame(DATA, END_STREAM, stream, b""))


@pytest.mark.parametrize("name", [b"authorization", b"token"])
@pytest.mark.parametrize("scheme", [b"", b"Bearer ", b"bearer ", b"BEARER  "])
def test_the_scheme_before_a_token_has_any_letter_case(name: bytes, scheme: bytes) -> None:
    server = greeted()
    server.take(encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, block((name, scheme + b"Secret"))))
    assert server.calls[1].request.token == "Secret"


def test_a_client_with_an_unknown_compression_learns_which_are_known() -> None:
    client, server = GrpcClient(), Server()
    stream = client.begin(PATH, [(b"grpc-encoding", b"snappy")])
    client.send_raw(stream, prefixed(b"x", is_compressed=True), is_end=True)
    exchange(client, server)
    reply = client.replies[stream]
    assert (reply.status, reply.headers[b"grpc-accept-encoding"]) == (Status.UNIMPLEMENTED, b"identity,gzip")
    assert "snappy" in reply.text


def test_a_cancelled_call_is_reported_and_gets_no_answer() -> None:
    client, server = GrpcClient(), Server()
    stream = client.call(PATH, b"")
    exchange(client, server)
    client.http.reset_stream(stream)
    exchange(client, server)
    assert server.cancelled == [stream]
    call = server.calls[stream]
    server.connection.answer(call, b"late")
    server.connection.send(call, b"late")
    server.connection.fail(call, 2, "late")
    assert call.is_over
    assert sent(server.connection) == b""


@pytest.mark.parametrize(
    ("text", "seconds"), [("100m", 0.1), ("5S", 5), ("2M", 120), ("1H", 3600), ("7u", 7e-6), ("9n", 9e-9)]
)
def test_the_time_that_a_client_gives_is_known(text: str, seconds: float) -> None:
    client, server = GrpcClient(), Server()
    stream = client.call(PATH, b"", [(b"grpc-timeout", text.encode())])
    exchange(client, server)
    assert server.calls[stream].request.timeout_s == pytest.approx(seconds)


def test_a_plain_request_comes_with_its_body_and_gets_a_plain_answer() -> None:
    client, server = GrpcClient(), Server()
    headers = [(b":method", b"POST"), (b":scheme", b"https"), (b":path", b"/version"), (b":authority", b"x")]
    body = b"x" * 200_000
    client.http.send_headers(1, headers)
    client.replies[1] = Reply()
    client.send_raw(1, body, is_end=True)
    exchange(client, server)
    assert b"".join(server.received[1]) == body
    assert not server.calls[1].request.is_grpc
    server.connection.begin_reply(server.calls[1], 200, b"application/json", 2)
    server.connection.write(server.calls[1], [b"{", b"}"])
    server.connection.end(server.calls[1])
    exchange(client, server)
    reply = client.replies[1]
    assert (reply.headers[b":status"], bytes(reply.body), reply.has_ended) == (b"200", b"{}", True)


def test_a_client_without_a_header_table_is_answered() -> None:
    client, server = GrpcClient(table=0), Server()
    for _ in range(3):
        stream = client.call(PATH, b"")
        exchange(client, server)
        server.connection.answer(server.calls[stream], b"a")
        exchange(client, server)
        assert client.replies[stream].status == 0


def test_other_protocols_are_told_apart_before_anything_is_sent() -> None:
    connection = Http2Connection()
    assert connection.receive(b"P", 0.0) == []
    with pytest.raises(NotHttp2) as found:
        connection.receive(b"OST / HTTP/1.1\r\n", 0.0)
    assert found.value.data == b"POST / HTTP/1.1\r\n"
    assert connection.take() == b""


# --- What is refused ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("sending", "status"),
    [
        ((MESSAGE_BYTES_MAX + 1).to_bytes(5, "big"), Status.RESOURCE_EXHAUSTED),
        (prefixed(b"x", is_compressed=True), Status.INTERNAL),
        (b"\2\0\0\0\0", Status.INTERNAL),
        (prefixed(b"message")[:-1], Status.INTERNAL),
        (b"\0\0", Status.INTERNAL),
    ],
    ids=["too large", "compressed without an encoding", "unknown flag", "cut off", "cut off early"],
)
def test_a_wrong_message_fails_its_call_alone(sending: bytes, status: int) -> None:
    client, server = GrpcClient(), Server()
    wrong = client.begin(PATH)
    client.send_raw(wrong, sending, is_end=True)
    other = client.call(PATH, b"right")
    exchange(client, server)
    assert client.replies[wrong].status == status
    assert server.cancelled == [wrong]
    assert server.received == {other: [b"right"]}


@pytest.mark.parametrize(
    "headers",
    [
        block(without=b":method"),
        block(without=b":path"),
        block((b":path", b"/again")),
        block((b":unknown", b"x")),
        block((b"X-Upper", b"x")),
        block((b"connection", b"close")),
        block((b"te", b"gzip")),
        block((b"grpc-timeout", b"soon")),
        block((b"grpc-timeout", b"123456789S")),
        block((b"content-length", b"many")),
        block((b"", b"x")),
    ],
)
def test_a_malformed_request_ends_only_its_stream(headers: bytes) -> None:
    server = greeted()
    server.take(encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, headers) + asked(3))
    assert (RST_STREAM, 0, 1, PROTOCOL_ERROR.to_bytes(4, "big")) in frames(sent(server.connection))
    assert server.received == {3: [b"hi"]}


def test_a_body_has_the_length_that_was_announced() -> None:
    server = greeted()
    for stream, length in ((1, b"6"), (3, b"7"), (5, b"8")):
        headers = encode_frame(HEADERS, END_HEADERS, stream, block((b"content-length", length)))
        server.take(headers + encode_frame(DATA, END_STREAM, stream, prefixed(b"hi")))
    assert server.received == {3: [b"hi"]}
    assert server.cancelled == [1, 5]


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (encode_frame(DATA, 0, 1, b""), PROTOCOL_ERROR),
        (encode_frame(HEADERS, END_HEADERS, 2, block()), PROTOCOL_ERROR),
        (asked(5) + asked(3), PROTOCOL_ERROR),
        (asked(1) + encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, block()), STREAM_CLOSED),
        (encode_frame(HEADERS, END_HEADERS, 1, b"\xff\xff"), 9),
        (encode_frame(HEADERS, 0, 1, b"") + encode_frame(PING, 0, 0, bytes(8)), PROTOCOL_ERROR),
        (encode_frame(HEADERS, 0, 1, b"") + encode_frame(CONTINUATION, 0, 3, b"x"), PROTOCOL_ERROR),
        (encode_frame(HEADERS, 0, 1, b"") + encode_frame(CONTINUATION, 0, 1, b""), ENHANCE_YOUR_CALM),
        (
            encode_frame(HEADERS, 0, 1, b"") + encode_frame(CONTINUATION, 0, 1, bytes(16384)) * 3,
            ENHANCE_YOUR_CALM,
        ),
        (encode_frame(CONTINUATION, 0, 1, b""), PROTOCOL_ERROR),
        (encode_frame(HEADERS, PADDED, 1, b"\x09abc"), PROTOCOL_ERROR),
        (encode_frame(HEADERS, PADDED, 1, b""), FRAME_SIZE_ERROR),
        (encode_frame(PUSH_PROMISE, 0, 1, bytes(4)), PROTOCOL_ERROR),
        (encode_frame(PING, 0, 0, bytes(7)), FRAME_SIZE_ERROR),
        (encode_frame(PING, 0, 1, bytes(8)), PROTOCOL_ERROR),
        (encode_frame(PRIORITY, 0, 1, bytes(4)), FRAME_SIZE_ERROR),
        (encode_frame(RST_STREAM, 0, 1, bytes(4)), PROTOCOL_ERROR),
        (encode_frame(SETTINGS, 0, 0, bytes(5)), FRAME_SIZE_ERROR),
        (encode_frame(SETTINGS, ACK, 0, bytes(6)), FRAME_SIZE_ERROR),
        (encode_frame(SETTINGS, 0, 0, struct.pack(">HI", 2, 2)), PROTOCOL_ERROR),
        (encode_frame(SETTINGS, 0, 0, struct.pack(">HI", 4, 1 << 31)), FLOW_CONTROL_ERROR),
        (encode_frame(SETTINGS, 0, 0, struct.pack(">HI", 5, 100)), PROTOCOL_ERROR),
        (encode_frame(WINDOW_UPDATE, 0, 0, bytes(4)), PROTOCOL_ERROR),
        (encode_frame(WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff"), FLOW_CONTROL_ERROR),
        (encode_frame(WINDOW_UPDATE, 0, 1, b"\0\0\0\1"), PROTOCOL_ERROR),
        (encode_frame(DATA, 0, 1, bytes(16385)), FRAME_SIZE_ERROR),
    ],
)
def test_a_broken_rule_of_the_connection_ends_it_with_the_reason(data: bytes, code: int) -> None:
    assert break_it(greeted(), data) == code


# --- Compression --------------------------------------------------------------------------------------------


def zipped(message: bytes) -> bytes:
    return prefixed(gzip.compress(message), is_compressed=True)


def asked_zipped(stream: int, data: bytes, flags: int = END_STREAM) -> bytes:
    return encode_frame(HEADERS, END_HEADERS, stream, block(GZIP)) + encode_frame(DATA, flags, stream, data)


def test_a_stream_carries_any_number_of_compressed_and_plain_messages() -> None:
    client, server = GrpcClient(), Server()
    stream = client.begin(PATH, [GZIP])
    random = Random(1)
    messages = [b"", bytes(MESSAGE_BYTES_MAX), random.randbytes(200_000), *[b"x"] * 5000, bytes(70_000)]
    client.send_raw(stream, b"".join(zipped(one) + prefixed(b"plain") for one in messages))
    client.send_raw(stream, prefixed(gzip.compress(b"two ") + gzip.compress(b"members"), is_compressed=True))
    exchange(client, server)
    mixed = [part for one in messages for part in (one, b"plain")]
    assert server.received[stream] == [*mixed, b"two members"]
    assert server.calls[stream].held == 0


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (gzip.compress(bytes(MESSAGE_BYTES_MAX + 1)), Status.RESOURCE_EXHAUSTED),
        (gzip.compress(bytes(MESSAGE_BYTES_MAX)) + gzip.compress(b"x"), Status.RESOURCE_EXHAUSTED),
        (gzip.compress(b"message")[:-1], Status.INTERNAL),
        (gzip.compress(b"message")[:-8] + bytes(8), Status.INTERNAL),
        (gzip.compress(b"message") + b"more", Status.INTERNAL),
        (gzip.compress(b"") * 100, Status.INTERNAL),
        (b"", Status.INTERNAL),
    ],
    ids=["too large", "too large together", "cut off", "wrong checksum", "followed", "many members", "empty"],
)
def test_a_wrong_compressed_message_fails_its_call_alone(data: bytes, status: int) -> None:
    client, server = GrpcClient(), Server()
    wrong = client.begin(PATH, [GZIP])
    client.send_raw(wrong, prefixed(data, is_compressed=True), is_end=True)
    other = client.call(PATH, b"right")
    exchange(client, server)
    assert (client.replies[wrong].status, server.received) == (status, {other: [b"right"]})


def test_inflated_bytes_count_as_held_by_the_call_and_the_connection() -> None:
    server, data = greeted(), zipped(bytes(MESSAGE_BYTES_MAX - 5))
    held = [
        call.held
        for stream in range(1, 2 * INFLATED_MESSAGES + 4, 2)
        for call, message, _ in server.connection.receive(asked_zipped(stream, data), 100.0)
        if message
    ]
    assert held == [MESSAGE_BYTES_MAX] * (HELD_BYTES_MAX // MESSAGE_BYTES_MAX)


def test_calls_that_are_cancelled_at_once_inflate_no_more_than_others() -> None:
    data = zipped(bytes(MESSAGE_BYTES_MAX))
    streams = range(1, 2 * INFLATED_MESSAGES + 20, 2)
    burst = b"".join(asked_zipped(one, data) + encode_frame(RST_STREAM, 0, one, bytes(4)) for one in streams)
    events = greeted().connection.receive(burst, 100.0)
    assert sum(len(message or b"") for _, message, _ in events) == HELD_BYTES_MAX


def test_a_lowered_bound_lets_larger_messages_wait_until_it_is_restored() -> None:
    connection = greeted().connection
    connection.inflated_bytes_max = 4096
    burst = asked_zipped(1, zipped(bytes(100_000))) + asked_zipped(3, zipped(bytes(3000)) * 2, 0)
    burst += encode_frame(DATA, END_STREAM, 3, prefixed(b"last")) + asked_zipped(5, zipped(bytes(5000)))
    events = connection.receive(burst, 100.0)
    assert [(call.stream, message) for call, message, _ in events] == [(3, bytes(3000))]
    first, second, refused = connection.active_calls()
    assert min(first.held, second.held, refused.held) > 4096 and not connection.resume()
    connection.fail(refused, Status.UNAUTHENTICATED, "")
    connection.inflated_bytes_max = MESSAGE_BYTES_MAX
    assert connection.resume() == [
        (first, bytes(100_000), True),
        (second, bytes(3000), False),
        (second, b"last", True),
    ]
    assert first.held == 100_005


def test_a_lowered_bound_also_limits_many_small_messages() -> None:
    connection = greeted().connection
    connection.inflated_bytes_max = 4096
    data = zipped(bytes(4000))
    events = connection.receive(b"".join(asked_zipped(one, data) for one in range(1, 1000, 2)), 100.0)
    assert 0 < sum(len(message or b"") for _, message, _ in events) <= INFLATED_MESSAGES * 4096


# --- Limits -------------------------------------------------------------------------------------------------


def test_a_client_that_sends_beyond_its_window_loses_the_call() -> None:
    server = greeted()
    server.take(asked(1, b"", 0), takes=False)
    for _ in range(4):
        server.take(encode_frame(DATA, 0, 1, prefixed(bytes(16379))), takes=False)
    assert server.cancelled == [1]
    assert frames(sent(server.connection))[-1][3] == FLOW_CONTROL_ERROR.to_bytes(4, "big")


def test_a_stream_gets_more_room_only_when_its_messages_are_taken() -> None:
    client, server = GrpcClient(), Server()
    stream = client.begin(PATH)
    for _ in range(100):
        client.send(stream, bytes(1000))
    for _ in range(5):
        server.take(client.take(), takes=False)
        client.receive(sent(server.connection))
    held = server.received[stream]
    assert sum(map(len, held)) <= 65535 + 1000
    for message in held:
        server.connection.mark_taken(server.calls[stream], message)
    exchange(client, server)
    assert len(server.received[stream]) == 100


def test_only_some_large_messages_are_on_their_way_at_a_time_and_all_arrive() -> None:
    client, server = GrpcClient(), Server()
    streams = [client.begin(PATH) for _ in range(3 * LARGE_MAX)]
    for stream in streams:
        client.send(stream, bytes(MESSAGE_BYTES_MAX), is_end=True)
    held = 0
    while len(server.received) < len(streams):
        server.take(client.take())
        client.receive(sent(server.connection))
        under_way = server.connection.active_calls()
        held = max(held, sum(call.held for call in under_way))
        for call in under_way:
            if call.stream in server.ended:
                server.connection.answer(call, b"")
    assert held <= LARGE_MAX * (MESSAGE_BYTES_MAX + 5) + len(streams) * 65535


def test_a_cancelled_large_message_lets_the_next_one_come() -> None:
    client, server = GrpcClient(), Server()
    streams = [client.begin(PATH) for _ in range(LARGE_MAX + 2)]
    for stream in streams:
        client.send_raw(stream, prefixed(bytes(MESSAGE_BYTES_MAX))[:100_000])  # None ever ends.
    exchange(client, server)
    waiting = streams[-1]
    assert client.http.local_flow_control_window(waiting) == 0
    client.http.reset_stream(streams[-2])  # This one waited, too.
    client.http.reset_stream(streams[0])
    exchange(client, server)
    assert client.http.local_flow_control_window(waiting) > 0


def test_a_client_cannot_have_more_held_than_the_limit() -> None:
    server = greeted()
    stream = 1
    while not server.cancelled:
        server.take(asked(stream, bytes(16379)) + encode_frame(WINDOW_UPDATE, 0, 0, b"\0\0\xff\xff"))
        stream += 2
    under_way = server.connection.active_calls()
    assert sum(call.held for call in under_way) <= HELD_BYTES_MAX
    assert len(under_way) == HELD_BYTES_MAX // 16384
    assert TOO_MANY_REQUESTS.encode() in sent(server.connection)
    server.take(asked(stream, b"small"))
    assert server.received[stream] == [b"small"]


def test_large_messages_of_calls_that_wait_for_long_let_others_come() -> None:
    """Such as campaigns with large values."""
    client, server = GrpcClient(), Server()
    streams = [client.call(PATH, bytes(70_000)) for _ in range(40)]
    exchange(client, server)
    assert server.ended == set(streams)


def test_too_many_headers_end_only_their_call() -> None:
    server, encoder = greeted(), hpack.Encoder()
    large = encoder.encode([*REQUEST, *[(b"a", b"b" * 1000)] * 20, (b"token", b"last")])
    server.take(encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, large))
    server.take(
        encode_frame(HEADERS, END_HEADERS | END_STREAM, 3, encoder.encode([*REQUEST, (b"token", b"last")]))
    )
    assert [(call.stream, call.request.token) for call in server.calls.values()] == [(3, "last")]


def test_a_long_text_of_a_failure_fits_into_a_frame() -> None:
    client, server = GrpcClient(), Server()
    stream = client.call(PATH, b"")
    exchange(client, server)
    server.connection.fail(server.calls[stream], Status.UNIMPLEMENTED, "\U0001f600" * 10_000)
    exchange(client, server)
    assert client.replies[stream].status == Status.UNIMPLEMENTED


def test_reads_are_postponed_while_much_is_unread_and_no_call_fails() -> None:
    server = greeted()
    streams = range(1, 81, 2)
    server.take(b"".join(map(asked, streams)))
    *reads, small, write = server.calls.values()
    for call in (*reads, small):
        call.read = b"again"
    for call in reads:
        server.connection.answer(call, bytes(1 << 20))
    assert server.connection.queued_bytes <= UNSENT_BYTES_MAX + (2 << 20)
    server.connection.answer(small, b"small")
    server.connection.answer(write, bytes(1 << 20))
    assert server.connection.postponed == reads[UNSENT_BYTES_MAX >> 20 :]
    assert {call.status for call in server.calls.values()} == {Status.OK, -1}


def test_one_answer_may_be_larger_than_that_limit() -> None:
    client, server = GrpcClient(window=(1 << 31) - 1), Server()
    client.http.increment_flow_control_window(1 << 30)
    stream = client.call(PATH, b"")
    exchange(client, server)
    server.connection.answer(server.calls[stream], bytes(UNSENT_BYTES_MAX + 1))
    largest = 0
    while data := server.connection.take():
        largest = max(largest, len(data))
        client.receive(data)
    assert len(client.replies[stream].messages[0]) == UNSENT_BYTES_MAX + 1
    assert largest <= READY_BYTES + 2 * 16384


def test_calls_take_turns_to_send() -> None:
    """A large answer delays a small one by a frame, not by all of its data."""
    client, server = GrpcClient(window=1 << 24), Server()
    large, small = client.call(PATH, b""), client.call(PATH, b"")
    exchange(client, server)
    server.connection.answer(server.calls[large], bytes(8 << 20))
    server.connection.send(server.calls[small], b"small")
    client.receive(server.connection.take())
    assert client.replies[small].messages == [b"small"]
    assert client.replies[large].messages == []


def test_too_many_calls_at_a_time_are_refused_so_that_the_client_can_try_again() -> None:
    server = greeted()
    for stream in range(1, 2 * STREAMS_MAX + 3, 2):
        server.take(encode_frame(HEADERS, END_HEADERS, stream, block()))
    assert server.connection.calls == STREAMS_MAX
    found = [one for one in frames(sent(server.connection)) if one[0] == RST_STREAM]
    assert found == [(RST_STREAM, 0, 2 * STREAMS_MAX + 1, REFUSED_STREAM.to_bytes(4, "big"))]


@pytest.mark.parametrize(
    "kind", ["cancelled calls", "settings", "priorities", "empty data", "closed streams"]
)
def test_work_without_a_purpose_comes_at_a_limited_rate(kind: str) -> None:
    server = greeted()
    server.take(asked(1, flags=0))
    stream = 1

    def chores(number: int) -> bytes:
        nonlocal stream
        if kind == "cancelled calls":
            first, stream = stream + 2, stream + 2 * number
            return b"".join(
                asked(one) + encode_frame(RST_STREAM, 0, one, bytes(4)) for one in range(first, stream + 1, 2)
            )
        if kind == "closed streams":
            server.connection.fail(server.calls[1], 1, "")
            return encode_frame(DATA, 0, 1, b"") * number
        frames = {
            "settings": encode_frame(SETTINGS, 0, 0, b""),
            "priorities": encode_frame(PRIORITY, 0, 3, bytes(5)),
            "empty data": encode_frame(DATA, 0, 1, b""),
        }
        return frames[kind] * number

    for _ in range(50):  # Slowly, they may go on for ever.
        server.now += 1
        server.take(chores(OVERHEAD_FRAMES_PER_S // 2))
        sent(server.connection)
    assert break_it(server, chores(2 * OVERHEAD_FRAMES_MAX + 1)) == ENHANCE_YOUR_CALM


def test_pings_are_answered_unless_they_come_too_often() -> None:
    server = greeted()
    ping = encode_frame(PING, 0, 0, b"12345678")
    for _ in range(5):
        server.now += PING_S
        server.take(ping)
        assert frames(sent(server.connection)) == [(PING, ACK, 0, b"12345678")]
    server.take(ping * 2)
    with pytest.raises(Broken):
        server.take(ping)
    kind, _, _, payload = frames(sent(server.connection))[-1]
    assert (kind, payload[4:]) == (GOAWAY, ENHANCE_YOUR_CALM.to_bytes(4, "big") + b"too_many_pings")


def test_a_ping_after_each_answer_is_no_misuse() -> None:
    """Clients measure with them how much may be on its way."""
    server = greeted()
    for stream in range(1, 41, 2):
        server.take(asked(stream))
        server.connection.answer(server.calls[stream], b"")
        assert (DATA, 0, stream, prefixed(b"")) in frames(sent(server.connection))
        server.take(encode_frame(PING, 0, 0, bytes(8)))


def test_a_node_that_leaves_finishes_what_it_has_begun() -> None:
    client, server = GrpcClient(), Server()
    before = client.call(PATH, b"")
    exchange(client, server)
    server.connection.leave()
    server.connection.leave()
    after = client.call(PATH, b"")  # It was on its way.
    server.take(client.take())
    server.connection.answer(server.calls[before], b"answer")
    told = frames(sent(server.connection))
    assert [(kind, payload) for kind, _, _, payload in told if kind == GOAWAY] == [
        (GOAWAY, struct.pack(">II", before, 0))
    ]
    assert (RST_STREAM, 0, after, REFUSED_STREAM.to_bytes(4, "big")) in told
    assert (DATA, 0, before, prefixed(b"answer")) in told


def test_the_calls_of_a_lost_connection_are_over() -> None:
    server = greeted()
    server.take(asked(1) + asked(3))
    server.connection.send(server.calls[3], bytes(1 << 20))
    assert [call.stream for call in server.connection.abandon()] == [1, 3]
    assert all(call.is_over for call in server.calls.values())
    assert server.connection.calls == 0


@pytest.mark.parametrize("seed", range(150))
def test_damaged_conversations_end_in_an_error_or_go_on_within_the_limits(seed: int) -> None:
    random, encoder, server = Random(seed), hpack.Encoder(), greeted()
    stream = 1
    for _ in range(200):
        kind = random.choice((DATA, DATA, HEADERS, HEADERS, *range(11)))
        flags = random.choice((0, END_HEADERS, END_HEADERS | END_STREAM, END_STREAM, random.randrange(256)))
        if kind == HEADERS:
            stream += random.choice((0, 2, 2, 2))
            payload = encoder.encode(REQUEST) if random.random() < 0.9 else random.randbytes(20)
        elif kind == DATA:
            payload = prefixed(random.randbytes(random.choice((0, 5, 9000))))[: random.choice((3, 16384))]
        else:
            payload = random.randbytes(random.choice((4, 4, 5, 6, 8, 8, 12)))
        named = random.choice((stream, stream, random.randrange(1, stream + 1), 0))
        try:
            server.take(encode_frame(kind, flags, named, payload), takes=random.random() < 0.5)
        except Broken:
            assert frames(sent(server.connection))[-1][0] == GOAWAY
            return
        for call in random.sample(server.connection.active_calls(), min(1, server.connection.calls)):
            action = random.choice((server.connection.send, server.connection.answer))
            action(call, random.randbytes(random.choice((0, 10, 100_000))))
        if random.random() < 0.5:
            sent(server.connection)
    under_way = server.connection.active_calls()
    assert sum(call.held for call in under_way) == server.connection._held_bytes
    assert sum(call.unsent_bytes for call in under_way) == server.connection._unsent_bytes
    assert server.connection._large_bytes == sum(call.large_bytes for call in under_way)
