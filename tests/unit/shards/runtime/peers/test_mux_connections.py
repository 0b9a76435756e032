"""The multiplexer over real sockets: dialling, lost connections, silent peers and refusals."""

from __future__ import annotations

import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace

import pytest
import trio
import trio.testing

from quorate.primitives.wire.limits import PEER_FRAME_BYTES_MAX
from quorate.router.wire.frames import HEADER_BYTES
from quorate.shards.replica.interfaces.effects import Priority
from quorate.shards.replica.messages.wire import (
    PeerFrameKind,
    SectionKind,
    encode_peer_frame,
    encode_section,
    split_sections,
)
from quorate.shards.runtime.peers import pending
from quorate.shards.runtime.peers.handshake import (
    PEER_VERSION,
    Hello,
    Purpose,
    Refusal,
    RefusalCode,
    decode_hello,
    decode_refused,
    encode_hello,
    encode_refused,
)
from tests.helpers.frame_stream import FrameStream
from tests.helpers.waiting import GUARD_S
from tests.unit.shards.runtime.peers.mux_places import QUICK, Owner, Place, log, places

IMPATIENT = replace(QUICK, silent_beats_max=20)
"""The node counts beats, not seconds, so a stall of the event loop adds only one."""


class RawPeer(FrameStream):
    """A connection whose other end is the test."""

    def __init__(self, stream: trio.SocketStream) -> None:
        super().__init__(stream, PEER_FRAME_BYTES_MAX)

    async def until_refused(self) -> Refusal:
        while (found := await self.next()) is not None:
            if found[0] == PeerFrameKind.REFUSED:
                return decode_refused(found[1])
        raise AssertionError("closed without a refusal")

    async def meet(self, owner: Owner, name: str, **changes: object) -> None:
        """Completes the handshake with ``owner``'s node, as the node ``name``."""
        store_id, boot_id = name.encode().ljust(16), b"boot".ljust(16)
        hello = Hello(PEER_VERSION, Purpose.CARRY, name, owner.name, store_id, boot_id, b"")
        await self.stream.send_all(encode_hello(PeerFrameKind.HELLO, hello._replace(**changes)))  # type: ignore[arg-type]  # by name
        if (await self.next() or (0,))[0] != PeerFrameKind.WELCOME:
            return
        other = Owner(name, dict.fromkeys((name, owner.name), ("x", 1)), b"")
        await self.stream.send_all(other.build_founding_frame())
        found = await self.next()
        assert found is not None
        assert found[0] == PeerFrameKind.FOUNDING


Connect = Callable[[Place], Awaitable[RawPeer]]


@pytest.fixture
async def raw() -> AsyncIterator[Connect]:
    """Connects to a node's peer port."""
    streams: list[trio.SocketStream] = []

    async def connect(place: Place) -> RawPeer:
        streams.append(await trio.open_tcp_stream(*place.cluster[place.name]))
        return RawPeer(streams[-1])

    yield connect
    for stream in streams:
        stream.socket.close()


async def test_each_pair_gets_one_connection_and_sections_arrive_in_order() -> None:
    a, b, c = places("abc")
    async with a.running() as in_a, b.running() as in_b, c.running() as in_c:
        for owner, others in ((in_a, "bc"), (in_b, "ac"), (in_c, "ab")):
            for other in others:
                await owner.saw("up", other, f"{other}1")
        for number in range(100):
            b.mux.send("a", [log(b"%d" % number), log(b"%d!" % number)])
        await in_a.until(lambda: len(in_a.payloads) == 200)
        assert [part for _, part in in_a.payloads[::2]] == [b"%d" % number for number in range(100)]
        assert all(len(owner.events) == 2 for owner in (in_a, in_b, in_c))


async def test_a_large_round_arrives_complete() -> None:
    a, b = places("ab")
    async with a.running() as in_a, b.running() as in_b:
        await in_a.saw("up", "b", "b1")
        a.mux.send("b", [log(bytes(300_000)) for _ in range(20)])
        await in_b.until(lambda: len(in_b.payloads) == 20)
        assert all(len(part) == 300_000 for _, part in in_b.payloads)


async def test_a_heartbeat_overtakes_a_section_that_has_begun() -> None:
    a, b = places("ab")
    async with a.running() as in_a, b.running() as in_b:
        await in_a.saw("up", "b", "b1")
        a.mux.send("b", [log(bytes(1 << 20))])
        a.mux.send("b", [(Priority.CONTROL, encode_section(SectionKind.RAFT, b"heartbeat"))])
        await in_b.until(lambda: len(in_b.payloads) == 2)
        assert [part for _, part in in_b.payloads] == [b"heartbeat", bytes(1 << 20)]


async def test_a_restarted_peer_gets_nothing_that_was_queued_for_its_old_boot() -> None:
    a, b = places("ab")
    async with a.running() as in_a:
        async with b.running():
            await in_a.saw("up", "b", "b1")
            # More than the connection takes. The rest is queued for b's first boot only.
            a.mux.send("b", [log(b"old".ljust(1 << 20)) for _ in range(30)])
            assert a.mux.statistics()["b"].queued_bytes > 0
        await in_a.saw("down", "b")
        a.mux.send("b", [log(b"while it is down")])
        async with b.running() as again:
            await in_a.saw("up", "b", "b2")
            a.mux.send("b", [log(b"new")])
            await again.until(lambda: bool(again.payloads))
            assert again.payloads == [("a", b"new")]
            assert a.mux.statistics()["b"].queued_bytes < 1 << 20, "a small section overtakes large ones"
        assert in_a.events[:3] == [("up", "b", "b1"), ("down", "b"), ("up", "b", "b2")]


async def test_heartbeats_overtake_the_queue_of_a_slow_peer(raw: Connect) -> None:
    (b,) = places("b")
    async with b.running() as in_b:
        peer = await raw(b)
        await peer.meet(in_b, "a")
        await in_b.saw("up", "a", "boot")
        b.mux.send("a", [log(b"x".ljust(1 << 20)) for _ in range(30)])
        b.mux.send("a", [(Priority.CONTROL, encode_section(SectionKind.RAFT, b"heartbeat"))])
        before = 0
        while True:
            found = await peer.next()
            assert found is not None
            kind, payload = found
            if kind == PeerFrameKind.SECTIONS and (SectionKind.RAFT, b"heartbeat") in split_sections(payload):
                break
            before += len(payload)
        assert before < 1 << 20


async def test_a_silent_peer_is_disconnected_and_one_that_only_pings_is_not(raw: Connect) -> None:
    (b,) = places("b", IMPATIENT)
    async with b.running() as in_b:
        peer = await raw(b)
        await peer.meet(in_b, "a")
        await in_b.saw("up", "a", "boot")
        for _ in range(IMPATIENT.silent_beats_max * 3 // 2):
            await trio.sleep(IMPATIENT.beat_s)
            await peer.stream.send_all(encode_peer_frame(PeerFrameKind.PING, b""))
        assert ("down", "a") not in in_b.events
        await in_b.saw("down", "a")  # The socket is still open.


async def test_idle_connections_stay_up() -> None:
    a, b = places("ab", IMPATIENT)
    async with a.running() as in_a, b.running() as in_b:
        await in_a.saw("up", "b", "b1")
        await trio.sleep(IMPATIENT.beat_s * IMPATIENT.silent_beats_max * 3 / 2)
        assert ("down", "b") not in in_a.events
        assert ("down", "a") not in in_b.events


async def test_a_newer_connection_of_a_peer_replaces_the_older_one(raw: Connect) -> None:
    (b,) = places("b")
    async with b.running() as in_b:
        older, newer = await raw(b), await raw(b)
        await older.meet(in_b, "a")
        await in_b.saw("up", "a", "boot")
        await newer.meet(in_b, "a", boot_id=b"later".ljust(16))
        await in_b.saw("up", "a", "later")
        assert in_b.events == [("up", "a", "boot"), ("down", "a"), ("up", "a", "later")]
        assert await older.next() is None
        b.mux.send("a", [log(b"new")])
        found = await newer.next()
        while found is not None and found[0] == PeerFrameKind.PING:
            found = await newer.next()
        assert found == (PeerFrameKind.SECTIONS, log(b"new")[1])
        assert len(in_b.events) == 3  # The end of the older connection has changed nothing.


GARBAGE = {
    "text": b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    "bytes": bytes(range(255, 0, -1)),
    "oversized": struct.pack(">IBBH", 4097, PeerFrameKind.HELLO, 0, 0),
    "huge": struct.pack(">IBBH", 0xFFFFFFFF, PeerFrameKind.HELLO, 0, 0),
    "not a greeting": encode_peer_frame(PeerFrameKind.SECTIONS, encode_section(1, b"x")),
    "no envelope": encode_peer_frame(PeerFrameKind.HELLO, b"\xff\xff"),
    "another version": encode_peer_frame(PeerFrameKind.HELLO, bytes((0x82, PEER_VERSION + 1, 0))),
}


@pytest.mark.parametrize("what", GARBAGE)
async def test_invalid_bytes_close_their_connection_only(raw: Connect, what: str) -> None:
    a, b = places("ab")
    async with a.running() as in_a, b.running() as in_b:
        await in_a.saw("up", "b", "b1")
        peer = await raw(b)
        await peer.stream.send_all(GARBAGE[what])
        refusal = await peer.until_refused()
        if what == "another version":
            assert f"version {PEER_VERSION + 1} of the peer protocol, " in refusal.text
        a.mux.send("b", [log(b"still here")])
        await in_b.until(lambda: bool(in_b.payloads))
        assert len(in_b.events) == 1


async def test_a_slow_handshake_is_ended(raw: Connect) -> None:
    (b,) = places("b", replace(QUICK, handshake_s=0.1))
    async with b.running():
        peer = await raw(b)
        await peer.stream.send_all(b"\0")
        assert "handshake took longer" in (await peer.until_refused()).text


async def test_silent_connections_make_room_for_a_peer_and_then_time_out(
    raw: Connect, monkeypatch: pytest.MonkeyPatch, mock_clock: trio.testing.MockClock
) -> None:
    monkeypatch.setattr(pending, "HANDSHAKES_MAX", 3)
    mock_clock.rate = 1
    (b,) = places("b")
    async with b.running() as in_b:
        waiting = [await raw(b) for _ in range(3)]
        await trio.testing.wait_all_tasks_blocked(0.02)
        await (await raw(b)).meet(in_b, "a")
        await in_b.saw("up", "a", "boot")
        assert "too many connections" in (await waiting[0].until_refused()).text
        mock_clock.jump(QUICK.handshake_s)
        for peer in waiting[1:]:
            assert "took longer" in (await peer.until_refused()).text


async def test_a_host_that_fills_the_port_displaces_only_its_own_connections(
    raw: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts = iter(["10.0.0.1", *4 * ["10.0.0.2"]])
    monkeypatch.setattr(pending, "HANDSHAKES_MAX", 3)
    monkeypatch.setattr(pending, "connection_count_key", lambda host: next(hosts))
    (b,) = places("b")
    async with b.running() as in_b:
        connected = []
        for _ in range(5):
            connected.append(await raw(b))
            await trio.testing.wait_all_tasks_blocked(0.02)
        for peer in connected[1:3]:
            assert "too many connections" in (await peer.until_refused()).text
        await connected[0].meet(in_b, "a")
        await in_b.saw("up", "a", "boot")


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"expected": "z"}, "at the address of z is node b"),
        ({"name": "b"}, "has reached itself"),
        ({"name": "c"}, "b has to dial c, not the reverse"),
    ],
)
async def test_a_hello_from_the_wrong_node_is_refused(
    raw: Connect, changes: dict[str, str], text: str
) -> None:
    (b,) = places("b")
    async with b.running() as in_b:
        peer = await raw(b)
        hello = Hello(PEER_VERSION, Purpose.CARRY, "a", "b", bytes(16), bytes(16), b"")._replace(**changes)  # type: ignore[arg-type]  # by name
        await peer.stream.send_all(encode_hello(PeerFrameKind.HELLO, hello))
        refusal = await peer.until_refused()
        assert refusal.code == RefusalCode.DISCONNECT
        assert text in refusal.text
        assert not in_b.events


async def test_a_refused_peer_gets_the_reason_and_is_not_up() -> None:
    a, b = places("ab")
    async with b.running() as in_b:
        in_b.refusal = Refusal(RefusalCode.STOP, "wiped")
        async with a.running() as in_a:
            await in_a.until(lambda: bool(in_a.refusals))
            assert in_a.refusals[0] == Refusal(RefusalCode.STOP, "wiped")
        assert not in_b.events


async def test_the_latest_cause_is_known_for_each_peer_that_cannot_be_reached() -> None:
    first, second = places("ab")
    async with first.running():
        with trio.fail_after(GUARD_S):
            while "b" not in first.mux.connection_problems():  # noqa: ASYNC110  # There is no event for it.
                await trio.sleep(0.01)
            assert "connection refused" in first.mux.connection_problems()["b"]
            async with second.running() as owner:
                await owner.saw("up", "a", "a1")
                await first.owner.saw("up", "b", "b1")
                assert first.mux.connection_problems() == {}


async def test_a_node_probes_peers_that_do_not_dial_it() -> None:
    a, b = places("ab")
    a.cluster = {"a": a.cluster["a"]}  # a does not list b, so it does not dial it.
    async with a.running() as in_a:
        in_a.refusal = Refusal(RefusalCode.STOP, "not in the list")
        async with b.running(formed=False) as in_b:
            await in_b.until(lambda: bool(in_b.refusals))
            assert in_b.refusals[0].text == "not in the list"
    assert not in_a.events


async def test_a_peer_that_breaks_the_protocol_is_disconnected_and_may_connect_again() -> None:
    a, b = places("ab")
    async with a.running() as in_a, b.running() as in_b:
        await in_a.saw("up", "b", "b1")
        await in_b.saw("up", "a", "a1")
        a.mux.drop("b", "a record fails its checksum")
        await in_b.until(lambda: bool(in_b.refusals))
        assert in_b.refusals[0].text == "a record fails its checksum"
        await in_a.saw("up", "b", "b1", times=2)
        await in_b.saw("up", "a", "a1", times=2)


async def test_a_refusal_shows_no_control_characters() -> None:
    text = decode_refused(encode_refused(Refusal(RefusalCode.DISCONNECT, "a\nb\x1b[31m"))[8:]).text
    assert text == "a b [31m"


async def test_a_changed_statement_reaches_every_peer_that_is_up() -> None:
    a, b, c = places("abc")
    async with a.running() as in_a, b.running() as in_b, c.running() as in_c:
        for owner in (in_b, in_c):
            await owner.saw("up", "a", "a1")
        await in_a.saw("up", "b", "b1")
        await in_a.saw("up", "c", "c1")
        a.mux.broadcast_statement(in_a.build_founding_frame())
        await in_b.saw("statement", "a")
        await in_c.saw("statement", "a")


@pytest.mark.interpreted
def test_a_malformed_hello_is_refused() -> None:
    good = Hello(PEER_VERSION, 0, "a", "b", bytes(16), bytes(16), b"")
    for change in ({"store_id": b"x"}, {"purpose": 7}, {"cluster_id": b"x"}, {"name": 1}, {"boot_id": b""}):
        with pytest.raises(Exception, match="HELLO or WELCOME"):
            decode_hello(encode_hello(PeerFrameKind.HELLO, good._replace(**change))[8:])


async def test_a_statement_that_changes_during_a_handshake_is_sent_again(raw: Connect) -> None:
    a, b = places("ab")
    async with b.running() as in_b:
        peer = await raw(b)
        hello = Hello(PEER_VERSION, Purpose.CARRY, "a", "b", b"a".ljust(16), b"boot".ljust(16), b"")
        await peer.stream.send_all(encode_hello(PeerFrameKind.HELLO, hello))
        received = [await peer.next(), await peer.next()]
        assert [found[0] for found in received if found] == [PeerFrameKind.WELCOME, PeerFrameKind.FOUNDING]
        in_b.said = in_b.said._replace(groups=2)
        b.mux.broadcast_statement(in_b.build_founding_frame())
        other = Owner("a", a.cluster, b"")
        await peer.stream.send_all(other.build_founding_frame())
        assert await peer.next() == (PeerFrameKind.FOUNDING, in_b.build_founding_frame()[HEADER_BYTES:])
        await in_b.saw("up", "a", "boot")
