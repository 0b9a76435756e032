"""A key space as the port for etcd uses it, over a group in the process."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from quorate.primitives.host.rows.layout import table_prefix
from quorate.primitives.replicated import versions as kv_versions
from quorate.primitives.types.etcd.handle import Etcd
from quorate.primitives.types.etcd.wire import EtcdPut
from quorate.primitives.wire.records import Answer
from quorate.router.session.settings import SessionSettings
from quorate.shards.frontends.etcd.space import KeySpace
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort


class SpacePort(LocalPort):
    """Notes the queries, and lets something happen after each."""

    def __init__(self) -> None:
        super().__init__(Group(flush_every=3))
        self.asked: list[int] = []
        self.meanwhile: Callable[[], Any] | None = None
        self.other = Etcd(LocalPort(self.group), "")
        """Another client."""
        client: Any = self
        self.driver = SimpleNamespace(core=SimpleNamespace(settings=SessionSettings()))
        self.space = KeySpace(client, "")

    async def query(self, ref: Any, op: int, *args: Any, **options: Any) -> Answer | None:
        self.asked.append(op)
        answer = await super().query(ref, op, *args, **options)
        if self.meanwhile is not None:
            await self.meanwhile()
        return answer

    async def fill(self, count: int, value: bytes = b"", prefix: bytes = b"k") -> list[bytes]:
        keys = [b"%b%05d" % (prefix, number) for number in range(count)]
        step = 10 if len(value) > 5000 else 125
        for first in range(0, count, step):
            await self.other.transact([], [EtcdPut(key, value) for key in keys[first : first + step]])
        return keys

    async def compact(self) -> None:
        """Changes a key, and compacts all before."""
        await self.other.compact(await self.other.put("beat", ""))
        self.group.settle()

    def versions(self) -> int:
        """How many former entries are stored."""
        primitive = self.space.ref.primitive
        assert primitive is not None
        prefix = table_prefix(primitive.slot, primitive, 0, kv_versions.VERSIONS)
        return sum(key.startswith(prefix) for key in self.group.state())
