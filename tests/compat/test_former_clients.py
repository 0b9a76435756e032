"""The Go and Java clients of release 1.3 work with today's nodes and proxy, and the reverse. Today's clients
read the values that the first ones have stored."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

import quorate.testing
from tests.compat.former_clients import a_service_of, take_clients_of, take_former_clients
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.histories.programs import launcher, needs_go
from tests.languages.jvm import class_path, java, needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
PROGRAMS = Path(__file__).with_name("clients")
REMOVED = re.compile(
    r"Semaphore.* [Rr]esize\(| [Ee]arlierForms\b|quorate\.(TaskInfo|WorkStats): +public quorate\.\1\("
    r"|HeldLocks struct \{ Token |quorate\.Held(Locks)?: .* token\(\)"
)
"""The declarations whose removal the changelog announces."""
NEW_OPTIONS = re.compile(
    r"(\(h \*?Task(?:Steps)?\[V\]\) (?:Complete|Release|ReleaseContext)\(.*?)(?:, )?options \.\.\.Option"
)
"""Go's methods that have gained options, as the changelog announces. The rest of each must be unchanged."""


@pytest.fixture(scope="module")
def clients():
    return {
        "older": take_former_clients(),
        "1.3": take_clients_of("1.3"),
        "today": ROOT / "router" / "languages",
    }


@pytest.fixture(
    scope="module", params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def language(request):
    return request.param


@pytest.fixture(scope="module")
def builds(language, clients, tmp_path_factory):
    """The command of the same program, built with each client."""

    def build(client):
        if language == "java":
            return java(PROGRAMS / "Tour.java", PROGRAMS / "Stored.java", project=client)
        binary = tmp_path_factory.mktemp("go") / "tour"
        subprocess.run(["go", "build", "-o", binary, *sorted(PROGRAMS.glob("*.go"))], cwd=client, check=True)
        return [binary]

    return {age: build(folder / language) for age, folder in clients.items()}


@pytest.fixture(scope="module")
def cluster():
    with quorate.testing.cluster(1, groups=1, grpc=True) as running:
        yield running


@pytest.fixture(params=["child", "node"])
def failed_checks(request, builds, cluster, tmp_path):
    """Runs a job of one build, in a namespace that only this test uses."""
    url = cluster.url if request.param == "child" else cluster.grpc_url
    env = environment(QUORATE_URL=url, QUORATE_PROGRAM=str(launcher(tmp_path)), QUORATE_PROXY="")

    def run(age, job):
        command = [*builds[age], job, tmp_path.name]
        *failed, last = subprocess.check_output(command, env=env, text=True, timeout=2 * GUARD_S).splitlines()
        assert last == "done"
        return failed

    return run


@pytest.mark.parametrize("age", ["older", "1.3", "today"])
def test_an_older_program_works_with_each_client(failed_checks, age):
    assert not (failed := failed_checks(age, "tour")), "\n".join(failed)


@pytest.mark.parametrize("service", ["proxy", "node"])
def test_todays_client_works_with_release_1_3(builds, service, tmp_path):
    with a_service_of("1.3", service, tmp_path) as env:
        command = [*builds["today"], "tour", "tour"]
        assert subprocess.check_output(command, env=env, text=True, timeout=2 * GUARD_S) == "done\n"


def test_values_of_the_older_client_read_and_compare_as_equal(failed_checks):
    failed = failed_checks("older", "store") + failed_checks("today", "compare")
    assert not failed, "\n".join(failed)


def go_declarations(client):
    """Each exported declaration, and each field or constant with the first line of its block."""
    text = subprocess.check_output(["go", "doc", "-all", "."], cwd=client, text=True)
    for line in text[text.index("\nCONSTANTS\n") :].splitlines():
        code = " ".join(line.partition("//")[0].split())
        if line.startswith("const Version = "):  # Each release changes its value.
            yield "const Version"
        elif re.match("(const|func|type|var) ", line):
            yield (block := code)
        elif line.startswith("\t") and code:
            yield f"{block} {code}"


def java_declarations(client):
    """Each public class, and each of its public or protected members with the name of the class."""
    classes = Path(class_path(project=client).split(os.pathsep)[0])
    text = subprocess.check_output(["javap", "-protected", *classes.rglob("*.class")], text=True)
    for head, members in re.findall(r"^(public .*) \{\n((?:  .*\n)*)", text, re.MULTILINE):
        yield head
        name = re.search(r"quorate\.[\w$]+", head)[0]
        yield from (f"{name}:{line}" for line in members.replace(" synchronized ", " ").splitlines())


def test_every_public_declaration_of_release_1_3_is_unchanged_unless_it_is_listed(language, clients):
    declarations = {"go": go_declarations, "java": java_declarations}[language]
    older, today = (set(declarations(clients[age] / language)) for age in ("1.3", "today"))
    today = {NEW_OPTIONS.sub(r"\1", one) for one in today}
    assert len(older) > 1000, "the tool prints another format; adapt this file to it"
    assert not (missing := {one for one in older - today if not REMOVED.search(one)}), "\n".join(
        sorted(missing)
    )
