"""A fixture that writes and loads the module of a user's state machine."""

import textwrap
from pathlib import Path

import pytest

from quorate.primitives.types.machine.loading import CLASSES, load


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Writes a module with the methods of one machine, and loads it as a node does."""
    monkeypatch.syspath_prepend(str(tmp_path))
    before = dict(CLASSES)

    def write(name: str, methods: str, head: str = "") -> list[str]:
        body = textwrap.indent(textwrap.dedent(methods), "    ")
        (tmp_path / f"{name}.py").write_text(
            f"import quorate\n{head}\n\nclass {name.title()}(quorate.StateMachine):\n"
            f"    rows = quorate.StateTable()\n{body}"
        )
        return load(name)

    yield write
    CLASSES.clear()
    CLASSES.update(before)
