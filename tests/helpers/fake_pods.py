"""Runs the pods of a StatefulSet as processes, for tests that prepare or damage volumes between two starts.

``tests/kubernetes/test_on_kubelets.py`` tests everything else about pods, on real kubelets.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from tests.helpers.devprocess import COMMAND, environment, kill_and_wait
from tests.helpers.fake_kubernetes import FakeKubernetes
from tests.helpers.waiting import GUARD_S

NAMESPACE = "default"


def path(plural: str, name: str, api: str = "apis/apps/v1") -> str:
    return f"/{api}/namespaces/{NAMESPACE}/{plural}/{name}"


def _kill(process: subprocess.Popen[bytes]) -> None:
    """Kills a pod's first process and its children, as the end of a container does."""
    if process.poll() is None:
        process.send_signal(signal.SIGSTOP)  # It must neither start nor collect a child meanwhile.
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        lists = Path(f"/proc/{process.pid}/task").glob("*/children")  # trio starts them from its threads.
        kill_and_wait([int(child) for children in lists for child in children.read_text().split()])
        process.kill()
    process.wait()


class Pods:
    """The pods of one stateful set. Each has a loopback address and a folder of its own."""

    def __init__(
        self, api: FakeKubernetes, name: str, folder: Path, founders: int = 3, *options: str
    ) -> None:
        self.api, self.name, self.folder, self.founders = api, name, folder, founders
        self.options = options
        """More of them for each node."""
        self.processes = 1
        self.settings = ["groups = 2"]
        """More lines of each node's configuration file."""
        number = os.getpid()
        self.hosts = f"127.{number % 250 + 2}.{number // 250 % 250 + 1}.1{{ordinal}}"
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        self.leaving: dict[int, threading.Thread] = {}
        self.grace_s = GUARD_S
        self._lock = threading.Lock()
        self._ended = threading.Event()

    def host(self, ordinal: int) -> str:
        return self.hosts.replace("{ordinal}", str(ordinal))

    @property
    def url(self) -> str:
        addresses = ",".join(f"{self.host(ordinal)}:7400" for ordinal in sorted(self.running))
        return f"quorate://{addresses}"

    def command(self, action: str, ordinal: int) -> list[str]:
        return [
            *COMMAND,
            "kubernetes",
            action,
            "--hosts",
            self.hosts,
            "--pod",
            f"{self.name}-{ordinal}",
            "--server",
            self.api.url,
            "--namespace",
            NAMESPACE,
            "--config",
            str(self._config(ordinal)),
        ]

    def _config(self, ordinal: int) -> Path:
        file = self.folder / f"{ordinal}.toml"
        host = self.host(ordinal)
        lines = [
            f'listen = "{host}:7400"',
            f'peer = "{host}:7500"',
            f'health = "{host}:7700"',
            *self.settings,
            'log-level = "warning"',
            f"processes = {self.processes}",
        ]
        file.write_text("\n".join(lines))
        return file

    def volume(self, ordinal: int) -> Path:
        return self.folder / f"volume-{ordinal}"

    def said(self, ordinal: int) -> str:
        return (self.folder / f"{ordinal}.log").read_text()

    def lose_volume(self, ordinal: int) -> None:
        """Kills a pod's process and removes its volume. Only then does the kubelet start it again."""
        with self._lock:
            _kill(self.running[ordinal])
            shutil.rmtree(self.volume(ordinal))

    def is_ready(self, ordinal: int) -> bool:
        """One probe, which may time out like the kubelet's. Its callers repeat it."""
        try:
            with urllib.request.urlopen(f"http://{self.host(ordinal)}:7700/readyz", timeout=2) as answer:
                return bool(answer.status == 200)
        except urllib.error.URLError, OSError:
            return False

    def wait_until_ready(self, count: int, seconds: float = 2 * GUARD_S) -> None:
        deadline = time.monotonic() + seconds
        while not (len(self.running) == count and all(self.is_ready(one) for one in range(count))):
            logs = "\n".join(f"{one}: {self.said(one)}" for one in list(self.running))
            assert time.monotonic() < deadline, f"{sorted(self.running)} are running, not {count}\n{logs}"
            time.sleep(0.1)

    @contextlib.contextmanager
    def followed(self) -> Iterator[Pods]:
        """Follows the stateful set during the block."""
        thread = threading.Thread(target=self._follow)
        thread.start()
        try:
            yield self
        finally:
            self._ended.set()
            thread.join()
            for process in list(self.running.values()):
                _kill(process)
            for leaving in list(self.leaving.values()):
                leaving.join()

    def _follow(self) -> None:
        while not self._ended.wait(0.2):
            if not self.api.has(path("statefulsets", self.name)):
                continue
            found = self.api.get(path("statefulsets", self.name))
            wanted = found["spec"]["replicas"]
            for ordinal in range(wanted):
                if ordinal not in self.leaving and (
                    ordinal not in self.running or self.running[ordinal].poll() is not None
                ):
                    self._start(ordinal)
            for ordinal in [one for one in list(self.running) if one >= wanted and one not in self.leaving]:
                self.leaving[ordinal] = threading.Thread(target=self._stop, args=(ordinal,))
                self.leaving[ordinal].start()

    def _start(self, ordinal: int) -> None:
        with self._lock, (self.folder / f"{ordinal}.log").open("ab") as log:
            self.running[ordinal] = subprocess.Popen(
                [
                    *self.command("node", ordinal),
                    "--data",
                    str(self.volume(ordinal)),
                    "--founders",
                    str(self.founders),
                    *self.options,
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment(),
            )

    def _stop(self, ordinal: int) -> None:
        """The hook before the stop, then the signal."""
        process = self.running[ordinal]
        with (self.folder / f"{ordinal}.log").open("ab") as log:
            leaving = subprocess.Popen(
                self.command("leave", ordinal),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment(),
            )
            deadline = time.monotonic() + self.grace_s
            while leaving.poll() is None and time.monotonic() < deadline and not self._ended.is_set():
                time.sleep(0.05)
            leaving.kill()
            leaving.wait()
        process.terminate()
        process.wait()
        del self.running[ordinal], self.leaving[ordinal]
