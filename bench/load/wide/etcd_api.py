"""Calls the etcd API through gRPC, and what nodes serve over HTTP: etcd's JSON gateway, and the metrics."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from http import HTTPStatus
from http.client import HTTPConnection
from random import randrange
from typing import Final, NamedTuple

import msgspec

from quorate.bench.harness.launcher import WAIT_SECONDS
from quorate.bench.harness.servers import fetch_text
from quorate.bench.load.wide.subjects import COUNTER, ETCD, TEXT, etcd_key
from quorate.bench.load.wide.trials import Interface, Like, Target, Trial, in_thread
from quorate.bench.verify.etcd_api.client import EtcdConnection
from quorate.bench.verify.etcd_api.scene import PATHS, Call
from quorate.shards.frontends.etcd.wire.messages import Fields

Request = Callable[[int], Fields]
"""Returns the fields of a request to a key space of this size."""


def _get(size: int) -> Fields:
    return {"key": etcd_key(size, randrange(size))}


def _put(size: int) -> Fields:
    return {**_get(size), "value": TEXT.encode()}


def _all(size: int) -> Fields:
    return {"key": etcd_key(size, 0), "range_end": etcd_key(size, size)}


def _update(size: int) -> Fields:
    """Returns a transaction that replaces a key's value if the key exists."""
    put = _put(size)
    is_there = {"key": put["key"], "result": 1, "target": 0, "version": 0}
    return {"compare": [is_there], "success": [{"request_put": put}]}


def _call(method: str, request: Request, like: Like, connection: EtcdConnection, size: int) -> int:
    for _ in range(like.repeats):
        for call in [
            Call(connection.begin(PATHS[method]), method, request(size)) for _ in range(like.callers)
        ]:
            call.answer()
    return like.repeats * like.callers


def _list(connection: EtcdConnection, size: int) -> int:
    return len(Call(connection.begin(PATHS["Range"]), "Range", _all(size)).answer().kvs)


@asynccontextmanager
async def _connect(target: Target) -> AsyncIterator[EtcdConnection]:
    with EtcdConnection(target.etcd, WAIT_SECONDS) as connection:
        connection.widen_window()
        yield connection


_CALLS: Final[tuple[tuple[str, str, Request, Like], ...]] = (
    ("Range of a key", "Range", _get, Like.GET),
    ("Range of a key alone", "Range", _get, Like.LONE_GET),
    ("Range with limit 10", "Range", lambda size: {**_all(size), "limit": 10}, Like.LONE_GET),
    ("Put", "Put", _put, Like.PUT),
    ("Put alone", "Put", _put, Like.LONE_PUT),
    ("Txn", "Txn", _update, Like.PUT),
    ("LeaseGrant", "LeaseGrant", lambda _: {"TTL": 3600}, Like.PUT),
)
ETCD_API: Final = Interface(
    [
        *(
            Trial(f"etcd {name}", ETCD, like, in_thread(_call, method, request, like))
            for name, method, request, like in _CALLS
        ),
        Trial("etcd Range, each", ETCD, Like.GET, in_thread(_list)),
    ],
    _connect,
    has_own_client=False,
)


class _Http(NamedTuple):
    gateway: HTTPConnection
    admin_address: str


def _post(path: str, request: Request, http: _Http, size: int) -> int:

    http.gateway.request("POST", path, msgspec.json.encode(request(size)))  # Bytes become base64.
    response = http.gateway.getresponse()
    body = response.read()
    if response.status != HTTPStatus.OK:
        raise RuntimeError(f"{path} failed: {body.decode()}")
    return size if request is _all else 1


def _scrape(http: _Http, size: int) -> int:
    fetch_text(f"http://{http.admin_address}/metrics")
    return 1


@asynccontextmanager
async def _connect_http(target: Target) -> AsyncIterator[_Http]:
    with closing(HTTPConnection(target.etcd, timeout=WAIT_SECONDS)) as gateway:
        yield _Http(gateway, target.admin)


HTTP: Final = Interface(
    [
        Trial("etcd Range of a key alone", ETCD, Like.LONE_GET, in_thread(_post, "/v3/kv/range", _get)),
        Trial("etcd Put alone", ETCD, Like.LONE_PUT, in_thread(_post, "/v3/kv/put", _put)),
        Trial("etcd Range, each", ETCD, Like.GET, in_thread(_post, "/v3/kv/range", _all)),
        Trial("metrics", COUNTER, Like.LONE_GET, in_thread(_scrape)),
    ],
    _connect_http,
    has_own_client=False,
)
