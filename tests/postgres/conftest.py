"""One PostgreSQL server for the tests of a file, and a schema for each test."""

import pytest

from tests.helpers.databases import a_cluster, a_server


@pytest.fixture(scope="module")
def server():
    with a_server() as running:
        yield running


@pytest.fixture
def cluster(server, tmp_path):
    with a_cluster(server.url, tmp_path) as processes:
        yield processes
