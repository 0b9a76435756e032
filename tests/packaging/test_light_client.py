"""``quorate-client`` as users have it: a wheel, installed into an empty environment outside the checkout."""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from pathlib import Path
from zipfile import ZipFile

import pytest

from quorate.primitives.version import VERSION
from tests.helpers.devprocess import ROOT
from tests.packaging.light_client import EXTRAS, check_light_client
from tests.packaging.outside import CLIENT, build_wheel, call, copy_sources, install, metadata_of, needed_by

pytestmark = pytest.mark.cluster
BY_BARE_NAME = re.compile(
    r"""\b(?:install|add)\s+(?:-\S+\s+)*['"`]?quorate(?:-client)?(?:\[|['"`]|$)""", re.M
)


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    return build_wheel(tmp_path_factory.mktemp("source"), CLIENT)


@pytest.fixture(scope="module")
def plain(wheel, tmp_path_factory):
    return install(wheel, tmp_path_factory.mktemp("plain"))


def test_it_is_pure_python_of_the_same_version_and_its_build_leaves_no_files(wheel):
    assert wheel.name == f"quorate_client-{VERSION}-py3-none-any.whl"
    assert {file.name for file in (wheel.parents[1] / CLIENT).iterdir()} == {"pyproject.toml", "setup.py"}


def test_its_source_archive_builds_the_same_wheel_and_leaves_no_files(wheel, tmp_path):
    source = wheel.parents[1]
    before = set(source.rglob("*"))
    build = f"from setuptools import build_meta; build_meta.build_sdist({str(tmp_path)!r})"
    call(sys.executable, "-c", build, cwd=source / CLIENT)
    assert set(source.rglob("*")) == before
    options = ("--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--no-cache-dir")
    call(sys.executable, "-m", "pip", "wheel", *options, *tmp_path.glob("*.tar.gz"), cwd=tmp_path)
    with ZipFile(wheel) as direct, ZipFile(tmp_path / wheel.name) as indirect:
        assert sorted(indirect.namelist()) == sorted(direct.namelist())


@pytest.mark.long("pythons")
@pytest.mark.skipif(not shutil.which("uv"), reason="needs uv")
def test_the_manuals_project_for_uv_changes_between_the_distributions(tmp_path):
    repository, project = tmp_path / "repository", tmp_path / "shop"
    copy_sources(repository)
    call("uv", "build", "--python", sys.executable, "--out-dir", tmp_path, CLIENT, cwd=repository)
    page = (ROOT / "docs/start/install.md").read_text(encoding="utf-8")
    (settings,) = re.findall(r"```toml\n(.*?)```", page, re.S)
    project.mkdir()
    (project / "pyproject.toml").write_text(settings.replace("PATH-TO-THE-REPOSITORY", str(repository)))
    commands = re.findall(r"^uv sync[^#\n]*", page, re.M)
    probe = "import quorate.blocking; print(quorate._server.HAS_SERVER)"
    for command, has_server in zip(2 * commands, 2 * ["True", "False"], strict=True):
        call(*command.split(), "--python", sys.executable, cwd=project)
        assert call(project / ".venv/bin/python", "-c", probe, cwd=project).strip() == has_server


def test_it_needs_none_of_the_servers_packages_and_has_no_command_or_pytest_plugin(wheel):
    package = metadata_of(wheel)
    assert not needed_by(package, *EXTRAS) & {"rocksdict", "hypercorn", "starlette", "protobuf", "structlog"}
    assert {point.group.partition(".")[0] for point in package.entry_points} == {"apscheduler", "celery"}


def test_the_clients_and_the_task_queues_work_over_tls(wheel, plain, tmp_path):
    check_light_client(plain, install(wheel, tmp_path, *EXTRAS), Path(sys.executable).parent)


def test_every_module_and_every_listed_name_loads(plain, tmp_path):
    program = """
import importlib, inspect, pkgutil, quorate.blocking
from quorate import *
assert {"Map", "Machine", "connect"} <= dict(inspect.getmembers(quorate)).keys()
inspect.getmembers(quorate.blocking)
for package in map(importlib.import_module, ("quorate.primitives", "quorate.router")):
    for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        try:
            importlib.import_module(module.name)
        except ModuleNotFoundError as error:
            print(error.name)
"""
    assert set(call(plain / "python", "-c", program, cwd=tmp_path).split()) == {"opentelemetry"}


@pytest.mark.parametrize(
    ("words", "name"),
    [
        ("-c 'from quorate import embedded'", "quorate.embedded"),
        ("-c 'import quorate; quorate.ReplicaConfig'", "quorate.ReplicaConfig"),
        ("-c 'import quorate; quorate.StartError'", "quorate.StartError"),
        ("-c 'from quorate.blocking import Replica'", "quorate.blocking.Replica"),
        ("-c 'import quorate.testing'", "quorate.testing"),
        ("-m quorate status", "the command line"),
    ],
)
def test_a_name_that_needs_the_server_says_what_to_install(plain, tmp_path, words, name):
    with pytest.raises(
        AssertionError, match=f"{name} needs the server, .* pip install PATH-TO-THE-REPOSITORY\n$"
    ):
        call(plain / "python", *shlex.split(words), cwd=tmp_path)


def test_no_page_or_message_installs_a_distribution_by_its_bare_name():
    assert all(map(BY_BARE_NAME.search, ("pip install -U quorate", "uv add 'quorate-client[celery]'")))
    folders = ("docs", "examples", "quorate", "ops", "bench", "shards", "router", "primitives")
    files = [*ROOT.glob("*.md"), *(file for folder in folders for file in (ROOT / folder).rglob("*"))]
    texts = {file: file.read_text(encoding="utf-8") for file in files if file.suffix in (".md", ".py")}
    assert [file for file, text in texts.items() if BY_BARE_NAME.search(text)] == []
