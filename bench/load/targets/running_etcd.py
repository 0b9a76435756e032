"""Checks a running etcd before a run, and removes the run's keys afterwards."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from importlib.metadata import version
from typing import Any, Final

from aetcd.exceptions import ClientError, ConnectionFailedError

from quorate.bench.load.peers.catalog import ETCD_WORKLOADS
from quorate.bench.load.peers.etcd_load import MODULE
from quorate.bench.load.runs.options import OPTIONS
from quorate.bench.load.targets.connections import REACH_SECONDS
from quorate.bench.load.targets.etcd_connections import connect, parse_target
from quorate.bench.load.targets.names import new_prefix
from quorate.bench.load.targets.running import RunningCluster
from quorate.primitives.errors import QuorateError, Unavailable

_NEEDS_WATCHES: Final = frozenset({"fanout", "lock-contended", "idle_watchers"})
"""The workloads and options that need watches. They are unavailable over TLS, because the TLS client cannot
watch."""


async def inspect_cluster(url: str) -> RunningCluster:
    """Returns a description of the cluster, without writing any data. Raises QuorateError if an address is
    not serving, or if the user lacks permission to delete the run's keys afterwards."""
    cluster = parse_target(url)
    prefix = f"/{cluster.namespace}/{new_prefix()}" if cluster.namespace else new_prefix()
    for number in range(len(cluster.addresses)):
        async with _open_client(url, number) as client:
            await client.delete_prefix(prefix.encode())
    async with _open_client(url, 0) as client:
        members = [member async for member in client.members()]
        try:
            release = (await client.status()).version
        except ClientError:  # Some etcd releases report their status only to the user root.
            release = "of an unknown release"
    workloads = ETCD_WORKLOADS - {"recovery"}
    return RunningCluster(
        name="etcd",
        title="etcd (Python, aetcd)",
        target=url,
        prefix=prefix,
        nodes=len(members),
        groups=None,
        versions=f"etcd {release}, aetcd {version('aetcd')}",
        workloads=workloads if cluster.tls is None else workloads - _NEEDS_WATCHES,
        options=tuple(name for name in OPTIONS if cluster.tls is None or name not in _NEEDS_WATCHES),
        module=MODULE,
        remove_names=lambda: asyncio.run(remove_names(url, prefix)),
    )


async def remove_names(url: str, prefix: str) -> None:
    """Deletes the keys under ``prefix`` through the first address that serves. Raises QuorateError."""
    failures = []
    for number in range(len(parse_target(url).addresses)):
        try:
            async with _open_client(url, number) as client:
                deleted = True
                # Repeat, because the last writes of a killed load may arrive after the first deletion.
                while deleted:
                    deleted = bool((await client.delete_prefix(prefix.encode())).deleted)
            return
        except Unavailable as error:
            failures.append(str(error))
    raise Unavailable("; ".join(failures))


@asynccontextmanager
async def _open_client(url: str, number: int) -> AsyncIterator[Any]:
    """Opens a client for a ``with`` block, and puts a timeout on the block. Converts the client's errors to
    QuorateError, with the server's address in the message."""
    server_label = f"etcd at {parse_target(url).addresses[number]}"
    try:
        async with asyncio.timeout(REACH_SECONDS), connect(url, number) as client:
            yield client
    except TimeoutError:
        raise Unavailable(f"{server_label}: no answer within {REACH_SECONDS} s") from None
    except ConnectionFailedError as error:
        raise Unavailable(f"{server_label}: {error}") from None
    except ClientError as error:
        raise QuorateError(
            f"{server_label}: {error}; set ETCDCTL_USER=NAME:PASSWORD if it needs a login"
        ) from None
