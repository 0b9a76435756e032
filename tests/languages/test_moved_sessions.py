"""Any node takes a gRPC session over, and the previous node can do nothing in its name."""

from __future__ import annotations

import os
from contextlib import ExitStack, suppress
from itertools import count

import pytest
from cbor2 import dumps

import quorate.testing
from quorate import blocking
from quorate.ops.cli.app import run
from tests.helpers.waiting import wait_until
from tests.languages.api import Api, Failed, Stream, clock, packed

pytestmark = pytest.mark.cluster
NAMES = (f"name {number}" for number in count())


@pytest.fixture(scope="module")
def cluster():
    with quorate.testing.cluster(groups=2, grpc=True) as started:
        yield started


@pytest.fixture
def other(cluster):
    with cluster.blocking_client() as client:
        yield client


class Program:
    """A program that moves from node to node. Its earlier connections stay open."""

    def __init__(self, nodes, stack):
        self.nodes, self.stack, self.secret, self.generation = nodes, stack, os.urandom(32), -1
        self.move()

    def move(self, *grants, receives=False):
        """Returns the previous connection."""
        before, self.generation = getattr(self, "api", None), self.generation + 1
        node = self.nodes[self.generation % len(self.nodes)]
        claims = [{"held": one.held, "ticket": one.ticket, "is_receiving": receives} for one in grants]
        self.api = self.stack.enter_context(Api(node.grpc_address, secret=""))
        self.api.open(secret=self.secret, generation=self.generation, claims=claims)
        return before

    def until(self, grant):
        """The first promise about a grant; 0 if it is lost."""
        return wait_until(lambda: list(self.api.ping(grant.held).held_until))[0]

    def call(self, method, target, /, **fields):
        return self.api.call(method, {"held": target.held} if hasattr(target, "held") else target, **fields)


@pytest.fixture
def program(cluster):
    with ExitStack() as stack:
        yield Program(cluster.nodes, stack)


def count_waiting(client, name):
    """The waiting calls of all sessions in a primitive's group."""
    info = client.admin("primitive-info", name)
    return info and sum(one["waiting"] for one in list_sessions(client, info))


def list_sessions(client, info):
    return client.admin("sessions", info["partitions"][0]["group"], 0)["sessions"]


def take_task(program, name):
    program.call("WorkQueue.Submit", name, value=dumps(1))
    return program.call("WorkQueue.Take", name)


ACQUIRE = {
    "Grant": lambda program, name: program.call("Lock.Acquire", name),
    "HeldLocks": lambda program, name: program.call(
        "Locks.Acquire", {"names": [name + one for one in "abcd"]}
    ),
    "KeyGrant": lambda program, name: program.call("KeyLock.Acquire", {"name": name, "key": dumps("key")}),
    "ReadGrant": lambda program, name: program.call("ReadLock.Acquire", name),
    "WriteGrant": lambda program, name: program.call("WriteLock.Acquire", name),
    "Permit": lambda program, name: program.call("Semaphore.Acquire", {"name": name, "permits": 1}),
    "Term": lambda program, name: program.call("Election.Stand", name),
    "Membership": lambda program, name: program.call("Group.Join", name, id=dumps("member")),
    "Round": lambda program, name: program.call("Barrier.Enter", {"name": name, "parties": 1}),
    "Task": take_task,
}


def test_the_table_has_every_kind_of_grant():
    from quorate.router.languages.schema import load

    assert {name for name, one in load().messages.items() if one.role == "held"} == ACQUIRE.keys()


@pytest.mark.parametrize("kind", ACQUIRE)
def test_a_claimed_grant_survives_each_move(program, kind):
    grant = ACQUIRE[kind](program, next(NAMES))
    for _ in range(3):
        program.move(grant)
        assert program.until(grant) > clock()
    assert program.call(f"{kind}.Release", grant) is True


@pytest.mark.parametrize("kind", ACQUIRE)
def test_a_grant_that_no_claim_names_is_released_and_cannot_be_claimed_later(program, kind):
    grant = ACQUIRE[kind](program, name := next(NAMES))
    program.move()
    again = ACQUIRE[kind](program, name)
    assert again.held != grant.held
    program.move(grant, again)
    assert program.until(grant) == 0 < program.until(again)


@pytest.mark.parametrize("has_moved", [True, False], ids=["unclaimed", "missing from pings"])
@pytest.mark.parametrize("kind", ["Lock", "Locks"])
def test_a_lock_that_the_program_has_lost_stays_closed_for_its_delay(program, other, kind, has_moved):
    lock = other.lock(next(NAMES))
    target = {"name": lock.name} if kind == "Lock" else {"names": [lock.name]}
    if not has_moved:
        program.api.open(timeout=2)
    program.call(f"{kind}.Acquire", {**target, "delay": 3600})
    if has_moved:
        program.move()
    wait_until(lambda: program.api.ping() and lock.holder() is None)
    assert lock.try_acquire() is None


def test_a_release_right_after_the_move_waits_for_its_claim(program, other):
    grant = program.call("Lock.Acquire", name := next(NAMES))
    program.move(grant)
    assert program.call("Grant.Release", grant) is True
    assert other.lock(name).holder() is None


def test_a_transaction_has_steps_of_claimed_grants(program, other):
    name = next(NAMES)
    lock, jobs = {"name": "lock", "together": name}, {"name": "jobs", "together": name}
    grant, task = program.call("Lock.Acquire", lock), take_task(program, jobs)
    program.move(grant, task)
    steps = [
        packed("WorkQueue.CompleteMany", target=jobs, tasks=[task.held]),
        packed("Grant.Check", target={"held": grant.held}),
    ]
    program.call("Client.Transact", {}, steps=steps)
    assert other.together(name).work_queue("jobs").stats().assigned == 0


def test_the_previous_node_can_neither_write_nor_release_nor_end_the_session(program, other):
    grant = program.call("Lock.Acquire", name := next(NAMES))
    program.call("Counter.Add", counter := next(NAMES), n=1)
    before = program.move(grant)
    assert program.call("Counter.Add", counter, n=1) == 2
    assert program.until(grant)
    with suppress(Failed):
        assert before.call("Grant.Release", {"held": grant.held}) is False
    with pytest.raises(Failed, match="another node has taken the session over"):
        before.call("Counter.Add", counter, n=100)
    before.close()
    assert program.call("Counter.Add", counter, n=1) == 3
    assert other.lock(name).holder().token == grant.token
    assert program.call("Grant.Check", grant) is True


def test_a_consumer_at_the_previous_node_is_told_to_continue_elsewhere(program, other):
    other.log(name := next(NAMES)).append_many([1, 2])
    entries = program.api.begin("Log.Consume", name, consumer="reader")
    next(entries)
    program.move()
    program.call("Log.Info", name)
    with pytest.raises(Failed) as raised:
        while True:  # Only saving its position shows the node that it is fenced.
            other.log(name).append(3)
            next(entries.send())
    assert (raised.value.error.kind, raised.value.error.retry) == ("SessionLost", "safe")


def test_an_earlier_generation_never_wins(program, cluster, other):
    grant = program.call("Lock.Acquire", name := next(NAMES))
    program.generation = 4
    program.move(grant)
    assert program.until(grant)
    with Api(cluster.nodes[0].grpc_address, secret="") as late:
        late.open(secret=program.secret, generation=3)
        with pytest.raises(Failed, match="another node has taken the session over"):
            late.call("Lock.Holder", name)
    assert program.call("Grant.Check", grant) is True


def test_a_node_that_cannot_confirm_a_claim_says_nothing_about_the_grant(program, cluster):
    grant = program.call("Lock.Acquire", name := next(NAMES))
    program.generation = 4
    program.move(grant)
    assert program.until(grant)
    with Api(cluster.nodes[0].grpc_address, secret="") as late:
        late.open(secret=program.secret, generation=3, claims=[{"held": grant.held, "ticket": grant.ticket}])
        with pytest.raises(Failed):
            late.call("Lock.Holder", name)
        assert not late.ping(grant.held).held


def test_calls_that_waited_at_the_previous_node_get_nothing(program, other):
    both = other.together(next(NAMES))
    lock, queue = both.lock("lock"), both.queue("queue")
    grant = lock.acquire()
    name = f"{lock.together}\x1flock"
    of_other_tests = count_waiting(other, name)
    program.api.begin("Lock.Acquire", {"name": "lock", "together": lock.together})
    program.api.begin("Queue.Take", {"name": "queue", "together": lock.together})
    wait_until(lambda: count_waiting(other, name) == of_other_tests + 2)
    program.move()
    wait_until(lambda: count_waiting(other, name) == of_other_tests)
    grant.release()
    queue.offer(1)
    assert (lock.holder(), queue.size()) == (None, 1)


def test_an_element_that_was_set_aside_at_the_previous_node_returns(program, other):
    queue = other.queue(next(NAMES))
    queue.clear()
    of_other_tests = count_waiting(other, queue.name)
    program.api.begin("Queue.Take", queue.name)
    wait_until(lambda: count_waiting(other, queue.name) > of_other_tests)
    queue.offer(1)  # The program reads nothing, so its node fetches nothing.
    assert queue.size() == 0
    program.move()
    wait_until(lambda: list(queue) == [1])


def test_entries_of_the_session_last_until_the_last_node_closes_it(program, other):
    entries = other.map(next(NAMES))
    program.call("Map.Put", entries.name, key=dumps("key"), value=dumps(1), session=True)
    before = program.move()
    assert program.call("Map.Get", entries.name, key=dumps("key")) == dumps(1)
    before.close()
    program.move()
    assert program.call("Map.Get", entries.name, key=dumps("key")) == dumps(1)
    program.api.close()
    assert entries.get("key") is None


def test_a_task_keeps_its_limit(program):
    program.call("WorkQueue.Submit", name := next(NAMES), value=dumps(1))
    task = program.call("WorkQueue.Take", name, limit=100)
    taken = clock()
    program.move(task)
    assert clock() < program.until(task) < taken + 100_000_000
    assert program.call("Task.Extend", task, limit=500) is True
    assert program.until(task) > taken + 100_000_000
    assert program.call("Task.Complete", task) is True


@pytest.mark.parametrize("receives", [False, True])
def test_only_a_message_that_may_have_been_lost_comes_again(program, other, receives):
    member = program.call("Group.Join", name := next(NAMES), id=dumps("member"))
    with Api(program.nodes[2].grpc_address, secret="") as sender:
        sender.begin("Group.Send", name, id=dumps("member"), value=dumps("first"))
        assert program.call("Membership.Receive", member).value == dumps("first")
        sender.begin("Group.Send", name, id=dumps("member"), value=dumps("second"))
        program.move(member, receives=receives)
        assert program.call("Membership.Receive", member).value == dumps("first" if receives else "second")


def test_a_session_that_an_operator_has_ended_under_an_earlier_id_stays_ended(program, other):
    grant = program.call("Lock.Acquire", name := next(NAMES))
    sessions = list_sessions(other, other.admin("primitive-info", name))
    (first_id,) = [one["id"] for one in sessions if one["number"] == other.lock(name).holder().session]
    program.move(grant)
    assert program.until(grant)
    assert other.admin("session-end", first_id)
    program.move(grant)
    assert program.until(grant) == 0
    assert other.lock(name).holder().token == grant.token, "the earlier promise still holds"


def test_the_ticket_of_another_session_gives_nothing(program, cluster, other):
    grant = program.call("Lock.Acquire", name := next(NAMES))
    stranger = Program(cluster.nodes, program.stack)
    stranger.move(grant)
    assert stranger.until(grant) == 0
    assert stranger.call("Grant.Release", grant) is False
    assert other.lock(name).holder().token == grant.token


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"secret": b"short"}, "16 to 64 bytes, not 5"),
        ({"cluster": b"short"}, "16 bytes, not 5"),
        ({"cluster": bytes(16)}, "ClusterMismatch"),
        ({"generation": 1}, "16 to 64 bytes, not 0"),
        ({"secret": bytes(16), "generation": -1}, "not -1"),
        ({"secret": bytes(16), "generation": 1, "claims": [{"held": 1, "ticket": b"x"}]}, "no valid ticket"),
        ({"secret": bytes(16), "generation": 1, "claims": [{"held": 1 << 32}]}, "no earlier generation"),
    ],
)
def test_a_bad_takeover_is_refused_with_its_reason(cluster, fields, text):
    with Api(cluster.nodes[0].grpc_address, secret="") as api, pytest.raises(Failed, match=text):
        api.open(**fields)


def test_claims_may_fill_several_messages(program, cluster):
    grants = [program.call("Lock.Acquire", next(NAMES)) for _ in range(2)]
    first, second = [[{"held": one.held, "ticket": one.ticket}] for one in grants]
    with Api(cluster.nodes[1].grpc_address, secret="") as program.api:
        pings = program.api.pings = Stream(program.api, "Session.Open")
        pings.send(secret=program.secret, generation=1, claims=first, has_more_claims=True).send(
            claims=second
        )
        assert next(pings).is_movable
        assert all(map(program.until, grants))


def test_a_node_that_stops_answers_or_returns_every_call():
    with quorate.testing.cluster(groups=1, grpc=True) as cluster, ExitStack() as stack:
        program = Program(cluster.nodes, stack)
        grant, other = program.call("Lock.Acquire", "lock"), stack.enter_context(cluster.blocking_client())
        batch = Stream(program.api, "Session.Batch")
        batch.send(session=program.api.session, calls=[packed("Queue.Take", 1, target={"name": "mail"})])
        wait_until(lambda: count_waiting(other, "mail"))
        stopping = cluster.nodes[0].stop()
        assert next(program.api.pings).is_leaving
        batch.send(True, calls=[packed("Counter.Add", 2, target={"name": "sum"}, n=1)])
        assert {one.id: one.repeat for some in batch for one in some.results} == {1: True, 2: True}
        assert (count_waiting(other, "mail"), other.counter("sum").get()) == (0, 0)
        program.move(grant).socket.close()
        stopping.wait()
        assert program.until(grant) > clock()


def test_a_node_that_stops_serves_a_session_until_its_message_has_a_reply():
    """The program is its own member, so it must still receive and acknowledge."""
    with quorate.testing.cluster(groups=1, grpc=True) as cluster, ExitStack() as stack:
        program, idle = Program(cluster.nodes, stack), Program(cluster.nodes, stack)
        member = program.call("Group.Join", "group", id=dumps("self"))
        batch, idle_batch = (Stream(one.api, "Session.Batch") for one in (program, idle))
        idle_batch.send(session=idle.api.session, calls=[packed("Counter.Get", 1, target={"name": "sum"})])
        next(idle_batch)

        def send(id):
            call = packed("Group.SendAny", id, target={"name": "group"}, value=dumps(id))
            batch.send(session=program.api.session, calls=[call])

        send(1)
        message = program.call("Membership.Receive", member)
        stopping = cluster.nodes[0].stop()
        assert next(idle.api.pings).is_leaving
        send(2)
        assert not program.api.ping(member.held).is_leaving
        assert program.call("Membership.Acknowledge", member, message=message.number, reply=dumps(0))
        assert next(program.api.pings).is_leaving
        results = {one.id: one for some in batch.send(True) for one in some.results}
        assert (results[1].HasField("error"), results[2].repeat) == (False, True)
        stack.close()
        stopping.wait()


def test_a_node_that_is_being_removed_returns_the_calls_of_its_programs():
    with ExitStack() as stack:
        stack.enter_context(suppress(quorate.StartError))  # The cluster reports the removed node at its end.
        cluster = stack.enter_context(quorate.testing.cluster(4, groups=2, grpc=True))
        program, other = Program(cluster.nodes, stack), stack.enter_context(cluster.blocking_client())
        batch = Stream(program.api, "Session.Batch")
        batch.send(session=program.api.session, calls=[packed("Queue.Take", 1, target={"name": "mail"})])
        wait_until(lambda: count_waiting(other, "mail"))
        code = run(["member", "remove", "n1", "--url", cluster.url])
        promise, (result,) = next(program.api.pings), next(batch).results
    assert (code, promise.is_leaving, result.repeat) == (0, True, True)


def test_a_node_that_stops_reports_no_loss_to_a_program_that_is_late():
    with quorate.testing.cluster(groups=1, grpc=True) as cluster, ExitStack() as stack:
        program = Program(cluster.nodes, stack)
        grants = [program.call("Lock.Acquire", next(NAMES)) for _ in range(20)]
        assert all(map(program.until, grants))
        cluster.nodes[0].stop().wait()
        promised = []
        with suppress(Failed, OSError):
            for promise in program.api.pings:
                promised += promise.held_until
        assert all(promised)
        program.move(*grants).socket.close()
        assert all(map(program.until, grants))


def test_a_program_that_half_closes_its_batch_gets_every_call_answered_or_returned(program, other):
    queue, counter = next(NAMES), next(NAMES)
    other.queue(queue).offer(0)
    other.queue(queue).take()
    of_other_tests = count_waiting(other, queue)
    batch = Stream(program.api, "Session.Batch")
    batch.send(session=program.api.session, calls=[packed("Queue.Take", 1, target={"name": queue})])
    wait_until(lambda: count_waiting(other, queue) > of_other_tests)
    batch.send(True, calls=[packed("Counter.Add", 2, target={"name": counter}, n=1)])
    assert {one.id: one.repeat for some in batch for one in some.results} == {1: True, 2: False}
    assert (count_waiting(other, queue), other.counter(counter).get()) == (of_other_tests, 1)


def test_a_program_that_wants_to_leave_stays_until_its_message_has_a_reply(program):
    group = next(NAMES)
    member, batch = program.call("Group.Join", group, id=dumps("self")), Stream(program.api, "Session.Batch")
    call = packed("Group.SendAny", 1, target={"name": group}, value=dumps(1))
    batch.send(session=program.api.session, calls=[call])
    message = program.call("Membership.Receive", member)
    assert not program.api.ping(member.held, wants_to_leave=True).is_leaving
    assert program.call("Membership.Acknowledge", member, message=message.number, reply=dumps(0))
    assert next(program.api.pings).is_leaving
    assert [one.HasField("error") for some in batch.send(True) for one in some.results] == [False]


def test_a_revoked_token_gets_its_waiting_calls_back_and_begins_no_other(tmp_path):
    root, token = tmp_path / "root", tmp_path / "token"
    with quorate.testing.cluster(1, groups=1, grpc=True) as cluster, ExitStack() as stack:
        for line in ("user set root admin", *(f"token create root --file {one}" for one in (root, token))):
            assert run(f"{line} --url {cluster.url}".split()) == 0
        assert run(f"access on --token-file {root} --url {cluster.url}".split()) == 0
        other = stack.enter_context(blocking.connect(cluster.url, token=root))
        api = stack.enter_context(Api(cluster.nodes[0].grpc_address, token.read_text().strip()))
        batch = Stream(api.open(secret=os.urandom(32)), "Session.Batch")
        batch.send(session=api.session, calls=[packed("Queue.Take", 1, target={"name": "mail"})])
        wait_until(lambda: count_waiting(other, "mail"))
        revoking = f"token revoke {token.read_text().split('_')[1]} --token-file {root} --url {cluster.url}"
        assert run(revoking.split()) == 0
        batch.send(True, calls=[packed("Counter.Add", 2, target={"name": "sum"}, n=1)])
        assert {one.id: one.repeat for some in batch for one in some.results} == {1: True, 2: True}
        assert (count_waiting(other, "mail"), other.counter("sum").get()) == (0, 0)
        assert next(api.pings).is_leaving
        with pytest.raises(Failed, match="revoked"):
            next(api.pings)
