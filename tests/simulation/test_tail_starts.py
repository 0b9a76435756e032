"""A log's ``tail()`` begins at the call, however late its loop begins."""

from __future__ import annotations

import pytest

from tests.simulation.test_undelivered_elements import CHANGES, Scene


@pytest.mark.parametrize("change", [lambda scene: None, CHANGES["transfer"], CHANGES["crash"]])
def test_a_tail_has_the_entries_from_its_call_on(change):
    scene = Scene()

    def append(client, value):
        scene.outcome(scene.begin(client, client.log("replies").append(value)))

    append(scene.outside, "old")
    scene.run(3000)
    unseen = scene.inside.log("replies").tail()
    append(scene.inside, "own")
    seen = scene.inside.log("replies").tail()
    append(scene.outside, "reply")
    change(scene)
    scene.let_in()
    scene.run(3000)
    append(scene.outside, "late")
    first = [scene.outcome(scene.begin(scene.inside, tail.__anext__())).value for tail in (unseen, seen)]
    assert first == ["own", "reply"]
