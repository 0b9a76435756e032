"""Runs the Go client's own tests, each time with a new cluster."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import quorate.testing
from tests.helpers.devprocess import environment
from tests.languages.api import SECRET, proxy
from tests.languages.revoking import REASONS, below_intermediates, revoking

ROOT = Path(__file__).resolve().parents[2]
CLIENT = ROOT / "router" / "languages" / "go"
PROGRAM = str(Path(sys.executable).with_name("quorate"))
pytestmark = [pytest.mark.cluster, pytest.mark.skipif(not shutil.which("go"), reason="Go is not installed")]


def go_test(url, *options, **variables):
    env = environment(QUORATE_URL=url, QUORATE_PROGRAM=PROGRAM, **variables)
    subprocess.run(["go", "test", "-v", "-count=1", "-timeout=5m", *options], cwd=CLIENT, env=env, check=True)


def test_the_examples_of_the_package_print_what_they_say():
    with quorate.testing.cluster(1, groups=1) as cluster, proxy(cluster.url) as process:
        go_test("", "-vet=off", "-run=Example", QUORATE_PROXY=process.address, QUORATE_PROXY_SECRET=SECRET)


@pytest.mark.long("languages")
def test_the_client_keeps_its_guarantees_by_a_child():
    with quorate.testing.cluster(1, groups=1) as cluster:
        go_test(cluster.url, "-race", "-tags=methods", "-run=Test")


@pytest.mark.long("languages")
def test_the_client_goes_on_at_another_node():
    passed, one_is_killed = False, pytest.raises(quorate.StartError, match="SIGKILL")
    with one_is_killed, quorate.testing.cluster(groups=1, grpc=True) as cluster:
        pids = {node.grpc_address: node.pid for node in cluster.nodes}
        go_test(f"quorate+grpc://{','.join(pids)}", "-race", "-run=AFailed", TEST_NODES=json.dumps(pids))
        passed = True
    assert passed, "the report of the killed node has replaced the failure of `go test`"


@pytest.mark.long("languages")
@pytest.mark.parametrize("module", ["router/languages/go", "examples/go", "bench/load/peers/native/quorate"])
def test_gofmt_and_vet_find_nothing(module):
    assert not subprocess.check_output(["gofmt", "-l", "."], cwd=ROOT / module)
    subprocess.run(["go", "vet", "-tags=methods,moves", "./..."], cwd=ROOT / module, check=True)


@pytest.mark.long("languages")
def test_only_a_revoked_node_and_a_forged_list_are_refused(tmp_path, capfd):
    with revoking(tmp_path / "tls") as (good, *refused):
        go_test(good, "-vet=off", "-run=WaitingTakes")
        for url, reason in zip(refused, REASONS, strict=True):
            with pytest.raises(subprocess.CalledProcessError):
                go_test(url, "-vet=off", "-run=WaitingTakes")
            assert reason in capfd.readouterr().out


@pytest.mark.long("languages")
def test_a_list_reaches_all_below_its_ca_and_nothing_else(tmp_path, capfd):
    with below_intermediates(tmp_path) as ((spared, _), *refused):
        go_test(spared, "-vet=off", "-run=WaitingTakes")
        for url, reason in refused:
            with pytest.raises(subprocess.CalledProcessError):
                go_test(url, "-vet=off", "-run=WaitingTakes")
            assert reason in capfd.readouterr().out
