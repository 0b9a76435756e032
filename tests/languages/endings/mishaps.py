"""What befalls the calls. Each mishap is a generator: it begins them, and strikes.

While it is suspended, the calls that must fail do so. The others get their results after it has ended.
"""

from __future__ import annotations

from concurrent.futures import FIRST_COMPLETED, wait

from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.endings.calls import KINDS, WAITING, Calls, outcome
from tests.languages.histories.faults import struck

LIMIT_S = 1
WATCHES_MAX = 4096
"""Of one client at one node. A watch counts once for each partition."""
PARTITIONS = 372
"""So a dozen watches reach that limit. Of more than ``STALLED_MAX``, the service closes some for a moment."""


class Scene:
    """One program, and the calls that meet one mishap."""

    def __init__(self, dev, python, program, way, forms, name):
        self.dev, self.python, self.program, self.way = dev, python, program, way
        self.forms, self.name, self.client = forms, name, program.client
        self.calls = []

    @property
    def node_pid(self):
        [pid] = self.dev.pids.values()
        return pid

    @property
    def service_pid(self):
        return self.program.proxy_pid if self.way == "proxy" else self.node_pid

    def prepare(self, limit=0):
        self.calls = [
            Calls(self.program, self.python, f"{self.name} {form}", form, limit) for form in self.forms
        ]

    def begin(self, kinds=KINDS):
        for calls in self.calls:
            calls.begin(kinds)

    def begin_waiting(self):
        self.begin(WAITING)
        self.client("settle")
        for calls in self.calls:
            wait_until(self.python.lock(f"{calls.name} taken").waiting)

    def begin_stuck(self):
        """Calls are sent in their order, so all are under way once a later write may have taken effect. A
        bulk write fills the stream's window, so it goes last."""
        probe = self.client("value", f"{self.name} probe")
        for kinds in ([one for one in KINDS if one != "bulk write"], ["bulk write"]):
            self.begin(kinds)
            self.client("settle")
            wait_until(lambda: outcome(probe.begin("set", "value", limit=0.05)).endswith("ambiguous"))

    def cancel(self):
        return [
            self.client.begin("cancel", future.id, form=calls.form)
            for calls in self.calls
            for future in calls.futures.values()
        ]


def timeout(scene):
    scene.prepare(LIMIT_S)
    scene.begin(WAITING)
    yield


def cancellation(scene):
    scene.prepare()
    scene.begin_waiting()
    cancels = scene.cancel()
    yield
    assert {outcome(one) for one in cancels} == {"result"}


def close(scene):
    scene.prepare()
    scene.begin_waiting()
    scene.client("close")
    yield


def timeout_while_frozen(scene):
    scene.prepare(LIMIT_S)
    with struck(scene.service_pid, "freeze"):
        scene.begin_stuck()
        yield


def cancellation_while_frozen(scene):
    scene.prepare()
    with struck(scene.service_pid, "freeze"):
        scene.begin_stuck()
        cancels = scene.cancel()
        yield
        assert {outcome(one) for one in cancels} == {"result"}


def close_while_frozen(scene):
    scene.prepare()
    with struck(scene.service_pid, "freeze"):
        scene.begin_stuck()
        scene.client("close")
        yield


def killed_service(scene):
    scene.prepare()
    pid = scene.service_pid
    with struck(pid, "freeze"):
        scene.begin_stuck()
        with struck(pid, "kill"):
            yield
    if scene.way == "nodes":
        scene.dev.wait_for(r"node: \S+ pid=")


def frozen_service(scene):
    """A proxy stays frozen until its client has replaced it."""
    scene.prepare()
    pid = scene.service_pid
    with struck(pid, "freeze"):
        scene.begin_stuck()
        yield
        if scene.way == "proxy":
            wait_until(lambda: scene.service_pid != pid, state=lambda: "the frozen proxy was not replaced")


def too_many_waiting_calls(scene):
    """Messages of 64 KB that nobody receives reach the limit with few calls."""
    scene.prepare()
    member, group = scene.python.group(scene.name).join("deaf"), scene.client("group", scene.name)
    sends = [group.begin("send", "deaf", "x" * 64_000, form="blocking") for _ in range(330)]
    done, _ = wait(sends, GUARD_S, FIRST_COMPLETED)
    assert {outcome(one) for one in done} == {"Overloaded safe"}
    scene.begin()
    yield
    for one in sends:
        scene.client("cancel", one.id)
    assert not wait(sends, GUARD_S).not_done
    member.release()


def too_many_watches(scene):
    scene.prepare()
    watches = []
    wide, rest = divmod(WATCHES_MAX - len(scene.calls), PARTITIONS)  # Each form has one watch already.
    for partitions, number in ((PARTITIONS, wide), (rest, 1)):
        name = f"{partitions} partitions"  # All programs share it, since it is slow to create.
        scene.python.map(name, partitions=partitions).put("key", "value")
        filler = scene.client("map", name)
        watches += [filler("watch") for _ in range(number)]
    scene.begin()
    yield
    for watch in watches:
        watch("close")
