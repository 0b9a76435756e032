"""The first section of ``docs/use/languages.md`` works as shown, in a project outside the checkout."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S


@pytest.fixture
def cluster():
    with quorate.testing.cluster(grpc=True) as started:
        yield started


@pytest.mark.cluster
@pytest.mark.long("languages")
@pytest.mark.skipif(not (shutil.which("go") and shutil.which("mvn")), reason="needs Go and Maven")
def test_programs_in_three_languages_share_a_lock_and_a_map(cluster, tmp_path):
    page = (ROOT / "docs/use/languages.md").read_text("utf-8")
    project, checkout = tmp_path / "shop", tmp_path / "q"
    project.mkdir()
    shutil.copytree(
        ROOT / "router/languages", checkout / "router/languages", ignore=shutil.ignore_patterns("target")
    )
    for name, text in re.findall(r"<!-- file: (\S+) -->\n```\w+\n(.*?)```\n", page, re.DOTALL):
        (project / name).write_text(text.replace("quorate://127.0.0.1:7400", cluster.url))
    (commands,) = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["sh", "-c", commands],
        cwd=project,
        capture_output=True,
        text=True,
        timeout=9 * GUARD_S,
        check=False,
        env=environment(CHECKOUT=str(checkout), QUORATE_URL=cluster.grpc_url, PATH=path),
    )
    ages = dict(re.findall(r"(Python|Go|Java): (\d)", done.stdout))
    assert sorted(ages.values()) == ["1", "2", "3"], done.stdout + done.stderr
    assert "WARNING" not in done.stderr
