"""A node's answers fit their declared types, which mypy cannot check across the wire."""

from __future__ import annotations

from pathlib import Path
from typing import Any, get_type_hints

import msgspec
import pytest
import trio

import quorate
from quorate.ops.commands.cluster import condition, status
from quorate.router.wire import answers
from quorate.router.wire import status as declared
from tests.helpers.devprocess import free_port

pytestmark = [pytest.mark.cluster, pytest.mark.interpreted]  # Compiled classes lose their annotations.


@pytest.fixture(autouse=True)
def inherited_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """msgspec looks up the type of an inherited key in the module of the subclass."""
    names = vars(declared) | vars(condition)
    for module in answers, condition, status:
        for name in names.keys() - vars(module).keys():
            monkeypatch.setattr(module, name, names[name], raising=False)


def check(answer: Any, kind: Any) -> None:
    """msgspec refuses a missing key or a wrong type, and drops a key that is not declared."""
    assert answer
    assert msgspec.convert(answer, kind) == answer


async def test_answers_have_the_declared_keys_and_no_others(tmp_path: Path) -> None:
    config = quorate.ReplicaConfig(name="n1", data=tmp_path, listen=f"127.0.0.1:{free_port(1)}", groups=1)
    with trio.fail_after(60):
        async with quorate.Replica(config) as replica, replica.client() as client:
            await replica.ready()
            check(await client.status(), declared.NodeStatus)
            check(await client.status(hashes=True), status.FullStatus)
            check(await client.admin("cluster"), answers.Cluster)
            check(await client.admin("plan", False), answers.BalancePlan)
            check(await client.admin("access"), answers.AccessList)
            check(await client.admin("access", "roles", ""), answers.AccessPage)
            check(await client.admin("groups"), list[answers.GroupReport])
            async with client.lock("held"):
                session = bytes.fromhex(client.session.id)
                check(await client.admin("sessions", 1, 0), answers.SessionPage)
                check(await client.admin("held", 1, session), list[answers.ClaimedPartition])
                check(await client.admin("clients", 1, session), dict[str, answers.SessionClient])
                check(await client.admin("primitive-info", "held"), answers.PrimitiveDescription)
            await client.work_queue("jobs").submit_many([1, 2])
            await client.queue("mails").offer(1)
            async with await client.work_queue("jobs").take():
                found = await client.admin("primitive-info", "jobs")
                group = found["partitions"][0]["group"]
                check(await client.admin("queues", group, b""), answers.QueuePage)
                check(await client.admin("running", group, *found["id"], b""), answers.RunningPage)
            check(await client.admin("busiest", 1), answers.Busiest)
            check(await client.admin("observe", 1, "", 0), answers.NodeObservation)


@pytest.mark.parametrize(
    ("columns", "kind"),
    [
        (status._CLUSTER_COLUMNS, declared.NodeStatus),
        (status._DATABASE_CLUSTER_COLUMNS, declared.NodeStatus),
        (status._NODE_COLUMNS, declared.Node),
        (status._RELEASE_COLUMNS, declared.Node),
        (status._GROUP_COLUMNS, declared.Replica),
        (status._BACKUP_COLUMNS, declared.Backup),
        (status._USAGE_COLUMNS, declared.ResourceUse),
        (status._COUNT_COLUMNS, declared.CallTotals),
        (status._ALARM_COLUMNS, declared.Alarm),
    ],
)
def test_the_columns_of_status_name_declared_keys(columns: Any, kind: Any) -> None:
    assert {getattr(column, "name", column) for column in columns} <= get_type_hints(kind).keys()
