"""The Go and Java clients of previous releases, and a node of such a release for today's clients.

Today's clients must read what the first ones have stored. This command writes their archive,
in a clone that has the commit::

    .venv/bin/python -m tests.compat.former_clients
"""

from __future__ import annotations

import fcntl
import lzma
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.compat.former import VERSIONS, take_former_release
from tests.helpers.archives import unpack
from tests.helpers.devprocess import environment, free_port
from tests.helpers.nodeprocess import Cluster
from tests.languages.api import SECRET, proxy

ROOT: Final = Path(__file__).resolve().parents[2]
COMMIT: Final = "e0cc8e42"
ARCHIVE: Final = ROOT / "tests" / "fixtures" / f"clients_{COMMIT}.tar.xz"


def take_former_clients() -> Path:
    """Unpacks them, and returns the folder that has ``go`` and ``java``."""
    folder = ROOT / "build" / f"clients_{COMMIT}"  # Go's build cache only helps if the path stays the same.
    unpack(ARCHIVE, folder)
    return folder / "router" / "languages"


def take_release(version: str) -> Path:
    """Unpacks a release that has a version number, and returns its folder for PYTHONPATH."""
    folder = ROOT / "build" / f"release_{version}"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "done").exists():  # Only once, since other tests may be running these files.
            take_former_release(folder, VERSIONS[version])
            (folder / "done").touch()
    return folder


def take_clients_of(version: str) -> Path:
    """Like :func:`take_former_clients`, for a release that has a version number."""
    return take_release(version) / "router" / "languages"


@contextmanager
def a_node_of(code: Path, folder: Path, *options: str) -> Iterator[str]:
    """Runs a single node with the packages in ``code``, and yields its URL."""
    cluster = Cluster(folder, free_port(1), groups=1, count=1)
    try:
        cluster.start("n1", code=code, more=options)
        cluster.wait_until_ready("n1")
        yield cluster.url("n1")
    finally:
        cluster.stop()


@contextmanager
def a_service_of(version: str, service: str, folder: Path) -> Iterator[dict[str, str]]:
    """Runs a release's "node" or "proxy", and yields the environment for a Go or Java program."""
    code, address = take_release(version), f"127.0.0.1:{free_port(1)}"
    with a_node_of(code, folder, "--grpc", address) as url:
        if service == "node":
            yield environment(QUORATE_URL=f"quorate+grpc://{address}", QUORATE_PROXY="")
        else:
            with proxy(url, PYTHONPATH=str(code)) as process:
                yield environment(QUORATE_URL=url, QUORATE_PROXY=process.address, QUORATE_PROXY_SECRET=SECRET)


if __name__ == "__main__":
    command = ["git", "archive", COMMIT, "router/languages/go", "router/languages/java"]
    size = ARCHIVE.write_bytes(lzma.compress(subprocess.check_output(command, cwd=ROOT), preset=9))
    print(f"{ARCHIVE}: {size} bytes")
