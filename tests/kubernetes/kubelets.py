"""Drives ``cluster.sh``: a Kubernetes cluster with real kubelets, in Linux namespaces of its own."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tests.compat.former import PACKAGES
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S, wait_until
from tests.kubernetes.servers import Object

SCRIPT = Path(__file__).with_name("cluster.sh")
CONTAINERFILE = "ops/deploy/container/Containerfile"
HOSTS = ("host1", "host2", "host3")
GATEWAY = "10.244.0.1"
"""The address of the control plane, and of the programs that a test starts in the cluster's network."""
PODS_S = 5 * GUARD_S
"""The guard against hangs, for a step that restarts or moves several pods."""


def until(holds: Callable[[], object], state: Callable[[], object] = lambda: "") -> Any:
    """Like ``wait_until``, for checks that start kubectl, and so take more CPU time."""
    return wait_until(holds, PODS_S, state, pause_s=1.0)


def compiled_wheel() -> Path | None:
    """The wheel that ``make wheel`` has built, if the image's Python can run it."""
    return next((ROOT / "dist").glob("quorate-*-cp314-*.whl"), None)


def pure_wheel(release: Path, version: str) -> Path:
    """Packs the sources of an unpacked release as a wheel. The same sources give the same bytes."""
    info = f"quorate-{version}.dist-info"
    files = {
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: quorate\nVersion: {version}\n".encode(),
        f"{info}/WHEEL": b"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": b"[console_scripts]\nquorate = quorate.ops.cli.main:main\n",
        f"{info}/RECORD": b"",
    }
    for package in PACKAGES:
        for file in filter(Path.is_file, (release / package).rglob("*")):
            name = file.relative_to(release)
            files[str(name if package == "quorate" else "quorate" / name)] = file.read_bytes()
    wheel = release / f"quorate-{version}-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, content in sorted(files.items()):
            archive.writestr(zipfile.ZipInfo(name), content)
    return wheel


class Kubelets:
    """The cluster whose data and logs are in ``folder``."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.environment = environment(CLUSTER=str(folder))

    def attempt(self, *words: object, given: str = "") -> subprocess.CompletedProcess[str]:
        """Runs the script."""
        command = [str(word) for word in (SCRIPT, *words)]
        return subprocess.run(
            command, env=self.environment, input=given, text=True, capture_output=True, check=False
        )

    def script(self, *words: object, given: str = "") -> str:
        """Runs the script, which must succeed. Returns its output."""
        done = self.attempt(*words, given=given)
        assert done.returncode == 0, f"{' '.join(map(str, words))}: {done.stdout}{done.stderr}"
        return done.stdout

    def obstacle(self) -> str:
        """The reason why this host cannot run the cluster; empty if it can."""
        if (checked := self.attempt("check")).returncode:
            return checked.stderr.strip()
        return "" if compiled_wheel() else "dist/ has no wheel for Python 3.14; run `make wheel`"

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs the cluster. A shell stops it when its input ends, so also if this process is killed."""
        command = ["sh", "-c", 'read _; exec "$0" down', str(SCRIPT)]
        with subprocess.Popen(
            command, env=self.environment, stdin=subprocess.PIPE, start_new_session=True
        ) as stopping:
            self.script("up")
            yield
        assert stopping.returncode == 0

    def kubectl(self, *words: object, given: str = "") -> str:
        return self.script("run", "kubectl", *words, given=given)

    def get(self, *words: object) -> Object:
        """The result of ``kubectl get``; empty if nothing is found."""
        return dict(json.loads(self.kubectl("get", *words, "--ignore-not-found", "-ojson") or "{}"))

    def processes(self, cgroup: str = "") -> list[Path]:
        """The folders in /proc of the cluster's processes, or of those in one container's cgroup."""
        top = Path((self.folder / "cgroups").read_text().split()[0])
        found = []
        for listing in top.glob(f"**/{cgroup}/cgroup.procs" if cgroup else "**/cgroup.procs"):
            with contextlib.suppress(OSError):  # Its container has ended.
                found += [Path("/proc", number) for number in listing.read_text().split()]
        return found

    def servers(self, program: str) -> list[Path]:
        """Those of the cluster's processes that run a program."""
        found = []
        for process in self.processes():
            with contextlib.suppress(OSError):
                found += [process] if (process / "exe").readlink().name == program else []
        return found

    @contextlib.contextmanager
    def dead(self, host: str) -> Iterator[None]:
        """Cuts a host's power, and boots it again after the block."""
        self.script("off", host)
        try:
            yield
        finally:
            self.script("on", host)

    @contextlib.contextmanager
    def network(self) -> Iterator[None]:
        """Moves this thread into the cluster's network. Programs that it starts in the block stay there."""
        theirs = Path("/proc", (self.folder / "pid").read_text().strip(), "ns/net")
        with Path("/proc/thread-self/ns/net").open() as own, theirs.open() as other:
            os.setns(other)
            try:
                yield
            finally:
                os.setns(own)
