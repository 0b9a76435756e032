"""Runs another project's test suite against a cluster, and judges the outcome.

SUITE = Suite("kombu", tests=["t/integration/test_quorate.py"], files={...}, failing={...})
sys.exit(SUITE.run(lambda cluster: {"BROKER_URL": cluster.url}, sys.argv[1:]))
"""

from __future__ import annotations

import os
import site
import subprocess
import sys
import tempfile
import venv
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib.metadata import version
from pathlib import Path
from xml.etree import ElementTree

from quorate.testing import Cluster, cluster
from tests.etcd.installing import INSTALLED
from tests.helpers.archives import unpack

_PIP = ("-m", "pip", "--quiet", "--disable-pip-version-check")


@dataclass(frozen=True)
class Suite:
    """The tests in the source distribution of an installed package."""

    package: str
    tests: Sequence[str]
    """Arguments of pytest. Paths are relative to the root of the distribution."""
    needs: Sequence[str] = ()
    """Requirements of the tests. They go into a virtual environment that extends this one."""
    plugins: Sequence[str] = ()
    """Modules that pytest loads as plugins. It loads no others."""
    files: Mapping[str, str] = field(default_factory=dict)
    """Text to append to files of the distribution, by path. A missing file is created."""
    failing: Mapping[str, str] = field(default_factory=dict)
    """Tests that may fail, and why. A key is ``test`` or ``Class.test``, with or without ``[parameters]``."""
    nodes: int = 3

    def run(self, environment: Callable[[Cluster], Mapping[str, str]], arguments: Sequence[str] = ()) -> int:
        """Runs the tests with the variables that ``environment`` returns, and with more ``arguments`` for
        pytest, such as ``-k chord``. Prints the counts. Returns 1 if a test fails unexpectedly, else 0."""
        cache = INSTALLED / f"{self.package}-{version(self.package)}"
        python = install(cache / "venv", self.needs)
        archive = _download(cache / "source", self.package)
        with tempfile.TemporaryDirectory(prefix=f"{self.package}-suite-") as folder:
            source = _unpack(archive, Path(folder), self.files)
            report = Path(folder) / "report.xml"
            command = [
                str(python),
                "-m",
                "pytest",
                f"--junitxml={report}",
                *(f"-p{plugin}" for plugin in self.plugins),
                *self.tests,
                *arguments,
            ]
            programs = (str(python.parent), str(Path(sys.executable).parent), os.environ["PATH"])
            with cluster(self.nodes) as running:
                variables = {
                    **os.environ,
                    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
                    "QUORATE_URL": running.url,
                    "PATH": os.pathsep.join(programs),
                    **environment(running),
                }
                code = subprocess.run(command, cwd=source, env=variables, check=False).returncode
            if code not in (0, 1) or not report.exists():
                print(f"pytest broke off with exit code {code}")
                return 1
            return judge(_outcomes(report), self.failing)


def judge(outcomes: Mapping[str, str], failing: Mapping[str, str]) -> int:
    """Prints the counts, and each failure with its reason. Returns 1 if one has none, or nothing passed."""
    counts = Counter(outcomes.values())
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
    unexpected = 0
    for test, outcome in sorted(outcomes.items()):
        names = (test, test.partition("[")[0])
        reasons = [why for key, why in failing.items() if any(name.endswith(f".{key}") for name in names)]
        if outcome == "failed":
            print(f"  {test}: {reasons[0] if reasons else 'NOT EXPECTED'}")
            unexpected += not reasons
        elif outcome == "passed" and reasons:
            print(f"  {test}: passed, although it is listed as failing")
    return int(unexpected > 0 or not counts["passed"])


def install(folder: Path, needs: Sequence[str]) -> Path:
    """Returns a Python that has this one's packages, and ``needs``."""
    python, installed = folder / "bin" / "python", folder / "needs.txt"
    wanted = "\n".join(needs)
    if not installed.exists() or installed.read_text() != wanted:
        venv.create(folder, clear=True, symlinks=True)
        (packages,) = folder.glob("lib/python*/site-packages")
        lines = [f"import site; site.addsitedir({path!r})\n" for path in site.getsitepackages()]
        (packages / "project.pth").write_text("".join(lines))
        if needs:
            subprocess.run([str(python), *_PIP, "install", *needs], check=True)
        installed.write_text(wanted)
    return python


def _download(folder: Path, package: str) -> Path:
    """Returns the source distribution of the installed version."""
    if not any(folder.glob("*.tar.gz")):
        wanted = ["--no-deps", "--no-binary", package, f"{package}=={version(package)}"]
        subprocess.run([sys.executable, *_PIP, "download", "--dest", str(folder), *wanted], check=True)
    (archive,) = folder.glob("*.tar.gz")
    return archive


def _unpack(archive: Path, folder: Path, files: Mapping[str, str]) -> Path:
    """Returns the root of the distribution, with ``files`` added."""
    unpack(archive, folder)
    (source,) = folder.iterdir()
    for name, text in files.items():
        with (source / name).open("a") as file:
            file.write(text)
    return source


def _outcomes(report: Path) -> dict[str, str]:
    """Reads pytest's report. A test appears there again if its teardown fails or it is repeated: the last
    entry counts. Failures that the suite itself expects count as skipped."""
    outcomes = {}
    for case in ElementTree.parse(report).iter("testcase"):
        tags = {child.tag for child in case}
        outcome = "failed" if tags & {"failure", "error"} else "skipped" if "skipped" in tags else "passed"
        outcomes[f"{case.get('classname')}.{case.get('name')}"] = outcome
    return outcomes
