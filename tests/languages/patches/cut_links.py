"""Lets a test cut single links between nodes, also in one direction; see ``node_faults.cut_links``.

Give this module to a test cluster as one of its ``machines``, so that each node imports it. The node then
passes each connection that it dials through a relay. The relay holds back the bytes from port A to port B
while a file ``cut-A-B`` lies beside the node's log.
"""

import socket
import threading
import time
from contextlib import suppress
from pathlib import Path

import trio

from quorate import StateMachine
from quorate.ops.testing.severing import SeverableNetwork

FOLDER = Path("/proc/self/fd/1").readlink().parent
OWN_PORTS = []
_dial, _listen = SeverableNetwork.dial, SeverableNetwork.listen


class CutLinks(StateMachine, version=1):
    """A node refuses a module without a state machine."""


def carry(source, target, marks):
    with source, target, suppress(OSError):
        data = b"more"
        while data:
            with suppress(ConnectionError):
                data = b""
                data = source.recv(1 << 16)
            while any(mark.exists() for mark in marks):  # The end of the connection is held back too.
                time.sleep(0.05)
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)


async def dial(network, host, port):
    async with await _dial(network, host, port) as stream:
        far = socket.fromfd(stream.socket.fileno(), stream.socket.family, socket.SOCK_STREAM)
    far.setblocking(True)
    with socket.create_server(("127.0.0.1", 0)) as server:
        own = socket.create_connection(server.getsockname())
        near = server.accept()[0]
    near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    outward = near.dup(), far.dup(), [FOLDER / f"cut-{one}-{port}" for one in OWN_PORTS]
    inward = far, near, [FOLDER / f"cut-{port}-{one}" for one in OWN_PORTS]
    for direction in (outward, inward):
        threading.Thread(target=carry, args=direction, daemon=True).start()
    return trio.SocketStream(trio.socket.from_stdlib_socket(own))


async def listen(network, host, port):
    OWN_PORTS.append(port)
    return await _listen(network, host, port)


SeverableNetwork.dial, SeverableNetwork.listen = dial, listen
