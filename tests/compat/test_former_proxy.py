"""Today's Go and Java clients never let an older service ignore an option that changes a call's effect."""

from __future__ import annotations

import subprocess

import pytest

import quorate.blocking
import quorate.testing
from tests.compat.former import take_former_release
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.api import SECRET, proxy
from tests.languages.histories.programs import needs_go
from tests.languages.jvm import java, needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
PROGRAMS = ROOT / "tests" / "languages" / "new_options"


@pytest.fixture(
    scope="module", params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def command(request, tmp_path_factory):
    if request.param == "java":
        return java(PROGRAMS / "NewOptions.java")
    binary, client = tmp_path_factory.mktemp("go") / "main", ROOT / "router" / "languages" / "go"
    subprocess.run(["go", "build", "-o", binary, PROGRAMS / "main.go"], cwd=client, check=True)
    return [binary]


@pytest.fixture(scope="module")
def cluster():
    with quorate.testing.cluster(1, groups=1) as running:
        yield running


def run(command, url, **proxy_variables):
    """Returns the words that the program prints, and the errors of its dead letters."""
    with proxy(url, **proxy_variables) as process, quorate.blocking.connect(url) as client:
        env = environment(QUORATE_URL=url, QUORATE_PROXY=process.address, QUORATE_PROXY_SECRET=SECRET)
        printed = subprocess.check_output(command, env=env, text=True, timeout=GUARD_S)
        return printed.split(), [task.error for task in client.work_queue("jobs").dead_letters()]


def test_an_older_proxy_gets_all_calls_but_those_with_newer_options(command, cluster, tmp_path):
    former = take_former_release(tmp_path, "2cee5d30")
    printed, errors = run(command, f"{cluster.url}/{tmp_path.name}", PYTHONPATH=str(former))
    assert printed == [*["refused"] * 4, "1", "boom"]
    assert errors == ["", ""]


def test_todays_proxy_gets_the_options_and_any_text_of_an_error(command, cluster, tmp_path):
    printed, (repaired, crashed) = run(command, f"{cluster.url}/{tmp_path.name}")
    assert printed == [*["applied"] * 4, "5", "boom"]
    assert repaired == "caf?".ljust(500, "x")
    assert crashed.endswith(": boom")
