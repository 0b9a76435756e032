"""The calls before a load's warm-up keep to its rate, and end if the cluster dies. Time is simulated."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.bench.load.runs import loader
from quorate.bench.load.runs.operations import prepare
from quorate.bench.load.runs.plan import Plan
from quorate.bench.load.runs.recording import LoaderArguments, LoadFailed
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.targets.preparation import ANSWER_SECONDS, Preparation, prepared_keys
from quorate.bench.load.targets.running import RunningCluster

pytestmark = pytest.mark.long("laboratory")
RUNNING = RunningCluster(
    name="quorate",
    title="",
    target="unused",
    prefix="bench-0-",
    nodes=1,
    groups=16,
    versions="",
    workloads=frozenset(loader.CALL_WORKLOADS),
    module=loader.MODULE,
    remove_names=lambda: None,
)
LARGE = {name: Shape(workload=name, callers=1, keys=5000, rate=50.0) for name in loader.CALL_WORKLOADS}


@dataclass
class FakeClient:
    """A client and all its handles. It records the number of keys in each call."""

    is_dead: bool = False
    namespace: str = "bench"
    batches: list[int] = field(default_factory=list)

    def open(self, *names: str, **options: object) -> FakeClient:
        return self

    def __getattr__(self, method: str) -> Callable[..., Awaitable[None]]:
        async def call(*arguments: object) -> None:
            if self.is_dead:
                await trio.sleep_forever()
            self.batches += [len(list(keys)) for keys in arguments if isinstance(keys, Iterable)]

        return call


def preparation_of(shape: Shape, cluster: RunningCluster = RUNNING) -> Preparation:
    command = cluster.load(cluster, shape, 1.0, 1.0)
    return Preparation.from_arguments(
        LoaderArguments.parse("", "", loader.CALL_WORKLOADS, command[command.index("--target") :])
    )


@pytest.mark.parametrize("workload", LARGE)
async def test_keys_are_written_at_the_rate_and_in_the_estimated_time(
    workload: str, autojump_clock: MockClock
) -> None:
    client: Any = FakeClient()
    shape = LARGE[workload]
    await prepare(client, shape, "", preparation_of(shape))
    assert sum(client.batches) == prepared_keys(shape)
    assert max(client.batches, default=0) <= 50
    assert trio.current_time() == pytest.approx(RUNNING.preparation_s(shape), abs=0.1)
    plan = Plan(subjects=[RUNNING], shapes=[shape], repeats=1, seconds=1.0, warm_up=1.0)
    assert (prepared_keys(shape) - 1400) / 50 < trio.current_time() < plan.total_s


async def test_default_keys_and_searches_do_not_wait(autojump_clock: MockClock) -> None:
    client: Any = FakeClient()
    default, large = Shape(workload="read", callers=1, rate=5.0), LARGE["read"]
    await prepare(client, default, "", preparation_of(default))
    await prepare(client, large, "", preparation_of(large, replace(RUNNING, paces_preparation=False)))
    assert trio.current_time() == 0


@pytest.mark.parametrize(
    "workload", ["counter", "queue", *(name for name in LARGE if prepared_keys(LARGE[name]))]
)
async def test_a_dead_cluster_fails_the_preparation(workload: str, autojump_clock: MockClock) -> None:
    client: Any = FakeClient(is_dead=True)
    with pytest.raises(LoadFailed, match="no answer"):
        await prepare(client, LARGE[workload], "", preparation_of(LARGE[workload]))
    assert trio.current_time() == ANSWER_SECONDS
