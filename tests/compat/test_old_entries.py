"""An entry at level 16 has the effect that it has on release 1.3: the same answers and the same rows."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.primitives.wire.records import decode_entry, decode_record
from tests.compat.former import VERSIONS, take_former_release
from tests.compat.record_logs import apply_all, run_in, write_random
from tests.helpers.chance import SEED, TIMES


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return take_former_release(tmp_path_factory.mktemp("release"), VERSIONS["1.3"])


@pytest.mark.parametrize("leader", ["today", "1.3"])
@pytest.mark.parametrize(
    "seed",
    [
        1000 * SEED,
        *[pytest.param(1000 * SEED + at, marks=pytest.mark.long("releases")) for at in range(1, 10 * TIMES)],
    ],
)
def test_random_entries_give_the_answers_and_rows_of_release_1_3(
    release: Path, seed: int, leader: str
) -> None:
    """The leader matters, because it computes the effects of users' state machines and the rows of a move."""
    args = seed, 16, 4000
    for slots, entries, outcomes in (
        write_random(*args) if leader == "today" else run_in(release, write_random, *args)
    ):
        followed = (
            run_in(release, apply_all, slots, entries) if leader == "today" else apply_all(slots, entries)
        )
        for entry, on_leader, on_follower in zip(entries, outcomes, followed, strict=True):
            assert on_leader == on_follower, [decode_record(part) for part in decode_entry(entry)[1]]
