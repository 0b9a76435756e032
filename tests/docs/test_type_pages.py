"""The generated pages about the types and their commands are up to date."""

from __future__ import annotations

from runpy import run_path

import pytest

from tests.helpers.devprocess import ROOT


@pytest.mark.interpreted
@pytest.mark.parametrize("tool", ["commands.py", "types_page.py"])
def test_the_page_is_up_to_date(tool: str) -> None:
    writer = run_path(str(ROOT / "docs" / "tools" / tool))
    is_current = writer["text"]() == writer["PAGE"].read_text(encoding="utf-8")
    assert is_current, "types, commands or their docstrings have changed: run make generated"


def test_every_example_of_the_commands_is_marked_to_run_once() -> None:
    modules = (ROOT / "ops" / "commands" / "data" / "types").glob("*.py")
    sources = "".join(path.read_text(encoding="utf-8") for path in modules)
    page = (ROOT / "docs" / "reference" / "commands.generated.md").read_text(encoding="utf-8")
    assert "<!-- runnable -->" not in sources, "the page marks the examples"
    assert page.count("<!-- runnable -->") == sources.count("```console") > 0
