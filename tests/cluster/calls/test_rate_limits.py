"""Rate limits on a node, in every style of client and in the shell."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest
from anyio.from_thread import start_blocking_portal

import quorate
import quorate.blocking
from quorate import NotApplied, step
from quorate.testing import Node
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
DAY_S = 86_400


@contextmanager
def open_limit(style: str, url: str, name: str, **options: Any) -> Iterator[Any]:
    """Yields a function that calls a method of the limit in a client of this style, and waits for it."""
    if style == "threads":
        with quorate.blocking.connect(url) as client:
            limit = client.rate_limit(name, **options)
            yield lambda method, *args, **named: getattr(limit, method)(*args, **named)
        return
    with (
        start_blocking_portal(style) as portal,
        portal.wrap_async_context_manager(quorate.connect(url)) as async_client,
    ):
        handle = async_client.rate_limit(name, **options)
        yield lambda method, *args, **named: portal.call(partial(getattr(handle, method), *args, **named))


@pytest.mark.parametrize("style", ["trio", "asyncio", "threads"])
def test_a_call_waits_for_its_turn_and_a_new_client_gets_no_new_allowance(node: Node, style: str) -> None:
    with open_limit(style, node.url, style, rate=2, per=DAY_S) as call:
        call("acquire", "acme", cost=2)
    with ThreadPoolExecutor(1) as threads, open_limit(style, node.url, style, rate=2, per=DAY_S) as call:
        refusal = call("try_acquire", "acme")
        assert not refusal and 0 < refusal.retry_after <= DAY_S / 2
        waiting = threads.submit(call, "acquire", "acme", cost=2)
        wait_until(lambda: call("try_acquire", "acme").retry_after > DAY_S)
        assert call("try_acquire", "other") and not waiting.done()
        call("reset", "acme")
        waiting.result(GUARD_S)
        assert not call("try_acquire", "acme") and call("size") == 2


def test_the_cluster_lets_waiting_calls_pass_by_itself_and_then_forgets_the_key(node: Node) -> None:
    with quorate.blocking.connect(node.url) as client:
        limit = client.rate_limit("quick", rate=50, burst=1)
        for _ in range(5):
            limit.acquire(7, timeout=GUARD_S)
        wait_until(lambda: limit.size() == 0)


def test_a_refusal_undoes_its_transaction(node: Node) -> None:
    with quorate.blocking.connect(node.url) as client:
        limit, orders = client.rate_limit("orders a day", rate=1, per=DAY_S), client.counter("orders")
        steps = step(orders.increment), step(limit.try_acquire, "acme")
        assert client.transact(*steps, across_groups=True) == (1, quorate.RateDecision(True, 0, 0))
        with pytest.raises(NotApplied):
            client.transact(*steps, across_groups=True)
        assert orders.get() == 1


def test_the_shell_commands_say_by_their_exit_codes_whether_a_call_has_passed(run) -> None:
    limit = ("shell", "acme", "--rate", "3", "--per", "1d")
    assert run("rate-limit", "acquire", *limit, "--cost", "2")[:2] == (0, "")
    assert run("rate-limit", "try-acquire", *limit)[:2] == (0, "0\n")
    code, out, err = run("rate-limit", "try-acquire", *limit, "-w", "json")
    assert (code, json.loads(out)["allowed"]) == (4, False) and "retry in" in err
    code, _, err = run("rate-limit", "acquire", *limit, "--cost", "4")
    assert code == 2 and "can never pass" in err
    code, _, err = run("rate-limit", "try-acquire", "shell", "acme")
    assert code == 2 and "without a rate" in err
    assert run("rate-limit", "size", "shell")[:2] == (0, "1\n")
    assert run("rate-limit", "reset", "shell", "acme")[0] == 0
    assert run("rate-limit", "try-acquire", *limit)[:2] == (0, "2\n")
