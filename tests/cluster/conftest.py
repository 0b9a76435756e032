"""One node for each file whose tests need only a URL."""

from collections.abc import Iterator
from uuid import uuid4

import pytest

from quorate.testing import cluster


@pytest.fixture(scope="module")
def node_url() -> Iterator[str]:
    with cluster(1) as running:
        yield running.url


@pytest.fixture
def url(node_url: str) -> str:
    """With a namespace of the test's own."""
    return f"{node_url.rstrip('/')}/n{uuid4().hex}"
