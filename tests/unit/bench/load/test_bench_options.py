"""The choice of keys, values and kinds of calls, and how processes divide a load."""

from __future__ import annotations

import zlib
from collections import Counter
from itertools import permutations
from typing import Any

import pytest
from msgspec.structs import replace

from quorate.bench.load.runs.choices import (
    MixedOperation,
    key_chooser,
    make_recorder,
    pair_chooser,
    value_chooser,
)
from quorate.bench.load.runs.options import DEFAULTS, OPTIONS, check_options, with_options
from quorate.bench.load.runs.plan import build_shapes
from quorate.bench.load.runs.recording import CallTally, LoaderArguments, key_names
from quorate.bench.load.runs.results import Shape

MIXED = Shape(workload="mixed", callers=8, keys=3)


@pytest.mark.parametrize(
    ("distribution", "shares"), [("uniform", [1 / 3] * 3), ("zipfian", [0.54, 0.27, 0.18])]
)
def test_keys_follow_their_distribution(distribution: str, shares: list[float]) -> None:
    choose = key_chooser(replace(MIXED, distribution=distribution), 7)
    counts = Counter(choose() for _ in range(10_000))
    assert sorted(counts) == ["key000000", "key000001", "key000002"]
    assert [counts[key] / 10_000 for key in sorted(counts)] == pytest.approx(shares, abs=0.02)


def test_even_a_batch_of_incompressible_values_does_not_shrink() -> None:
    choose = value_chooser(replace(MIXED, incompressible=True))
    batch = b"".join(choose() for _ in range(1000))
    assert len(batch) == 1000 * MIXED.value_bytes
    assert len(zlib.compress(batch)) > 0.95 * len(batch)


@pytest.mark.parametrize("share", [0.0, 0.5, 0.9, 1.0])
def test_reads_have_their_share_and_their_own_latencies(share: float) -> None:
    seen, call = CallTally(), MixedOperation(replace(MIXED, read_share=share), 0, lambda: 0.001, lambda: 0.5)
    record = make_recorder(call, seen)
    for _ in range(10_000):
        record(call())
    assert len(seen.kinds["read"]) == pytest.approx(10_000 * share, rel=0.03)
    assert list(seen.kinds["write"].seconds) == [0.5] * (10_000 - len(seen.kinds["read"]))


@pytest.mark.parametrize(
    "option", [{"distribution": "zipfian"}, {"read_share": 0.0}, {"incompressible": True}, {"processes": 2}]
)
def test_an_option_reaches_the_load_or_is_refused(option: dict[str, Any]) -> None:
    asked = LoaderArguments(target="t", shape=replace(MIXED, **option), seconds=1.0, warm_up=0.0)
    words = asked.command("m")[4:]
    assert LoaderArguments.parse("m", "", ["mixed"], words, options=OPTIONS) == asked
    with pytest.raises(SystemExit):
        LoaderArguments.parse("m", "", ["mixed"], words)
    with pytest.raises(ValueError, match="does not apply to election"):
        with_options(build_shapes(["election"]), replace(DEFAULTS, **option), default_callers=True)


@pytest.mark.parametrize("clients", [1, 3, 5, 8])
def test_each_caller_runs_in_exactly_one_process(clients: int) -> None:
    shape = replace(MIXED, clients=clients, processes=3)
    parts = [LoaderArguments(target="t", shape=shape, seconds=1.0, warm_up=0.0, worker=n) for n in range(3)]
    assert sorted(caller for part in parts for caller, _ in part.own_callers) == list(range(8))
    assert sum(len(part.own_clients) for part in parts) == max(clients, 3)


def test_a_transfer_is_between_any_two_different_keys() -> None:
    choose = pair_chooser(Shape(workload="transfer", callers=1, keys=3), 0)
    assert {choose() for _ in range(100)} == set(permutations(key_names(3), 2))
    with pytest.raises(ValueError, match="--keys 1: a transfer needs two keys"):
        check_options(Shape(workload="transfer", callers=1, keys=1))
