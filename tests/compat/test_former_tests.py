"""The last release's examples, runnable blocks and public tests pass on today's package."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

import pytest

from quorate.primitives.levels import LEVEL
from tests.compat.former import LEVELS, RELEASES, ROOT
from tests.compat.former_tests import archive_of, is_test_file, public_tests
from tests.helpers.archives import unpack
from tests.helpers.devprocess import CODE, environment
from tests.helpers.waiting import GUARD_S
from tests.time_limit import allow

pytestmark = pytest.mark.cluster

_EDITED, _DIFFERING = "tests/cluster/test_edited_machines.py", "tests/cluster/test_differing_machines.py"
_EXAMPLE = "tests/docs/test_examples.py::test_example_does_what_it_shows"
_UNVERSIONED = "A class without version= is refused."
EXCEPTIONS: Final[dict[str, str]] = {
    f"{_EDITED}::test_an_edit_after_a_crash_changes_only_later_calls[--reseal Orders:1]": "--reseal is gone.",
    f"{_EDITED}::test_dev_accepts_every_edit": _UNVERSIONED,
    "tests/docs/test_differences_from_other_systems.py"
    "::test_the_tail_of_a_log_begins_with_its_loop_or_where_the_caller_says": (
        "A log's tail missed the entries between its call and its loop."
    ),
    "tests/cluster/test_blocks_left_elsewhere.py"
    "::test_an_exit_in_a_thread_pool_frees_no_permit_that_an_open_block_needs": (
        "The blocking client guessed which block an exit ends, so a block could miss its loss."
    ),
    "tests/cluster/test_restored_clusters.py"
    "::test_a_consumer_gets_the_entries_that_take_the_place_of_lost_ones": (
        "A restored log gave new entries the indexes of lost ones, and its error said so."
    ),
    "tests/docs/test_production_setup.py"
    "::test_the_page_leads_to_a_cluster_with_users_zones_backups_and_metrics": (
        "Every certificate was an administrator of a new cluster."
    ),
    "tests/cluster/test_access_commands.py::test_switching_it_on_names_a_node_that_stays_open": (
        "A node that was down during `access on` served every client."
    ),
    f"{_EXAMPLE}[docs/reference/commands.generated.md:5089]": (
        "The lease of `lock run` did not cover its grace period."
    ),
    f"{_EXAMPLE}[docs/reference/cli.md:66]": "The command stored 1.10 as 1.1.",
    "tests/cluster/test_transactions_served.py"
    "::test_a_step_stores_json_as_it_was_typed_or_says_that_it_does_not": ('A step stored "3" as a number.'),
    **{
        f"{_DIFFERING}::test_a_node_starts_without_a_class_only_if_no_timer_or_hold_needs_it[{line}]": (
            _UNVERSIONED
        )
        for line in ("self.after(3600, self.run)", "self.hold()", "pass")
    },
}
"""The ids of the release's tests that must fail now, each with the wrong result or the removed feature."""
UPGRADE_STEPS: Final = {
    b"(quorate.StateMachine):": b"(quorate.StateMachine, version=1):",
    # A first start with a peer port needs --cluster.
    b'f"--peer=127.0.0.1:{port + 100}"': b'f"--cluster=n1=127.0.0.1:{port + 100}"',
    b"--peer 127.0.0.1:{peer}": b"--cluster n1=127.0.0.1:{peer}",
    b'"--peer",\n        f"127.0.0.1:': b'"--cluster",\n        f"{name}=127.0.0.1:',
    b'flags += "--listen", self.addresses[host]': (
        b'flags += "--listen", self.addresses[host], '
        b'*(() if {"--join", "--cluster"} & {*flags} else ("--cluster", f"n{host}={self.peers[host]}"))'
    ),
    # Prometheus needs the role monitor.
    b'shutil.copy(RULES, tmp_path / "certs")': (
        b'shutil.copy(RULES, tmp_path / "certs"); shell.run("until quorate user set prometheus monitor --url '
        b"'quorates://10.0.0.1?ca=certs/ca.crt&cert=certs/n1.crt&key=certs/n1.key'; do sleep 1; done\")"
    ),
    b".resize(1)": b".configure(permits=1)",
}
"""The edits that the changelog asks for. They are made in the release's tests, but not in its manual."""
FORBIDS_ADDITIONS: Final = "tests/docs/test_api_page.py::test_the_api_page_describes_every_public_name"
"""This test does not run: the release's manual cannot describe names that came later."""

ARCHIVE: Final = archive_of(RELEASES[-1])
with tarfile.open(ARCHIVE) as _archive:
    FILES: Final = sorted(filter(is_test_file, _archive.getnames()))


@pytest.fixture(scope="module")
def tree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The unpacked archive. Where its manual shows what ``cluster upgrade`` prints, it gets today's level."""
    folder = tmp_path_factory.mktemp("release")
    unpack(ARCHIVE, folder)
    for page in (folder / "docs").rglob("*.md"):
        page.write_bytes(
            page.read_bytes().replace(b"\nlevel %d\n" % LEVELS[RELEASES[-1]], b"\nlevel %d\n" % LEVEL)
        )
    for file in (folder / "tests").rglob("*.py"):
        for before, after in UPGRADE_STEPS.items():
            file.write_bytes(file.read_bytes().replace(before, after))
    return folder


def python(tree: Path, code: Path, *arguments: str) -> int:
    """Runs Python in ``tree``, with the package in ``code``. Returns its exit code."""
    # The release's tests run as in its own CI, whatever the seed and the options of this run.
    env = environment(
        PYTHONPATH=str(code),
        PYTHONHASHSEED="0",
        PYTEST_ADDOPTS="",
        QUORATE_TEST_SEED="",
        QUORATE_TEST_TIMES="",
    )
    with subprocess.Popen([sys.executable, *arguments], cwd=tree, env=env) as process:
        try:
            return process.wait()
        finally:
            process.send_signal(signal.SIGINT)  # If it still runs, its fixtures stop their nodes.
            try:
                process.wait(GUARD_S)
            finally:
                process.kill()


def judge(tree: Path, file: str, code: Path, exceptions: dict[str, str]) -> None:
    """Runs a file of the release's tests. Exactly its ``exceptions`` must fail."""
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder, "report.xml")
        options = (
            "-rfEs",
            f"--deselect={FORBIDS_ADDITIONS}",
            f"--junitxml={report}",
            f"--basetemp={folder}/tests",
        )
        ended = python(tree, code, "-m", "pytest", *options, file)
        cases = list(ElementTree.parse(report).iter("testcase"))
    failed = {
        f"{file}::{case.get('name')}" for case in cases if case.findall("failure") + case.findall("error")
    }
    assert failed == {test for test in exceptions if test.startswith(f"{file}::")}, sorted(failed)
    skips = [skip.get("message") for case in cases for skip in case.findall("skipped")]
    if skips and len(skips) == len(cases):
        pytest.skip(f"{file}: {skips[0]}")
    assert ended == (pytest.ExitCode.TESTS_FAILED if failed else pytest.ExitCode.OK)


@pytest.mark.long("releases")
@pytest.mark.parametrize("file", FILES)
def test_the_last_releases_tests_pass_on_todays_package(tree: Path, file: str) -> None:
    allow(3)  # Each test in the file has its own timeout.
    judge(tree, file, CODE, EXCEPTIONS)


def test_the_releases_tests_import_their_own_helpers_and_todays_package(tree: Path) -> None:
    assert not (tree / "quorate").exists()
    program = (
        "from tests.helpers.devprocess import CODE, ROOT\n"
        f"assert (str(CODE), str(ROOT)) == {(str(CODE), str(tree))}, (CODE, ROOT)"
    )
    assert python(tree, CODE, "-c", program) == 0


@pytest.mark.long("releases")
def test_a_changed_behaviour_fails_unless_it_is_an_exception(tree: Path, tmp_path: Path) -> None:
    """Reverses the priorities of a work queue, which the API snapshot does not notice."""
    shutil.copytree(CODE / "quorate", tmp_path / "quorate")
    for library in CODE.glob("quorate__mypyc*"):
        shutil.copy(library, tmp_path)
    handles = tmp_path / "quorate/router/blocking/handles_generated.py"  # The wheel does not compile it.
    handles.write_bytes(handles.read_bytes().replace(b"priority=priority", b"priority=-priority"))
    file = "tests/docs/test_differences_from_other_systems.py"
    test = f"{file}::test_the_highest_priority_comes_first"
    with pytest.raises(AssertionError, match=test):
        judge(tree, file, tmp_path, EXCEPTIONS)
    judge(tree, file, tmp_path, EXCEPTIONS | {test: "The highest priority came first."})


def test_each_exception_names_an_archived_file_and_a_wrong_result() -> None:
    for test, wrong_result in EXCEPTIONS.items():
        assert test.partition("::")[0] in FILES
        assert wrong_result


def test_the_archive_has_the_tests_of_the_examples_the_manual_and_the_command_line() -> None:
    needed = ("examples", "example_programs", "tutorial", "operators_guide", "cli_primitives", "plugin")
    assert {f"test_{name}" for name in needed} <= {Path(file).stem for file in FILES}
    assert len(FILES) >= 40


def test_the_next_archive_keeps_the_files_of_this_one() -> None:
    """One internal import in a shared helper would leave out every file that uses the helper."""
    sources = {str(path.relative_to(ROOT)): path.read_text("utf-8") for path in ROOT.glob("tests/**/*.py")}
    names = {Path(file).name for file in FILES}  # A file may have moved to another folder.
    lost = {path for path in sources if Path(path).name in names} - public_tests(sources)
    assert not lost, f"these files or their helpers now name something internal: {sorted(lost)}"


@pytest.mark.parametrize(
    ("line", "is_public"),
    [
        ("from quorate import blocking", True),
        ("from quorate.primitives.errors import QuorateError", True),
        ("from quorate.primitives.wire import codec", False),
        ("patch('quorate.primitives.levels.LEVEL')", False),
    ],
)
def test_a_file_is_chosen_only_if_it_and_its_helpers_name_nothing_internal(
    line: str, is_public: bool
) -> None:
    tests = {
        "tests/a/test_direct.py": f"pytest.mark.cluster\n{line}",
        "tests/a/test_indirect.py": "pytest.mark.cluster\nfrom tests.helper import one",
    }
    assert public_tests({**tests, "tests/helper.py": line}) == (set(tests) if is_public else set())
