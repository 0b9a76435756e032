"""Counts the usage of primitives in the groups that this node leads. The leader of group 0 requests these
counts to enforce quotas."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import trio

from quorate.primitives.wire.ids import GroupId, PrimitiveId, Revision, SlotId
from quorate.shards.engine.admin.observing import PRIMITIVE
from quorate.shards.node.stored_bytes import StoredBytes
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.store import StoredStates
from quorate.shards.replica.system.known_cluster import KnownCluster
from quorate.shards.replica.system.quotas import QuotaKind

CACHE_S: Final = 0.2
"""How long the counts of waiting calls and watches are cached."""

GatewayUse = Callable[[], tuple[PrimitiveId, int, int] | None]
"""A function that reports the usage of one etcd endpoint. It returns the id of the endpoint's key space, the
number of watches, and the number of waiting calls."""


class NamespaceUse:
    """Counts stored bytes, waiting calls and watches."""

    def __init__(
        self,
        cluster: KnownCluster,
        groups: Mapping[GroupId, GroupDriver],
        store: StoredStates,
        list_watched: Callable[[], Iterable[PrimitiveId]],
        gateways: Sequence[GatewayUse] = (),
    ) -> None:
        """``list_watched`` returns one primitive id for each watch that this node serves: the id of the
        watched primitive."""
        self._gateways: Final = gateways
        self._groups: Final = groups
        self._list_watched: Final = list_watched
        self.stored: Final = StoredBytes(cluster, groups, store)
        self._waiting: Counter[PrimitiveId] = Counter()
        self._watches: Counter[PrimitiveId] = Counter()
        self._counted_s = float("-inf")

    def measure(self, primitives: bytes, renew: bool) -> dict[str, int]:
        """Returns the total usage of the given primitives at this node, by kind. ``primitives`` contains one
        packed :data:`PRIMITIVE` struct per primitive. :meth:`StoredBytes.use` explains ``renew`` and the
        other keys of the result."""
        now = trio.current_time()
        if now >= self._counted_s + CACHE_S:
            self._counted_s = now
            self._waiting, self._watches = _count_waiting_calls(self._groups), Counter(self._list_watched())
            for key_space, watches, waiting in filter(None, (use() for use in self._gateways)):
                self._watches[key_space] += watches
                self._waiting[key_space] += waiting
        ids = [
            PrimitiveId(SlotId(slot), Revision(revision))
            for slot, revision, _ in PRIMITIVE.iter_unpack(primitives)
        ]
        return {
            **self.stored.use(primitives, renew),
            QuotaKind.WAITING: sum(self._waiting[id] for id in ids),
            QuotaKind.WATCHES: sum(self._watches[id] for id in ids),
        }


def _count_waiting_calls(groups: Mapping[GroupId, GroupDriver]) -> Counter[PrimitiveId]:
    """Counts the waiting calls of each primitive in the groups that this node leads."""
    counts: Counter[PrimitiveId] = Counter()
    for driver in groups.values():
        applier, waiters = driver.applying.opened, driver.applying.waiters
        if driver.leads and applier is not None and waiters.deferred:
            counts.update(applier.inspection.iter_awaited_ids(waiters.calls()))
    return counts
