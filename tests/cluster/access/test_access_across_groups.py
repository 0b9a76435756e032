"""Rights and the audit log apply to each step of a transaction, whether its slot prepares or decides."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

import quorate
import quorate.blocking
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.primitives.handles.steps import Step
from quorate.primitives.types.etcd.machine import Op
from quorate.primitives.types.etcd.machine_alarms import NO_SPACE
from tests.helpers.audit_log import request_lines
from tests.helpers.checked_entries import KINDS, CheckedEntry
from tests.helpers.devprocess import free_port
from tests.helpers.slot_order import names_in_slot_order
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = [pytest.mark.cluster, pytest.mark.parametrize("role", ["decides", "prepares"])]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A node with access control, which ``root`` administers."""
    folder = tmp_path_factory.mktemp("site")
    create_ca(folder, 1)
    create_node(folder, "n1", ("n1.test",), 1)
    create_client(folder, "root", 1)

    def tls(name):
        return quorate.Tls(folder / "ca.crt", folder / f"{name}.crt", folder / f"{name}.key")

    address, log = f"127.0.0.1:{free_port(1)}", folder / "audit.log"
    config = quorate.ReplicaConfig(
        name="n1", data=folder / "data", listen=address, groups=2, audit=log, tls=tls("n1")
    )
    with quorate.blocking.Replica(config) as replica:
        replica.ready(timeout=GUARD_S)
        yield SimpleNamespace(url=f"quorate://{address}", folder=folder, tls=tls, log=log)


@pytest.fixture
def case(site, role, right, tmp_path):
    """A user with ``right`` for ``name``, whose slot has ``role`` beside the writable counter ``partner``."""
    user = tmp_path.name
    url = f"{site.url}/{user}"
    create_client(site.folder, user, 1)
    with quorate.blocking.connect(url, tls=site.tls("root")) as root:
        low, name, high = names_in_slot_order(root.shard_map(), user)
        partner = low if role == "decides" else high
        root.admin("role-set", user, "write", user, "", partner, False)
        if right:
            root.admin("role-set", user, right, user, "", name, False)
        root.admin("user-set", user, [user])
        yield SimpleNamespace(root=root, user=user, name=name, partner=partner, url=url, tls=site.tls(user))


@pytest.mark.parametrize("right", [None, "read", "write"])
def test_each_step_needs_its_own_right_and_no_more(case, right):
    case.root.counter(case.name).set(5)
    with quorate.blocking.connect(case.url, tls=case.tls) as client:
        guarded, partner = client.counter(case.name), client.counter(case.partner)

        def outcome(step):
            try:
                return client.transact((partner.add, 1), step, across_groups=True, timeout=GUARD_S)
            except quorate.PermissionDenied:
                return "denied"

        assert outcome((guarded.get,)) == ((1, 5) if right else "denied")
        assert outcome((guarded.add, 1)) == ((2, 6) if right == "write" else "denied")
    stored = [case.root.counter(name).get(timeout=GUARD_S) for name in (case.partner, case.name)]
    assert stored == {None: [0, 5], "read": [1, 5], "write": [2, 6]}[right]


@pytest.mark.parametrize("right", [None, "read"])
@pytest.mark.parametrize("kind", KINDS)
def test_the_check_of_a_revision_needs_only_the_right_to_read(case, kind, role, right):
    shards = case.root.shard_map()
    revision = CheckedEntry(case.root, shards, kind, role).write(1)
    with quorate.blocking.connect(case.url, tls=case.tls) as client:
        entry = CheckedEntry(client, shards, kind, role)
        if right:
            assert entry.handle.check(*entry.key, revision=revision)
            assert client.transact(entry.check(revision)) == (True,)
            assert entry.count_if(revision) == (1, True)
        with pytest.raises(quorate.ConditionFailed if right else quorate.PermissionDenied):
            entry.count_if(0)


@pytest.mark.parametrize("right", ["write", "admin"])
async def test_only_an_administrator_raises_an_alarm_and_the_audit_log_has_it(site, case, role, right):
    with guard_each_wait():
        async with quorate.connect(case.url, tls=case.tls) as client:
            space, partner = client.etcd(case.name), client.counter(case.partner)

            async def raise_alarm():
                await space._port.command(space._ref, Op.ALARM, [7, NO_SPACE, True])

            steps = (partner.add, 1), Step(space, raise_alarm, (), {})
            if right == "admin":
                await client.transact(*steps, across_groups=True)
            else:
                with pytest.raises(quorate.PermissionDenied):
                    await client.transact(*steps, across_groups=True)
            assert await partner.get() == (right == "admin")
    (line,) = (line for line in request_lines(site.log) if line["user"] == case.user)
    if right == "admin":  # When a slot prepares, the transaction may still fail.
        assert (line["operation"], line["outcome"]) == (
            "alarm-raise",
            "done" if role == "decides" else "unknown",
        )
    else:
        assert line["outcome"] == "refused"
