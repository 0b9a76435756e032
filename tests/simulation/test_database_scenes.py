"""Rare situations of a cluster on a database, played step by step. The invariants of random runs hold here,
too."""

from __future__ import annotations

from contextlib import ExitStack, closing

import pytest

from quorate.bench.verify.world.clients import SimClient
from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.database.cluster import DatabaseCluster
from quorate.bench.verify.world.database.connection import Quality
from quorate.bench.verify.world.tasks import Task
from quorate.primitives.handles.handle import LeaseState
from quorate.shards.storage.database.journal import ACTIVE, STANDBY, JournalError
from quorate.shards.storage.database.roles import (
    GONE_MIN_MS,
    POLL_MS,
    REPORT_INTERVAL_MS,
    STOP_MS,
    RoleSettings,
)

PATIENCE_MS = 20_000
TAKEOVER_MS = 2000


class Stage:
    """Two processes. ``first`` is active, and has acknowledged that the counter is 1."""

    def __init__(self, stack, ballast_bytes=0, **settings):
        self.heap, self.seed, self.lines = Heap(), Seed(0), []
        self.trace = Trace(self.heap, self.lines.append)
        self.cluster = stack.enter_context(
            closing(
                DatabaseCluster(
                    self.heap,
                    self.trace,
                    self.seed,
                    processes=2,
                    groups=1,
                    ballast_bytes=ballast_bytes,
                    settings=RoleSettings("", "", takeover_ms=TAKEOVER_MS, **settings),
                )
            )
        )
        self.server, self.cuts = self.cluster.server, self.cluster.conditions.cuts
        self.first, self.second = self.cluster.nodes
        self._listeners, self._clients = {}, 0
        self.cluster.on_started = lambda node: self._listeners.update({node: self.cluster.listener(node)})
        self.cluster.on_stopped = lambda node: self._listeners.pop(node).close()
        self.cluster.restart(self.first)
        assert self.call(self.client(self.first).counter("count").add(1)) == 1
        self.cluster.restart(self.second)
        self.until(lambda: self.roles(self.second).role == STANDBY)

    def roles(self, node):
        return self.cluster.processes[node].roles

    def serves(self, node):
        return node in self._listeners

    def slow_to_notice(self, node):
        """Lets a process's statements outlast a takeover, as after some slow ones. Returns its journal."""
        journal = self.cluster.processes[node]._journal
        journal._patience_ms = 2 * TAKEOVER_MS
        return journal

    def client(self, *nodes, timeout_ms=10_000):
        """A client that reaches only these processes."""
        self._clients += 1
        return SimClient(
            number=self._clients,
            heap=self.heap,
            trace=self.trace,
            seed=self.seed,
            cluster=self.cluster,
            listeners=_Some(self._listeners, nodes),
            timeout_ms=timeout_ms,
            addresses=[address for address, node in self.cluster.addresses.items() if node in nodes],
        )

    def begin(self, call):
        task = Task(call, lambda task: None)
        task.start()
        return task

    def call(self, call):
        task = self.begin(call)
        self.until(lambda: task.is_done)
        if task.error is not None:
            raise task.error
        return task.result

    def run(self, length_ms):
        self.heap.run_until(self.heap.now_ms + length_ms)

    def until(self, holds):
        assert holds() or self.heap.run_until(self.heap.now_ms + PATIENCE_MS, holds), self.cluster.report()

    def said(self, words):
        return any(words in line for line in self.lines)

    def lose_a_write(self):
        """Raises the counter to 2, and fails over to a replica that lacks this. No standby has seen it."""
        kept = self.server.head.seq
        self.cuts[self.second] += 1
        assert self.call(self.client(self.first).counter("count").add(1)) == 2
        self.server.fail_over(kept)
        self.cuts[self.second] -= 1

    def lose_a_takeover(self):
        """The second process takes over and acknowledges a write. A failover loses both, and the first
        process reaches the new primary while the second is cut off."""
        self.cluster.set_frozen(self.first, True)
        assert self.call(self.client(self.second).counter("count").add(1)) == 2
        self.cuts[self.second] += 1
        self.server.fail_over(self.server.last_takeover - 1)
        kept = self.server.head.seq
        self.cluster.set_frozen(self.first, False)
        self.until(lambda: self.server.head.seq > kept)


class _Some:
    """The listeners of some processes."""

    def __init__(self, listeners, nodes):
        self.get = lambda node: listeners.get(node) if node in nodes else None


@pytest.fixture
def new_stage():
    with ExitStack() as stack:
        yield lambda **settings: Stage(stack, **settings)


def test_a_deposed_node_answers_no_read(new_stage):
    stage = new_stage()
    counter = stage.client(stage.first).counter("count")
    assert stage.call(counter.get()) == 1
    stage.run(1500)  # The node has nothing more to write.
    stage.slow_to_notice(stage.first)
    stage.cuts[stage.first] += 1
    assert stage.call(stage.client(stage.second).counter("count").add(1)) == 2
    assert stage.serves(stage.first)
    read = stage.begin(counter.get())
    stage.until(lambda: not stage.serves(stage.first))
    assert not read.is_done, read.result


def test_a_deposed_node_renews_no_lease(new_stage):
    stage = new_stage()
    kept = stage.call(stage.client(stage.first, timeout_ms=1000).lock("guard").acquire())
    stage.run(1500)
    stage.slow_to_notice(stage.first)
    stage.cuts[stage.first] += 1
    granted = stage.call(stage.client(stage.second).lock("guard").acquire())
    assert stage.serves(stage.first)
    assert granted.token > kept.token
    assert kept.state == LeaseState.LOST


@pytest.mark.long("seeds")
@pytest.mark.parametrize("fault", ["crash", "terminate"])
def test_a_standby_that_gives_way_takes_over_late_if_no_other_does(new_stage, fault):
    stage = new_stage()
    stage.roles(stage.second).gives_way = True
    getattr(stage.cluster, fault)(stage.first)
    stage.run(2 * TAKEOVER_MS)
    assert stage.roles(stage.second).role == STANDBY
    assert stage.call(stage.client(stage.second).counter("count").get()) == 1


@pytest.mark.long("seeds")
def test_a_standby_has_a_problem_for_as_long_as_no_commit_succeeds(new_stage):
    stage = new_stage()
    append, standby = stage.server.append, stage.roles(stage.second)

    def waiting(*given):
        raise JournalError("lock timeout")

    stage.server.append = waiting
    stage.until(lambda: standby.problem)
    assert not stage.heap.run_until(stage.heap.now_ms + 3 * TAKEOVER_MS, lambda: not standby.problem)
    stage.server.append = append
    stage.until(lambda: not standby.problem)


def a_long_write(stage):
    """Begins a write of several hundred records."""
    value = stage.client(stage.first).value("large")
    stage.call(value.set(b""))
    stage.cluster.conditions.quality, began = Quality(delay_ms=20), stage.server.head.seq
    write = stage.begin(value.set(bytes(60_000)))
    stage.until(lambda: stage.server.head.seq > began + 20)
    return write


def test_leases_and_reads_do_not_wait_for_a_long_write(new_stage):
    stage = new_stage(body_bytes=200)
    client = stage.client(stage.first, timeout_ms=1000)
    kept, counter = stage.call(client.lock("guard").acquire()), client.counter("count")
    assert stage.call(counter.get()) == 1
    write = a_long_write(stage)
    stage.run(2500)
    assert stage.call(counter.get()) == 1
    assert not write.is_done
    assert kept.state == LeaseState.CONNECTED


@pytest.mark.long("seeds")
def test_a_large_write_on_a_slow_link_ends_without_a_takeover(new_stage):
    stage = new_stage()
    journal = stage.cluster.processes[stage.first]._journal
    send = journal._send

    def slowly(statement, answer):
        size = len(getattr(statement.args[0], "body", b""))
        stage.heap.after(size // 250, lambda: send(statement, answer))  # 2 Mbit/s

    journal._send = slowly
    stage.call(stage.client(stage.first).value("large").set(bytes(1_000_000)))
    assert stage.roles(stage.second).takeovers == 0


def test_an_append_of_a_long_write_confirms_no_read_that_came_after_it(new_stage):
    stage = new_stage(body_bytes=200)
    counter = stage.client(stage.first).counter("count")
    assert stage.call(counter.get()) == 1
    a_long_write(stage)
    journal, answers = stage.slow_to_notice(stage.first), []
    journal._deliver = answers.append
    assert stage.call(stage.client(stage.second).counter("count").add(1)) == 2
    read = stage.begin(counter.get())
    stage.run(100)
    del journal._deliver
    journal._deliver(answers.pop())
    stage.until(lambda: not stage.serves(stage.first))
    assert not read.is_done, read.result


def test_a_node_that_is_cut_off_lets_its_clients_go_when_a_standby_takes_over(new_stage):
    stage = new_stage()
    stage.cuts[stage.first] += 1
    stage.until(lambda: stage.serves(stage.second))
    stage.run(TAKEOVER_MS // 4)
    assert not stage.serves(stage.first)


@pytest.mark.long("seeds")
@pytest.mark.parametrize("fault", ["crash", "terminate", "cut"])
def test_a_lock_outlasts_a_takeover(new_stage, fault):
    stage = new_stage()
    client = stage.client(stage.first, stage.second)
    kept = stage.call(client.lock("guard").acquire())
    began_ms = stage.heap.now_ms
    if fault == "cut":
        stage.cuts[stage.first] += 1
    else:
        getattr(stage.cluster, fault)(stage.first)
    stage.until(lambda: stage.roles(stage.second).role == ACTIVE)
    assert stage.heap.now_ms - began_ms < (200 if fault == "terminate" else TAKEOVER_MS + 200)
    stage.run(11_000)
    assert kept.state == LeaseState.CONNECTED
    assert stage.call(stage.client(stage.second).lock("guard").try_acquire()) is None


@pytest.mark.long("seeds")
def test_a_standby_reads_a_record_that_commits_just_before_its_takeover(new_stage):
    stage = new_stage()
    stage.cuts[stage.first] += 1
    stage.run(TAKEOVER_MS // 2)
    [late], since, look, read_ms = stage.cluster.conditions.held, stage.server.since, stage.server.look, []

    def reading(*given):
        read_ms.append(stage.heap.now_ms)
        return since(*given)

    def looking(*given):
        if read_ms and stage.heap.now_ms < read_ms[-1] + POLL_MS // 2:  # Only a takeover follows so soon.
            stage.server.look = look
            stage.cuts[stage.first] -= 1
            late()
            stage.cluster.crash(stage.first)
        return look(*given)

    stage.server.since, stage.server.look = reading, looking
    before = stage.server.head.seq
    assert stage.call(stage.client(stage.second).counter("count").get()) == 1
    assert stage.server.last_takeover == before + 2


@pytest.mark.long("seeds")
def test_the_writer_sends_again_what_a_failover_has_lost(new_stage):
    stage = new_stage()
    stage.lose_a_write()
    stage.until(lambda: stage.server.head.timeline == 2)
    assert stage.said("they were sent again")
    stage.cluster.crash(stage.first)
    assert stage.call(stage.client(stage.second).counter("count").get()) == 2


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("is_lossless", [False, True])
@pytest.mark.parametrize("fault", ["terminate", "crash"])
@pytest.mark.parametrize("takeovers", [1, 2])
def test_the_writer_sends_again_what_was_written_before_its_takeover(
    new_stage, takeovers, fault, is_lossless
):
    stage = new_stage(is_lossless=is_lossless)
    replicated, active, standby = stage.server.head.seq, stage.first, stage.second
    for count in range(2, 2 + takeovers):
        assert stage.call(stage.client(active).counter("count").add(1)) == count
        getattr(stage.cluster, fault)(active)
        stage.until(lambda old=active, new=standby: stage.serves(new) and old not in stage.cluster.processes)
        stage.cluster.restart(active)
        stage.run(2 * REPORT_INTERVAL_MS)  # The new process replaces the old one as a witness.
        active, standby = standby, active
    assert stage.call(stage.client(active).counter("count").add(1)) == 2 + takeovers
    stage.server.fail_over(replicated)
    stage.until(lambda: stage.server.head.timeline == 2)
    stage.cluster.crash(active)
    stage.cluster.crash(standby)
    stage.cluster.restart(standby, is_new=True)
    assert stage.call(stage.client(standby).counter("count").get()) == 2 + takeovers


@pytest.mark.parametrize("is_answer_lost", [False, True])
def test_of_two_servers_on_one_timeline_the_writer_lets_standbys_take_over_only_one(
    new_stage, is_answer_lost
):
    stage = new_stage()
    server, append = stage.server, stage.server.append
    stage.cluster.terminate(stage.second)
    stage.until(lambda: stage.second not in stage.cluster.processes)
    server.fail_over(server.head.seq)
    other = list(server.rows)

    def appending(record, *given):
        stage.cluster.conditions.stalls = int(is_answer_lost and record.timeline == 2)
        append(record, *given)

    server.append = appending
    stage.until(lambda: server.head.timeline == 2)
    present = server.rows
    server.old_histories.append(present)
    stage.cluster.conditions.stalls, server.rows, server.append = 0, other, append
    stage.run(2 * TAKEOVER_MS)
    assert server.head.timeline == 1
    assert "may be a second primary" in stage.roles(stage.first).problem
    server.rows = present
    assert stage.call(stage.client(stage.first).counter("count").add(1)) == 2


@pytest.mark.long("seeds")
@pytest.mark.parametrize("writer", ["dies", "has kept too little"])
def test_no_process_serves_if_lost_records_cannot_be_sent_again(new_stage, writer):
    stage = new_stage(kept_bytes=0)
    stage.lose_a_write()
    if writer == "dies":
        stage.cluster.crash(stage.first)
    stage.run(5 * TAKEOVER_MS)
    for node in stage.cluster.processes:
        assert not stage.serves(node)
        assert "quorate recover --database" in stage.roles(node).problem


@pytest.mark.long("seeds")
def test_a_standby_takes_over_after_a_failover_that_is_declared_lossless(new_stage):
    stage = new_stage(is_lossless=True)
    stage.cluster.crash(stage.first)
    stage.server.fail_over(stage.server.replicated)
    assert stage.call(stage.client(stage.second).counter("count").get()) == 1


@pytest.mark.long("seeds")
def test_a_standby_that_saw_an_unreplicated_record_objects_even_to_a_lossless_failover(new_stage):
    """It cannot tell that the record was never acknowledged."""
    stage = new_stage(is_lossless=True)
    stage.cluster.conditions.stalls += 1
    stage.until(lambda: stage.roles(stage.second).follower.seen.seq > stage.server.replicated)
    stage.cluster.crash(stage.first)
    stage.server.fail_over(stage.server.replicated)
    stage.cluster.conditions.stalls -= 1
    stage.run(5 * TAKEOVER_MS)
    assert "has lost records that n2 has seen" in stage.roles(stage.second).problem


@pytest.mark.long("seeds")
def test_a_process_loads_the_former_copy_if_a_failover_loses_the_end_of_its_own(new_stage):
    stage = new_stage(is_lossless=True, turn_bytes=1000, ballast_bytes=20_000)
    server, append, since = stage.server, stage.server.append, stage.server.since
    stage.cluster.crash(stage.second)

    def appending(record, *given):
        stage.cluster.conditions.stalls = int(record.base != server.head.base)
        append(record, *given)

    def reading(*given):
        server.since = since
        server.fail_over(server.replicated)
        return since(*given)

    server.append = appending
    stage.until(lambda: stage.cluster.conditions.stalls)  # The end of a copy is visible, and not replicated.
    stage.cluster.crash(stage.first)
    stage.cluster.conditions.stalls, server.append, server.since = 0, append, reading
    stage.cluster.restart(stage.second, is_new=False)
    assert stage.call(stage.client(stage.second).counter("count").get()) == 1


def test_a_witness_of_a_lost_takeover_keeps_the_former_writer_from_serving(new_stage):
    stage = new_stage()
    stage.lose_a_takeover()
    read = stage.begin(stage.client(stage.first).counter("count").get())
    stage.cuts[stage.second] -= 1
    stage.cluster.crash(stage.second)
    stage.cluster.restart(stage.second, is_new=False)
    stage.run(5 * TAKEOVER_MS)
    assert not read.is_done
    for node in stage.cluster.nodes:
        assert not stage.serves(node)
        assert "quorate recover --database" in stage.roles(node).problem
    assert stage.said("no longer active: the database has lost records that n2 has seen")


@pytest.mark.parametrize("longer", ["lost history", "previous writer's history"])
def test_the_previous_writer_never_serves_after_a_lost_takeover(new_stage, longer):
    stage = new_stage(body_bytes=200)
    stage.run(2 * REPORT_INTERVAL_MS)
    if longer == "previous writer's history":
        a_long_write(stage)
    stage.lose_a_takeover()
    stage.until(lambda: "this process waits for n2" in stage.roles(stage.first).problem)
    stage.run(2 * GONE_MIN_MS)
    assert not stage.serves(stage.first)
    assert "quorate recover --database" in stage.roles(stage.first).problem
    stage.cuts[stage.second] -= 1
    stage.until(lambda: stage.said("no longer active: the database has lost records that n2 has seen"))
    assert stage.server.head.timeline == 1


def test_the_writer_continues_when_its_last_witness_reaches_the_new_primary(new_stage):
    stage = new_stage()
    stage.run(2 * REPORT_INTERVAL_MS)
    stage.cuts[stage.second] += 1
    stage.server.fail_over(stage.server.head.seq)
    stage.run(3 * GONE_MIN_MS)
    assert stage.server.head.timeline == 1
    stage.cuts[stage.second] -= 1
    assert stage.call(stage.client(stage.first).counter("count").add(1)) == 2


@pytest.mark.long("seeds")
@pytest.mark.parametrize("fault", ["crash", "terminate"])
def test_a_process_that_ended_well_before_a_failover_is_no_witness(new_stage, fault):
    stage = new_stage()
    stage.run(2 * REPORT_INTERVAL_MS)
    getattr(stage.cluster, fault)(stage.second)
    stage.run(GONE_MIN_MS + 2 * REPORT_INTERVAL_MS)
    stage.server.fail_over(stage.server.head.seq)
    assert stage.call(stage.client(stage.first).counter("count").add(1)) == 2
    assert len(stage.server.look().reports) == (2 if fault == "crash" else 1)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("lead_ms", [0, 5, 20, 60, 300])
@pytest.mark.parametrize("drained", ["active", "standby"])
def test_a_drain_during_a_switchover_needs_no_operator(new_stage, drained, lead_ms):
    stage = new_stage()
    stage.run(2 * REPORT_INTERVAL_MS)
    node, other = (stage.first, stage.second) if drained == "active" else (stage.second, stage.first)
    stage.cluster.terminate(node)
    stage.run(lead_ms)
    stage.cluster.conditions.outages += 1
    stage.run(STOP_MS - 5000)
    stage.server.fail_over(stage.server.head.seq)
    stage.cluster.conditions.outages -= 1
    assert stage.call(stage.client(other).counter("count").add(1)) == 2
    stage.until(lambda: node not in stage.cluster.processes)


@pytest.mark.long("seeds")
def test_processes_stop_in_time_if_the_database_stays_away(new_stage):
    stage = new_stage()
    stage.cluster.conditions.outages += 1
    for node in stage.cluster.nodes:
        stage.cluster.terminate(node)
    stage.run(STOP_MS + 1)
    assert not stage.cluster.processes


def test_the_journal_frees_a_large_copy_soon_after_the_store_has_shrunk(new_stage):
    stage = new_stage()
    cache = stage.roles(stage.first).follower.cache
    store = stage.cluster.processes[stage.first]._store
    cache.copy_bytes = 100 << 20  # As if the last copy had been before a large deletion.
    store.begin_copy()
    stage.until(lambda: cache.copy_bytes < 100 << 20)
    stage.run(500)
    base = stage.server.head.base
    stage.until(lambda: stage.server.head.base > base)
