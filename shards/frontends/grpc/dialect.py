"""The texts and limits in which the etcd API and the gRPC API differ."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.shards.engine.access.standing import Denial
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.connection import STREAMS_MAX


class Dialect:
    """The words and limits of one interface."""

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
        """For the log: "the port for NAME"."""
        self.stopped: Final = stopped
        """The status text for streams when the port closes."""
        self.overloaded: Final = overloaded
        """The status text for a call whose connection holds too many bytes of requests."""
        self.urgent: Final = urgent
        """How the paths of the streams end that never wait for others: leases would end."""
        self.batch: Final = batch
        """The path of a stream that carries many calls. One of a connection never waits for other streams."""
        self.weigh: Final = weigh
        """For the path and request of a unary call: the most entries that its answer can have, and whether it
        needs no leader. May raise Failure. None if calls go to many groups, and so must not take turns."""
        self.is_read: Final = is_read
        """Without ``weigh``: whether a unary call with this path may be made again."""
        self.check: Final = check
        """Raises Failure for the request of a stream or direct call that would cost too much to decode."""
        self.refuse: Final = refuse
        """Translates a denial of the gate."""
        self.direct_read: Final = direct_read
        """The path of the direct method that only reads, so that its calls may be made again."""
        self.no_http: Final = no_http
        """If given, the answer to every request that is not gRPC."""
        self.may_use_tls_1_2: Final = may_use_tls_1_2
        """Whether the node's setting for that version applies."""
        self.has_silent_streams: Final = has_silent_streams
        """Whether clients open streams long before their first request."""
        self.leave_s: Final = leave_s
        """When the node stops, calls in flight may take this long."""
        self.streams_max: Final = streams_max
        """HTTP/2's limit for the calls of a connection. Clients hold further calls back in silence."""
