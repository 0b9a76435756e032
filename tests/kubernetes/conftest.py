"""Fixtures for tests on Kubernetes' real servers. Mark those tests ``long("kubernetes")``.

``kubernetes`` starts no pod, and tests scheduling, rights and validation. ``kubelets`` adds three hosts, and
tests installation, upgrades, scaling, a dead host, backups, PostgreSQL and the manual's commands. The fake
API server in ``tests/cluster`` tests the controller's decisions, and pods with lost or old volumes. Outside
``make test-long``, add ``.venv/kubernetes/bin`` to ``PATH`` for kubectl and helm."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compat.former import RELEASES, take_former_release
from tests.kubernetes.control_plane import CONTROL_PLANE, ControlPlane


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    """The servers, for a whole file."""
    if missing := [name for name in (*CONTROL_PLANE, "kubectl", "helm") if shutil.which(name) is None]:
        pytest.skip(f"{', '.join(missing)} not found in PATH; run `make install-kubernetes`")
    servers = ControlPlane(tmp_path_factory.mktemp("kubernetes"))
    with servers.serving(CONTROL_PLANE):
        yield servers


@pytest.fixture(scope="module")
def last_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder with the last release's sources."""
    return take_former_release(tmp_path_factory.mktemp("release"), RELEASES[-1])


@pytest.fixture(scope="module")
def previous(last_release: Path) -> Path:
    """The folder with the last release's charts."""
    return last_release / "ops" / "deploy" / "helm"


@pytest.fixture
def namespace(kubernetes: ControlPlane) -> str:
    """A new namespace for one test."""
    created = kubernetes.api("POST", "/api/v1/namespaces", {"metadata": {"generateName": "test-"}})
    return str(created["metadata"]["name"])
