"""Today's Go and Java clients never let an older service ignore an option that changes a call's effect."""

from __future__ import annotations

import shutil
import subprocess

import pytest

import quorate.blocking
import quorate.testing
from quorate.ops.generators import go as go_generator
from quorate.ops.generators import java as java_generator
from quorate.ops.generators.grpc_schema import SchemaReader
from quorate.ops.generators.specification import number_fields, with_retired_methods
from quorate.router.languages.schema import load
from tests.compat.former_clients import a_service_of, take_release
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.api import SECRET, proxy
from tests.languages.histories.programs import needs_go
from tests.languages.jvm import java, needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
PROGRAMS = ROOT / "tests" / "languages" / "new_options"
CLIENTS = ROOT / "router" / "languages"


@pytest.fixture(
    scope="module", params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def language(request):
    return request.param


def build(language, clients, folder):
    if language == "java":
        return java(PROGRAMS / "NewOptions.java", project=clients / "java")
    subprocess.run(
        ["go", "build", "-o", folder / "main", PROGRAMS / "main.go"], cwd=clients / "go", check=True
    )
    return [folder / "main"]


@pytest.fixture(scope="module")
def command(language, tmp_path_factory):
    return build(language, CLIENTS, tmp_path_factory.mktemp(language))


@pytest.fixture(scope="module")
def later_clients():
    """Clients as the generators would write them if the program's options were newer than today's service."""
    folder = ROOT / "build" / "later_clients"  # Go's build cache only helps if the path stays the same.
    shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(CLIENTS, folder, ignore=shutil.ignore_patterns("target"))
    schema, committed = SchemaReader().read(), load()
    number_fields(with_retired_methods(schema, committed), committed)
    for method, option in (("Increment", "ttl"), ("CompareAndSet", "keep_lifetime"), ("PutMany", "session")):
        fields = schema.messages[f"MapService{method}Request"].fields
        next(one for one in fields if one.name == option).since = committed.api_version() + 1
    for path, text in (go_generator.files(schema) | java_generator.files(schema)).items():
        (folder / path.resolve().relative_to(CLIENTS)).write_text(text, "utf-8")
    return folder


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


@pytest.mark.parametrize("service", ["proxy", "node"])
def test_a_service_of_release_1_2_is_refused_with_what_to_upgrade(command, service, tmp_path):
    with a_service_of("1.2", service, tmp_path) as env:
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=GUARD_S, check=False)
    assert done.returncode and not done.stdout
    assert "UpgradeNeeded" in done.stderr and "upgrade it to release 1.3 or later" in done.stderr, done.stderr


@pytest.mark.interpreted  # The generators read the sources of compiled modules.
def test_a_proxy_gets_all_calls_but_those_with_later_options(language, later_clients, cluster, tmp_path):
    printed, _ = run(build(language, later_clients, tmp_path), f"{cluster.url}/{tmp_path.name}")
    assert printed == [*["refused"] * 4, "1", "boom"]


@pytest.mark.parametrize("is_of_1_3", [True, False])
def test_a_proxy_gets_the_options_and_any_text_of_an_error(command, is_of_1_3, cluster, tmp_path):
    code = {"PYTHONPATH": str(take_release("1.3"))} if is_of_1_3 else {}
    printed, (repaired, crashed) = run(command, f"{cluster.url}/{tmp_path.name}", **code)
    assert printed == [*["applied"] * 4, "5", "boom"]
    assert repaired == "caf?".ljust(500, "x")
    assert crashed.endswith(": boom")
