"""The settings of every connection that a load makes to etcd.

A target is either the addresses of a cluster that the harness started, or the URL of a running one:
``http[s]://host:port[,host:port…][/prefix][?ca=…&cert=…&key=…]``. If the target is a URL, the user and
password are read from etcdctl's environment variables.
"""

from __future__ import annotations

import json
import math
import os
import time
from base64 import urlsafe_b64decode
from functools import cache
from pathlib import Path
from typing import Any

import aetcd
import grpc
from aetcd import rpc

from quorate.router.addresses import ClusterUrl, parse_url
from quorate.router.tls.certificates import Tls


def parse_target(target: str) -> ClusterUrl:
    """Parses a list of etcd addresses, or an etcd URL. The result's namespace is the key prefix. Raises
    ValueError."""
    if "://" not in target:
        return ClusterUrl(tuple(target.split(",")), "")
    return parse_url(target.replace("http", "quorate", 1))


def connect(target: str, number: int = 0, **options: Any) -> Any:
    """Returns a client for the target's address at index ``number``, wrapping around. ``options`` configure
    its gRPC channel."""
    cluster = parse_target(target)
    address = cluster.addresses[number % len(cluster.addresses)]
    user, password = _read_login() if "://" in target else (None, None)
    if cluster.tls is not None:
        channel = grpc.aio.secure_channel(address, _load_credentials(cluster.tls), list(options.items()))
        return _TlsClient(channel, user, password)
    host, _, port = address.rpartition(":")
    if user is None:
        return aetcd.Client(host=host, port=int(port), options=options)
    return _PlainClient(user, password, host=host, port=int(port), options=options)


def _read_login() -> tuple[str | None, str | None]:
    user, password = os.environ.get("ETCDCTL_USER", ""), os.environ.get("ETCDCTL_PASSWORD", "")
    if not password:
        user, _, password = user.partition(":")
    return (user, password) if user else (None, None)


@cache
def _load_credentials(files: Tls) -> Any:
    paths = (files.ca, files.key or files.cert, files.cert)
    return grpc.ssl_channel_credentials(*(Path(path).read_bytes() if path else None for path in paths))


def _renewal_time(token: str) -> float:
    """Returns the Unix time halfway to the expiry of a JWT. Returns infinity for etcd's simple tokens, which
    do not expire while in use."""
    if token.count(".") != 2:
        return math.inf
    claims, now = json.loads(urlsafe_b64decode(token.split(".")[1] + "==")), time.time()
    return now + max((float(claims.get("exp", math.inf)) - now) / 2, 1.0)


class _Login:
    """Renews the auth token of one client before the token expires. aetcd itself does not renew tokens."""

    def __init__(self, user: str, password: str | None) -> None:
        self._request = rpc.AuthenticateRequest(name=user, password=password)
        self._renew_at: float | None = None

    async def ensure_token(self, client: Any) -> None:
        """Logs in if the client has no token, or if its token is due for renewal. Raises ClientError."""
        if client.metadata is not None:
            if self._renew_at is None:
                self._renew_at = _renewal_time(dict(client.metadata)["token"])
            if time.time() < self._renew_at:
                return
        self._renew_at = math.inf  # Other callers use the old token meanwhile.
        try:
            answer = await rpc.AuthStub(client.channel).Authenticate(self._request)
            client.metadata = (("token", answer.token),)
        except rpc.AioRpcError as error:
            raise aetcd.ClientError(error.details()) from error
        finally:
            self._renew_at = None


class _PlainClient(aetcd.Client):  # type: ignore[misc]  # aetcd has no types.
    """A client with a login and without TLS."""

    def __init__(self, user: str, password: str | None, **settings: Any) -> None:
        super().__init__(username=user, password=password, **settings)
        self._login = _Login(user, password)

    async def connect(self) -> None:
        """Connects and logs in if necessary. aetcd calls this before each request."""
        await super().connect()
        await self._login.ensure_token(self)


class _TlsClient(aetcd.Client):  # type: ignore[misc]  # aetcd has no types.
    """An aetcd client on a ready-made TLS channel, since aetcd itself has no TLS. It cannot watch, because
    aetcd's watcher is private."""

    def __init__(self, channel: Any, user: str | None, password: str | None) -> None:
        super().__init__()
        self.channel = channel
        self.kvstub, self.leasestub = rpc.KVStub(channel), rpc.LeaseStub(channel)
        self.clusterstub, self.maintenancestub = rpc.ClusterStub(channel), rpc.MaintenanceStub(channel)
        self._login = _Login(user, password) if user else None

    async def connect(self) -> None:
        """Logs in if necessary. aetcd calls this before each request."""
        if self._login is not None:
            await self._login.ensure_token(self)
