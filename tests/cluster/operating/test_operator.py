"""An operator who does what ``status`` advises loses nothing, and notices planted faults."""

import shutil
import subprocess
import sys

import pytest

from quorate.bench.harness.launcher import CODE, child_environment
from tests import time_limit
from tests.compat.former import RELEASES, take_former_release
from tests.helpers.chance import SEED, TIMES
from tests.helpers.devprocess import ROOT

pytestmark = pytest.mark.cluster
PROGRAM = "tests.scenarios.operators"
RUN = f"import runpy, sys; sys.path += [{str(ROOT)!r}]; runpy.run_module({PROGRAM!r}, {{}}, '__main__')"
"""The checkout comes last, so that the compiled or planted packages run."""
HEALTH = "shards/engine/health"
PLANTED = {
    "serve deletes the last copy": (
        "--real --founders 1 --steps lose-disk --count 3 --seeds 0-7",
        "has no leader|have no leader",
        [
            (f"{HEALTH}/reachability.py", "if copies.is_stuck\n", "if False\n"),
            (f"{HEALTH}/placement.py", "if has_lost_its_name(node)\n", "if False\n"),
            (
                "shards/engine/admin/cluster_admin.py",
                "if stuck_groups and old.state",
                "if False and old.state",
            ),
            ("shards/runtime/peers/membership.py", "if not groups_at_risk:", "if True:"),
            ("ops/nodes/host_processes.py", "if must_keep(directory):", "if False:"),
        ],
    ),
    "status misses a cut link": (
        "--founders 3 --steps cut --count 2 --seeds 0-9",
        "status --replicas succeeded, but without",
        [(f"{HEALTH}/copies.py", "in links.items() if not is_up]", "in ()]")],
    ),
    "two voters stay on one host": (
        "--founders 3 --steps processes --count 2 --seeds 0-8",
        "two voters on one",
        [
            ("shards/engine/balancing/nodes.py", "hosts[usage.host].append(usage)", "pass"),
            ("shards/engine/balancing/rules.py", "if len(hosts) < len(usages):", "if False:"),
        ],
    ),
}
"""By fault: the operator's arguments, what it then says, and the changes to the source."""


@pytest.fixture(scope="module")
def former(tmp_path_factory):
    return str(take_former_release(tmp_path_factory.mktemp("former"), RELEASES[-1]))


def operate(words, folder, code=CODE):
    return subprocess.run(
        [sys.executable, "-P", "-c", RUN, *words],
        capture_output=True,
        text=True,
        env={**child_environment(code), "TMPDIR": str(folder)},
        check=False,
    )


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(100 * SEED, 100 * SEED + 2 * TIMES))
def test_simulated_clusters_keep_their_promises_to_the_operator(seed, tmp_path):
    done = operate(["--seeds", str(seed)], tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long("faults")
@pytest.mark.parametrize("seed", range(2))
def test_real_clusters_keep_their_promises_to_the_operator(seed, former, tmp_path):
    done = operate(["--real", "--seeds", str(seed), "--former", former], tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long("planted-bugs")
@pytest.mark.parametrize("fault", PLANTED)
def test_the_operator_finds_a_planted_fault(fault, tmp_path):
    # On real processes, timing decides which seed meets the fault, and each takes up to two minutes.
    time_limit.allow(2)
    words, said, changes = PLANTED[fault]
    code = tmp_path / "code"
    shutil.copytree(ROOT / "quorate", code / "quorate", ignore=shutil.ignore_patterns("go", "java"))
    for file, right, wrong in changes:
        text = (code / "quorate" / file).read_text(encoding="utf-8")
        assert text.count(right) == 1, f"{file} has changed: plant the fault anew"
        (code / "quorate" / file).write_text(text.replace(right, wrong), encoding="utf-8")
    done = operate(words.split(), tmp_path, code)
    failures = [line for line in done.stdout.splitlines() if " failed: " in line and line.startswith("seed")]
    assert any(words in line for line in failures for words in said.split("|")), done.stdout + done.stderr
