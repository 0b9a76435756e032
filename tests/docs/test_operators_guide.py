"""The operator's pages: their commands run in their order, and print what the pages show."""

from __future__ import annotations

import re
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.bench.harness.nodes.cluster import NAMES, Cluster
from tests.docs.page_shell import Shell
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.page_examples import commands, matches

pytestmark = pytest.mark.cluster

STEP = re.compile(
    r"<!-- (?P<lost>n\d) is lost -->|<!-- runnable on three nodes -->\n```console\n(?P<block>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)
PAGES = [ROOT / "docs" / "run" / f"{name}.md" for name in ("cluster", "change", "upgrade", "backup")]
"""Each continues with the cluster that the previous one leaves."""


def follow(page: Path, run: Callable[[str], str], lose: Callable[[str], None]) -> int:
    """Runs a page's commands, and loses nodes where it says so. Returns the number of commands."""
    count, port = 0, free_port(3)
    text = page.read_text(encoding="utf-8").replace(":7460", f":{port}").replace(":7560", f":{port + 100}")
    for step in STEP.finditer(text):
        if step["lost"]:
            lose(step["lost"])
            continue
        for command, shown in commands(step["block"]):
            seen = run(command.rstrip("\n"))
            assert matches(shown, seen), f"{command}shows\n{shown}but printed\n{seen}"
            count += 1
    return count


def test_the_guides_commands_do_what_it_shows(tmp_path: Path) -> None:
    # `member add` picks the ports just above the cluster's. They must be reserved too, and lie outside the
    # range of outgoing connections, or one of those may take them before the new node listens.
    running = Cluster(tmp_path, free_port(9), groups=4)
    shell = Shell(tmp_path, running.url())

    def lose(name: str) -> None:
        running.nodes.pop(name).end(signal.SIGKILL)

    try:
        running.start(*NAMES)
        running.wait_until_ready(*NAMES)
        assert sum(follow(page, shell.run, lose) for page in PAGES) > 20
    finally:
        # If a new node cannot start, the page waits for it in silence.
        print(*(log.read_text() for log in sorted(tmp_path.glob("*.log"))))
        shell.end()
        running.stop()


def test_every_block_for_three_nodes_is_followed() -> None:
    texts = {page: page.read_text(encoding="utf-8") for page in (ROOT / "docs").rglob("*.md")}
    marked = {page: text.count("<!-- runnable on three nodes -->\n") for page, text in texts.items()}
    followed = {page: sum(bool(step["block"]) for step in STEP.finditer(texts[page])) for page in PAGES}
    assert {page: count for page, count in marked.items() if count} == followed
