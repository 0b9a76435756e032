"""Leases at the port of a node: many keys, many leases, and renewals beside a full quota or queue."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

import quorate
from quorate.bench.verify.etcd_api.requests import fields_of
from quorate.primitives.errors import Overloaded
from quorate.primitives.types.etcd.machine_leases import KEYS_MAX
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.etcd.wire.messages import Fields, encode
from quorate.shards.frontends.etcd.wire.refusals import NO_SPACE
from quorate.shards.node import maintenance, quotas
from tests.helpers.admin_requests import reached
from tests.helpers.devprocess import free_port
from tests.helpers.etcd_client import EtcdClient, Refused
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = pytest.mark.cluster


class Caller(EtcdClient):
    """A client for async tests."""

    async def lease(self, method: str, **fields: Any) -> Fields:
        path, request = f"/etcdserverpb.Lease/Lease{method}", encode(f"Lease{method}Request", fields)
        status, text, answer = await trio.to_thread.run_sync(self.call, path, request)
        if status:
            raise Refused(status, text)
        return fields_of(f"Lease{method}Response", answer)


@asynccontextmanager
async def serving(folder: Path) -> AsyncIterator[tuple[quorate.Client, Caller]]:
    port = free_port(1)
    address = f"127.0.0.1:{port + 300}"
    config = quorate.ReplicaConfig(
        name="n1", data=folder / "n1", listen=f"127.0.0.1:{port}", groups=1, etcd=(address,)
    )
    with guard_each_wait(2 * GUARD_S):
        async with quorate.Replica(config) as replica:
            await replica.ready()
            async with replica.client() as client:
                with Caller(address, GUARD_S) as caller:
                    yield client, caller


async def test_a_lease_with_many_keys_lists_them_all_and_is_whole_when_revoked(tmp_path: Path) -> None:
    keys = [b"%04d" % at for at in range(PAGE_ROWS_MAX + KEYS_MAX)]
    async with serving(tmp_path) as (client, caller):
        etcd = client.etcd()
        await caller.lease("Grant", ID=-7, TTL=600)
        for at in range(0, len(keys), 100):
            await etcd.transact([], [quorate.EtcdPut(key, b"", -7) for key in keys[at : at + 100]])
        assert (await caller.lease("TimeToLive", ID=-7, keys=True))["keys"] == keys
        assert (await caller.lease("Leases"))["leases"] == [{"ID": -7}]
        revision = (await caller.lease("Revoke", ID=-7))["header"]["revision"]
        assert await etcd.size(revision=revision) == 0
        assert (await caller.lease("Grant", ID=-7, TTL=600))["ID"] == -7


@pytest.mark.long("scenarios")
async def test_all_leases_are_listed(tmp_path: Path) -> None:
    ids = range(1, 2 * PAGE_ROWS_MAX + 2)
    async with serving(tmp_path) as (client, caller):
        async with trio.open_nursery() as nursery:
            for lease in ids:
                nursery.start_soon(lambda lease=lease: client.etcd().grant(600, lease=lease))
        assert (await caller.lease("Leases"))["leases"] == [{"ID": lease} for lease in ids]


@pytest.mark.long("scenarios")
@pytest.mark.interpreted
async def test_leases_fill_a_quota_and_are_still_renewed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance, "QUOTAS_S", 0.05)
    monkeypatch.setattr(quotas, "COUNT_S", 0.05)
    async with serving(tmp_path) as (client, caller):
        await client.etcd().put("a", "b")
        await client.admin("limits-set", "", "bytes", 2000)
        with pytest.raises(Refused, match=NO_SPACE):
            for lease in range(1, 100_000):
                await caller.lease("Grant", ID=lease, TTL=600)
        await reached(client)
        assert (await caller.lease("KeepAlive", ID=1))["TTL"] == 600
        await caller.lease("Revoke", ID=1)


@pytest.mark.long("scenarios")
@pytest.mark.interpreted
async def test_renewals_go_on_while_the_callers_other_commands_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = KeySpace.command

    def refuse(*_: object) -> None:
        raise Overloaded("too many calls")

    async def overloading(space: KeySpace, *arguments: Any) -> Any:
        monkeypatch.setattr(KeySpace, "command", command)
        answer = await command(space, *arguments)
        monkeypatch.setattr(space._client, "command", refuse)
        return answer

    async with serving(tmp_path) as (_, caller):
        monkeypatch.setattr(KeySpace, "command", overloading)
        await caller.lease("Grant", ID=1, TTL=600)
        assert (await caller.lease("KeepAlive", ID=1))["TTL"] == 600
