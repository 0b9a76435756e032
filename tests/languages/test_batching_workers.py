"""Go's ``Serve`` and Java's ``work`` batch, and know lanes, sequences, results, removal and snooze.

Both programs in ``serving`` print each start of a task, and then do what its value says.
"""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from itertools import islice

import pytest

import quorate.blocking
import quorate.testing
from tests.compat.former_clients import a_node_of, take_release
from tests.helpers.devprocess import ROOT, environment, free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.histories.programs import needs_go
from tests.languages.jvm import java, needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
PROGRAMS = ROOT / "tests" / "languages" / "serving"
QUEUES = ("batch 50", "slots 3", "failing 2", "lanes 1", "sequence 4", "removed 2", "snoozed 1", "produced 2")
"""The queues of the shared program. Each name ends with its worker's concurrency."""


class Program:
    """A running program, and a client in its namespace."""

    def __init__(self, client, process, log):
        self.client, self.process, self.log = client, process, log

    def lines(self, prefix):
        """Returns the rest of each printed line that begins with ``prefix``."""
        lines = self.log.read_text().split("\n")[:-1]
        return [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]

    def starts(self, jobs):
        """Returns the id, the token and "LANE/SEQUENCE" of each start of a task."""
        return [line.split() for line in self.lines(f"{jobs.name}: starts ")]

    def wait_until(self, holds):
        return wait_until(holds, state=self.log.read_text)

    def gate(self, jobs):
        """Returns the latch for which the queue's tasks "wait" and "hang" wait."""
        return self.client.latch(f"{jobs.name} gate")


@pytest.fixture(
    scope="module", params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def start(request, tmp_path_factory):
    if request.param == "java":
        command = java(PROGRAMS / "Serving.java")
    else:
        command = [tmp_path_factory.mktemp("go") / "main"]
        build = ["go", "build", "-o", *command, PROGRAMS / "main.go"]
        subprocess.run(build, cwd=ROOT / "router" / "languages" / "go", check=True)

    @contextmanager
    def started(url, grpc_url, *arguments):
        log = tmp_path_factory.mktemp("program") / "log"
        env = environment(QUORATE_URL=f"{grpc_url}/{request.param}")
        with quorate.blocking.connect(url, namespace=request.param) as client, log.open("w") as output:
            client.work_queue("produced 2").configure(attempts=1)
            with subprocess.Popen(
                [*command, *arguments], env=env, stdin=subprocess.PIPE, stdout=output
            ) as one:
                try:
                    yield Program(client, one, log)
                finally:
                    one.kill()

    return started


@pytest.fixture(scope="module")
def cluster():
    with quorate.testing.cluster(1, groups=1, grpc=True) as running:
        yield running


@pytest.fixture(scope="module")
def program(start, cluster):
    with start(cluster.url, cluster.grpc_url, *QUEUES, "produce") as running:
        yield running


@pytest.fixture(scope="module")
def node_of_1_3(tmp_path_factory):
    address = f"127.0.0.1:{free_port(1)}"
    with a_node_of(take_release("1.3"), tmp_path_factory.mktemp("node"), "--grpc", address) as url:
        yield url, f"quorate+grpc://{address}"


@pytest.fixture(scope="module")
def program_at_1_3(start, node_of_1_3):
    with start(*node_of_1_3, *QUEUES) as running:
        yield running


@pytest.fixture
def programs(program, program_at_1_3):
    """The program at today's node, and at one of release 1.3."""
    return program, program_at_1_3


def test_one_take_fills_all_slots_and_completions_leave_together(programs):
    for program in programs:
        jobs = program.client.work_queue("batch 50")
        program.wait_until(lambda jobs=jobs: jobs.stats().waiting)
        with jobs.watch(timeout=GUARD_S) as events:
            jobs.submit_many(["meet"] * 50)
            removals = list(islice((event for event in events if event.kind == "removed"), 50))
        assert len({token for _, token, _ in program.starts(jobs)}) == 1
        assert len({event.revision for event in removals}) < 50


def test_a_task_that_fails_uses_its_attempts(programs):
    for program in programs:
        jobs = program.client.work_queue("failing 2")
        jobs.configure(attempts=3)
        jobs.submit_many(["fail", "exit", "ok"])
        program.wait_until(lambda jobs=jobs: not jobs.size())
        assert [(task.value, task.attempts) for task in jobs.dead_letters()] == [("fail", 3), ("exit", 3)]


def test_a_worker_takes_only_what_it_can_start(program):
    jobs = program.client.work_queue("slots 3")
    gate = program.gate(jobs)
    jobs.submit_many(["wait", *["ok"] * 20, *["wait"] * 5])
    program.wait_until(lambda: len(program.starts(jobs)) >= 23 and jobs.stats().completed == 20)
    assert (jobs.stats().assigned, jobs.stats().ready, len(program.starts(jobs))) == (3, 3, 23)
    gate.count_down()
    program.wait_until(lambda: jobs.stats().completed == 26)


def test_lanes_take_turns(program):
    jobs = program.client.work_queue("lanes 1")
    jobs.pause()
    jobs.submit_many(["ok"] * 4, lane="a")
    jobs.submit_many(["ok"] * 2, lane="b")
    jobs.resume()
    program.wait_until(lambda: not jobs.size())
    assert [place for _, _, place in program.starts(jobs)] == ["a/", "b/", "a/", "b/", "a/", "a/"]


def test_a_sequence_keeps_its_order_through_retries(program):
    jobs = program.client.work_queue("sequence 4")
    jobs.configure(attempts=2)
    jobs.submit_many(["ok", "fail", "ok"], sequence="s")
    program.wait_until(lambda: not jobs.size())
    assert [id + place for id, _, place in program.starts(jobs)] == ["1/s", "2/s", "2/s", "3/s"]


def test_a_removed_task_is_cancelled_and_counts_as_running_until_its_handler_returns(program):
    jobs = program.client.work_queue("removed 2")
    gate = program.gate(jobs)
    jobs.set_limits(running=1)
    first, _ = jobs.submit_many(["hang", "ok"])
    program.wait_until(lambda: program.starts(jobs))
    assert jobs.remove(first)
    program.wait_until(lambda: program.lines("removed 2: cancelled"))
    assert (jobs.stats().assigned, len(program.starts(jobs))) == (1, 1)
    gate.count_down()
    program.wait_until(lambda: not jobs.size())
    assert jobs.stats().completed == 1


def test_a_snoozed_task_waits_and_uses_no_attempt(program):
    jobs = program.client.work_queue("snoozed 1")
    jobs.configure(attempts=1)
    first, _ = jobs.submit_many(["snooze", "ok"])
    program.wait_until(lambda: jobs.stats().completed)
    assert (jobs.get(first).state, jobs.get(first).attempts) == ("delayed", 0)


def test_a_producer_pauses_sets_limits_and_gets_outcomes(program):
    program.wait_until(lambda: len(program.lines("produce: ")) == 6)
    assert program.lines("produce: ") == ["true 1 1", "2", "201", "true", "true", "true"]
    assert program.client.work_queue("produced 2").result(1) == {"status": 201}


def test_a_stopped_worker_awaits_its_handlers_and_completes_their_tasks(start, cluster):
    with start(cluster.url, cluster.grpc_url, "stopped 3") as program:
        jobs = program.client.work_queue("stopped 3")
        gate = program.gate(jobs)
        jobs.submit_many(["wait"] * 5)
        program.wait_until(lambda: len(program.starts(jobs)) == 3)
        program.process.stdin.close()
        program.wait_until(lambda: program.lines("main: stopping"))
        gate.count_down()
        assert program.process.wait(GUARD_S) == 0
        assert jobs.stats().completed == 3
        assert [(task.state, task.attempts) for task in jobs.tasks()] == [("ready", 0)] * 2


@needs_java
def test_javas_pauses_follow_the_rule_and_an_interrupt_returns_all_tasks(cluster):
    env = environment(QUORATE_URL=f"{cluster.grpc_url}/rules")
    subprocess.run(java(PROGRAMS / "WorkRules.java"), env=env, check=True, timeout=2 * GUARD_S)
