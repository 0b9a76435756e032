"""Finds the leases of key spaces that may stand for locks, as those of etcd's clients do."""

from __future__ import annotations

from typing import Final

from quorate.primitives.types.etcd import machine_leases as etcd_leases
from quorate.primitives.types.etcd.machine import EtcdMachine
from quorate.primitives.types.kv import machine_leases as kv_leases
from quorate.primitives.types.kv.machine import KvMachine
from quorate.shards.replica.interfaces.store import StateView

TTL_MS_MAX: Final = 300_000
"""Longer leases make data expire, such as the events of Kubernetes, which last an hour."""
_TABLES: Final = {
    EtcdMachine.TYPE: (etcd_leases.LEASES, etcd_leases.ttl_ms_of),
    KvMachine.TYPE: (kv_leases.LEASES, kv_leases.ttl_ms_of),
}


def longest_ttl_ms(state: StateView, type_: int, prefix: bytes) -> int:
    """The longest such lease of the partition whose rows have this prefix; 0 if it has none."""
    if type_ not in _TABLES:
        return 0
    table, ttl_ms_of = _TABLES[type_]
    rows = state.scan(prefix + bytes((table,)), prefix + bytes((table + 1,)))
    return max([ttl_ms for _, row in rows if (ttl_ms := ttl_ms_of(row)) <= TTL_MS_MAX], default=0)
