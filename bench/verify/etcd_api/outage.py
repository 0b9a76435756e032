"""Trials of outages in a cluster of three members. The client stays connected to one member, and that member
keeps running."""

from __future__ import annotations

import signal
from typing import Any, Final

from quorate.bench.verify.etcd_api.client import EtcdConnection
from quorate.bench.verify.etcd_api.operating import grpc_health, health
from quorate.bench.verify.etcd_api.scene import PATIENCE_S, Observations, Refused, Scene, step
from quorate.bench.verify.etcd_api.streams import Renewals, Watches
from quorate.bench.verify.etcd_api.systems import System
from quorate.shards.frontends.etcd.wire.messages import decode, encode

_NEEDS_LEADER: Final = {"hasleader": "true"}
_TTL_S: Final = 7
"""A lease TTL that is shorter than the outage in ``majority_away``."""
_LOCAL_TIMEOUT_S: Final = 3.0
"""The timeout for requests that a member can answer without a leader."""


def _create(scene: Scene, number: int) -> int:
    """Puts a new key exactly once, however many tries that takes. Returns its revision."""
    key = scene.key(number)
    request = {"compare": [{"key": key}], "success": [step("put", key=key)]}
    scene.eventually(lambda: scene.verdict("Txn", **request) == "answered")
    revision: int = scene.do("Range", key=key).kvs[0].mod_revision
    return revision


def _renew(scene: Scene, lease: int) -> list[tuple[int, int]]:
    """Renews a lease as etcd's clients do, retrying on a new stream whenever a stream fails."""
    answers: list[tuple[int, int]] = []

    def is_answered() -> bool:
        answers.extend(Renewals(scene).renew([lease], is_end=True))
        return bool(answers)

    scene.eventually(is_answered)
    return answers


def _status(scene: Scene) -> Any:
    try:
        status = scene.do("Status")
    except Refused as refusal:
        return list(refusal.args)
    return [scene.relative(status.header.revision), status.leader, list(status.errors), status.raftIndex > 0]


def _keys_at(scene: Scene, address: str) -> Any:
    with EtcdConnection(address, PATIENCE_S) as client:
        status, text, data = client.call("/etcdserverpb.KV/Range", encode("RangeRequest", scene.all))
    return [status, text] if status else scene.summary(decode("RangeResponse", data))


def majority_away(scene: Scene, system: System) -> Observations:
    """The other two members are frozen or killed for longer than the lease TTL, and then come back."""
    stop_signal = signal.Signals[scene.pick("signal", "SIGSTOP", "SIGKILL")]
    others = [address for address in system.addresses if address != scene.address]
    plain_watches, leader_watches, renewals = (
        Watches(scene),
        Watches(scene, _NEEDS_LEADER),
        Renewals(scene, _NEEDS_LEADER),
    )
    plain_watches.add(scene.all)
    leader_watches.add(scene.all)
    kept, abandoned = scene.grant(_TTL_S), scene.grant(_TTL_S)
    # This key does not use the ``kept`` lease, because etcd loses that lease in some runs.
    scene.do("Put", key=scene.key(0))
    before = scene.do("Put", key=scene.key(1), lease=abandoned).header.revision
    leader_watches.wait_for_revision(before)
    yield "renewed before", renewals.renew([kept, abandoned])

    for address in others:
        system.send_signal(address, stop_signal)
    try:
        yield "watch that requires a leader", leader_watches.wait_for_end()
        late_watches = Watches(scene)
        yield from _without_leader(scene, late_watches, before)
        yield "renewals that require a leader", renewals.state()
    finally:
        for address in others:
            if stop_signal == signal.SIGKILL:
                system.restart(address)
            else:
                system.send_signal(address, signal.SIGCONT)

    _renew(scene, kept)
    yield (
        "the abandoned lease expires",
        scene.eventually(lambda: _renew(scene, kept) and not scene.do("Range", key=scene.key(1)).count),
    )
    yield "the renewed lease lives", [ttl for _, ttl in _renew(scene, kept)] == [_TTL_S]
    last = _create(scene, 2)
    scene.do("Put", key=scene.key(0))
    for name, watches in (("watch from before", plain_watches), ("watches begun meanwhile", late_watches)):
        watches.wait_for_revision(last + 1)
        yield name, watches.summarize()
    system.wait()
    yield "keys at each member", [_keys_at(scene, address) for address in system.addresses]
    yield "/health afterwards", health(scene)
    yield "requiring a leader afterwards", scene.verdict("Range", _NEEDS_LEADER, **scene.all)


def _without_leader(scene: Scene, late_watches: Watches, revision: int) -> Observations:
    read = scene.begin("Range", **scene.all)
    requests = [{**scene.all, "start_revision": start} for start in (0, revision, revision + 1)]
    yield "new watches are confirmed", late_watches.add(*requests, seconds=_LOCAL_TIMEOUT_S)
    refused = Watches(scene, _NEEDS_LEADER)
    refused.add(scene.all, seconds=_LOCAL_TIMEOUT_S)
    yield "new watch that requires a leader", refused.state()
    yield "status", _status(scene)
    yield "members", len(scene.do("MemberList").members)
    yield "serializable read", scene.observe("Range", **scene.all, serializable=True)
    yield "read that requires a leader", scene.observe("Range", _NEEDS_LEADER, **scene.all, serializable=True)
    yield "removal that requires a leader", scene.observe("DeleteRange", _NEEDS_LEADER, key=scene.key(9))
    yield "/health", health(scene)
    yield "/health of the member", health(scene, "?serializable=true")
    yield "gRPC's health check", grpc_health(scene)
    yield "linearizable read", scene.outcome(read)


def leader_killed(scene: Scene, system: System) -> Observations:
    """The leader is killed and not restarted. Meanwhile a client of another member watches keys and renews
    leases."""
    watches = Watches(scene)
    watches.add(scene.all)
    leases = [scene.grant(_TTL_S) for _ in range(scene.pick("leases", 3, 30))]
    scene.do(
        "Txn", success=[step("put", key=scene.key(index), lease=lease) for index, lease in enumerate(leases)]
    )
    yield "renewed before", Renewals(scene).renew(leases)
    for leader in set(system.leaders()) - {scene.address}:
        system.send_signal(leader, signal.SIGKILL)
    late_watches = Watches(scene)
    late_watches.add(scene.all)
    yield "renewed afterwards", [_renew(scene, lease) for lease in leases]
    last = _create(scene, len(leases))
    yield "keys", scene.observe("Range", **scene.all)
    for name, stream in (("watch from before", watches), ("watch begun meanwhile", late_watches)):
        stream.wait_for_revision(last)
        yield name, stream.summarize()
