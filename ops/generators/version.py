"""Copies the version to the files that cannot read ``primitives/version.py``."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from quorate.ops.generators import go
from quorate.ops.generators.model import ROOT, Unsupported
from quorate.primitives.version import VERSION

_MAVEN: Final = r"(<artifactId>quorate</artifactId>\s*<version>)[^<]+"
_CHART: Final = r"(?m)^((?:version|appVersion): ).+"
VERSION_PATTERNS: Final = {
    "CHANGELOG.md": r"(?s)\A(# Changelog\n.*?\n## )\d\S+",
    "docs/use/languages.md": _MAVEN,
    "examples/java/pom.xml": _MAVEN,
    "ops/deploy/helm/quorate/Chart.yaml": _CHART,
    "ops/deploy/helm/quorate-controller/Chart.yaml": _CHART,
    "router/languages/java/pom.xml": _MAVEN,
}
"""Maps each handwritten file that contains the version number to a regular expression that finds it. Group 1
captures the text just before the version number."""


def files() -> dict[Path, str]:
    """Returns the text of each file that names the version."""
    # Python, Maven and Helm each spell a pre-release differently.
    if not re.fullmatch(r"\d+\.\d+\.\d+", VERSION):
        raise Unsupported(f"the version is {VERSION!r}; write three numbers, such as 1.2.0")
    constant = f'// Version is the release of Quorate that has this client.\nconst Version = "{VERSION}"\n'
    outputs = {go.FOLDER / "version_generated.go": f"{go.HEAD}\n{constant}"}
    for name, pattern in VERSION_PATTERNS.items():
        text, count = re.subn(pattern, rf"\g<1>{VERSION}", (ROOT / name).read_text(encoding="utf-8"))
        if not count:
            raise Unsupported(f"{name} names no version; correct PLACES in ops/generators/version.py")
        outputs[ROOT / name] = text
    return outputs
