"""The Containerfile builds a working image from a clone alone.

No container engine takes part. Each stage runs in a copy of a minimal Debian with conda-forge's Python,
which stands for the official image of Python.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest

from tests.helpers.debian_python import install_python
from tests.helpers.devprocess import ROOT
from tests.time_limit import allow

CONTAINERFILE = ROOT / "ops" / "deploy" / "container" / "Containerfile"


def run(*words: str | Path) -> str:
    """The output of a command that must succeed."""
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode == 0, (words, done.stdout, done.stderr)
    return done.stdout


def copy_context(target: Path) -> None:
    """Copies the tracked files that the ignore file admits. Links become plain files, as on Windows."""
    everything, *patterns = CONTAINERFILE.with_suffix(".dockerignore").read_text().split()
    assert everything == "*"
    paths = [pattern[1:] if pattern.startswith("!") else f":!{pattern}" for pattern in patterns]
    for name in run("git", "-C", ROOT, "ls-files", "--", *paths).splitlines():
        source, copy = ROOT / name, target / name
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(bytes(source.readlink()) if source.is_symlink() else source.read_bytes())


def install_base(root: Path) -> None:
    """Installs a Debian without a compiler, which reaches the package registries as this host does."""
    run("unshare", "--mount", "mmdebstrap", "--variant=apt", "--include=passwd", "bookworm", root)
    shutil.rmtree(root / "usr/local")  # micromamba wants a new folder.
    install_python(root, "/usr/local")
    shutil.copy("/etc/hosts", root / "etc/hosts")
    shutil.copy(ssl.get_default_verify_paths().cafile, root / "etc/host-ca.crt")


class Stage:
    """A root file system, with the settings that the instructions so far have made."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.user = "0:0"
        self.directory = "/"
        self.environment = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "PIP_CERT": "/etc/host-ca.crt"}

    def run(self, command: str) -> str:
        """Runs a shell command inside. Its processes and mounts end with it."""
        alone = ["unshare", "--pid", "--kill-child", f"--mount-proc={self.root}/proc"]
        inside = ["chroot", f"--userspec={self.user}", str(self.root)]
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return run(*alone, *inside, "env", "-i", "-C", self.directory, *variables, "sh", "-c", command)

    def follow(self, instruction: str, text: str) -> None:
        """Carries out an instruction. The context and the other stages are beside the root."""
        if instruction == "RUN":
            self.run(text)
        elif instruction == "COPY":
            *sources, target = text.split()
            origin = sources.pop(0).removeprefix("--from=") if text.startswith("--from=") else "context"
            self.run(f"mkdir -p {target}")
            for source in sources:
                path = self.root.with_name(origin) / source.lstrip("/")
                run("cp", "-a", f"{path}/." if path.is_dir() else path, f"{self.root}{target}")
        elif instruction in ("ARG", "ENV"):
            self.environment.update(pair.split("=", 1) for pair in self.run(f"echo {text}").split())
        elif instruction == "WORKDIR":
            self.directory = text
        elif instruction == "USER":
            self.user = text
        else:
            assert instruction in ("VOLUME", "EXPOSE", "HEALTHCHECK", "ENTRYPOINT", "CMD")


@pytest.mark.long("kubernetes")
@pytest.mark.skipif(
    os.geteuid() != 0 or not all(map(shutil.which, ("mmdebstrap", "micromamba"))),
    reason="needs root, mmdebstrap and micromamba",
)
def test_a_clone_builds_an_image_with_the_compiled_core_and_no_compiler(tmp_path: Path) -> None:
    allow(6)  # It compiles the core.
    copy_context(tmp_path / "context")
    install_base(tmp_path / "base")
    for block in CONTAINERFILE.read_text().replace("\\\n", "").split("\nFROM ")[1:]:
        stage = Stage(tmp_path / (block.splitlines()[0].partition(" AS ")[2] or "image"))
        run("cp", "-a", tmp_path / "base", stage.root)
        for instruction, text in re.findall(r"^([A-Z]+) (.*)$", block, re.MULTILINE):
            stage.follow(instruction, text)
    assert json.loads(stage.run("quorate version --write json"))["python_build"] == "optimized"
    program = "import psycopg, rocksdict, quorate.shards.engine.engine as core; print(core.__file__)"
    assert stage.run(f"python -c '{program}'").endswith(".so\n")
    assert stage.run("touch data && id -u && ! command -v gcc") == "7400\n"
