"""A plain gRPC client of ``quorate.v1`` for tests, and a proxy to use it with."""

from __future__ import annotations

import socket
import subprocess
import sys
import time
from base64 import b64decode
from contextlib import contextmanager

from google.protobuf import message_factory

from quorate.shards.frontends.api.messages import build_file_descriptor
from tests.helpers.devprocess import environment
from tests.helpers.grpcclient import GrpcClient
from tests.helpers.waiting import GUARD_S

SECRET = "the-secret-of-a-test"
CLASSES = message_factory.GetMessages([build_file_descriptor()])


def path_of(method):
    """``Map.Put`` as gRPC names it."""
    return f"/quorate.v1.{method.replace('.', 'Service/')}"


def message(method, side):
    return CLASSES[f"quorate.v1.{method.replace('.', 'Service')}{side}"]


def packed(method, id=0, /, **fields):
    """A call for a batch or a transaction."""
    request = message(method, "Request")(**fields).SerializeToString()
    return {"id": id, "method": path_of(method), "request": request}


def clock():
    return time.monotonic_ns() // 1000


class Failed(Exception):
    def __init__(self, reply):
        super().__init__(reply.text)
        self.status, self.trailers = reply.status, reply.headers
        data = b64decode(reply.headers.get(b"quorate-error-bin", b"") + b"==")
        self.error = CLASSES["quorate.v1.Error"].FromString(data)


class Stream:
    def __init__(self, api, method):
        self.api, self.method = api, method
        self.number = api.grpc.begin(path_of(method), api.metadata)
        self.reply = api.grpc.replies[self.number]

    def send(self, is_end=False, /, **fields):
        data = message(self.method, "Request")(**fields).SerializeToString()
        self.api.grpc.send(self.number, data, is_end=is_end)
        self.api.socket.sendall(self.api.grpc.take())
        return self

    def __iter__(self):
        return self

    def __next__(self):
        return message(self.method, "Response").FromString(self.api.receive(self.reply))


class Api:
    """One connection, for one thread. ``address`` is ``host:port``, or a connected socket."""

    def __init__(self, address, secret=SECRET):
        is_text = isinstance(address, str)
        self.socket = socket.create_connection(address.rsplit(":", 1), GUARD_S) if is_text else address
        if is_text:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.grpc = GrpcClient()
        self.metadata = [(b"authorization", f"Bearer {secret}".encode())] if secret else []
        self.session = ""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def receive(self, reply):
        """The next message of a call. Raises Failed, or StopIteration if the call has ended well."""
        while not reply.messages and reply.status is None:
            if reply.reset is not None or not (data := self.socket.recv(1 << 20)):
                raise ConnectionResetError
            self.grpc.receive(data)
            self.socket.sendall(self.grpc.take())
        if reply.messages:
            return reply.messages.pop(0)
        raise Failed(reply) if reply.status else StopIteration

    def open(self, timeout=600, **fields):
        """Opens the session of later calls. The test sends the pings."""
        self.pings = Stream(self, "Session.Open")
        self.session = self.ping(timeout=timeout, **fields).session
        return self

    def ping(self, *held, **fields):
        now = clock()
        return next(one for one in self.pings.send(clock=now, held=held, **fields) if one.clock == now)

    def close(self):
        list(self.pings.send(close=True))

    def begin(self, method, target, is_end=False, /, **fields):
        """``target`` is a name, or the target's fields."""
        target = {"name": target} if isinstance(target, str) else target
        return Stream(self, method).send(is_end, target={"session": self.session, **target}, **fields)

    def call(self, method, target, /, **fields):
        """Returns the result; None if it is absent."""
        (response,) = self.begin(method, target, True, **fields)
        field = response.DESCRIPTOR.fields_by_name.get("result")
        is_absent = not field or (field.has_presence and not response.HasField("result"))
        return None if is_absent else response.result


@contextmanager
def proxy(url, planted="", **variables):
    """Runs ``quorate proxy`` after the code ``planted``. Its process has the attribute ``address``."""
    program = f"{planted}\nfrom quorate.ops.cli.main import main\nmain()"
    command = [sys.executable, "-P", "-c", program, "proxy", "--url", url, "--listen", "127.0.0.1:0"]
    with subprocess.Popen(
        command, env=environment(QUORATE_PROXY_SECRET=SECRET, **variables), stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            process.address = process.stdout.readline().split()[1]
            yield process
        finally:
            process.kill()
