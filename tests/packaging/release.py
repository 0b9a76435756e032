"""Checks the files that ``make release`` has built from this commit.

    python -m tests.packaging.release FOLDER

The wheel, the source archive and the git URL each go into a new environment. As for a user, pip downloads
the newest dependencies, not the locked ones. Each installation must run the README's example. The light
client is installed likewise, from its wheel and its git URL, and must pass ``light_client.py``.
"""

from __future__ import annotations

import json
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote
from zipfile import ZipFile

from quorate.ops.generators import version
from quorate.primitives.version import VERSION
from tests.helpers.devprocess import ROOT
from tests.helpers.page_examples import from_page
from tests.packaging.light_client import EXTRAS, check_light_client
from tests.packaging.outside import CLIENT, call, dev_cluster

BUILT = (".so", ".pyc")
"""Only these files may differ between installations."""


def check_copies_of_the_version() -> None:
    stale = [path for path, text in version.files().items() if path.read_text(encoding="utf-8") != text]
    assert not stale, f"{stale} name another version than {VERSION}; run make generated"


def check_source_archive(path: Path) -> None:
    with tarfile.open(path) as archive:
        metadata = archive.extractfile(f"quorate-{VERSION}/PKG-INFO")
        assert metadata is not None
        assert f"\nVersion: {VERSION}\n" in metadata.read().decode(), f"{path} has another version"
        held = {one.name.removeprefix(f"quorate-{VERSION}/") for one in archive if not one.isdir()}
    tracked = set(call("git", "ls-files", cwd=ROOT).splitlines())
    ignored = set(
        call("git", "ls-files", "--cached", "--ignored", "--exclude-standard", cwd=ROOT).splitlines()
    )
    wrong = held ^ (tracked - ignored | {"PKG-INFO"})
    assert not wrong, f"{path} lacks these files, or should not have them: {sorted(wrong)}"


def check_jar(path: Path) -> None:
    with ZipFile(path) as jar:
        properties = jar.read("META-INF/maven/quorate/quorate/pom.properties").decode()
        assert f"version={VERSION}" in properties.splitlines(), f"{path} has another version: {properties}"
        assert "quorate/Quorate.class" in jar.namelist(), f"{path} lacks the client"


def check_site(path: Path) -> None:
    with tarfile.open(path) as site:
        missing = {"site/index.html", "site/searchindex.js"} - set(site.getnames())
    assert not missing, f"{path} lacks {sorted(missing)}"


@contextmanager
def installed(source: str | Path) -> Iterator[Path]:
    """Installs from ``source`` into a new environment, and yields the folder of its programs."""
    print(f"installing {source}", flush=True)
    with tempfile.TemporaryDirectory(prefix="quorate-release-") as folder:
        place, programs = Path(folder), Path(folder, "env/bin")
        call(sys.executable, "-m", "venv", "env", cwd=place)
        call(programs / "pip", "install", "--quiet", "--no-compile", source, cwd=place)
        yield programs


def files_of(programs: Path) -> dict[Path, bytes]:
    """The files of the package ``quorate`` in an environment."""
    (package,) = programs.parent.glob("lib/python*/site-packages/quorate")
    files = (path for path in package.rglob("*") if path.is_file() and path.suffix not in BUILT)
    return {path.relative_to(package): path.read_bytes() for path in files}


def check_installation(source: str | Path, core: str) -> dict[Path, bytes]:
    """Installs from ``source`` and runs the README's example. Returns the files of the package."""
    with installed(source) as programs:
        place = programs.parents[1]
        shown = json.loads(call(programs / "quorate", "version", "-w", "json", cwd=place))
        assert (shown["quorate"], shown["core"]) == (VERSION, core), f"{source} installs {shown}"
        package = Path(shown["directory"])
        assert package.with_name(f"quorate-{VERSION}.dist-info").is_dir(), (
            f"pip has another version: {source}"
        )

        (example,) = from_page(ROOT / "README.md")
        with dev_cluster(programs, place) as address:
            (place / "first.py").write_text(example.text.replace("127.0.0.1:7400", address))
            printed = call(programs / "python", "first.py", cwd=place)
        assert "{'age': 3}" in printed and "fencing token" in printed, f"the example printed {printed!r}"
        return files_of(programs)


def check_light_installations(wheel: Path, complete: dict[Path, bytes]) -> None:
    """Checks that the light client's wheel and git URL work, and have the same sources as ``complete``."""
    found = []
    # After a name and "@", some releases of pip take only a git URL with a host.
    for url in (wheel.as_uri(), f"git+file://localhost{quote(str(ROOT))}#subdirectory={CLIENT}"):
        with installed(url) as plain, installed(f"quorate-client[{','.join(EXTRAS)}] @ {url}") as with_extras:
            check_light_client(plain, with_extras, Path(sys.executable).parent)
            found.append(files_of(plain))
    assert found[0] == found[1], "the light client's wheel and git URL install different files"
    assert found[0].items() < complete.items(), "the light client has other sources than the complete Quorate"


def main(folder: Path) -> None:
    (wheel,) = folder.glob(f"quorate-{VERSION}-*.whl")
    archive = folder / f"quorate-{VERSION}.tar.gz"
    check_copies_of_the_version()
    check_source_archive(archive)
    check_jar(folder / f"quorate-{VERSION}.jar")
    check_site(folder / f"quorate-site-{VERSION}.tar.gz")
    # The wheel comes from the working directory, which may have files that the commit lacks.
    of_wheel = check_installation(wheel, "compiled")
    for source in (archive, f"git+{ROOT.as_uri()}"):
        different = {path for path, _ in check_installation(source, "interpreted").items() ^ of_wheel.items()}
        assert not different, f"{source} and the wheel differ in {sorted(map(str, different))}"
    check_light_installations(folder / f"quorate_client-{VERSION}-py3-none-any.whl", of_wheel)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m tests.packaging.release FOLDER")
    main(Path(sys.argv[1]).resolve())
