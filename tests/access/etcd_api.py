"""The etcd API, over gRPC, JSON and WebSockets."""

from __future__ import annotations

import functools
import itertools
import json
from base64 import b64encode
from typing import ClassVar

from wsproto import ConnectionType, WSConnection, events
from wsproto.utilities import RemoteProtocolError

from quorate.bench.verify.etcd_api.requests import fields_of
from quorate.shards.frontends.grpc.wire.status import Status
from tests.access import grpc_api, plain_http
from tests.access.sites import HOST, SHOP
from tests.access.way import CLOSED, DEPTH, READS, WATCHES, Caller, Refused, Way, closing_is_refusal, push
from tests.helpers.etcd_client import EtcdClient, path_of, request_of
from tests.helpers.waiting import GUARD_S
from tests.languages.api import Api

_JSON_PATHS = {
    "Put": "/v3/kv/put",
    "Range": "/v3/kv/range",
    "Txn": "/v3/kv/txn",
    "Watch": "/v3/watch",
    "LeaseKeepAlive": "/v3/lease/keepalive",
    "Lock": "/v3/lock/lock",
    "Authenticate": "/v3/auth/authenticate",
}


def _json(fields):
    return json.dumps(fields, default=lambda data: b64encode(data).decode()).encode()


def _from_json(data):
    """A response. Raises Refused for an error."""
    found = json.loads(data)
    if isinstance(error := found.get("error"), dict):
        raise Refused(error["grpc_code"], error["message"])
    if error:
        raise Refused(found["code"], error)
    return found.get("result", found)


class EtcdCaller(Caller):
    """Subclasses carry the messages."""

    def encode(self, method, fields):
        return _json(fields)

    def begin(self, method, request):
        """Begins a call. Returns a function that sends another request, and an iterator of responses."""
        raise NotImplementedError

    def ask(self, method, request):
        """Makes a call with one response."""
        return next(self.begin(method, request)[1])

    @property
    def _key(self):
        return self.way.name.encode()

    def read(self):
        return bool(self.ask("Range", self.encode("Range", {"key": self._key})).get("kvs"))

    def write(self, value=b"1"):
        self.ask("Put", self.encode("Put", {"key": self._key, "value": value}))

    _renewals = None

    def call(self):
        """Renews a lease, since that is etcd's stream of calls."""
        request = self.encode("LeaseKeepAlive", {"ID": self.way.lease(self.namespace)})
        if self._renewals is None:
            self._renewals = self.begin("LeaseKeepAlive", request)
        else:
            self._renewals[0](request)
        assert int(next(self._renewals[1])["TTL"]) > 0

    @property
    def _watch_request(self):
        return self.encode("Watch", {"create_request": {"key": self._key}})

    def watch(self):
        def checked(responses):
            for response in responses:
                if response.get("canceled"):  # It has no status.
                    raise Refused(CLOSED, response.get("cancel_reason", ""))
                yield response

        responses = checked(self.begin("Watch", self._watch_request)[1])
        assert next(responses)["created"]
        return (response for response in responses if response.get("events"))

    def leave_events_unread(self):
        """All watches are on one stream, since a connection has no more."""
        _, responses = self.begin("Watch", WATCHES * self._watch_request)
        assert all(next(responses)["created"] for _ in range(WATCHES))

    def wait(self):
        self.ask("Lock", self.encode("Lock", {"name": self._key, "lease": self.way.lease(self.namespace)}))

    def nested(self):
        transactions = b'{"success":[{"request_txn":' * DEPTH + b"{}" + b"}]}" * DEPTH
        lists = b'{"unknown":' + b"[" * DEPTH + b"]" * DEPTH + b"}"
        return [lambda: self.ask("Txn", transactions), lambda: self.ask("Put", lists)]


class GrpcCaller(EtcdCaller):
    @functools.cached_property
    def _api(self):
        return Api(self.dial(), self.token)

    def encode(self, method, fields):
        return request_of(method, fields)

    @grpc_api.translated()
    def begin(self, method, request):
        api = self._api
        stream = api.grpc.begin(path_of(method), api.metadata)
        reply = api.grpc.replies[stream]

        @grpc_api.translated()
        def send(request):
            if reply.status is None:
                api.grpc.send(stream, request, is_end=method not in ("Watch", "LeaseKeepAlive"))
                api.socket.sendall(api.grpc.take())

        @grpc_api.translated()
        def receive():
            return fields_of(f"{method}Response", api.receive(reply))

        send(request)
        return send, iter(receive, None)

    def nested(self):
        request = b""
        for _ in range(DEPTH):
            request = grpc_api.field(2, grpc_api.field(4, request))
        return [lambda: self.ask("Txn", request), lambda: self.ask("Put", b"\x7b" * DEPTH + b"\x7c" * DEPTH)]

    leave_events_unread = Caller.leave_events_unread

    def leave_answers_unread(self):
        api, request = self._api, self.encode("Range", {"key": self._key})
        for _ in range(READS):
            api.grpc.call(path_of("Range"), request, api.metadata)
        push(api.socket, api.grpc.take())


class JsonCaller(EtcdCaller):
    @functools.cached_property
    def _link(self):
        return self.dial()

    def _post(self, method, body):
        return plain_http.request("POST", _JSON_PATHS[method], self.token, body)

    @plain_http.translated()
    def ask(self, method, request):
        return _from_json(plain_http.exchange(self.way, self._link, self._post(method, request)).read())

    @plain_http.translated()
    def begin(self, method, request):
        response = plain_http.exchange(self.way, self.dial(), self._post(method, request))

        def responses():
            with plain_http.translated():
                yield from map(_from_json, response)
            raise Refused(CLOSED, "the stream has ended")

        return None, responses()

    def call(self):
        self.write()

    def leave_answers_unread(self):
        push(self._link, READS * self._post("Range", _json({"key": self._key})))


class SocketCaller(EtcdCaller):
    """Each call has a WebSocket of its own."""

    @closing_is_refusal()
    def begin(self, method, request):
        link, frames = self.dial(), WSConnection(ConnectionType.CLIENT)

        def arriving():
            while True:
                yield from frames.events()
                if not (data := link.recv(1 << 16)):
                    raise ConnectionResetError
                frames.receive_data(data)

        @closing_is_refusal()
        def send(request):
            link.sendall(frames.send(events.TextMessage(request.decode())))

        def responses():
            text = ""
            with closing_is_refusal():
                for event in arrived:
                    if isinstance(event, events.CloseConnection):
                        raise Refused(CLOSED, repr(event))
                    text += event.data
                    if event.message_finished:
                        yield _from_json(text)
                        text = ""

        protocols, arrived = ["Bearer", self.token] if self.token else [], arriving()
        link.sendall(frames.send(events.Request(HOST, _JSON_PATHS[method], subprotocols=protocols)))
        try:
            answer = next(arrived)
        except RemoteProtocolError as error:  # A revoked certificate gets the native protocol's refusal.
            answer = error
        if not isinstance(answer, events.AcceptConnection):
            raise Refused(CLOSED, repr(answer))
        send(request)
        return send, responses()

    def leave_answers_unread(self):
        """A WebSocket carries one call, so there is one answer."""
        self.begin("Range", _json({"key": self._key}))


class Etcd(Way):
    caller, option = GrpcCaller, "etcd"
    logged_out: ClassVar = {Status.UNAUTHENTICATED, Status.INVALID_ARGUMENT}
    """The second is etcd's status for ``user name is empty``."""
    unread_events_mib = 128 + 256
    """The messages of the connection, and the events that are buffered for all streams of the address."""
    unread_answers_mib = 2 * 128
    """256 of them. Each is kept as a result and as a message."""

    def __init__(self, site, node, user):
        super().__init__(site, node, user)
        self._root, self.lease = functools.cache(self._connect_root), functools.cache(self._grant)
        self._has_password = itertools.cycle((False, True))

    def cut_off(self, cause, use):
        if use == "call" and cause in ("expiry", "revocation"):
            return {Status.UNAVAILABLE}  # A write in flight may have taken effect, so it is not refused.
        return {CLOSED} if (cause, use) == ("quota", "watch") else set()  # etcd cancels the one watch.

    def port(self, namespace):
        return self.node.etcd_ports[namespace]

    def unfinished(self):
        return grpc_api.unfinished_calls(path_of("Put"))

    def logins(self, tokens):
        """Every other connection logs in with passwords."""
        if not next(self._has_password):
            return grpc_api.calls_with(tokens, path_of("Put"), request_of("Put", {"key": self.name.encode()}))
        login = request_of("Authenticate", {"name": self.user.name, "password": next(tokens)})
        return grpc_api.calls_with(tokens, path_of("Authenticate"), login)

    def _connect_root(self, namespace):
        address = f"{HOST}:{self.site.home.etcd_ports[namespace]}"
        return self.enter_context(EtcdClient(address, GUARD_S, tls=self.site.context("root")))

    def _grant(self, namespace):
        return self._root(namespace).ask("LeaseGrant", TTL=3600)["ID"]

    def store(self, value=b"0", namespace=SHOP):
        self._root(namespace).ask("Put", key=self.name.encode(), value=value)

    def stored(self, namespace=SHOP):
        return next(iter(self._root(namespace).values(self.name.encode())), None)

    def block(self, namespace=SHOP):
        root, name = self._root(namespace), self.name.encode()
        self.lease(namespace)
        if not root.values(name + b"/", name + b"0"):
            root.ask("Put", key=name + b"/holder")
        return lambda: len(root.values(name + b"/", name + b"0")) > 1


class EtcdJson(Etcd):
    caller = JsonCaller

    def unfinished(self):
        return plain_http.unfinished_requests(_JSON_PATHS["Put"], 256 << 10)

    def logins(self, tokens):
        return plain_http.pipelined(tokens, "POST", _JSON_PATHS["Put"], _json({"key": self.name.encode()}))


class EtcdSocket(Etcd):
    caller = SocketCaller

    @staticmethod
    def _opening(token, body):
        """A handshake, and a frame whose mask is zero."""
        protocols = ["Bearer", token] if token else []
        handshake = events.Request(HOST, _JSON_PATHS["Put"], subprotocols=protocols)
        size = b"\xff" + len(body).to_bytes(8, "big") if len(body) >> 16 else bytes([0x80 | len(body)])
        return WSConnection(ConnectionType.CLIENT).send(handshake) + b"\x81" + size + bytes(4) + body

    def unfinished(self):
        return [self._opening("", b'{"key": "' + b"a" * (256 << 10))[:-1], self._opening("", b'{"key": "')]

    def logins(self, tokens):
        return self._opening(next(tokens), _json({"key": self.name.encode()}))
