"""One cluster for all tests of the blocking client."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

import quorate.blocking
from quorate.blocking import Client
from quorate.testing import Cluster
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S


@pytest.fixture(scope="session")
def node() -> Iterator[Cluster]:
    """A cluster of one node."""
    with steady_cluster(1) as running:
        yield running


@pytest.fixture
def client(node: Cluster) -> Iterator[Client]:
    """A client for one test. Its session outlasts the guard, so an expiry cannot end a wait."""
    with quorate.blocking.connect(node.url, session_timeout=10 * GUARD_S) as connected:
        yield connected
