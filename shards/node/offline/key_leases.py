"""Finds and revokes the key-space leases that a client may be using to hold a lock. etcd's clients implement
locks with such leases."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from quorate.primitives.host.applier import Applier
from quorate.primitives.types.etcd import machine_leases as etcd_leases
from quorate.primitives.types.etcd.machine import EtcdMachine
from quorate.primitives.types.kv import machine_leases as kv_leases
from quorate.primitives.types.kv.machine import KvMachine
from quorate.shards.replica.interfaces.store import StateView, StoreDamaged

TTL_MS_MAX: Final = 300_000
"""A lease that is longer than this limit is assumed to be an expiry time for data, rather than the lease of a
lock. For example, Kubernetes keeps events for an hour."""
_TABLES: Final = {
    EtcdMachine.TYPE: (etcd_leases.LEASES, etcd_leases.ttl_ms_of, etcd_leases.revoke),
    KvMachine.TYPE: (kv_leases.LEASES, kv_leases.ttl_ms_of, kv_leases.revoke),
}


def _iter_leases(state: StateView, type_: int, prefix: bytes, ttl_ms_max: float) -> Iterator[tuple[int, int]]:
    """Yields the id and the time to live of a partition's leases. Skips leases whose time to live exceeds
    ``ttl_ms_max``. A lease that belongs to a session has a time to live of 0."""
    if type_ in _TABLES:
        table, ttl_ms_of, _ = _TABLES[type_]
        for key, row in state.scan(prefix + bytes((table,)), prefix + bytes((table + 1,))):
            if (ttl_ms := ttl_ms_of(row)) <= ttl_ms_max:
                yield int.from_bytes(key[-8:], "big", signed=True), ttl_ms


def longest_ttl_ms(state: StateView, type_: int, prefix: bytes) -> int:
    """Returns the longest time to live among a partition's leases, or 0 if there is no lease. Ignores leases
    longer than ``TTL_MS_MAX``. ``prefix`` is the key prefix of the partition's rows."""
    return max([ttl_ms for _, ttl_ms in _iter_leases(state, type_, prefix, TTL_MS_MAX)], default=0)


def revoke_short_leases(
    applier: Applier, state: StateView, type_: int, prefix: bytes, waited_s: float, flush: Callable[[], None]
) -> None:
    """Revokes a partition's leases whose time to live is at most ``TTL_MS_MAX`` or at most ``waited_s``, in
    the order of their ids. ``flush`` writes the applier's changes. Raises :class:`StoreDamaged`."""
    for lease, _ in list(_iter_leases(state, type_, prefix, max(TTL_MS_MAX, 1000 * waited_s))):
        _, _, revoke = _TABLES[type_]
        if not applier.run_offline(prefix, revoke, lease):
            raise StoreDamaged(f"group {applier.group} cannot revoke the lease {lease}: use another backup")
        flush()
