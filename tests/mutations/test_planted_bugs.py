"""The registry of planted bugs: each bug changes the product, can be undone, and is noticed."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.mutations.__main__ import main
from tests.mutations.bugs import MUTATIONS, planted
from tests.mutations.quick import quick_rows
from tests.mutations.sample import SAMPLE
from tests.mutations.suites import SUITES, Files

pytestmark = [pytest.mark.interpreted, pytest.mark.long("planted-bugs")]
ROOT = Path(__file__).parents[2]
QUICK = [row.name for row in quick_rows()]


class Recorder:
    """Makes changes, and remembers the former values."""

    def __init__(self) -> None:
        self.changes: list[tuple[Any, str, Any, Any]] = []
        self._patch = pytest.MonkeyPatch()

    def setattr(self, target: Any, name: str, value: Any) -> None:
        self.changes.append((target, name, vars(target)[name], value))
        self._patch.setattr(target, name, value)

    def setitem(self, dic: dict[Any, Any], name: Any, value: Any) -> None:
        self._patch.setitem(dic, name, value)

    def undo(self) -> None:
        self._patch.undo()


@pytest.mark.parametrize("name", MUTATIONS)
def test_a_mutation_changes_what_is_there_and_is_taken_back(name: str) -> None:
    recorder = Recorder()
    try:
        MUTATIONS[name].plant(recorder)
        assert recorder.changes
        for target, attribute, former, value in recorder.changes:
            assert vars(target)[attribute] is value is not former, attribute
    finally:
        recorder.undo()
    for target, attribute, former, _ in recorder.changes:
        assert vars(target)[attribute] is former, attribute


def test_a_mutation_ends_with_its_context() -> None:
    from quorate.raftgroup import election

    before = election._check_log_up_to_date
    with planted("votes-for-shorter-logs"):
        assert election._check_log_up_to_date is not before
    assert election._check_log_up_to_date is before


def test_mutations_name_existing_suites() -> None:
    assert len(MUTATIONS) >= 24
    for mutation in MUTATIONS.values():
        assert mutation.suites
        assert set(mutation.suites) <= set(SUITES)


def test_files_of_suites_exist() -> None:
    for suite in SUITES.values():
        if isinstance(suite, Files):
            assert all((ROOT / path).exists() for path in suite.paths), suite


def test_the_sample_names_existing_bugs_and_tests() -> None:
    sources = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "tests").rglob("test_*.py"))
    for suite, bugs in SAMPLE.items():
        for name, what in bugs.items():
            assert suite in MUTATIONS[name].suites
            is_known = f"def {what}(" in sources if isinstance(SUITES[suite], Files) else type(what) is int
            assert is_known, f"{name}: {what}"


def test_the_command_continues_from_its_former_results(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    name = "one-host-applies-differently"
    results = tmp_path / "results"
    arguments = ["--only", name, "--results", str(results)]
    assert main(arguments) == 0
    assert "bare, seed 0: InvariantViolation" in capsys.readouterr().out
    before = results.read_text()
    assert main(arguments) == 0
    assert results.read_text() == before
    assert f"| {name} | " in capsys.readouterr().out


def test_the_command_fails_for_a_bug_that_nothing_noticed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--only", "failed-sync-tried-again", "--suites", "counter", "--minutes", "0"]) == 1
    assert "not noticed: failed-sync-tried-again" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["--only", "no-such"], "no mutation is named no-such"),
        (["--suites", "x"], "no suite is named x"),
        (["--results", "RESULTS"], "line 1: not a result of this command"),
        (["--results", "nowhere/results"], "nowhere/results: there is no directory nowhere"),
    ],
)
def test_bad_arguments_give_a_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], arguments: list[str], said: str
) -> None:
    results = tmp_path / "results"
    results.write_text("{}\n")
    with pytest.raises(SystemExit):
        main([str(results) if word == "RESULTS" else word for word in arguments])
    assert said in capsys.readouterr().err


@pytest.fixture(scope="module")
def is_noticed() -> Iterator[Callable[[str], bool]]:
    """One process tries the bugs in order. A test waits only for its own, so they share no timeout."""
    command, env = [sys.executable, "-m", "tests.mutations.quick"], {**os.environ, "PYTHONHASHSEED": "0"}
    found: dict[str, str] = {}

    def wait_for(name: str) -> bool:
        while name not in found:
            tried, result = next(trying.stdout).split()
            found[tried] = result
        return found[name] == "1"

    with subprocess.Popen(
        command, cwd=ROOT, stdout=subprocess.PIPE, text=True, env=env, start_new_session=True
    ) as trying:
        yield wait_for
        os.killpg(trying.pid, signal.SIGKILL)  # With the fork that tries a bug.


@pytest.mark.parametrize("name", QUICK)
def test_a_planted_bug_that_is_quickly_noticed_is_noticed(name: str, is_noticed) -> None:
    assert is_noticed(name)
