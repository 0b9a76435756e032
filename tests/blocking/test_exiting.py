"""A program that exits releases no lock under which one of its threads still works."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate.blocking
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("ending", [SystemExit, KeyboardInterrupt])
def test_a_thread_is_told_and_keeps_its_lock_until_it_leaves_the_block(node, client, ending):
    has_entered, is_told = threading.Event(), threading.Event()
    exiting, seen = quorate.blocking.connect(node.url), []

    def work():
        with exiting.lock("exiting") as grant:
            grant.on_lost(is_told.set)
            waiting = exiting.submit(exiting.queue("exiting queue").take)
            has_entered.set()
            seen.extend([is_told.wait(GUARD_S), grant.lost, type(waiting.exception(GUARD_S))])
            with pytest.raises(TimeoutError):
                client.lock("exiting").acquire(timeout=0.5)
            seen.append("kept")

    with ThreadPoolExecutor() as threads:
        threads.submit(work)
        assert has_entered.wait(GUARD_S)
        with pytest.raises(ending), exiting:
            raise ending
    assert seen == [True, True, quorate.ClientClosed, "kept"]
    assert exiting._thread._ended.wait(GUARD_S)
    client.lock("exiting").acquire(timeout=GUARD_S).release()
