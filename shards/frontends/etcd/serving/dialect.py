"""etcd's words and limits, for its port."""

from __future__ import annotations

from typing import Final

from quorate.shards.frontends.etcd.logins import translated
from quorate.shards.frontends.etcd.wire.refusals import STOPPED, TOO_MANY_REQUESTS
from quorate.shards.frontends.etcd.wire.weights import Weight, check_parts
from quorate.shards.frontends.grpc.dialect import Dialect


def _weigh(path: bytes, message: bytes) -> tuple[int, bool]:
    weight = Weight(path, message)
    return weight.entries, weight.is_local


ETCD: Final = Dialect(
    "etcd", stopped=STOPPED, overloaded=TOO_MANY_REQUESTS, urgent=(b"/LeaseKeepAlive", b"/lease/keepalive"),
    weigh=_weigh, refuse=translated, check=check_parts, direct_read=b"/etcdserverpb.KV/Range",
    may_use_tls_1_2=True, has_silent_streams=True,
)
