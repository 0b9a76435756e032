"""A replay of old log entries gives the answers, revisions and contents that they gave when they were logged.

``record_logs.py`` has recorded the logs with release 1.3.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.effects.runner import is_call
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.registry import machines
from quorate.primitives.replicated.old_rules import OldRules
from quorate.primitives.wire.records import (
    ANSWER_HEADER,
    CommandBatch,
    Compare,
    Fire,
    decode_entry,
    decode_query,
    decode_record,
    needs_flush,
)
from quorate.shards.storage.migrations import replay as migration
from tests.compat.apply_entries import MemoryRows
from tests.compat.former import VERSIONS, take_former_release
from tests.compat.logged_machine import register_seats
from tests.compat.old_scenarios import SCENARIOS
from tests.compat.record_logs import LEVELS, load_fixture, record_random, run_in
from tests.helpers.chance import SEED, TIMES
from tests.helpers.local_group import answers_of

LOGS = load_fixture()


def find_differences(log: dict[str, Any], *, from_rows: bool = False) -> Iterator[str]:
    """Replays a log from its start, or its second half on the rows that the old release wrote."""
    register_seats()
    rows, first = (MemoryRows(log["rows"]), log["middle"]) if from_rows else (MemoryRows(), 0)
    applier = Applier(1, rows, machines())
    if not first:
        applier.initialize(log["slots"])
    steps = list(enumerate(zip(log["entries"], log["outcomes"], strict=True)))
    for at, (entry, (answers, deferred, ended, revision)) in steps[first:]:
        if needs_flush(entry):
            applier.flush(rows)
        record = decode_record(decode_entry(entry)[1][0])
        expected, found = [*answers], [*migration.replay(applier, entry)]
        if isinstance(record, Fire | Compare):  # No client gets these answers.
            expected, found = [], []
        elif isinstance(record, CommandBatch) and is_call(record):
            expected, found = answers_of(expected[0])[-1:], answers_of(found[0])[-1:]
        alive = applier.session_table.alive
        for number, slot, sequence, answer in deferred:
            if number in alive:  # A client that retries its call gets the stored reply.
                expected.append(answer)
                found.append((alive[number].dedups[slot].find(sequence) or [None])[0])
        then = [*map(drop_error_text, expected)], revision, []
        now = [*map(drop_error_text, found)], applier.revision, [one for one in ended if one in alive]
        if now != then:
            yield f"entry {at}, {str(record)[:400]}: {now} was {then}"
    for query, answer in log["contents"]:
        now = applier.query(decode_query(query), log["now_ms"])
        if drop_error_text(now) != drop_error_text(answer):
            yield f"{decode_query(query)}: {now} was {answer}"


def drop_error_text(answer: bytes | None) -> bytes | None:
    """Old levels put line numbers into a state machine's errors, and did not mark a deleted wait as such."""
    may_differ = answer is not None and answer[0] in (Code.MACHINE_FAILED, Code.UNKNOWN_PRIMITIVE)
    return answer[: ANSWER_HEADER.size] if may_differ else answer


@pytest.mark.parametrize("from_rows", [False, True], ids=["whole", "tail"])
@pytest.mark.parametrize("name", LOGS)
def test_a_replay_gives_the_recorded_answers_revisions_and_contents(name: str, from_rows: bool) -> None:
    assert next(find_differences(LOGS[name], from_rows=from_rows), None) is None


@pytest.mark.parametrize("switch", OldRules._fields)
def test_a_replay_differs_without_a_switch(switch: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(migration._ENDS_AT, switch, 0)
    assert any(find_differences(LOGS[f"{switch} at {SCENARIOS[switch][0] - 1}"]))


@pytest.mark.parametrize("switch", [switch for switch, (end, _) in SCENARIOS.items() if end < LEVEL_MIN])
def test_a_replay_differs_if_a_switch_ends_too_late(switch: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(migration._ENDS_AT, switch, LEVEL_MIN)
    assert any(find_differences(LOGS[f"{switch} at {SCENARIOS[switch][0]}"]))


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return take_former_release(tmp_path_factory.mktemp("release"), VERSIONS["1.3"])


@pytest.mark.long("releases")
@pytest.mark.parametrize("seed", range(1000 * SEED + 100, 1000 * SEED + 100 + 2 * TIMES))
@pytest.mark.parametrize("levels", LEVELS, ids=str)
def test_a_replay_of_new_random_logs_gives_the_same(
    release: Path, levels: tuple[int, ...], seed: int
) -> None:
    for log in run_in(release, record_random, seed + 10_000 * sum(levels), levels, 1500):
        for from_rows in (False, True):
            assert next(find_differences(log, from_rows=from_rows), None) is None
