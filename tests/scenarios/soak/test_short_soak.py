"""The soak's short form, in which each event happens once."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.helpers.chance import SEED
from tests.helpers.devprocess import ROOT, environment
from tests.languages.histories.programs import needs_go
from tests.languages.jvm import needs_java
from tests.time_limit import allow

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults"), needs_go, needs_java]


def test_all_clients_keep_their_guarantees_through_every_event(tmp_path):
    allow(3)  # It builds the clients, and then plays every event.
    options = ["--minutes", "0", "--seed", str(SEED), "--directory", tmp_path]
    with subprocess.Popen(
        [sys.executable, "-m", "tests.scenarios.soak", *options], cwd=ROOT, env=environment()
    ) as soak:
        try:
            assert soak.wait() == 0
        finally:
            soak.terminate()
    assert not any(tmp_path.iterdir())
