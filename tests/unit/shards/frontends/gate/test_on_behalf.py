"""Only a node or a standby can name the caller that it acts for, and only to a node that understands it."""

import pytest
import trio
import trio.testing

from quorate import Tls
from quorate.ops.nodes.dev import create_certificates
from quorate.router.links.link import SocketLink
from quorate.router.links.network import SYSTEM
from quorate.router.links.tlslink import accept_secured
from quorate.router.tls.certificates import Credentials
from quorate.router.wire.connection import SeenState, Welcome, decode_hello, encode_hello, encode_welcome
from quorate.router.wire.frames import HEADER_BYTES, VERSION
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.gate.on_behalf import caller_from_hello, dial_for, on_behalf_of
from quorate.shards.frontends.gate.relayed import label_of, read_relayed_caller

FAR = Caller("far", "a:b " + "é" * 60, "id")
NODE, USER = Caller("near", "n1", is_trusted=True), Caller("near", "bob")


@pytest.mark.parametrize("seen", [None, SeenState(bytes(16), [bytes(16)], [(1, 2)])])
def test_only_a_node_can_connect_on_behalf_of_a_user(seen):
    text = on_behalf_of(FAR)
    hello = decode_hello(encode_hello("", token=text, seen=seen, caller_address="far")[HEADER_BYTES:])
    assert hello.seen == seen
    assert caller_from_hello(NODE, hello, is_from_node=False) == (FAR._replace(via="near"), "")
    assert caller_from_hello(USER, hello, is_from_node=False) == (USER, text)
    assert caller_from_hello(USER, hello, is_from_node=True) == (Caller("far", "bob", via="near"), text)


async def test_the_greeting_names_the_caller_and_the_client_gets_the_whole_welcome(tmp_path):
    ca = create_certificates(tmp_path, ["n1"]).ca
    credentials = Credentials(Tls(ca, *tmp_path.rglob("n1.crt"), *tmp_path.rglob("n1.key")))
    welcome, greetings = encode_welcome(Welcome(VERSION, bytes(16), 2, b"b" * 16, 1)), []

    async def answer(stream):
        link = SocketLink(stream, await accept_secured(stream, SYSTEM, credentials, 60, refused=str.encode))
        greetings.append(decode_hello((await link.receive())[HEADER_BYTES:]))
        for piece in (welcome[:5], welcome[5:]):
            link.send(piece)
            await trio.testing.wait_all_tasks_blocked()
        await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, answer, listeners)
        address = f"127.0.0.1:{listeners[0].socket.getsockname()[1]}"
        link = await dial_for(FAR, "secret", address, credentials)
        link.send(encode_hello("client"))
        assert await link.receive() == welcome
        link.close()
        nursery.cancel_scope.cancel()
    assert caller_from_hello(NODE, greetings[0], is_from_node=False) == (FAR._replace(via="near"), "")


@pytest.mark.parametrize(
    ("label", "caller"),
    [(label_of("fe80::1%eth0", b"key"), Caller("fe80::1%eth0", via="near")), (b"", Caller("near"))],
)
async def test_only_a_label_with_the_key_names_a_relayed_caller(label, caller):
    near, far = map(trio.SocketStream, trio.socket.socketpair())
    async with near, far:
        await far.send_all(label + b"\0greeting")
        assert await read_relayed_caller(near, Caller("near"), b"key") == caller
        assert await near.receive_some() == b"\0greeting"


async def test_a_connection_that_was_meant_for_a_process_with_another_key_is_refused():
    near, far = map(trio.SocketStream, trio.socket.socketpair())
    async with near, far:
        await far.send_all(label_of("far", b"other key"))
        with pytest.raises(OSError, match="meant for another process"):
            await read_relayed_caller(near, Caller("near"), b"key")
