"""A call with many values lets the client renew its leases while it encodes them."""

from itertools import count
from types import SimpleNamespace

import trio.testing

from quorate.primitives.handles.many import encode_all


def slow_port(step):
    seconds = count(1)
    return SimpleNamespace(gathering=SimpleNamespace(step=step), clock_seconds=lambda: next(seconds))


async def test_other_tasks_run_during_a_long_encoding():
    with trio.testing.assert_checkpoints():
        assert await encode_all(slow_port(None), str, range(100)) == [*map(str, range(100))]


async def test_a_step_of_a_transaction_and_a_few_values_never_wait():
    with trio.testing.assert_no_checkpoints():
        await encode_all(slow_port(object()), str, range(100))
        await encode_all(slow_port(None), str, range(3))
