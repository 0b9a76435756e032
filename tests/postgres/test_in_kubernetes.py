"""The controller refuses unsafe changes of a cluster on a database, and judges whether it is ready.

``tests/kubernetes/test_on_kubelets.py`` runs such clusters.
"""

import contextlib

import anyio.from_thread
import pytest

from quorate.ops.kubernetes.api import Api
from quorate.ops.kubernetes.controller import Controller
from quorate.ops.kubernetes.on_database import find_fault, role_fields
from quorate.router.tls.certificates import Tls
from tests.helpers.controller_resources import condition, create, fake, resource
from tests.helpers.fake_kubernetes import refusing
from tests.helpers.fake_pods import NAMESPACE, path
from tests.helpers.waiting import wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("kubernetes")]
STATEFUL_SET = path("statefulsets", "shop")
ON_VOLUMES = {"allowPlaintext": True}
ON_DATABASE = {**ON_VOLUMES, "database": {"secretName": "shop-db", "schema": "shop"}}


@pytest.fixture
def api():
    with fake().serving() as api:
        yield api


@contextlib.contextmanager
def controlled(api):
    with refusing() as address, anyio.from_thread.start_blocking_portal("trio") as portal:
        controller = Controller(Api(api.url), NAMESPACE, "quorate:test", Tls(), addresses=lambda _: [address])
        running = portal.start_task_soon(controller.run)
        yield
        assert not running.done(), running.exception()
        running.cancel()


def refusal(api):
    wait_until(lambda: condition(api, "clusters", "shop", "Ready").get("reason") == "Refused")
    return condition(api, "clusters", "shop", "Ready")["message"]


def made(api):
    return {key: one for key, one in api.objects.items() if key[0][1] != "clusters"}


@pytest.mark.parametrize("has_stateful_set", [True, False])
@pytest.mark.parametrize(
    ("former", "change", "reason"),
    [
        (ON_VOLUMES, ON_DATABASE, "data is on volumes"),
        (ON_DATABASE, {"database": None}, "begin empty with volumes"),
        (ON_DATABASE, {"database": {"schema": "other"}}, "begin empty with the schema other"),
    ],
)
def test_the_controller_never_leaves_data_behind(api, former, change, reason, has_stateful_set):
    create(api, "Cluster", "shop", **former)
    with controlled(api):
        wait_until(lambda: api.has(STATEFUL_SET))
    if "volumeClaimTemplates" in api.get(STATEFUL_SET)["spec"]:
        api.put(path("persistentvolumeclaims", "data-shop-0", "api/v1"), {"metadata": {}})
    if not has_stateful_set:
        api.remove(STATEFUL_SET)
    before = made(api)
    api.handle(
        "PATCH",
        resource("clusters", "shop"),
        {},
        {"spec": change},
        "application/merge-patch+json",
        checked=False,
    )
    with controlled(api):
        message = refusal(api)
    assert reason in message
    assert "`quorate snapshot save` and `quorate snapshot restore`" in message
    assert made(api) == before


def test_the_controller_creates_nothing_for_a_setting_that_does_not_apply(api):
    create(api, "Cluster", "shop", **ON_DATABASE, restore={"claimName": "old-backup"})
    with controlled(api):
        assert refusal(api).startswith("restore does not apply")
    assert not made(api)


@pytest.mark.parametrize(
    ("report", "standby", "reason"),
    [
        ({}, {}, None),
        *(({}, {"state": state}, "NoStandby") for state in ("loading", "lagging", "unfit", "silent")),
        ({}, {"silent_s": 8}, None),  # With a long `takeover`.
        ({}, {"name": "other-1"}, "NoStandby"),
        ({"problem": "database db:5432/app: no answer"}, {}, "DatabaseFails"),
        ({"lost_writes": "a client has seen more"}, {}, "LostWrites"),
    ],
)
def test_ready_pods_are_not_enough_for_a_ready_cluster(report, standby, reason):
    # The active process has not reported its new role yet.
    one = {"role": "standby", "state": "standby", "silent_s": 0.5}
    processes = [{**one, "name": "shop-0"}, {**one, "name": "shop-1", **standby}]
    database = {"name": "shop-0", "problem": None, "lost_writes": None, "processes": processes, **report}
    found = find_fault(database, "shop", 2)
    assert (found and found.reason) == reason
    assert "db:5432" not in str(found)
    assert "shop-0" not in role_fields(database)["standbys"]
    assert ("shop-1" in role_fields(database)["standbys"]) is (reason != "NoStandby")
