"""One reconciliation at a time: it takes no error for an answer, touches only its own objects, and gives a
cluster the pods that it needs."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from copy import deepcopy
from functools import partial
from itertools import count
from typing import Any
from urllib.parse import parse_qsl

import pytest

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Api, ApiError, Object
from quorate.ops.kubernetes.backups import reconcile_backup
from quorate.ops.kubernetes.clusters import ClusterReconciler
from quorate.ops.kubernetes.leading import Lease
from quorate.ops.kubernetes.objects import path_to, selector
from quorate.ops.kubernetes.outcomes import Outcome
from quorate.ops.kubernetes.ownership import Conflict
from quorate.ops.kubernetes.primitives import reconcile_primitive
from quorate.ops.kubernetes.volumes import PODS_ANNOTATION
from quorate.router.tls.certificates import Tls
from tests.helpers.controller_resources import create, fake, resource
from tests.helpers.fake_kubernetes import FakeKubernetes, Refused
from tests.helpers.fake_pods import NAMESPACE, path
from tests.unit.ops.kubernetes_errors import NO_ANSWERS

pytestmark = pytest.mark.long("kubernetes")
SET = path("statefulsets", "shop")
JOB, CRON_JOB = (path(plural, "now-backup", "apis/batch/v1") for plural in ("jobs", "cronjobs"))
RECORD = path("configmaps", "shop-primitives", "api/v1")


class DirectApi(Api):
    """Calls the server without HTTP, which is much faster."""

    def __init__(self, server: FakeKubernetes) -> None:
        self._server = server

    async def request(self, method: str, path: str, body: Object | None = None, *, media: str = "") -> Object:
        path, _, query = path.partition("?")
        try:
            return self._server.handle(method, path, dict(parse_qsl(query)), body, media)
        except Refused as error:
            raise ApiError(error.status, error.reason, str(error)) from None


class World(ClusterReconciler):
    """The reconcilers of the Cluster ``shop``, with a stand-in for its nodes."""

    def __init__(self, server: FakeKubernetes) -> None:
        self.server, self.api = server, DirectApi(server)
        self.members = 0
        """How many nodes the cluster reports. With 0, no node answers."""
        super().__init__(self.api, NAMESPACE, "quorate", Tls(), lambda _: [])

    @asynccontextmanager
    async def open_client(self, cluster: Object) -> AsyncIterator[Any]:
        if not self.members:
            raise Failure("no node answered")
        yield self

    async def admin(self, operation: str) -> Object:
        nodes = [{"name": f"shop-{ordinal}", "connected": True} for ordinal in range(self.members)]
        return {"nodes": nodes, "paused": False, "changing_groups": 0, "balancing": False}

    def open(self, *_: object, **__: object) -> World:
        return self

    async def delete(self) -> None:
        """Deletes a primitive."""

    async def cluster(self, **spec: Any) -> Outcome:
        if spec:
            create(self.server, "Cluster", "shop", **spec)
        return await self.look(self.server.get(resource("clusters", "shop")))

    async def backup(self, **spec: Any) -> Outcome:
        create(self.server, "Backup", "now", cluster="shop")
        changed = self.server.handle(
            "PATCH", resource("backups", "now"), {}, {"spec": spec}, "application/merge", checked=False
        )
        return await reconcile_backup(self.api, self, changed)

    async def primitive(self) -> Outcome:
        create(self.server, "Primitive", "users", cluster="shop", type="map", removal="Delete")
        return await reconcile_primitive(self.api, self, self.server.get(resource("primitives", "users")))

    def add_claim(self, ordinal: int, labels: dict[str, str], pods: int = 0) -> None:
        metadata = {"labels": labels, "annotations": {PODS_ANNOTATION: str(pods)} if pods else {}}
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}
        self.server.put(path("persistentvolumeclaims", f"data-shop-{ordinal}", "api/v1"), claim)

    def scale(self, pods: int, ready: int) -> None:
        self.server.put(SET, {"spec": {"replicas": pods}})
        self.server.set_status(SET, {"replicas": pods, "readyReplicas": ready})

    def size(self) -> tuple[int, int]:
        """The stateful set's number of pods, and how many of them bootstrap the cluster."""
        spec = self.server.get(SET)["spec"]
        arguments = spec["template"]["spec"]["containers"][0]["args"]
        [founders] = (one.removeprefix("--founders=") for one in arguments if one.startswith("--founders="))
        return spec["replicas"], int(founders)


@pytest.fixture
def world() -> World:
    server = fake()
    create(server, "Cluster", "shop", allowPlaintext=True)
    return World(server)


# --- Errors -------------------------------------------------------------------------------------------------

Action = Callable[[], Awaitable[object]]


async def recreated_cluster(world: World) -> Action:
    world.add_claim(0, selector("shop"), pods=3)
    return world.cluster


async def cluster_without_a_quorum(world: World) -> Action:
    await world.cluster()
    world.add_claim(0, selector("shop"), pods=3)
    world.scale(1, ready=0)
    return world.cluster


async def cluster_on_a_database(world: World) -> Action:
    create(world.server, "Cluster", "shop", database={"secretName": "shop-db", "schema": "shop"})
    return world.cluster


async def backup_without_its_schedule(world: World) -> Action:
    await world.backup(schedule="@yearly")
    return partial(world.backup, schedule=None)


async def failed_backup(world: World) -> Action:
    await world.backup(schedule="@yearly")
    world.server.set_status(CRON_JOB, {"lastScheduleTime": "2026-01-01T00:00:00Z"})
    return world.backup


async def new_primitive(world: World) -> Action:
    return world.primitive


async def deleted_primitive(world: World) -> Action:
    await world.primitive()
    world.server.remove(resource("primitives", "users"))
    world.members = 3
    return partial(world.removals.sweep, world.server.get(resource("clusters", "shop")))


@pytest.mark.parametrize(
    "prepare",
    [
        recreated_cluster,
        cluster_without_a_quorum,
        cluster_on_a_database,
        backup_without_its_schedule,
        failed_backup,
        new_primitive,
        deleted_primitive,
    ],
)
async def test_a_reconciliation_ends_at_any_read_that_gets_no_answer(
    world: World, prepare: Callable[[World], Awaitable[Action]]
) -> None:
    server, action = world.server, await prepare(world)
    objects = deepcopy(server.objects)

    def refuse(reads: Iterator[int], position: int, error: str, method: str, path: str) -> None:
        if method == "GET" and next(reads) == position:
            raise Refused(*NO_ANSWERS[error], error)

    server.requests.clear()
    await action()
    reads = sum(method == "GET" for method, _ in server.requests)
    assert reads
    for position in range(reads):
        for error in NO_ANSWERS:
            server.objects = deepcopy(objects)
            server.before = partial(refuse, count(), position, error)
            server.requests.clear()
            with pytest.raises(ApiError, match=error):
                await action()
            assert sum(method == "GET" for method, _ in server.requests) == position + 1
            assert server.requests[-1][0] == "GET"


@pytest.mark.parametrize("error", NO_ANSWERS)
async def test_an_error_does_not_make_a_lease_free_or_an_object_deleted(world: World, error: str) -> None:
    def refuse(method: str, path: str) -> None:
        raise Refused(*NO_ANSWERS[error], error)

    world.server.before = refuse
    assert not await Lease(world.api, NAMESPACE, "leader", "a")._try_acquire()
    assert [method for method, _ in world.server.requests] == ["GET"]
    with pytest.raises(ApiError, match=error):
        await world.api.delete(CRON_JOB)


async def test_an_answer_without_items_deletes_no_primitive(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.primitive()
    monkeypatch.setattr(world.server, "_list", lambda *_: {"status": "ok"})
    with pytest.raises(KeyError, match="items"):
        await world.removals.sweep(world.server.get(resource("clusters", "shop")))


# --- Pods ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("first", "then"), [(1, 3), (2, 5), (3, 1)])
async def test_a_change_before_the_bootstrap_leaves_the_initial_members_as_they_are(
    world: World, first: int, then: int
) -> None:
    await world.cluster(replicas=first)
    before = world.size()
    world.scale(first, ready=0)
    for ordinal in range(first):
        world.add_claim(ordinal, selector("shop"))
    await world.cluster(replicas=then)
    assert world.size() == before


@pytest.mark.parametrize(
    ("wanted", "claims", "recorded", "left", "expected"),
    [(3, 0, 0, 0, 3), (3, 3, 3, 0, 3), (3, 5, 5, 0, 5), (5, 3, 3, 0, 3), (3, 3, 0, 1, 3), (5, 2, 5, 2, 5)],
)
async def test_a_set_that_something_else_has_shrunk_gets_its_pods_back(
    world: World, wanted: int, claims: int, recorded: int, left: int, expected: int
) -> None:
    await world.cluster(replicas=wanted)
    for ordinal in range(claims):
        world.add_claim(ordinal, selector("shop"), recorded)
    world.scale(left, ready=0)
    await world.cluster()
    assert world.size() == (expected, 3)


async def test_a_name_that_would_hide_the_api_server_is_refused(world: World) -> None:
    create(world.server, "Cluster", "kubernetes", allowPlaintext=True)
    [condition] = (await world.look(world.server.get(resource("clusters", "kubernetes")))).conditions
    assert "KUBERNETES_SERVICE_HOST" in condition.message
    assert not world.server.requests


# --- Owners -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["cluster", "backup", "primitive"])
async def test_an_object_that_appears_just_before_the_controllers_is_not_taken_over(
    world: World, kind: str
) -> None:
    server, reconcile = world.server, getattr(world, kind)
    objects = deepcopy(server.objects)
    await reconcile()
    paths = [path_to(made) for made in server.objects.values() if "labels" in made["metadata"]]
    assert paths

    def interfere(at: str, foreign: Object, method: str, path: str) -> None:
        if method != "GET" and path in (at, at.rpartition("/")[0]) and not server.has(at):
            foreign |= server.put(at, {"kind": "Thing", "metadata": {}})

    for at in paths:
        foreign: Object = {}
        server.objects, server.before = deepcopy(objects), partial(interfere, at, foreign)
        with pytest.raises((ApiError, Conflict), match="exists"):
            await reconcile()
        assert server.get(at) == foreign


async def test_an_empty_config_map_is_not_taken_for_the_record_of_primitives(world: World) -> None:
    foreign = world.server.put(RECORD, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}})
    [condition] = (await world.primitive()).conditions
    assert condition.reason == "Conflict"
    assert world.server.get(RECORD) == foreign


@pytest.mark.parametrize("labels", [{}, {"app": "quorate"}, {"app.kubernetes.io/name": "mysql"}])
async def test_no_new_pod_gets_a_claim_without_quorates_label(world: World, labels: dict[str, str]) -> None:
    world.add_claim(3, labels)
    with pytest.raises(Conflict, match="data-shop-3"):
        await world.cluster(replicas=4)
    assert not world.server.has(SET)

    await world.cluster(replicas=3)
    world.add_claim(0, labels)  # A pod that runs keeps its claim.
    world.scale(3, ready=3)
    world.members = 3
    ready, scaling = (await world.cluster(replicas=4, image="quorate:next")).conditions
    assert ready.holds and "data-shop-3" in scaling.message
    assert world.size() == (3, 3) and "quorate:next" in str(world.server.get(SET))

    world.add_claim(3, {"app.kubernetes.io/name": "quorate"})
    await world.cluster()
    assert world.size() == (4, 3)


async def test_only_a_backup_with_a_schedule_deletes_old_files(world: World) -> None:
    await world.backup(schedule="@yearly")
    assert "--keep" in str(world.server.get(CRON_JOB))
    await world.backup(schedule=None)
    assert not world.server.has(CRON_JOB)
    assert "--keep" not in str(world.server.get(JOB))

    foreign = world.server.put(CRON_JOB, {"kind": "CronJob", "metadata": {}})
    await world.backup()
    assert world.server.get(CRON_JOB) == foreign
