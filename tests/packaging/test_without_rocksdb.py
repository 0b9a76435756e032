"""Without rocksdict, as on Python 3.15, clients work, and every way to a store says what is missing."""

from __future__ import annotations

import shlex
import subprocess
import sys

import pytest

from tests.helpers.devprocess import CODE, environment, free_port
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
MISSING = "nodes and their tools need the package rocksdict"


@pytest.fixture
def python(tmp_path, tmp_path_factory):
    site = tmp_path_factory.mktemp("site")
    (site / "sitecustomize.py").write_text("import sys\nsys.modules['rocksdict'] = None\n")

    def call(words, **variables):
        return subprocess.run(
            [sys.executable, *shlex.split(words)],
            env=environment(PYTHONPATH=f"{site}:{CODE}", **variables),
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=GUARD_S,
            check=False,
        )

    return call


@pytest.mark.parametrize(
    "words",
    [
        "dev --data data --port {port}",
        "serve --name n1 --data data --listen 127.0.0.1:{port}",
        "serve --name n1 --data data --listen 127.0.0.1:{port} --cluster n1=127.0.0.1:{peer} --processes 2",
        "kubernetes node --hosts localhost --data data --server http://127.0.0.1:{port}",
        "recover data",
        "snapshot restore backup data --name n1",
        "check data data",
        "bench run",
    ],
)
def test_a_command_says_in_one_line_what_is_missing_and_writes_nothing(python, words, tmp_path):
    port = free_port(3)
    done = python("-m quorate " + words.format(port=port, peer=port + 100))
    assert (done.returncode, done.stderr.count("\n")) == (1, 1), done.stderr
    assert done.stderr.startswith(f"quorate: {MISSING}")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    "words",
    [
        "-c 'from quorate import embedded'",
        "-c 'from quorate.blocking import Replica'",
        "-c 'import quorate.testing\nwith quorate.testing.cluster(): pass'",
        "-m quorate.bench.names",
        "-m quorate.bench.tasks",
    ],
)
def test_a_program_learns_what_is_missing(python, words):
    assert MISSING in python(words).stderr.splitlines()[-1]


@pytest.mark.parametrize(
    "words",
    [
        "-c 'from quorate import *; import inspect, quorate; inspect.getmembers(quorate.blocking)'",
        "-m quorate map put ages bob 30",
        "-m quorate lock run job -- true",
        "-m quorate status",
        "-m quorate snapshot save backup",
        "-m quorate version",
    ],
)
def test_clients_work(python, words, node):
    done = python(words, QUORATE_URL=node.url)
    assert done.returncode == 0, done.stderr
