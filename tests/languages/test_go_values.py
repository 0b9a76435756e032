"""Go's column of router/languages/values.json. test_go.py runs the client's other tests of values."""

import subprocess

import pytest

import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.languages import test_go

MODULE = ROOT / "tests" / "languages" / "values"
pytestmark = [*test_go.pytestmark, pytest.mark.long("languages")]


def test_go_writes_each_row_and_reads_what_each_language_writes():
    assert not subprocess.check_output(["gofmt", "-l", "."], cwd=MODULE)
    with quorate.testing.cluster(1, groups=1) as cluster:
        env = environment(QUORATE_URL=cluster.url, QUORATE_PROGRAM=test_go.PROGRAM)
        subprocess.run(["go", "test", "-count=1", "-timeout=5m", "-vet=all"], cwd=MODULE, env=env, check=True)
