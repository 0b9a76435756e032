"""The texts and limits in which the etcd API and the gRPC API differ."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.shards.engine.access.standing import Denial
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.connection import STREAMS_MAX


class Dialect:
    """The error texts, limits and hooks that adapt the shared gRPC server to one API."""

    def __init__(
        self,
        name: str,
        *,
        stopped: str,
        overloaded: str,
        urgent: tuple[bytes, ...],
        refuse: Callable[[Denial], Failure],
        batch: bytes = b"",
        weigh: Callable[[bytes, bytes], tuple[int, bool]] | None = None,
        is_read: Callable[[bytes], bool] = lambda path: False,
        check: Callable[[bytes, bytes], None] | None = None,
        direct_read: bytes = b"",
        no_http: bytes = b"",
        may_use_tls_1_2: bool = False,
        has_silent_streams: bool = False,
        streams_max: int = STREAMS_MAX,
        leave_s: float = 1.0,
    ) -> None:
        self.name: Final = name
        """The API's name in log messages, as in "the port for NAME"."""
        self.stopped: Final = stopped
        """The status text for streams when the port closes."""
        self.overloaded: Final = overloaded
        """The status text for a call whose connection holds too many bytes of requests."""
        self.urgent: Final = urgent
        """The path suffixes of urgent streams. These streams never wait when the connection is congested,
        because a delay would let leases expire."""
        self.batch: Final = batch
        """The path of the stream that carries many calls. One such stream per connection never waits for
        other streams."""
        self.weigh: Final = weigh
        """A function that estimates a unary call's cost from its path and request. It returns the maximum
        number of entries in the answer, and whether the call needs no leader. It may raise Failure. The
        attribute is None if calls must not queue behind each other, because they go to many groups."""
        self.is_read: Final = is_read
        """Returns whether the unary call with a given path only reads, so that it may be repeated. Used only
        if ``weigh`` is None."""
        self.check: Final = check
        """A function that checks a request's size before it is decoded. It is used for streams, and for calls
        that run without a task. It raises Failure if decoding would cost too much."""
        self.refuse: Final = refuse
        """Converts a denial by the gate to this API's error."""
        self.direct_read: Final = direct_read
        """The path of the read-only method that runs without a task. Its calls may be repeated."""
        self.no_http: Final = no_http
        """If not empty, the response body for every request that is not gRPC."""
        self.may_use_tls_1_2: Final = may_use_tls_1_2
        """Whether the node's setting that allows TLS 1.2 applies to this API."""
        self.has_silent_streams: Final = has_silent_streams
        """Whether clients open streams long before their first request."""
        self.leave_s: Final = leave_s
        """The seconds that calls in flight get to finish when the node stops."""
        self.streams_max: Final = streams_max
        """The HTTP/2 limit on concurrent calls per connection. Clients silently queue any further calls."""
