"""Steps of an upgrade: change a node's release, raise the level, use a release's client, and count calls."""

import contextlib
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from quorate import QuorateError, blocking
from tests.helpers.devprocess import CODE, ROOT, environment, quorate
from tests.helpers.nodeprocess import Cluster
from tests.helpers.waiting import GUARD_S, wait_until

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


def upgrade(cluster: Cluster, code: Path = CODE) -> tuple[int, str]:
    done = quorate("cluster", "upgrade", "-w", "simple", url=cluster.url("n1"), code=code)
    return done.returncode, done.stdout + done.stderr


def _increment(client: blocking.Client) -> int:
    return client.counter("checked").increment(timeout=GUARD_S)


class Counting:
    """Increments a counter all the time. Each call must succeed, and count once."""

    def __init__(self, url: str, increment: Callable[[blocking.Client], int] = _increment) -> None:
        self._url, self._increment = url, increment
        self._ends = threading.Event()
        self.count = 0
        self.error: BaseException | None = None

    def _run(self) -> None:
        try:
            with blocking.connect(self._url) as client:
                while not self._ends.wait(0.005):
                    found = self._increment(client)
                    self.count += 1
                    assert found == self.count, f"{found} after {self.count} calls"
        except (QuorateError, AssertionError, TimeoutError) as error:
            self.error = error

    def wait_for_more(self) -> None:
        """Returns when a call has succeeded that began after this one."""
        before = self.count
        wait_until(lambda: self.error is not None or self.count >= before + 2)
        assert self.error is None

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self._run)
        thread.start()
        try:
            yield
        finally:
            self._ends.set()
            thread.join()
        assert self.error is None
