"""The API page covers every public name. The styles that it compares work."""

from __future__ import annotations

import re
import subprocess
import sys
from itertools import takewhile

import pytest

import quorate
import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S

PAGE = (ROOT / "docs" / "reference" / "api.generated.md").read_text(encoding="utf-8")


def test_the_api_page_describes_every_public_name() -> None:
    described = {line[4:] for line in PAGE.splitlines() if line.startswith("### ")}
    described |= set(re.findall(r"^\| `(\w+)` \|", PAGE, re.MULTILINE))
    assert described >= {*quorate.__all__, *(f"testing.{name}" for name in quorate.testing.__all__)}
    assert described >= {"blocking.connect", "blocking.Client"}


def columns() -> dict[str, list[str]]:
    """The code of each style, in the order of the page's table."""
    lines = PAGE[PAGE.index("| connect | ") :].splitlines()
    rows = [re.split(r" *\| *", line)[2:5] for line in takewhile(lambda line: line.startswith("|"), lines)]
    first = [row[0].strip("`") for row in rows]
    second = [row[0 if row[1] == "the same" else 1].strip("`") for row in rows]
    return {"asyncio": first, "trio": second, "threads": [row[2].strip("`") for row in rows if row[2]]}


@pytest.mark.cluster
@pytest.mark.parametrize("style", ["asyncio", "trio", "threads"])
def test_each_column_of_the_styles_is_a_program(quorate_url: str, style: str) -> None:
    start = {"asyncio": "asyncio.run(main())", "trio": "trio.run(main)", "threads": "main()"}[style]
    indent = " " * 4
    body = []
    for line in [*columns()[style], "return print(event.value)"]:
        body.append(indent + line)
        indent += " " * 4 * line.endswith(":")
    head = ["import asyncio, quorate, quorate.blocking, trio"]
    head.append("def main():" if style == "threads" else "async def main():")
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", "\n".join([*head, *body, start])],
        env=environment(QUORATE_URL=quorate_url),
        capture_output=True,
        text=True,
        timeout=GUARD_S,
        check=False,
    )
    assert (done.returncode, done.stdout) == (0, "3\n"), done.stderr
