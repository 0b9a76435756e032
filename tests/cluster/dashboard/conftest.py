from __future__ import annotations

import pytest

from quorate.bench.harness.nodes.cluster import NAMES
from tests.helpers.browser import browser, missing
from tests.helpers.nodeprocess import a_cluster


@pytest.fixture(scope="module")
def window(tmp_path_factory):
    if reason := missing():
        pytest.skip(reason)
    with browser(tmp_path_factory.mktemp("browser")) as opened:
        yield opened


def run_cluster(data):
    with a_cluster(data, groups=4) as nodes:
        for at, name in enumerate(NAMES):
            nodes.start(name, more=("--admin", f"127.0.0.1:{nodes.port + 5 + at}"))
        nodes.wait_until_ready(*NAMES)
        yield nodes


@pytest.fixture
def cluster(tmp_path):
    yield from run_cluster(tmp_path)


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    yield from run_cluster(tmp_path_factory.mktemp("cluster"))
