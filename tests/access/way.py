"""The interface between the rules and the ways in."""

from __future__ import annotations

import functools
import itertools
import socket
from contextlib import ExitStack, contextmanager, suppress
from typing import ClassVar

import h2.exceptions

from quorate.shards.frontends.grpc.wire.status import Status
from tests.access.sites import HOST, KEY, MEMBER, SHOP, barrier_of
from tests.helpers.waiting import GUARD_S

CLOSED = -1
"""In place of a status: the server has closed the connection or the stream."""
DEPTH = 10_000
"""Of nested input: far beyond every limit, and beyond Python's stack."""
READS, WATCHES = 2000, 300
"""How many answers and watches a client leaves unread."""
_numbers = itertools.count()


class Refused(Exception):
    """A way in has refused or ended something. Its own codes are translated to those of gRPC."""

    def __init__(self, status, text):
        super().__init__(status, text)
        self.status, self.text = status, text


@contextmanager
def closing_is_refusal():
    """Raises Refused for a connection that the server has closed. Silence stays a TimeoutError."""
    try:
        yield
    except TimeoutError:
        raise
    except (OSError, h2.exceptions.StreamClosedError) as error:
        raise Refused(CLOSED, repr(error)) from error


def push(link, data):
    """Sends what the connection takes without waiting, since the server may have stopped reading."""
    link.setblocking(False)
    with suppress(OSError):
        for start in range(0, len(data), 16384):
            link.sendall(data[start : start + 16384])


class Caller:
    """A client at one way in. It connects at its first call. Each method may raise Refused."""

    def __init__(self, way, token, certificate, namespace):
        self.way, self.token, self.certificate, self.namespace = way, token, certificate, namespace

    def dial(self):
        """A new connection."""
        return self.way.dial(self.certificate, self.namespace)

    def read(self):
        """Whether the cell's key exists."""
        raise NotImplementedError

    def write(self, value=b"1"):
        """Sets the cell's key."""
        raise NotImplementedError

    def call(self):
        """Makes one more call on a stream of calls. Without such streams, the connection is the stream."""
        self.write()

    def watch(self):
        """Begins a watch of the cell's key. Returns an iterator of events, which ends with Refused."""
        raise NotImplementedError

    def wait(self):
        """Makes a call that waits, after :meth:`Way.block`."""
        raise NotImplementedError

    def take(self, timeout_s):
        """Waits for an element of the cell's queue. A session of its own has that timeout."""
        raise NotImplementedError

    def nested(self):
        """Functions that each send a request which is nested ``DEPTH`` deep."""
        raise NotImplementedError

    def leave_events_unread(self):
        """Begins ``WATCHES`` watches of the cell's key, and reads nothing more."""
        for _ in range(WATCHES):
            self.watch()

    def leave_answers_unread(self):
        """Sends ``READS`` reads of the cell's key, and reads nothing more."""
        raise NotImplementedError


class Way(ExitStack):
    """One cell's use of a way in: it has a user, a name for its data and a source address of its own."""

    caller: ClassVar[type[Caller]]
    option: ClassVar[str]
    """The option of ``quorate serve`` that opens the listener."""
    role = MEMBER
    """What its users need."""
    certificate = ""
    """What a client with a token shows."""
    logged_out: ClassVar = {Status.UNAUTHENTICATED}
    """How it refuses a missing, wrong, expired or revoked token."""
    forbidden: ClassVar = {Status.PERMISSION_DENIED}
    """How it refuses a user without the right."""
    unread_events_mib: ClassVar[int]
    unread_answers_mib: ClassVar[int]
    """What the manual lets a server keep for a connection that reads nothing, with values of 512 KiB."""

    def __init__(self, site, node, user):
        super().__init__()
        self.site, self.node, self.user = site, node, user
        number = next(_numbers)
        self.name = f"cell-{number}"
        self.source = f"127.0.{1 + number // 250}.{2 + number % 250}"

    @property
    def pids(self):
        """The processes that serve it."""
        return [node.pid for node in self.site.nodes]

    def port(self, namespace):
        return self.node.ports[self.option]

    def connect(self, *, token=None, certificate=None, namespace=SHOP):
        """A client that shows the user's token or certificate, unless the arguments name others."""
        if certificate is None:
            certificate = self.certificate if self.user.token else self.user.name
        return self.caller(self, self.user.token if token is None else token, certificate, namespace)

    def neighbour(self):
        """A client of another, new user."""
        return self.connect(token=self.site.user(self.role).token)

    def cut_off(self, cause, use):
        """Other statuses with which a use may end, where the protocol cannot tell the cause."""
        return set()

    def dial_tcp(self, namespace=SHOP):
        """A connection before TLS. It is closed with the cell."""
        link = socket.create_connection((HOST, self.port(namespace)), GUARD_S, (self.source, 0))
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.enter_context(link)

    def dial(self, certificate, namespace=SHOP):
        """A connection with TLS. It is closed with the cell."""
        secure = functools.partial(self.site.context(certificate).wrap_socket, server_hostname=HOST)
        return self.enter_context(secure(self.dial_tcp(namespace)))

    # --- What unauthenticated clients send ---

    def unfinished(self):
        """Beginnings of conversations that make a server keep as much as possible."""
        raise NotImplementedError

    def logins(self, tokens):
        """The bytes of a connection that tries to write with as many of these tokens as it can carry."""
        raise NotImplementedError

    # --- What the administrator does with the cell's data ---

    def store(self, value=b"0", namespace=SHOP):
        self.site.root.map(self.name, namespace=namespace).put(KEY, value)

    def stored(self, namespace=SHOP):
        return self.site.root.map(self.name, namespace=namespace).get(KEY)

    def block(self, namespace=SHOP):
        """Makes :meth:`Caller.wait` wait. Returns a function that says whether it does."""
        return self.site.root.barrier(barrier_of(self.name), namespace=namespace).waiting
