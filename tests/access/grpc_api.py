"""The gRPC API, at a node's ``--grpc`` and at ``quorate proxy``."""

from __future__ import annotations

import functools
import itertools
from contextlib import contextmanager
from typing import ClassVar

import cbor2

from quorate.shards.frontends.grpc.wire.status import Status
from tests.access.sites import HOST, KEY, SHOP, barrier_of, queue_of
from tests.access.way import DEPTH, READS, Caller, Refused, Way, closing_is_refusal, push
from tests.helpers.grpcclient import GrpcClient, prefixed
from tests.languages.api import SECRET, Api, Failed, Stream, message, packed, path_of, proxy

CALLS = 16
"""The calls that an unauthenticated connection may have."""
_KEY = cbor2.dumps(KEY)
_KINDS = {
    "Unauthenticated": Status.UNAUTHENTICATED,
    "PermissionDenied": Status.PERMISSION_DENIED,
    "SessionLost": Status.ABORTED,
}
"""The statuses of errors within a batch."""
_REFLECTION = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"


@contextmanager
def translated():
    """Raises Refused for a call of gRPC that fails."""
    try:
        with closing_is_refusal():
            yield
    except Failed as error:
        raise Refused(error.status, str(error)) from None


def field(number, data):
    """A field of protobuf that has bytes or a message."""
    size, head = len(data), bytearray([number << 3 | 2])
    while size > 127:
        head.append(size & 127 | 128)
        size >>= 7
    return bytes([*head, size]) + data


def unfinished_calls(path):
    """The most that an unauthenticated connection may send, and a request far beyond that."""
    small, large = GrpcClient(), GrpcClient()
    for _ in range(CALLS):
        small.send_raw(small.begin(path), prefixed(bytes(4090))[:4000])
    large.send_raw(stream := large.begin(path), prefixed(bytes(1 << 20))[:16384])
    data = (16384).to_bytes(3, "big") + bytes(2) + stream.to_bytes(4, "big") + bytes(16384)
    return [small.take(), large.take() + 15 * data]


def calls_with(tokens, path, request):
    """A connection with a call for each of ``CALLS`` tokens."""
    client = GrpcClient()
    for token in itertools.islice(tokens, CALLS):
        client.call(path, request, [(b"authorization", f"Bearer {token}".encode())])
    return client.take()


class GrpcCaller(Caller):
    @functools.cached_property
    def _api(self):
        api = Api(self.dial(), self.token)
        return api.open() if self.way.has_session else api

    @functools.cached_property
    def _batch(self):
        return Stream(self._api, "Session.Batch")

    @property
    def _target(self):
        return {"name": self.way.name, "namespace": self.namespace}

    @translated()
    def read(self):
        return self._api.call("Map.Get", self._target, key=_KEY) is not None

    @translated()
    def write(self, value=b"1"):
        self._api.call("Map.Put", self._target, key=_KEY, value=cbor2.dumps(value))

    @translated()
    def call(self):
        put = packed("Map.Put", target=self._target, key=_KEY, value=cbor2.dumps(b"1"))
        if self._batch.reply.status is None:
            self._batch.send(session=self._api.session, calls=[put])
        (result,) = next(self._batch).results
        if result.HasField("error"):
            raise Refused(_KINDS.get(result.error.kind, Status.UNKNOWN), str(result.error))

    @translated()
    def watch(self):
        responses = self._api.begin("Map.Watch", self._target, key=_KEY)
        next(responses)

        def events():
            with translated():
                yield from (one for one in responses if one.HasField("result"))

        return events()

    @translated()
    def wait(self):
        self._api.call("Barrier.Wait", {**self._target, "name": barrier_of(self.way.name)})

    @translated()
    def take(self, timeout_s):
        api = Api(self.dial(), self.token)
        if self.way.has_session:
            api.open(timeout_s)
        api.call("Queue.Take", {**self._target, "name": queue_of(self.way.name)})

    def nested(self):
        @translated()
        def send(method, request):
            self._api.receive(self._api.grpc.replies[self._begin(method, request)])

        self.read()  # The node closes a connection without a login, and the requests take long to build.
        own = message("Client.Transact", "Request")(target={"session": self._api.session}).SerializeToString()
        steps = own
        for _ in range(DEPTH):
            steps = own + field(2, field(2, path_of("Client.Transact").encode()) + field(3, steps))
        groups = b"\x7b" * DEPTH + b"\x7c" * DEPTH
        return [
            lambda: send("Client.Transact", steps),
            lambda: send("Map.Put", groups),
            translated()(lambda: self._api.call("Map.Get", self._target, key=b"\x81" * DEPTH + b"\x00")),
        ]

    def _begin(self, method, request):
        stream = self._api.grpc.call(path_of(method), request, self._api.metadata)
        self._api.socket.sendall(self._api.grpc.take())
        return stream

    def leave_answers_unread(self):
        """Half of the reads are calls of their own, and half are in a batch."""
        api, target = self._api, {**self._target, "session": self._api.session}
        gets = [packed("Map.Get", number, target=target, key=_KEY) for number in range(READS // 2)]
        batch = message("Session.Batch", "Request")(session=api.session, calls=gets)
        api.grpc.send(self._batch.number, batch.SerializeToString())
        for get in gets:
            api.grpc.call(get["method"], get["request"], api.metadata)
        push(api.socket, api.grpc.take())


class Grpc(Way):
    caller, option = GrpcCaller, "grpc"
    has_session = False
    unread_events_mib = 128 + 16 * 8
    """Those of the connection, and the buffers of 16 watches that stay open."""
    unread_answers_mib = 2 * (128 + 128)
    """256 of the connection and 256 of its batch. Each is kept as a result and as a message."""

    def cut_off(self, cause, use):
        """The cluster ends a session that waits for something which it may no longer write."""
        return {Status.ABORTED} if (cause, use) == ("lost-right", "wait") else set()

    def unfinished(self):
        closed = GrpcClient(window=0)
        for _ in range(CALLS):
            closed.call(_REFLECTION, field(4, b"quorate.v1.Error"))
        return [closed.take(), *unfinished_calls(path_of("Map.Put"))]

    def logins(self, tokens):
        put = packed("Map.Put", target={"name": self.name, "namespace": SHOP}, key=_KEY, value=b"\x01")
        return calls_with(tokens, put["method"], put["request"])


class GrpcSession(Grpc):
    has_session = True


class Proxy(GrpcSession):
    """A proxy that has the user's token or certificate. Programs show its secret in place of that token."""

    option = "proxy"
    logged_out: ClassVar = {Status.UNAUTHENTICATED, Status.PERMISSION_DENIED}
    """The second: the cluster refuses the proxy, while the program's secret is still right."""

    def __init__(self, site, node, user):
        super().__init__(site, node, user)
        self.source = HOST  # The nodes see the proxy.
        url, variables = site.url("" if user.token else user.name), {"QUORATE_TOKEN": user.token}
        self._process = self.enter_context(proxy(url, **variables if user.token else {}))

    @property
    def pids(self):
        return [self._process.pid, *super().pids]

    def port(self, namespace):
        return int(self._process.address.rpartition(":")[2])

    def connect(self, *, token=None, **more):
        return super().connect(token=SECRET if token is None else token, **more)

    def cut_off(self, cause, use):
        """The node closes the proxy's connection, perhaps with a command under way."""
        return set() if use == "watch" or cause == "quota" else {Status.UNKNOWN, Status.ABORTED}

    def neighbour(self):
        return self.connect()

    def dial(self, certificate, namespace=SHOP):
        return self.dial_tcp()
