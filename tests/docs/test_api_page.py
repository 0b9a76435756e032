"""The pages of the API and of errors cover every public name. The example of each style works."""

from __future__ import annotations

import re
import subprocess
import sys
import textwrap

import pytest

import quorate
import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S

PAGE = (ROOT / "docs" / "reference" / "api.generated.md").read_text(encoding="utf-8")
ERRORS = (ROOT / "docs" / "reference" / "errors.generated.md").read_text(encoding="utf-8")


def test_the_api_page_describes_every_public_name() -> None:
    described = set(re.findall(r"^### (.+)$", PAGE + ERRORS, re.MULTILINE))
    assert described >= {*quorate.__all__, *(f"testing.{name}" for name in quorate.testing.__all__)}
    assert described >= {"blocking.connect", "blocking.Client"}


def test_a_default_pause_is_not_shown_as_a_number_that_would_behave_differently() -> None:
    assert set(re.findall(r"retry_in: Duration \| None = ([^,)]+)", PAGE)) == {"DEFAULT"}


@pytest.mark.cluster
@pytest.mark.parametrize("style", ["asyncio", "trio", "threads"])
def test_the_example_of_each_style_is_a_program(quorate_url: str, style: str) -> None:
    start = {"asyncio": "asyncio.run(main())", "trio": "trio.run(main)", "threads": "main()"}[style]
    example = PAGE.partition(f"### With {style}\n\n```python\n")[2].partition("```")[0]
    head = ["import asyncio, quorate, quorate.blocking, trio"]
    head.append("def main():" if style == "threads" else "async def main():")
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", "\n".join([*head, textwrap.indent(example, "    "), start])],
        env=environment(QUORATE_URL=quorate_url),
        capture_output=True,
        text=True,
        timeout=GUARD_S,
        check=False,
    )
    assert (done.returncode, done.stdout) == (0, "3\n"), done.stderr
