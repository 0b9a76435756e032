"""An element for a waiting ``take`` stays the queue's until the client has fetched it."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import SessionLost
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from tests.simulation import test_undelivered_elements as marks
from tests.simulation.cut_off_leader import PATIENCE_MS, TIMEOUT_MS
from tests.simulation.test_undelivered_elements import CHANGES, QUEUE, SETTLED_MS, each_change


class Scene(marks.Scene):
    """``inside`` takes, and ``outside`` offers. No fault here closes a connection."""

    def take_one(self, client):
        return client.queue(QUEUE).take()


@pytest.mark.parametrize("change", [lambda scene: None, *CHANGES.values()], ids=["none", *CHANGES])
def test_the_elements_for_a_frozen_host_return_in_order(change):
    scene = Scene()
    scene.take(3)
    scene.inside.pause(10 * PATIENCE_MS)
    scene.offer("a", "b", "c", "d")
    change(scene)
    assert scene.left() == ["a", "b", "c", "d"]


@each_change
def test_a_host_that_wakes_in_time_gets_its_element_and_no_other_does(change):
    scene = Scene()
    (task,) = scene.take()
    scene.inside.pause(TIMEOUT_MS // 5)
    scene.offer("a")
    change(scene)
    scene.let_in()
    assert scene.outcome(task) == "a"
    scene.inside.die()
    assert scene.left() == []


def test_an_element_goes_to_the_next_receiver_if_the_first_loses_its_session():
    scene = Scene()
    (first,) = scene.take()
    (second,) = scene.take(client=scene.outside)
    scene.inside.pause(2 * TIMEOUT_MS)
    scene.offer("a")
    assert scene.outcome(second) == "a"
    with pytest.raises(SessionLost):
        scene.outcome(first)
    assert scene.left() == []


@pytest.mark.parametrize(("count", "size"), [(170, 1), (3, VALUE_BYTES_MAX // 2)])
def test_more_elements_return_than_fit_into_one_step(count, size):
    scene = Scene()
    elements = [bytes([number]) * size for number in range(count)]
    scene.take(count + 120)
    scene.inside.pause(10 * PATIENCE_MS)
    scene.offer(*elements)
    assert scene.left() == elements


def test_a_take_that_is_cancelled_at_any_moment_leaves_its_element_in_the_queue():
    scene, queue = Scene(), []
    for delay_ms in range(60):
        (task,) = scene.take()
        scene.begin(scene.outside, scene.outside.queue(QUEUE).offer(delay_ms))
        scene.run(delay_ms)
        task.cancel()
        scene.run(SETTLED_MS)
        queue.append(scene.outcome(scene.begin(scene.outside, scene.outside.queue(QUEUE).poll())))
        assert {task.result, queue[-1]} == {None, delay_ms}
    assert queue[0] == 0 and queue[-1] is None, "the delays cover the whole call"
