"""An entry has the same answers and rows on each node that may apply it: at level 16 on release 1.3, and at
today's level on the wheel and on the sources."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.records import decode_entry, decode_record
from tests.compat.former import VERSIONS, take_former_release
from tests.compat.record_logs import ROOT, apply_all, run_in, write_random
from tests.compiled import IS_COMPILED
from tests.helpers.chance import SEED, TIMES

each_seed = pytest.mark.parametrize(
    "seed",
    [
        1000 * SEED,
        *[pytest.param(1000 * SEED + at, marks=pytest.mark.long("releases")) for at in range(1, 10 * TIMES)],
    ],
)


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return take_former_release(tmp_path_factory.mktemp("release"), VERSIONS["1.3"])


def here(function, *args):
    return function(*args)


def compare(leader, follower, seed, level):
    for slots, entries, outcomes in leader(write_random, seed, level, 4000):
        followed = follower(apply_all, slots, entries)
        for entry, on_leader, on_follower in zip(entries, outcomes, followed, strict=True):
            assert on_leader == on_follower, [decode_record(part) for part in decode_entry(entry)[1]]


@pytest.mark.parametrize("leader", ["today", "1.3"])
@each_seed
def test_random_entries_give_the_answers_and_rows_of_release_1_3(
    release: Path, seed: int, leader: str
) -> None:
    """The leader matters, because it computes the effects of users' state machines and the rows of a move."""
    there = partial(run_in, release, is_eager=IS_COMPILED)
    compare(*((here, there) if leader == "today" else (there, here)), seed, 16)


@pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled wheel")
@each_seed
def test_random_entries_give_the_same_answers_and_rows_on_the_wheel_and_the_sources(seed: int) -> None:
    compare(here, partial(run_in, ROOT), seed, LEVEL)
