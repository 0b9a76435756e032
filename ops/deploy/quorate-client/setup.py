"""Builds ``quorate-client``: Quorate's clients and task queue back ends, in pure Python, without the server.

It takes the sources and the versions of the dependencies from the repository around this folder. A source
archive, from which ``uv build`` makes the wheel, has its own copy of them.
"""

from __future__ import annotations

import os
import re
import runpy
import shutil
import tomllib
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from setuptools import find_packages, setup
from setuptools.command.sdist import sdist

COPY: Final = Path("repository")
ROOT: Final = COPY if COPY.is_dir() else Path("../../..")
"""Relative, as setuptools demands. It runs this file in its folder."""
PACKAGES: Final = ("primitives", "primitives.*", "router", "router.*", "ops", "ops.integrations*")
DEPENDENCIES: Final = {
    "anyio",
    "cbor2",
    "cryptography",  # It reads certificates, and a CA's list of revoked ones.
    "msgspec",
    "outcome",
    "trio",
    "typing-extensions",
    "webencodings",
    "xxhash",
}
WINDOWS: Final = "Operating System :: Microsoft :: Windows"
EXTRAS: Final = ("apscheduler", "celery", "django", "telemetry")


class SourceArchive(sdist):  # type: ignore[misc]  # setuptools has no types.
    """Puts the repository's files into the archive. setuptools would copy them beside it."""

    def make_release_tree(self, base_dir: str | os.PathLike[str], files: Iterable[str]) -> None:
        super().make_release_tree(base_dir, ["pyproject.toml", "setup.py"])
        for file in [ROOT / "pyproject.toml", *map(Path, files)]:
            if file.is_relative_to(ROOT):
                target = Path(base_dir, COPY, file.relative_to(ROOT))
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(file, target)


def main() -> None:
    """Called by the build."""
    complete = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    inner = find_packages(ROOT, include=PACKAGES, exclude=["router.languages*"])
    folders = {"quorate": "quorate", **{f"quorate.{name}": name.replace(".", "/") for name in inner}}
    # Files of the build would otherwise lie among the sources, and get into later wheels.
    with TemporaryDirectory() as scratch:
        setup(
            name="quorate-client",
            version=runpy.run_path(str(ROOT / "primitives/version.py"))["VERSION"],
            description="The Python clients of Quorate, a coordination service, without its server.",
            python_requires=complete["requires-python"],
            classifiers=[*(one for one in complete["classifiers"] if "Pytest" not in one), WINDOWS],
            install_requires=[
                one for one in complete["dependencies"] if re.split(r"[^\w-]", one)[0] in DEPENDENCIES
            ],
            extras_require={name: complete["optional-dependencies"][name] for name in EXTRAS},
            entry_points={
                group: [f"{name} = {target}" for name, target in entries.items()]
                for group, entries in complete["entry-points"].items()
                if group.partition(".")[0] in EXTRAS
            },
            packages=list(folders),
            package_dir={name: str(ROOT / folder) for name, folder in folders.items()},
            package_data={"quorate": ["py.typed"]},
            cmdclass={"sdist": SourceArchive},
            options={"build": {"build_base": scratch}, "egg_info": {"egg_base": scratch}},
        )


if __name__ == "__main__":
    main()
