"""A starting pod takes no copied or foreign volume, ignores no restore, and starts no second cluster."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quorate.ops.backups.restoring import Summary
from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes import restored
from quorate.ops.kubernetes.api import Api, Object, path_of
from quorate.ops.kubernetes.claims import SERVED_ANNOTATION
from quorate.ops.kubernetes.founding import Founding
from quorate.ops.kubernetes.objects import selector
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.ops.kubernetes.starting import NodeStartup
from quorate.ops.nodes.options import Options
from quorate.shards.storage.store.small_file import write_small_file
from tests.helpers.fake_kubernetes import FakeKubernetes, Refused

pytestmark = pytest.mark.long("kubernetes")
CLAIM, RECORD = "persistentvolumeclaims/data-q-0", "configmaps/q-founding"
BEFORE_THE_RECORD = "2025-01-01T00:00:00Z"


class Release:
    """The objects of a chart's release, and the volume of its first pod."""

    def __init__(self, api: FakeKubernetes, data: Path) -> None:
        self.api, self.data, self.namespace, self.name = api, data, "default", "q"

    def path(self, what: str) -> str:
        plural, name = what.split("/")
        return path_of("apps/v1" if plural == "statefulsets" else "v1", plural, self.namespace, name)

    def create(self, what: str, metadata: Object | None = None, **fields: object) -> None:
        """Creates an object, or replaces it by one with a new UID."""
        if self.api.has(self.path(what)):
            self.api.remove(self.path(what))
        self.api.put(self.path(what), {"metadata": {}, **fields})
        self.api.put(self.path(what), {"metadata": metadata or {}})

    def install(self, backups: str = "old") -> None:
        volumes = [{"name": "restore", "persistentVolumeClaim": {"claimName": backups}}]
        spec = {"replicas": 1, "template": {"spec": {"volumes": volumes}}}
        self.create(f"statefulsets/{self.name}", spec=spec)

    def pod(self) -> NodeStartup:
        options = Options(data=str(self.data), listen="127.0.0.1:7400", peer="127.0.0.1:7500")
        place = PodIdentity(f"{self.name}-0", "127.0.0.1{ordinal}")
        return NodeStartup(Api(self.api.url), self.namespace, place, options, 1)

    async def refusal(self, backup: Path | None = None) -> str:
        """Prepares the node. Returns why it must not start, or an empty string."""
        try:
            await self.pod().options(backup)
        except Failure as error:
            return str(error)
        return ""

    async def follow(self, refusal: str) -> None:
        """Runs the ``kubectl patch`` that a refusal prints."""
        name = refusal.partition("patch configmap ")[2].split()[0]
        await Api(self.api.url).merge(self.path(f"configmaps/{name}"), json.loads(refusal.split("'")[-2]))

    def fail(self, status: int) -> None:
        """Lets the API server refuse every request."""

        def refuse(method: str, path: str) -> None:
            raise Refused(status, "", "not now")

        self.api.before = refuse


@pytest.fixture
def release(tmp_path: Path) -> Iterator[Release]:
    with FakeKubernetes().serving() as api:
        release = Release(api, tmp_path / "volume" / "node")
        release.data.mkdir(parents=True)
        release.install()
        release.create(RECORD)
        release.create(CLAIM, {"labels": selector("q")})
        yield release


async def serve(release: Release) -> None:
    write_small_file(release.data / "founding", {"stores": {"q-0": "00"}})
    await release.pod().record()


# --- Claims -------------------------------------------------------------------------------------------------


async def test_a_pod_protects_its_claim_and_restarts_on_it_without_the_api_server(release: Release) -> None:
    await serve(release)
    assert "Prune=false" in str(release.api.get(release.path(CLAIM)))
    assert not await release.refusal()
    release.fail(500)
    assert not await release.refusal()


@pytest.mark.parametrize("namespace", ["default", "drill"])
@pytest.mark.parametrize("has_new_record", [False, True])
async def test_a_volume_in_another_claim_needs_consent_each_time(
    release: Release, namespace: str, has_new_record: bool
) -> None:
    await serve(release)
    release.namespace = namespace
    if has_new_record or namespace != "default":
        release.create(RECORD)
    for _ in range(2):
        release.create(CLAIM)
        refusal = await release.refusal()
        assert "may be a copy" in refusal
        await release.follow(refusal)
        assert not await release.refusal()
        await release.pod().record()


@pytest.mark.parametrize("status", [401, 403, 500])
async def test_a_refused_copy_stays_refused_while_the_api_server_fails(release: Release, status: int) -> None:
    await serve(release)
    release.create(CLAIM)
    refusal = await release.refusal()
    release.fail(status)
    assert await release.refusal() == refusal != ""


@pytest.mark.parametrize("status", [401, 403, 500])
async def test_a_copy_that_starts_while_the_api_server_fails_is_refused_once_it_answers(
    release: Release, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(method: str, path: str) -> None:
        if "claims" in path and refusals:
            raise refusals.pop()

    monkeypatch.setattr("quorate.ops.kubernetes.starting.PAUSE_S", 0)
    await serve(release)
    release.create(CLAIM)
    refusals = [Refused(status, "", "not now") for _ in range(3)]
    release.api.before = refuse
    assert not await release.refusal()
    with pytest.raises(Failure, match="may be a copy"):
        await release.pod().record()


async def test_a_volume_whose_claim_release_1_3_did_not_record_is_accepted(release: Release) -> None:
    await serve(release)
    origin = {"namespace": "default", "addresses": [], "claim": "", "founding": ""}
    write_small_file(release.data / ".kubernetes", origin)
    assert not await release.refusal()


@pytest.mark.parametrize(
    ("labels", "file", "is_refused"),
    [
        ({"app": "mysql"}, "lost+found", True),
        ({"app.kubernetes.io/name": "mysql", "app.kubernetes.io/instance": "q"}, "lost+found", True),
        ({}, "ibdata1", True),
        ({}, "lost+found", False),
        ({"app.kubernetes.io/name": "quorate"}, "audit.log", False),
    ],
)
@pytest.mark.parametrize("recorded", [{}, {"founded": "true"}], ids=["bootstrap", "join"])
async def test_a_pod_writes_nothing_to_another_applications_claim(
    release: Release, labels: dict[str, str], file: str, is_refused: bool, recorded: dict[str, str]
) -> None:
    release.create(CLAIM, {"labels": labels})
    release.create(RECORD, data=recorded)
    (release.data.parent / file).touch()
    assert ("another application" in await release.refusal()) == is_refused
    assert not list(release.data.iterdir())
    assert {method for method, _ in release.api.requests} == {"GET"}


# --- No second cluster --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("ordinal", "metadata", "is_refused"),
    [
        (0, {"annotations": {SERVED_ANNOTATION: "true"}}, True),
        (7, {"annotations": {SERVED_ANNOTATION: "true"}}, True),
        (1, {"labels": selector("q"), "creationTimestamp": BEFORE_THE_RECORD}, True),
        (1, {"labels": selector("q")}, False),
        (1, {"creationTimestamp": BEFORE_THE_RECORD}, False),
    ],
    ids=["wiped", "of a later pod", "of release 1.3", "of this release", "prepared by an administrator"],
)
async def test_a_pod_starts_no_cluster_beside_a_used_claim_even_if_the_record_is_empty(
    release: Release, ordinal: int, metadata: Object, is_refused: bool
) -> None:
    release.create(f"persistentvolumeclaims/data-q-{ordinal}", metadata)
    refusal = await release.refusal()
    assert f"data-q-{ordinal} is left" in refusal if is_refused else not refusal


@pytest.mark.parametrize("status", [401, 403])
async def test_a_pod_starts_no_cluster_unless_it_can_read_the_claims(release: Release, status: int) -> None:
    def refuse(method: str, path: str) -> None:
        if "claims" in path:
            raise Refused(status, "", "not now")

    release.api.before = refuse
    assert "the API server refuses" in await release.refusal()


async def test_a_renamed_release_starts_no_empty_cluster_without_consent(release: Release) -> None:
    pointer = {"annotations": {"quorate.internal/name-record": "release-name"}}
    release.create("configmaps/release-name")
    release.create(RECORD, pointer)
    founding = Founding(Api(release.api.url), "default", PodIdentity("q-0", "{pod}"))
    await founding.record_name(release.api.get(founding.path))
    assert not await release.refusal()
    release.name = "other"
    release.install()
    release.create("configmaps/other-founding", pointer)
    refusal = await release.refusal()
    assert "set fullnameOverride=q." in refusal
    await release.follow(refusal)
    assert not await release.refusal()


# --- Restores -----------------------------------------------------------------------------------------------


@pytest.fixture
async def backups(release: Release, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder from which the release's pod has been restored."""

    def restore(file: Path, data: Path, *others: Any) -> tuple[Summary, Any]:
        write_small_file(data / "admission", {})
        return Summary(file, "00", 0.0, 1, 0, 0), SimpleNamespace(sessions=0, etcd=(), tokens=2)

    monkeypatch.setattr("quorate.ops.backups.new_cluster.restore_node", restore)
    monkeypatch.setattr("quorate.ops.kubernetes.starting.read_lineage", lambda data: {})
    (tmp_path / "2020-01-01T030000.000Z.backup").touch()
    assert not await release.refusal(tmp_path)
    await release.pod().record()
    return tmp_path


async def test_a_pod_warns_that_a_restore_makes_revoked_tokens_valid(
    capsys: pytest.CaptureFixture[str], backups: Path
) -> None:
    assert "2 tokens are valid as they were at 1970-01-01T00:00:00Z" in capsys.readouterr().err


async def test_a_restore_may_stay_in_the_values(release: Release, backups: Path) -> None:
    (backups / "2020-01-02T030000.000Z.backup").touch()
    assert not await release.refusal(backups)
    release.fail(500)
    assert not await release.refusal(backups)


@pytest.mark.parametrize("change", ["reinstalled", "other claim", "other file", "requested again"])
async def test_a_new_restore_never_keeps_the_old_data(release: Release, backups: Path, change: str) -> None:
    if change == "reinstalled":
        release.install()
    elif change == "other claim":
        volumes = [{"name": "restore", "persistentVolumeClaim": {"claimName": "new"}}]
        changes = {"metadata": {}, "spec": {"template": {"spec": {"volumes": volumes}}}}
        release.api.put(release.path("statefulsets/q"), changes)
    elif change == "other file":
        backups /= "2020-01-02T030000.000Z.backup"
    else:
        assert not await release.refusal()
    assert "already has data" in await release.refusal(backups)
    release.fail(500)
    assert "already has data" in await release.refusal(backups)
    assert not await release.refusal()


@pytest.mark.parametrize("is_reinstalled", [False, True])
async def test_a_restore_by_release_1_3_may_stay_in_the_values_until_a_reinstallation(
    release: Release, backups: Path, is_reinstalled: bool
) -> None:
    write_small_file(release.data / restored._FILE, {"file": "2020-01-01T030000.000Z.backup"})
    if is_reinstalled:
        release.create(RECORD)
    assert bool(await release.refusal(backups)) == is_reinstalled
    release.install()
    assert "already has data" in await release.refusal(backups)
