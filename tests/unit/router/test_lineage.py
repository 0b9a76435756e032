"""The id of a cluster shows whose successor it is."""

from __future__ import annotations

import pytest

from quorate.primitives.wire.succession import is_successor
from quorate.router.lineage import make_successor_id

NOW_MS = 1_800_000_000_000


@pytest.mark.parametrize("founding", [b"cluster-of-tests", b"cluster-" + b"\xff" * 8, bytes(16)])
def test_a_successor_succeeds_all_clusters_before_it(founding: bytes) -> None:
    line = [founding]
    for at in range(5):
        line.append(make_successor_id(line[-1], NOW_MS + at))
    for earlier in range(6):
        for later in range(6):
            assert is_successor(line[later], line[earlier]) == (later > earlier)


def test_of_two_successors_the_later_one_succeeds_the_other() -> None:
    first, second = (make_successor_id(b"cluster-of-tests", NOW_MS + at) for at in (0, 1))
    assert is_successor(second, first)
    assert not is_successor(first, second)


def test_a_successor_differs_from_its_cluster_although_the_clock_is_wrong() -> None:
    assert is_successor(make_successor_id(b"cluster-of-tests", 0), b"cluster-of-tests")


def test_a_foreign_cluster_succeeds_nobody() -> None:
    assert not is_successor(b"another-cluster!", b"cluster-of-tests")
