"""A program pays only for the integrations that it uses."""

from __future__ import annotations

import subprocess
import sys
from typing import Final

import pytest

TOOLS: Final = {"amqp", "apscheduler", "asgiref", "billiard", "celery", "django", "kombu", "vine"}


def python(program: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)


def loaded(program: str) -> set[str]:
    done = python(f"{program}\nimport sys\nprint(*sys.modules)")
    assert done.returncode == 0, done.stderr
    return set(done.stdout.split())


def test_a_program_that_uses_no_integration_loads_none() -> None:
    modules = loaded("import quorate.blocking, quorate.testing, quorate.ops.cli.app\nfrom quorate import *")
    assert not modules & {*TOOLS, "quorate.ops.integrations"}


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize(("tool", "own"), [("apscheduler", set()), ("django", {"asgiref"})])
def test_an_integration_loads_no_other_tool(tool: str, own: set[str]) -> None:
    assert loaded(f"import quorate.{tool}") & TOOLS == {tool, *own}


@pytest.mark.parametrize("tool", ["apscheduler", "django"])
def test_a_missing_tool_is_reported_with_the_extra_that_installs_it(tool: str) -> None:
    hide = f"""
import sys
class Hiding:
    def find_spec(name, path, target=None):
        if name == {tool!r}:
            raise ModuleNotFoundError(name=name)
sys.meta_path.insert(0, Hiding)
"""
    assert f"pip install 'ITS-WHEEL-OR-FOLDER[{tool}]'" in python(f"{hide}import quorate.{tool}").stderr
