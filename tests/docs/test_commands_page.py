"""The generated pages of commands and status fields leave nothing out, and keep help texts readable."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import get_type_hints

import pytest

from quorate.ops.cli.app import build
from quorate.ops.cli.program import App, Command
from quorate.ops.commands.cluster.status import FullStatus
from quorate.ops.generators.help_markdown import help_to_paragraphs, mark_literals, wrap_markdown
from tests.helpers.devprocess import ROOT

REFERENCE = ROOT / "docs" / "reference"


def commands(app: App, path: str = "") -> Iterator[Command]:
    for name in app:
        found, words = app.open(name), f"{path} {name}".strip()
        yield from commands(found, words) if isinstance(found, App) else [Command(found, words)]


def test_each_command_has_one_section_that_names_its_options() -> None:
    page = (REFERENCE / "commands.generated.md").read_text(encoding="utf-8")
    _, *parts = re.split(r"(?m)^#{2,4} (.+)$", page)
    anchors = [heading.lower().replace(" ", "-") for heading in parts[::2]]
    assert len(set(anchors)) == len(anchors)
    sections = dict(zip(parts[::2], parts[1::2], strict=True))
    for command in commands(build()):
        text = sections[command.path]
        if "(#common-options) apply" in text:
            text += sections["Common options"]
        own = {one.names[0] for one in command.options.values() if command.path != "serve" or not one.bundle}
        assert own <= set(re.findall(r"--[a-z0-9-]+", text)), command.path


@pytest.mark.interpreted  # Compiled classes lose their annotations.
def test_the_page_of_status_fields_has_every_top_level_key() -> None:
    page = (REFERENCE / "status.generated.md").read_text(encoding="utf-8")
    tables = "".join(re.findall(r"(?ms)^## .*?(?=^##)", page))
    assert set(re.findall(r"(?m)^\| \[?`(\w+)`", tables)) == get_type_hints(FullStatus).keys()


@pytest.mark.parametrize(
    ("text", "marked"),
    [
        ("Without --timeout, it waits.", "Without `--timeout`, it waits."),
        ("See `quorate serve --join`.", "See `quorate serve --join`."),
        ("Default: $QUORATE_URL, or quorate://h:1.", "Default: `$QUORATE_URL`, or `quorate://h:1`."),
        ("- reads it, after --.", "`-` reads it, after `--`."),
        ("The nodes' names: 'get KEY' or KEY* (a_b).", "The nodes' names: `'get KEY'` or `KEY*` (`a_b`)."),
        ('It prints "ready: ADDRESS".', "It prints `ready: ADDRESS`."),
        ("A co-located name; -1 is the last.", "A co-located name; -1 is the last."),
        ("See docs/runbook.md.", "See [docs/runbook.md](../runbook.md)."),
    ],
)
def test_what_users_type_becomes_code(text: str, marked: str) -> None:
    assert mark_literals(text) == marked


def test_an_example_becomes_a_block() -> None:
    assert help_to_paragraphs("Run\nit.\n\nExample: quorate x -- y") == [
        "Run it.",
        "```sh\nquorate x -- y\n```",
    ]


def test_no_wrapped_line_begins_a_list() -> None:
    for length in range(110, 122):
        assert "\n1. " not in wrap_markdown(f"{'x' * length} code 1. Then")
