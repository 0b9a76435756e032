"""The commands of ``docs/use/etcd.md`` run in their order, and print what the page shows. Where a program is
not installed, its commands are skipped."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docs.page_shell import Shell
from tests.helpers.devprocess import ROOT, Dev
from tests.helpers.page_examples import BLOCKS, FILES, commands, matches
from tests.helpers.ports import free_ports

pytestmark = pytest.mark.cluster

PAGE = (ROOT / "docs" / "use" / "etcd.md").read_text(encoding="utf-8")
NODES = 3
LIMIT_S = 900
"""For all commands: Go compiles etcd's client, if it has not done so before on this computer."""
QUICK_PROGRAMS = ("curl", "etcdctl")
GO_MODULE = "go.etcd.io/etcd/client/v3"


class Reader:
    """Someone who follows the page. Its ports stand for free ones."""

    def __init__(self, dev: Dev, first: int, folder: Path) -> None:
        self._ports = {"7400": str(dev.port), "6443": str(first + NODES)}
        self._ports.update((str(2379 + number), str(first + number)) for number in range(NODES))
        self._shell = Shell(folder, dev.url, LIMIT_S)
        self.run("mkdir empty; cd empty")
        for name, text in FILES.findall(PAGE):
            (folder / "empty" / name).write_text(self._here(text), encoding="utf-8")

    def _here(self, text: str) -> str:
        return re.sub(r"\b(7400|6443|23[78]\d)\b", lambda port: self._ports[port[0]], text)

    def run(self, command: str) -> str:
        return self._shell.run(self._here(command))

    def end(self) -> None:
        self._shell.end()


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
    first = free_ports(NODES + 1)[0]
    with Dev("--etcd", str(first), nodes=NODES) as dev:
        dev.wait_until_ready()
        assert dev.wait_for("etcd: (.*)")[1] == ",".join(f"127.0.0.1:{first + one}" for one in range(NODES))
        found = Reader(dev, first, tmp_path_factory.mktemp("reader"))
        yield found
        found.end()


@pytest.mark.parametrize(
    ("programs", "block"),
    [
        pytest.param(
            found[1],
            found[2],
            id=f"{PAGE.count(chr(10), 0, found.start()) + 2}:{found[1]}",
            marks=() if found[1] in QUICK_PROGRAMS else pytest.mark.long("scenarios"),
        )
        for found in BLOCKS.finditer(PAGE)
    ],
)
def test_the_commands_do_what_the_page_shows(reader: Reader, programs: str, block: str) -> None:
    missing = [program for program in programs.split() if shutil.which(program) is None]
    if missing:
        pytest.skip(f"{', '.join(missing)}: not installed")
    if programs == "go" and reader.run(f"go list -m {GO_MODULE}@latest > module 2>&1 || echo no") == "no\n":
        pytest.skip(f"{GO_MODULE} cannot be downloaded")
    for command, shown in commands(block):
        seen = reader.run(command.rstrip("\n"))
        assert matches(shown, seen), f"{command}shows\n{shown}but printed\n{seen}"
