"""The scenario of ``tests/scenarios/unattended``, with short waiting times."""

import subprocess
import sys

import pytest

from tests import time_limit
from tests.helpers.devprocess import ROOT, environment

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]


def test_a_cluster_grows_and_repairs_itself_without_a_command(tmp_path):
    time_limit.allow(2)
    command = [sys.executable, "-m", "tests.scenarios.unattended", "--wait", "20", "--calm", "60"]
    with subprocess.Popen(command, cwd=ROOT, env=environment(TMPDIR=str(tmp_path))) as scenario:
        try:
            assert scenario.wait() == 0
        finally:
            scenario.terminate()
