"""What operators of etcd use, at one node: probes, alarms, snapshots, compaction and the audit log."""

from __future__ import annotations

import hashlib
import os
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

import quorate
import quorate.blocking
from quorate.ops.backups import restoring
from quorate.ops.backups.archive import BackupDamaged
from quorate.ops.backups.streaming import stream_backup
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.ops.nodes.new_tokens import new_token
from quorate.shards.frontends.etcd import gateway
from quorate.shards.frontends.etcd.services import compaction
from quorate.shards.frontends.etcd.wire.messages import decode, encode
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.logs import log
from quorate.shards.node import maintenance
from quorate.shards.node.offline.restoring import RestoreOptions
from tests.helpers.etcd_client import EtcdClient, Refused
from tests.helpers.waiting import GUARD_S, wait_until
from tests.unit.shards.frontends.etcd_node import Node, running

pytestmark = pytest.mark.cluster
DENIED = "etcdserver: permission denied"


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node with access control, the administrator root, and the user writer."""
    with running(tmp_path_factory.mktemp("secured")) as node:
        node.admin("role-set", "team", "write", None, "etcd", "", True)
        node.add_user("writer", "team")
        with quorate.blocking.connect(node.url, token=node.add_user("root", "admin")) as client:
            client.admin("access-switch", True)
        yield node


def snapshot(client: EtcdClient) -> bytes:
    stream = client.begin("/etcdserverpb.Maintenance/Snapshot")
    stream.send(b"", is_end=True)
    data = b"".join(decode("SnapshotResponse", message).blob for message in stream.messages())
    if stream.status:
        raise Refused(stream.status, stream.text)
    return data


def test_probes_need_no_login(secured: Node) -> None:
    assert secured.page("/health") == (200, '{"health":"true","reason":""}')
    assert secured.page("/livez") == secured.page("/readyz/linearizable_read") == (200, "ok\n")
    assert "[+]data_corruption ok\n" in secured.page("/readyz?verbose")[1]
    assert secured.page("/readyz/other")[0] == 404
    families = text_string_to_metric_families(secured.page("/metrics")[1])
    metrics = {sample.name: sample.value for family in families for sample in family.samples}
    assert metrics["etcd_server_has_leader"] == metrics["etcd_server_is_leader"] == 1
    assert metrics["process_resident_memory_bytes"] > 0 < metrics["etcd_mvcc_db_total_size_in_bytes"]
    other = encode("HealthCheckRequest", {"service": "other"})
    with secured.client() as client:
        assert client.call("/grpc.health.v1.Health/Check", b"") == (0, "", b"\x08\x01")
        assert client.call("/grpc.health.v1.Health/Check", other).status == Status.NOT_FOUND
        for request, state in ((b"", b"\x08\x01"), (other, b"\x08\x03")):
            stream = client.begin("/grpc.health.v1.Health/Watch")
            stream.send(request, is_end=True)
            assert next(stream.messages()) == state
        strangers = secured.gateway.counts().unauthenticated_calls
        for method in ("Status", "MemberList"):
            with pytest.raises(Refused, match="user name is empty"):
                client.ask(method)
        assert secured.gateway.counts().unauthenticated_calls == strangers + 2


def test_an_administrator_raises_and_disarms_an_alarm(secured: Node) -> None:
    alarm = {"memberID": (1 << 64) - 1, "alarm": 1}
    with secured.client(secured.tokens["root"]) as root, secured.client(secured.tokens["writer"]) as writer:
        with pytest.raises(Refused, match=DENIED):
            writer.ask("Alarm", action=1, **alarm)
        assert root.ask("Alarm", action=1, **alarm)["alarms"] == [alarm]
        assert (writer.ask("Alarm")["alarms"], writer.ask("Alarm", alarm=2)["alarms"]) == ([alarm], [])
        assert writer.ask("Status")["errors"] == [f"memberID:{alarm['memberID']} alarm:NOSPACE "]
        with pytest.raises(Refused) as refused:
            writer.ask("Put", key=b"a")
        assert refused.value.args == (Status.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
        sick = '{"health":"false","reason":"ALARM NOSPACE"}'
        assert secured.page("/health?serializable=true") == (503, sick)
        assert secured.page("/health?exclude=NOSPACE")[0] == secured.page("/readyz")[0] == 200
        assert root.ask("Alarm", action=2, **alarm)["alarms"] == [alarm]
        writer.ask("Put", key=b"a")
    changes = [(one["user"], one["outcome"]) for one in secured.lines() if "alarm" in one["operation"]]
    assert changes[-3:] == [("writer", "refused"), ("root", "done"), ("root", "done")]


def test_alarms_end_with_their_key_space(secured: Node) -> None:
    with secured.client(secured.tokens["root"]) as root, secured.replica.client() as own:
        root.ask("Alarm", action=1, memberID=1, alarm=2)
        with pytest.raises(Refused) as refused:
            root.ask("DeleteRange", key=b"a")
        assert refused.value.args == (Status.DATA_LOSS, "etcdserver: corrupt cluster")
        assert secured.page("/readyz")[0] == 503
        own.etcd().delete()
        assert secured.page("/readyz")[0] == 200
        root.ask("Put", key=b"a")


def test_the_snapshot_of_an_administrator_is_a_backup(secured: Node, tmp_path: Path) -> None:
    value = os.urandom(300_000)
    with secured.client(secured.tokens["root"]) as root, secured.client(secured.tokens["writer"]) as writer:
        writer.ask("Put", key=b"saved", value=value)
        with pytest.raises(Refused, match=DENIED):
            snapshot(writer)
        data = snapshot(root)
    backups = [(one["user"], one["outcome"]) for one in secured.lines() if one["operation"] == "backup"]
    assert backups == [("writer", "refused"), ("root", "done")]
    assert (len(data) % 512, data[-32:]) == (32, hashlib.sha256(data[:-32]).digest())
    file = tmp_path / "snapshot.db"
    for damaged in (data[:-1], data + b"\0", data[:-1] + bytes([data[-1] ^ 1])):
        file.write_bytes(damaged)
        with pytest.raises(BackupDamaged):
            restoring.verify(file)
    file.write_bytes(data)
    restoring.restore(file, tmp_path / "n1", "n1", RestoreOptions(), lock_wait_s=0)
    with running(tmp_path) as node, node.client(secured.tokens["writer"]) as client:
        assert client.values(b"saved") == [value]


async def test_a_backup_is_read_no_faster_than_it_is_sent(secured: Node) -> None:
    asked: list[int] = []

    async def send(data: bytes) -> None:
        before = len(asked)
        await client.status()  # Requests that had gone ahead would be answered by now.
        assert len(asked) == before

    async with quorate.connect(secured.url, token=secured.tokens["root"]) as client:
        admin = client.admin

        async def counted(operation: str, *arguments: Any) -> Any:
            asked.append(1)
            return await admin(operation, *arguments)

        client.admin = counted  # type: ignore[method-assign]
        with trio.fail_after(GUARD_S):
            await stream_backup(client, send)
    assert asked


def test_no_log_has_a_secret_that_was_typed_as_a_name(
    secured: Node, capsys: pytest.CaptureFixture[str]
) -> None:
    token = secured.tokens["root"]
    with secured.client() as client:
        for name in (token, "hunter2"):
            with pytest.raises(Refused, match="authentication failed"):
                client.ask("Authenticate", name=name, password="root")
    with pytest.raises(quorate.QuorateError, match="there is no user"):
        secured.admin("token-add", *new_token("hunter2")[1])
    secured.admin("user-remove", "hunter2")
    secured.admin("role-remove", token)
    secured.admin("token-revoke", token)
    log.warning("a client has sent", text=f"[{token[:-5]}")
    logs = secured.audit.read_text() + "".join(capsys.readouterr())
    assert "token-revoke" in logs
    assert "hunter2" not in logs
    assert token.rpartition("_")[2][:8] not in logs


def test_the_client_of_a_caller_without_rights_is_closed_and_refused_no_more(secured: Node) -> None:
    token = secured.add_user("leaver", "team")
    with secured.client(token) as client:
        client.ask("Put", key=b"b")
        sessions = secured.gateway._sessions
        assert any(one.user == "leaver" for one in list(sessions))
        secured.admin("user-remove", "leaver")
        wait_until(lambda: all(one.user != "leaver" for one in list(sessions)))
        with pytest.raises(Refused, match="invalid auth token"):
            client.ask("Put", key=b"b")


def test_callers_beyond_the_limit_are_refused_until_others_are_idle(
    secured: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = secured.add_user("late", "team")
    with secured.client(secured.tokens["root"]) as root, secured.client(token) as late:
        root.values(b"a")
        monkeypatch.setattr(secured.gateway, "_callers_max", 1)
        with pytest.raises(Refused, match="too many requests"):
            late.values(b"a")
        with monkeypatch.context() as patch:
            patch.setattr(gateway, "REQUEST_TIMEOUT_S", 0.0)
            wait_until(lambda: not secured.gateway._sessions)
        late.values(b"a")


def test_tokens_count_only_where_they_replace_a_certificate_if_access_control_is_off(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    create_client(tmp_path, "alice", 1)
    files = quorate.Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key")
    tls = ssl.create_default_context(cafile=str(tmp_path / "ca.crt"))
    with running(tmp_path, tls=files, allow_token_only=True) as node:
        node.admin("access-switch", False)
        with node.client(node.add_user("root", "admin"), tls=tls) as client:
            client.ask("Put", key=b"a", value=b"1")
        with node.client("wrong", tls=tls) as client, pytest.raises(Refused, match="invalid auth token"):
            client.values(b"a")
        tls.load_cert_chain(tmp_path / "alice.crt", tmp_path / "alice.key")
        with node.client("wrong", tls=tls) as client:
            assert client.values(b"a") == [b"1"]


def test_members_have_the_scheme_of_the_client_while_tls_is_being_switched_on(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    create_client(tmp_path, "alice", 1)
    files = quorate.Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key")
    tls = ssl.create_default_context(cafile=str(tmp_path / "ca.crt"))
    tls.load_cert_chain(tmp_path / "alice.crt", tmp_path / "alice.key")
    with running(tmp_path, tls=files, allow_plaintext=True) as node:
        for scheme, context in (("http", None), ("https", tls)):
            with node.client(tls=context) as client:
                [member] = client.ask("MemberList")["members"]
            assert member["peerURLs"][0].startswith(f"{scheme}://")


@pytest.mark.long("scenarios")
def test_a_key_space_is_compacted_although_its_quota_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    revisions: list[int] = []

    def is_full() -> bool:
        try:
            revisions.append(client.ask("Put", key=os.urandom(8))["header"]["revision"])
        except Refused as refused:
            assert "database space exceeded" in refused.text
            return True
        return False

    monkeypatch.setattr(compaction, "COUNT_INTERVAL_S", 0.05)
    monkeypatch.setattr(maintenance, "QUOTAS_S", 0.05)
    with running(tmp_path) as node, node.client() as client:
        for _ in range(3):
            is_full()
        node.admin("quota-set", "", 1)
        wait_until(is_full)
    with running(tmp_path, etcd_compact_revisions=1) as node, node.replica.client() as own:
        wait_until(lambda: own.etcd().history()[0] == revisions[-1] - 1)
    with running(tmp_path, etcd_compact_after=0.5) as node, node.replica.client() as own:
        wait_until(lambda: own.etcd().history()[0] == revisions[-1])
