"""Go's and Java's calls of a rate limit wait in the cluster, and share their keys with Python."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

import quorate.blocking
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
LANGUAGES = [pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
DAY_S = 86_400
"""The interpreters open a rate limit with one call in this time."""


@pytest.mark.parametrize("language", LANGUAGES)
def test_acquire_waits_and_a_cancelled_wait_uses_nothing_up(node, language, tmp_path):
    with ExitStack() as stack:
        python = stack.enter_context(quorate.blocking.connect(node.url))
        shared = python.rate_limit(language, rate=1, per=DAY_S)
        program = Program(interpreter(language, tmp_path), node.url, launcher(tmp_path), int(GUARD_S))
        stack.callback(program.kill)
        limit = program.client("rate_limit", language)

        def count_waiters():
            return round(shared.try_acquire("acme").retry_after / DAY_S) - 1

        assert limit("try_acquire", "acme")["allowed"] is True
        assert limit("try_acquire", "acme")["allowed"] is False
        cancelled = limit.begin("acquire", "acme", form="blocking")
        wait_until(lambda: count_waiters() == 1)
        waiting = limit.begin("acquire", "acme")
        wait_until(lambda: count_waiters() == 2)
        program.client("cancel", cancelled.id)
        wait_until(lambda: count_waiters() == 1)
        assert not waiting.done()
        shared.reset("acme")
        waiting.result(GUARD_S)
        assert count_waiters() == 0 and limit("size") == 1
