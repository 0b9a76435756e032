"""Transactions across groups in Go and Java: at a node, and through a proxy."""

from __future__ import annotations

import subprocess

import pytest

import quorate.blocking
import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.api import SECRET, proxy
from tests.languages.histories.programs import needs_go
from tests.languages.jvm import java, needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
PROGRAMS = ROOT / "tests" / "languages" / "across_groups"


@pytest.fixture(
    scope="module", params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def command(request, tmp_path_factory):
    if request.param == "java":
        return java(PROGRAMS / "AcrossGroups.java")
    binary, client = tmp_path_factory.mktemp("go") / "main", ROOT / "router" / "languages" / "go"
    subprocess.run(["go", "build", "-o", binary, PROGRAMS / "main.go"], cwd=client, check=True)
    return [binary]


@pytest.fixture(scope="module")
def cluster():
    with quorate.testing.cluster(1, grpc=True) as running:
        yield running


@pytest.fixture
def client(cluster, tmp_path):
    with quorate.blocking.connect(cluster.url, namespace=tmp_path.name) as connected:
        connected.map("accounts").put("alice", 10)
        connected.work_queue("jobs").submit(1)
        yield connected


def run(command, url, **variables):
    env = environment(QUORATE_URL=url, **variables)
    return subprocess.check_output(command, env=env, text=True, timeout=GUARD_S).splitlines()


def run_by_proxy(command, url):
    with proxy(url) as process:
        return run(command, url, QUORATE_PROXY=process.address, QUORATE_PROXY_SECRET=SECRET)


def state(client):
    done, jobs = client.together("shop").counter("done"), client.work_queue("jobs")
    return dict(client.map("accounts").items()), done.get(), jobs.stats().completed


@pytest.mark.parametrize("service", ["node", "proxy"])
def test_a_lock_or_a_revision_guards_the_other_steps(command, cluster, client, service):
    if service == "node":
        printed = run(command, f"{cluster.grpc_url}/{client.namespace}")
    else:
        printed = run_by_proxy(command, f"{cluster.url}/{client.namespace}")
    fenced, checked = printed[:7], printed[7:]
    assert checked == ["true false", "applied", "not applied 2", "not applied 0", "failed 1"]
    assert fenced == ["true", "not applied 2", "invalid", "applied", "1 false", "applied", "not applied 1"]
    assert state(client) == ({"alice": 7, "bob": 3}, 2, 1)
