"""``make test-all`` and ``make test-long`` together run every test, and report every failure."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import compiled
from tests.helpers.devprocess import ROOT
from tests.helpers.waiting import GUARD_S
from tests.parts import ALL, DURATIONS, LONG, QUICK, QUICK_FOLDERS, named_parts

LIST = """
import json, pathlib, sys, pytest

class Lister:
    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, items):
        from tests.parts import parts_of
        found = [(one.nodeid, [*parts_of(one)], bool(one.get_closest_marker("interpreted"))) for one in items]
        pathlib.Path(sys.argv[1]).write_text(json.dumps(found))

sys.exit(pytest.main(["--collect-only", "-qq", "--override-ini=pythonpath=", "tests"], plugins=[Lister()]))
"""
SAMPLE = """
import pytest
from tests.compiled import IS_COMPILED

def test_on_the_wheel():
    assert IS_COMPILED

@pytest.mark.interpreted
def test_on_the_sources():
    assert IS_COMPILED, "it runs on the sources"

@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("case", ["first", "second", "third"])
def test_cases(case):
    assert case == "first"
"""


def run(*command: str | Path) -> subprocess.CompletedProcess[str]:
    """Runs a command as from a shell, whatever make and pytest run this test."""
    outer = ("MAKE", "MFLAGS", "ARGS", "PART", "PYTEST_")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(outer)}
    return subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=5 * GUARD_S, check=False
    )


def parts_run_by(target: str) -> set[str]:
    (text,) = re.findall(r"--part='?(\w+)", run("make", "--dry-run", target).stdout)
    return named_parts(text)


def test_each_test_belongs_to_make_test_all_or_to_make_test_long(tmp_path: Path) -> None:
    path = f"import sys; sys.path.append({str(ROOT)!r})"
    done = run(sys.executable, "-P", "-c", path + LIST, tmp_path / "tests.json")
    assert done.returncode == 0, done.stdout + done.stderr
    tests = json.loads((tmp_path / "tests.json").read_text())
    assert [*map(parts_run_by, ("test", "test-all", "test-long"))] == [{QUICK}, {ALL}, set(LONG)]
    assert all(set(parts) - {QUICK} for _, parts, _ in tests)
    assert {part for _, parts, _ in tests for part in parts} == {QUICK, ALL, *LONG}

    files = {ROOT / name.partition("::")[0] for name, _, _ in tests}
    assert files == set((ROOT / "tests").rglob("test_*.py"))
    defines_test = re.compile(r"^(async )?def test_", re.MULTILINE)
    others = set((ROOT / "tests").rglob("*.py")) - files
    assert [file for file in others if defines_test.search(file.read_text(encoding="utf-8"))] == []
    on_the_sources = {ROOT / name.partition("::")[0] for name, _, is_interpreted in tests if is_interpreted}
    assert [file for file in on_the_sources if not compiled.has_interpreted_tests(file)] == []


def test_the_manual_names_each_part_and_each_quick_folder() -> None:
    page = (ROOT / "docs" / "develop" / "testing.md").read_text(encoding="utf-8")
    assert [part for part in LONG if f"| `{part}` |" not in page] == []
    assert [one for one in QUICK_FOLDERS if f"`{one}`" not in page or not (ROOT / one).is_dir()] == []


def test_durations_are_recorded_only_for_files_that_exist() -> None:
    recorded = {file for files in json.loads(DURATIONS.read_text()).values() for file in files}
    assert [file for file in recorded if not (ROOT / file).is_file()] == []


def run_sample(folder: Path, text: str) -> subprocess.CompletedProcess[str]:
    """Runs one file as ``make test-all`` runs all, with one worker of each kind."""
    if not compiled.IS_COMPILED:
        pytest.skip("the core is not compiled here")
    (folder / "test_sample.py").write_text(text)
    (folder / "pytest.ini").write_text("[pytest]\nmarkers =\n  interpreted\n  long\n")
    return run(
        sys.executable,
        "-P",
        compiled.__file__,
        "-p",
        "tests.parts",
        "-p",
        "tests.seeding",
        "--part",
        ALL,
        "-p",
        "tests.completeness",
        "--dist=loadfile",
        "--max-worker-restart=0",
        "--tx=popen",
        f"--tx=popen//python={ROOT}/.venv/bin/python",
        folder,
    )


@pytest.mark.long("laboratory")
def test_one_summary_has_the_results_of_the_wheel_and_of_the_sources(tmp_path: Path) -> None:
    done = run_sample(tmp_path, SAMPLE)
    assert done.returncode == 1, done.stdout + done.stderr
    assert re.findall(r"\d+ failed.*passed", done.stdout) == ["1 failed, 2 passed"]
    assert "AssertionError: it runs on the sources" in done.stdout
    assert re.search(r"QUORATE_TEST_SEED=.* make test ARGS=.*::test_on_the_sources", done.stdout)


@pytest.mark.long("laboratory")
@pytest.mark.parametrize("is_compiled", [True, False])
def test_a_worker_that_dies_while_it_imports_fails_the_run(tmp_path: Path, is_compiled: bool) -> None:
    done = run_sample(tmp_path, f"{SAMPLE}\nif IS_COMPILED is {is_compiled}: __import__('os')._exit(1)")
    assert done.returncode != 0, done.stdout + done.stderr
    assert "node down" in done.stdout


@pytest.mark.long("laboratory")
@pytest.mark.parametrize(
    ("mark", "message"),
    [
        ("getattr(pytest.mark, 'interpreted')", "write pytest.mark.interpreted"),
        ("pytest.mark.long('slow')", "the mark long needs one of"),
        ("pytest.mark.long('faults', but_first=True)", "only with parametrize"),
    ],
)
def test_a_mark_that_would_hide_a_test_fails_the_run(tmp_path: Path, mark: str, message: str) -> None:
    done = run_sample(tmp_path, f"import pytest\n@{mark}\ndef test_hidden(): pass")
    assert done.returncode != 0
    assert message in done.stdout + done.stderr


@pytest.mark.long("laboratory")
def test_a_test_whose_report_is_lost_fails_the_run(tmp_path: Path) -> None:
    done = run_sample(tmp_path, "def test_lost(record_property): record_property('unsendable', object())")
    assert done.returncode != 0
    assert re.search(r"1 tests did not finish, such as .*::test_lost", done.stdout), done.stdout
