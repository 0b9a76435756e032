"""Programs in Go and Java keep the guarantees of every type while processes fail and slots move.

Two programs of one language use every type that has a model, through proxies or through ``--grpc``. Each
fault strikes while the first program holds contested grants. A node, a proxy and a program are each killed
once and frozen once. A direct program's node is also cut off from the other nodes, and all nodes restart in
turn. Its grants must survive each fault of a node, also while their slots move. Partitions cut one
link of a node, or all its links in one direction. No watch may fall silent meanwhile.

Each fault has a history of its own, in which a call whose error is ``safe`` counts as having had no effect.
The seed chooses the order, the nodes and the calls, but not the timing.

``QUORATE_TEST_HISTORIES`` sets the number of seeds. A new type needs a line in ``histories/callers.py``, and
one in ``new_types.go`` if it is generic.
"""

from __future__ import annotations

import random

import pytest

from quorate.bench.verify.checker.check import VIOLATION, check
from quorate.bench.verify.checker.record import parse
from tests.helpers.chance import SEED, setting
from tests.languages.histories.callers import Episode
from tests.languages.histories.faults import FAULTS, stage
from tests.languages.histories.programs import interpreter, needs_go
from tests.languages.jvm import needs_java
from tests.languages.node_faults import NO_FENCE

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
LANGUAGES = [pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]


def judge(played, episode, how, victim, file):
    """Plays one fault, writes its history to ``file``, and returns the checker's verdict."""
    try:
        played.play(episode, how, victim)
    finally:
        episode.is_over.set()
        file.write_text("".join(episode.lines()))
    verdict = check(parse(episode.lines()))
    print(f"{file}: {verdict.calls} calls, {episode.slot_moves} slot moves, {verdict.outcome}")
    return verdict


@pytest.mark.parametrize("way", FAULTS)
@pytest.mark.parametrize("language", LANGUAGES)
@pytest.mark.parametrize("seed", range(SEED, SEED + setting("QUORATE_TEST_HISTORIES", 1)))
def test_histories_of_every_type_are_valid_under_faults(seed, language, way, tmp_path):
    faults = random.Random(seed).sample(FAULTS[way], len(FAULTS[way]))
    promises = 0
    with stage(interpreter(language, tmp_path), way, tmp_path) as played:
        for how, victim in faults:
            episode = Episode(f"{seed}-{how}-{victim}")
            file = tmp_path / f"{episode.name}.jsonl"
            verdict = judge(played, episode, how, victim, file)
            if worst := verdict.worst():
                pytest.fail(f"{worst.title}: {worst.reason}\nSee: quorate check history {file}")
            assert not episode.lost, f"grants did not survive {episode.name}"
            promises += sum(one.calls for one in verdict.judgements if one.check == "promise")
    # The checker judges promises only where a grant was lost, and only a program's fault causes that.
    assert promises or all(victim == "node" for _, victim in faults)


@pytest.mark.parametrize("language", LANGUAGES)
def test_without_the_fence_the_checker_finds_two_holders(language, tmp_path):
    """The frozen node wakes up, and ends the session while the program relies on the new node's promise."""
    with stage(interpreter(language, tmp_path), "nodes", tmp_path, NO_FENCE) as played:
        played.types = ["lock"]
        verdict = judge(played, Episode("unfenced"), "freeze", "node", tmp_path / "unfenced.jsonl")
    assert "promise" in {one.check for one in verdict.judgements if one.outcome == VIOLATION}
