"""The hosts of the manual's production setup."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from tests.docs.page_shell import Shell
from tests.helpers.devprocess import ROOT

UNIT = (ROOT / "ops" / "deploy" / "systemd" / "quorate.service").read_text(encoding="utf-8")
NODES = ("n1", "n2", "n3")


class Hosts:
    """The three hosts, as directories in ``place``. They share the directory of backups."""

    def __init__(self, place: Path, shell: Shell) -> None:
        self._place = place
        self._shell = shell

    def _on_host(self, name: str, text: str) -> str:
        own = re.sub(r"(?=/etc/quorate|/var/l(?:ib|og)/quorate)", f"{self._place}/{name}", text)
        return own.replace("/var/backups/quorate", f"{self._place}/backups")

    def prepare(self, name: str) -> None:
        """Gives a host its settings and its certificates, as the page tells the reader to."""
        lines = (self._place / "quorate.toml").read_text(encoding="utf-8").splitlines(keepends=True)
        own = [
            re.sub(r"(?<=[nz.])1\b", name[1], line) if line.endswith("# own\n") else line for line in lines
        ]
        for folder in ("etc/quorate", "var/log/quorate"):
            (self._place / name / folder).mkdir(parents=True)
        (self._place / name / "etc/quorate.toml").write_text(self._on_host(name, "".join(own)), "utf-8")
        for file in ("ca.crt", f"{name}.crt", f"{name}.key"):
            shutil.copy(self._place / "certs" / file, self._place / name / "etc/quorate")

    def start(self, name: str) -> None:
        [command] = re.findall(r"^ExecStart=/opt/quorate/bin/(.+)$", UNIT, re.MULTILINE)
        self._shell.run(f"{self._on_host(name, command)} > {name}.log 2>&1 & {name}=$!")

    def stop(self, name: str) -> None:
        assert self._shell.run(f"kill ${name}; wait ${name}; echo $?") == "0\n"
