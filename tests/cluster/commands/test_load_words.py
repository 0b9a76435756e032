"""The word list example, while a node is killed with -9 and restarted."""

from __future__ import annotations

import random
import subprocess
import sys
import unicodedata
from collections import Counter
from pathlib import Path

import pytest
import trio

import quorate.blocking
from quorate.testing import cluster
from tests.helpers.devprocess import ROOT, environment

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
LINES = 20_000
LOAD_SECONDS = 120.0
"""Time limit of the example on a busy computer."""


def word_list(path: Path) -> None:
    """Distinct lines like those of word lists, with accents, apostrophes, spaces and several scripts. Unicode
    forms of a letter count as different lines."""
    dice = random.Random(7)
    alphabets = [
        "abcdefghijklmnopqrstuvwxyz'",
        "àéîõüçñåøß ",
        "абвгдежзиклмн",
        "αβγδεζηθ-",
        "日月火水木金土",
        "🦀🐍é\t",
    ]
    lines = {"naïve", unicodedata.normalize("NFD", "naïve"), " ", "'", "a" * 1024}
    while len(lines) < LINES:
        alphabet = alphabets[0] if dice.random() < 0.8 else dice.choice(alphabets)
        lines.add("".join(dice.choices(alphabet, k=dice.randrange(1, 16))))
    path.write_text("".join(f"{line}\n" for line in sorted(lines)), encoding="utf-8")


async def loaded(url: str, at_least: int) -> None:
    """Waits until the map has ``count`` entries."""
    async with quorate.connect(url) as client:
        words = client.map("words")
        with trio.fail_after(LOAD_SECONDS):
            while await words.size() < at_least:
                await trio.sleep(0.05)


def test_no_line_is_lost_when_a_node_is_killed_during_the_load(tmp_path: Path) -> None:
    word_list(tmp_path / "words")
    with cluster(groups=16) as running:
        node = running.nodes[1]
        with subprocess.Popen(
            [sys.executable, str(ROOT / "examples" / "load_words.py"), str(tmp_path / "words"), "--verify"],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=environment(QUORATE_URL=running.url),
        ) as example:
            try:
                trio.run(loaded, running.url, LINES // 5)
                node.kill()
                trio.run(loaded, running.url, LINES // 2)
                assert example.poll() is None
                started = node.start()
                output, _ = example.communicate(timeout=LOAD_SECONDS)
            finally:
                example.kill()
        assert example.returncode == 0, output
        assert f"{LINES} of {LINES} entries are right; the map has {LINES}\n" in output
        started.wait()
        with quorate.blocking.connect(node.url) as client:
            status = client.status(hashes=True)
        assert status["hashes_missing"] == []
        replicas = Counter(one["group"] for one in status["hashes"])
        assert replicas == dict.fromkeys(range(17), 3)
        states = {(one["group"], one["revision"], one["hash"], one["rows"]) for one in status["hashes"]}
        assert len(states) == 17
