"""The native protocol, and the client inside a node's process."""

from __future__ import annotations

import functools
import struct
from contextlib import contextmanager
from typing import ClassVar

import cbor2

import quorate
from quorate.shards.frontends.grpc.wire.status import Status
from tests.access.sites import KEY, barrier_of, queue_of
from tests.access.way import CLOSED, DEPTH, READS, WATCHES, Caller, Refused, Way, closing_is_refusal, push
from tests.compat import small_client as small
from tests.helpers.waiting import GUARD_S

WATCH, WATCH_ENDED, EVENTS, WATCHING, ADMIN = 14, 15, 16, 20, 21
CATALOG_TYPE, QUEUE_TYPE, BARRIER_TYPE = 1, 21, 32
CONNECTS_MAX = 5
"""A client connects again after a lost right. It gives up on a node that keeps closing."""
_KEY = b"\x03" + KEY.encode()
_STATUSES = {
    "denied": Status.UNAUTHENTICATED,
    "protocol": Status.INVALID_ARGUMENT,
    16: Status.ABORTED,
    20: Status.NOT_FOUND,
    23: Status.INVALID_ARGUMENT,
    24: Status.INVALID_ARGUMENT,
    30: Status.PERMISSION_DENIED,
    36: Status.RESOURCE_EXHAUSTED,
}


def _refused(code, text):
    return Refused(_STATUSES.get(code, Status.UNKNOWN), f"{code}: {text}")


def _frame(kind, payload):
    return struct.pack(">IBBH", len(payload), kind, 0, 0) + payload


def _control(kind, envelope, blob=b""):
    return _frame(kind, struct.pack(">I", len(envelope)) + envelope + blob)


def _items(payload):
    return cbor2.loads(payload[4 : 4 + int.from_bytes(payload[:4], "big")])


def _hello(token):
    return _control(small.HELLO, cbor2.dumps([2, "table"]), cbor2.dumps([2, 2, [], token]) if token else b"")


class _Client(small.SmallClient):
    """Adds TLS, a token, and an end to its retries."""

    def __init__(self, caller):
        self._caller = caller
        super().__init__([], timeout_ms=600_000)

    def connect(self):
        self.connections += 1
        if self.connections > CONNECTS_MAX:
            raise Refused(CLOSED, "the node closes each connection")
        with closing_is_refusal():
            self.socket = self._caller.dial()
            self.socket.sendall(_hello(self._caller.token))
            self.receive()
            self.send_control(small.MAP_REQUEST, [])
            while self.receive()[0] != small.MAP:
                pass

    def ask(self, group, record):
        """Ends at a refusal. A NOOP in the place of a command that waits would wait, too."""
        code, revision, result = super().ask(group, record)
        if code > small.CONDITION:
            raise _refused(code, result.decode())
        return code, revision, result

    def receive(self):
        try:
            kind, payload = super().receive()
        except TimeoutError as error:  # Another connection would hide the silence.
            raise AssertionError("the node is silent") from error
        if kind == small.REFUSED:
            raise _refused(*_items(payload))
        return kind, payload


class NativeCaller(Caller):
    @functools.cached_property
    def _client(self):
        return _Client(self)

    def _slot(self, name):
        return self._client.hash(f"{self.namespace}\0{name}".encode()) % 16384

    def _query(self, slot, primitive, partition, type, op, arguments):
        head = 16, slot, self._client.epochs[slot], *primitive, partition, type, op, 0, 0, len(arguments)
        return struct.pack(">BHIHQHBBBQH", *head) + arguments

    def _look_up(self, arguments=None):
        slot = self._slot(self.way.name)
        arguments = arguments or cbor2.dumps([self.namespace, self.way.name])
        record = self._query(slot, (0, 0), 0, CATALOG_TYPE, 2, arguments)
        code, _, result = self._client.ask(self._client.owners[slot], record)
        return None if code else small.Primitive(slot, *struct.unpack_from(">QBH", result))

    def _create(self, name, type):
        slot, arguments = self._slot(name), [self.namespace, name, type, 0, False]
        _, result = self._client.command(slot, (0, 0), 0, CATALOG_TYPE, 1, arguments)
        return small.Primitive(slot, *struct.unpack_from(">QBH", result))

    @functools.cached_property
    def _map(self):
        """Later calls go by its id, as those of every client do."""
        return self._look_up() or self._create(self.way.name, small.MAP_TYPE)

    @closing_is_refusal()
    def read(self):
        found = self._look_up()
        return found is not None and self._client.get(found, KEY) is not None

    @closing_is_refusal()
    def write(self, value=b"1"):
        self._client.put(self._map, KEY, value)

    def _watch_frame(self, number):
        client, found = self._client, self._map
        slot, partition = client.place(found, _KEY)
        place = client.owners[slot], slot, client.epochs[slot], *found[:2], partition, found.type
        return _control(WATCH, cbor2.dumps([number, *place, -1, 0, _KEY, 1 << 30, 65535]))

    def _until(self, wanted):
        while (frame := self._client.receive())[0] != wanted:
            if frame[0] == WATCH_ENDED:
                raise _refused(*_items(frame[1])[1:])

    @closing_is_refusal()
    def watch(self):
        frame = self._watch_frame(1)
        self._client.socket.sendall(frame)
        self._until(WATCHING)
        return self._events()

    def _events(self):
        try:
            while True:
                yield self._until(EVENTS)
        except OSError:  # The protocol's word for a lost right: connect again, and ask again.
            self._client.connect()
        yield from self.watch()

    @closing_is_refusal()
    def wait(self):
        found = self._create(barrier_of(self.way.name), BARRIER_TYPE)
        self._client.command(found.slot, found[:2], 0, BARRIER_TYPE, 1, [])

    @closing_is_refusal()
    def take(self, timeout_s):
        self._client.timeout_ms = 1000 * timeout_s
        found = self._create(queue_of(self.way.name), QUEUE_TYPE)
        self._client.command(found.slot, found[:2], 0, QUEUE_TYPE, 4, [])

    def nested(self):
        deep = b"\x81" * DEPTH + b"\x00"

        @closing_is_refusal()
        def in_a_control_frame():
            self._client.socket.sendall(_control(ADMIN, b"\x83\x01\x65group" + deep))
            self._until(None)

        return [closing_is_refusal()(lambda: self._look_up(deep)), in_a_control_frame]

    def leave_events_unread(self):
        for number in range(WATCHES):
            self._client.socket.sendall(self._watch_frame(number))
            self._until(WATCHING)

    def leave_answers_unread(self):
        client, found = self._client, self._map
        slot, partition = client.place(found, _KEY)
        record = self._query(slot, found[:2], partition, small.MAP_TYPE, 1, cbor2.dumps([_KEY]))
        heads = (struct.pack(">IQI", 12 + len(record), 1000 + at, client.owners[slot]) for at in range(READS))
        push(client.socket, _frame(small.OPS, b"".join(head + record for head in heads)))


class Native(Way):
    caller, option = NativeCaller, "listen"
    forbidden: ClassVar = {Status.PERMISSION_DENIED, Status.NOT_FOUND}
    """What a user may not read looks as if it did not exist."""
    unread_events_mib = unread_answers_mib = 32

    def unfinished(self):
        return [_frame(small.HELLO, bytes(4096))[:-1], _frame(small.OPS, bytes(1 << 20))[: 256 << 10]]

    def logins(self, tokens):
        return _hello(next(tokens))


@contextmanager
def _from_python():
    try:
        yield
    except quorate.QuotaExceeded as error:
        raise Refused(Status.RESOURCE_EXHAUSTED, str(error)) from error
    except (quorate.TooLarge, ValueError) as error:
        raise Refused(Status.INVALID_ARGUMENT, str(error)) from error


class EmbeddedCaller(Caller):
    @functools.cached_property
    def _client(self):
        client = self.way.site.replica.client(namespace=self.namespace, session_timeout=GUARD_S)
        return self.way.enter_context(client)

    @property
    def _map(self):
        return self._client.map(self.way.name)

    @_from_python()
    def read(self):
        return self._map.get(KEY, timeout=GUARD_S) is not None

    @_from_python()
    def write(self, value=b"1"):
        self._map.put(KEY, value, timeout=GUARD_S)

    @_from_python()
    def watch(self):
        return self.way.enter_context(self._map.watch(KEY, timeout=GUARD_S))

    @_from_python()
    def wait(self):
        self._client.barrier(barrier_of(self.way.name)).wait(timeout=GUARD_S)

    def nested(self):
        return [lambda: self.write(functools.reduce(lambda inner, _: [inner], range(DEPTH), []))]

    def leave_events_unread(self):
        """Only one, since the program itself chooses the buffer of each watch."""
        self.watch()

    def leave_answers_unread(self):
        """It cannot: each call returns its answer."""


class Embedded(Way):
    caller, option = EmbeddedCaller, ""
    unread_events_mib, unread_answers_mib = 4, 0

    def __init__(self, site, node, user):
        super().__init__(site, node, user._replace(name=""))
        self.source = ""
