"""``configure`` changes a setting, and programs that name the old value or the new one keep working."""

from __future__ import annotations

import json

import pytest

import quorate
import quorate.testing
from quorate.primitives import registry
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.replicated.settings import VALUES_MAX
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster
KINDS = [
    one.name for one in registry.TYPES if OPERATIONS[registry.load_handle_class(one.name).TYPE].has_capacity
]


@pytest.fixture(scope="module")
def cluster():
    with quorate.testing.cluster(1, groups=1) as running:
        yield running


@pytest.fixture
def client(cluster):
    with cluster.blocking_client() as connected:
        yield connected


def observed(kind, handle):
    """The setting, as the primitive's behaviour shows it; 9 if there is no limit."""
    if kind == "semaphore":
        return handle.available()
    if kind in ("barrier", "latch"):
        handle.reset()
        return handle.parties() if kind == "barrier" else handle.count()
    handle.clear()
    if kind == "work_queue":
        handle.submit("bad")
    for count in range(9):
        if kind == "queue":
            try:
                handle.offer(count)
            except quorate.QueueFull:
                return count
        elif task := handle.try_take():
            task.fail()
        else:
            return count
    return 9


@pytest.mark.parametrize("first", [None, 3])
@pytest.mark.parametrize("kind", KINDS)
def test_programs_of_all_deploys_get_the_current_value(cluster, client, kind, first):
    setting = registry.load_handle_class(kind).SETTING

    def opened(by, number):
        return getattr(by, kind)(f"{kind} {first}", **{setting: number})

    running = opened(client, first)
    running.acquire().release() if kind == "semaphore" else observed(kind, running)
    for number in (5, 4):
        with pytest.raises(quorate.ConfigMismatch, match=rf"configure\({setting}={number}\)"):
            observed(kind, opened(client, number))
        opened(client, number).configure(**{setting: number})
        assert observed(kind, running) == observed(kind, opened(client, number)) == number
    for named in (first, 5, 4):
        with cluster.blocking_client() as writer, cluster.blocking_client() as reader:
            assert observed(kind, opened(writer, named)) == 4
            assert opened(reader, named).exists()
    with pytest.raises(quorate.ConfigMismatch, match=f"with {setting}=4, not {setting}=7"):
        observed(kind, opened(client, 7))
    running.delete()
    opened(client, 6).configure(**{setting: 6})
    with pytest.raises(quorate.ConfigMismatch):
        opened(client, 5).exists()


@pytest.mark.parametrize(("kind", "setting"), [("queue", "capacity"), ("work_queue", "attempts")])
def test_a_limit_can_be_removed(client, kind, setting):
    handle = getattr(client, kind)(f"unlimited {kind}", **{setting: 2})
    handle.configure(**{setting: None})
    assert observed(kind, handle) == 9


def test_the_first_value_and_the_contents_outlast_any_number_of_changes(cluster, client):
    client.queue("often", capacity=99).offer_many(["a", "b", "c"])
    for number in range(VALUES_MAX + 1, 0, -1):
        client.queue("often").configure(capacity=number)
    assert client.queue("often", capacity=99).size() == client.queue("often", capacity=VALUES_MAX).size() == 3
    with cluster.blocking_client() as new, pytest.raises(quorate.ConfigMismatch):
        new.queue("often", capacity=VALUES_MAX + 1).size()


def test_parties_pass_when_their_barrier_needs_no_more(client):
    barrier = client.barrier("lowered", parties=3)
    calls = [client.submit(call) for call in (barrier.enter, barrier.enter, barrier.wait, barrier.wait)]
    wait_until(lambda: barrier.waiting() == 2)
    barrier.configure(parties=2)
    assert [call.result(GUARD_S) for call in calls][2:] == [0, 1]


@pytest.mark.parametrize("kind", KINDS)
def test_the_commands_show_the_current_value_and_tell_of_a_new_name(cluster, kind):
    setting, name = registry.load_handle_class(kind).SETTING, f"shown {kind}"
    for number, is_new in ((3, True), (5, False)):
        done = command(kind.replace("_", "-"), "configure", name, f"--{setting}={number}", url=cluster.url)
        assert (done.returncode, "did not exist" in done.stderr) == (0, is_new)
        shown = command("primitive", "info", name, "-w", "json", url=cluster.url)
        assert json.loads(shown.stdout)[setting] == number
