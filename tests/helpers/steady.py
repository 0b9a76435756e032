"""Test clusters that change only when the test changes them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from quorate.testing import Cluster, cluster
from tests.helpers.devprocess import quorate
from tests.helpers.waiting import GUARD_S


@contextmanager
def steady_cluster(nodes: int = 3, **options: Any) -> Iterator[Cluster]:
    """Like ``quorate.testing.cluster``, but the balancer moves no leader, and no call is reported as slow.

    ``quorate status`` warns of a paused balancer. A single node has no leader to move, so it gets no pause.
    """
    steady = cluster(nodes, **options)
    steady._options["slow-ms"] = 0
    with steady:
        if nodes > 1:
            paused = quorate("pause", "--timeout", f"{GUARD_S:g}s", url=steady.url)
            assert paused.returncode == 0, paused.stderr
        yield steady
