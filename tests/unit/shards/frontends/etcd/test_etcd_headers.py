"""What a node says about itself: the term in its headers, and its address in the member list."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

import quorate
import quorate.blocking
from quorate.bench.verify.etcd_api.requests import fields_of
from quorate.ops.backups import restoring
from quorate.router.slots import slot_of_name
from quorate.shards.engine.registration import Registration
from quorate.shards.frontends.etcd.wire.messages import encode
from quorate.shards.node.offline.restoring import RestoreOptions
from tests.helpers.etcd_client import EtcdClient
from tests.helpers.ports import free_ports
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


class Node:
    """A node in this process, with a client of each API."""

    def __init__(self, native: quorate.blocking.Client, etcd: EtcdClient, port: int) -> None:
        self.native, self.etcd, self.port = native, etcd, port

    def term(self) -> int:
        """The term, which every kind of answer must agree on."""
        ask = self.etcd.ask
        status, lease = ask("Status"), ask("LeaseGrant", TTL=60)
        answers = [
            status,
            lease,
            ask("Put", key=b"k"),
            ask("Put", key=b"k", prev_kv=True),
            ask("Range", key=b"k"),
            ask("Range", key=b"k", limit=1),
            ask("Txn"),
            ask("MemberList"),
            ask("Lock", name=b"%d" % lease["ID"], lease=lease["ID"]),
        ]
        watch = self.etcd.begin("/etcdserverpb.Watch/Watch")
        watch.send(encode("WatchRequest", {"create_request": {"key": b"other"}}))
        answers.append(fields_of("WatchResponse", next(watch.messages())))
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=GUARD_S)) as link:
            link.request("POST", "/v3/kv/range", '{"key": "aw=="}')
            answers.append(json.load(link.getresponse()))
        (term,) = {status["raftTerm"], *(int(one["header"]["raft_term"]) for one in answers)}
        return int(term)

    def move(self) -> None:
        """Moves the key space to the other group."""
        shard_map = self.native.shard_map()
        slot = slot_of_name(shard_map.salt, "", "etcd")
        self.native.admin("slot-move", 3 - shard_map.group(slot), slot, slot)
        wait_until(lambda: self.native.shard_map().epoch(slot) > shard_map.epoch(slot))

    def save(self, file: Path) -> None:
        stream = self.etcd.begin("/etcdserverpb.Maintenance/Snapshot")
        stream.send(b"", is_end=True)
        file.write_bytes(b"".join(fields_of("SnapshotResponse", one)["blob"] for one in stream.messages()))


@contextmanager
def running(data: Path, **more: Any) -> Iterator[Node]:
    own, port = free_ports(2)
    config = quorate.ReplicaConfig(
        name="n1", data=data, listen=f"127.0.0.1:{own}", etcd=f"127.0.0.1:{port}", groups=2, **more
    )
    with quorate.blocking.Replica(config) as replica:
        replica.ready()
        with replica.client() as native, EtcdClient(f"127.0.0.1:{port}", GUARD_S) as etcd:
            etcd.ask("Put", key=b"k")
            yield Node(native, etcd, port)


def test_the_term_rises_with_each_election_move_and_restore(tmp_path: Path) -> None:
    with running(tmp_path / "first") as node:
        terms = [node.term()]
        node.save(tmp_path / "backup")
    with running(tmp_path / "first") as node:
        terms.append(node.term())
        for _ in range(2):
            node.move()
            terms.append(node.term())
    restoring.restore(tmp_path / "backup", tmp_path / "second", "n1", RestoreOptions(), lock_wait_s=0)
    with running(tmp_path / "second") as node:
        terms.append(node.term())
    assert terms == sorted(set(terms)) and terms[-1] < 1 << 63


def test_a_node_lists_its_present_address_before_the_cluster_has_recorded_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stale = (("service:etcd", "former.example:2379"),)
    monkeypatch.setattr(Registration, "_add_own_labels", lambda *_: stale)
    with running(tmp_path) as node:
        [member] = node.etcd.ask("MemberList")["members"]
        assert member["clientURLs"] == [f"http://127.0.0.1:{node.port}"]


def test_the_member_list_has_the_advertised_address(tmp_path: Path) -> None:
    with running(tmp_path, etcd_advertise="outer.example:32379") as node:
        wanted = [["http://outer.example:32379"]]
        wait_until(lambda: [one["clientURLs"] for one in node.etcd.ask("MemberList")["members"]] == wanted)
