"""Steps of an upgrade: change a node's release, raise the level, and use a release's client."""

import subprocess
import sys
from pathlib import Path

from tests.helpers.devprocess import ROOT, environment, quorate
from tests.helpers.nodeprocess import Cluster
from tests.helpers.waiting import GUARD_S

PROGRAM = ROOT / "tests" / "compat" / "everything.py"


def use_every_handle(what: str, url: str, code: Path) -> None:
    """Runs ``everything.py`` with the packages in ``code``."""
    done = subprocess.run(
        [sys.executable, "-P", str(PROGRAM), what, url],
        env=environment(PYTHONPATH=str(code)),
        capture_output=True,
        text=True,
        timeout=GUARD_S,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")


def change(cluster: Cluster, name: str, code: Path) -> None:
    """Stops a node, and starts it with another release."""
    assert cluster.nodes.pop(name).end() == 0
    cluster.start(name, code=code)
    cluster.wait_until_ready(name)


def upgrade(cluster: Cluster) -> tuple[int, str]:
    done = quorate("cluster", "upgrade", "-w", "simple", url=cluster.url("n1"))
    return done.returncode, done.stdout + done.stderr
