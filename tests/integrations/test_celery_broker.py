"""The kombu transport, through kombu's own classes and a real cluster."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any
from uuid import UUID

import pytest
from amqp.exceptions import ChannelError, NotFound, PreconditionFailed
from celery import Celery
from kombu import Connection, Consumer, Exchange, Producer, Queue
from kombu.exceptions import OperationalError

import quorate
import quorate.blocking
import quorate.celery
import quorate.testing
from quorate.ops.integrations.celery.broker.calls import BrokerUnavailable
from quorate.ops.integrations.celery.broker.publishing import withhold_messages
from quorate.ops.integrations.celery.broker.shared_queues import DELIVERIES_BEFORE_MOVE, SharedDelivery
from quorate.ops.integrations.celery.broker.topology import binding_matches
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.testing import Cluster
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

Connect = Callable[..., Any]
JOBS = Queue("jobs")


@pytest.fixture
def connect(quorate_url: str) -> Iterator[Connect]:
    """Opens connections with transport options. Those with equal options share a client and its session."""
    with ExitStack() as stack:

        def opened(**options: Any) -> Any:
            options = {"session_timeout": GUARD_S, "call_timeout": GUARD_S, **options}
            connection = Connection(quorate_url, transport_options=options, connect_timeout=GUARD_S)
            stack.callback(connection.connection.cluster.close)
            closing.callback(connection.close)
            return connection

        with ExitStack() as closing:
            yield opened


@pytest.fixture
def jobs(quorate_client: quorate.blocking.Client) -> Any:
    """The work queue behind ``JOBS``."""
    return quorate_client.work_queue("celery/queue/jobs")


def send(connection: Any, *bodies: Any, queue: Any = JOBS, **options: Any) -> None:
    for body in bodies:
        Producer(connection).publish(body, routing_key=queue.name, declare=[queue], **options)


def get(connection: Any, queue: Any = JOBS) -> Any:
    return queue(connection.default_channel).get()


def rest(connection: Any, queue: Any = JOBS) -> list[Any]:
    """The bodies of all messages that are ready."""
    return [message.payload for message in iter(lambda: get(connection, queue), None)]


class Receiver:
    """Consumes from queues, and acknowledges nothing."""

    def __init__(self, connection: Any, *queues: Any, **options: Any) -> None:
        self.connection = connection
        self.messages: list[Any] = []
        self.consumer = Consumer(connection, queues or [JOBS], on_message=self.messages.append, **options)
        self.consumer.consume()

    def until(self, count: int) -> list[Any]:
        while len(self.messages) < count:
            self.connection.drain_events(timeout=GUARD_S)
        return [message.payload for message in self.messages]


# --- Messages -----------------------------------------------------------------------------------------


def test_a_message_keeps_its_bytes_headers_and_properties(connect: Connect) -> None:
    connection, headers = connect(), {"when": datetime.now(UTC), "price": Decimal("1.5"), "list": [1, None]}
    send(connection, bytes(range(256)), headers=headers, correlation_id="c", reply_to="r", not_amqp=object())
    message = get(connection)
    assert (message.body, message.headers) == (bytes(range(256)), headers)
    assert (message.properties["correlation_id"], message.properties["reply_to"]) == ("c", "r")
    assert message.delivery_info == {"exchange": "", "routing_key": "jobs", "redelivered": False}


def test_a_published_message_outlasts_a_power_failure(connect: Connect, quorate_cluster: Cluster) -> None:
    connection = connect()
    send(connection, 1, 2)
    quorate_cluster.kill()
    quorate_cluster.heal().wait()
    assert rest(connection) == [1, 2]


@pytest.mark.parametrize("exclusive", [False, True])
def test_higher_priorities_come_first_and_equal_ones_in_order(connect: Connect, exclusive: bool) -> None:
    connection = connect()
    queue = Queue("jobs", exclusive=exclusive)(connection.default_channel)
    for body, priority in enumerate([None, 3, 200, 3, 0]):
        send(connection, body, queue=queue, priority=priority)
    wait_until(lambda: queue.queue_declare(passive=True).message_count == 5)
    assert Receiver(connection, queue).until(5) == [2, 1, 3, 0, 4]


def test_a_message_above_the_limit_is_refused_with_the_remedy(connect: Connect) -> None:
    with pytest.raises(quorate.TooLarge, match="can have 64 MiB; store the data elsewhere"):
        send(connect(), bytes(65 << 20), retry=True)


def test_the_parts_of_a_large_message_last_until_it_is_acknowledged_or_purged(
    connect: Connect, quorate_client: quorate.blocking.Client
) -> None:
    connection, parts = connect(), quorate_client.sorted_map("celery/parts")
    bodies = [Random(size).randbytes(size) for size in ((1 << 20) - 400, 1 << 20, (3 << 19) + 1)]
    send(connection, *bodies, headers={"note": "kept"})
    first, second = get(connection), get(connection)
    first.ack()
    second.requeue()
    again = get(connection)
    assert [first.body, again.body, again.headers] == [*bodies[:2], {"note": "kept"}]
    again.ack()
    assert JOBS(connection.default_channel).purge() == 1
    assert parts.size() == 0


def test_a_consumer_that_cannot_read_the_parts_waits_on(
    connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    connection, body = connect(), bytes(1 << 20)
    send(connection, body)

    def fail_once(*_: Any, **__: Any) -> None:
        monkeypatch.delattr(connection.connection.parts, "read")
        connection.connection.cluster.session.lose()
        connection.connection._check_for_lost_messages()
        raise TimeoutError

    monkeypatch.setattr(connection.connection.parts, "read", fail_once)
    assert Receiver(connection, no_ack=True).until(1) == [body]


def test_a_large_broadcast_reaches_each_local_queue(connect: Connect) -> None:
    exchange, body = Exchange("news", "fanout"), Random(0).randbytes(1 << 20)
    receivers = [Receiver(connect(), Queue(name, exchange, exclusive=True)) for name in "xy"]
    Producer(connect(), exchange).publish(body)
    assert [receiver.until(1) for receiver in receivers] == [[body]] * 2


def test_times_beyond_what_the_cluster_counts_and_times_without_a_zone_are_taken(
    connect: Connect, jobs: Any
) -> None:
    connection = connect()
    for eta in ("2999-01-01T00:00:00+00:00", (datetime.now(UTC) + timedelta(hours=1)).isoformat()[:19]):
        send(connection, eta, headers={"eta": eta, "id": eta})
    send(connection, "lasts", expiration=sys.maxsize)
    receiver = Receiver(connection)
    connection.drain_events(timeout=sys.maxsize)
    assert (receiver.until(1), jobs.stats().delayed) == (["lasts"], 2)


def test_expired_messages_are_removed_without_a_consumer(connect: Connect, jobs: Any) -> None:
    connection = connect()
    send(connection, "gone", expiration=0.01)
    send(connection, "gone at once", expiration=0)
    send(connection, "stays", expiration=3600)
    send(connect(), "gone by its queue", queue=Queue("jobs", message_ttl=0.01), expiration=3600)
    wait_until(lambda: jobs.size() == 1)
    assert rest(connection) == ["stays"]


@pytest.mark.parametrize("protocol", [1, 2])
def test_only_a_worker_removes_a_task_that_has_expired(connect: Connect, protocol: int) -> None:
    connection = connect()
    with Celery(set_as_current=False, task_protocol=protocol) as app, withhold_messages() as submissions:
        app.send_task("late", expires=0.001, queue=JOBS, connection=connection)
        app.send_task("plain", expiration=1, queue=JOBS, connection=connection)
        send(connection, {"task": "of another tool", "expires": "today"}, expiration=2)
        send(connection, b"{", content_type="application/json", expiration=3)
    assert [options["ttl"] for _, _, options in submissions] == [None, 1, 2, 3]


def test_a_distant_eta_waits_in_the_cluster_until_it_is_due_or_purged(connect: Connect, jobs: Any) -> None:
    connection, now = connect(eta_lead=0), datetime.now(UTC)
    send(connection, "tomorrow", headers={"eta": (now + timedelta(days=1)).isoformat()})
    send(connection, "soon", headers={"eta": (now + timedelta(seconds=0.2)).isoformat()})
    assert Receiver(connection).until(1) == ["soon"]
    assert JOBS(connection.default_channel).purge() == 1
    assert (jobs.stats().delayed, jobs.stats().assigned) == (0, 1)


def test_a_foreign_value_becomes_a_dead_letter_and_stops_no_consumer(connect: Connect, jobs: Any) -> None:
    connection = connect()
    jobs.submit_many(["text", {"head": "{"}])
    send(connection, "fine")
    assert Receiver(connection).until(1) == ["fine"]
    wait_until(lambda: jobs.stats().dead == 2)


# --- Acknowledgements and prefetch --------------------------------------------------------------------


def test_only_requeued_and_unacknowledged_messages_come_again(connect: Connect) -> None:
    first, second = connect(), connect()
    send(first, "acknowledged", "rejected", "requeued", "left")
    acknowledged, rejected, requeued, left = (get(first) for _ in range(4))
    acknowledged.ack()
    rejected.reject()
    requeued.requeue()
    first.close()
    again = list(iter(lambda: get(second), None))
    assert [message.payload for message in again] == ["requeued", "left"]
    assert all(message.delivery_info["redelivered"] for message in again)
    with pytest.raises(first.connection_errors, match="the channel is closed"):
        left.ack()


@pytest.mark.parametrize("options", [{}, {"together": {"jobs": "shop"}}], ids=["plain", "co-located"])
@pytest.mark.parametrize("fault", ["requeued", "channel closed", "session lost"])
def test_a_task_that_keeps_returning_moves_behind_its_priority(
    connect: Connect, fault: str, options: dict[str, Any]
) -> None:
    sender, seen = connect(**options), []
    for name, priority in (("bad", 1), ("good", 1), ("low", 0)):
        send(sender, name, headers={"task": name, "id": name}, priority=priority)
    for turn in range(DELIVERIES_BEFORE_MOVE):
        consumer = connect(name=f"consumer {turn}", **options)
        wait_until(lambda: JOBS(sender.default_channel).queue_declare().message_count == 3)
        seen.append(message := get(consumer))
        if fault == "requeued":
            message.requeue()
        elif fault == "session lost":
            consumer.connection.cluster.session.lose()
        consumer.close()
    wait_until(lambda: JOBS(sender.default_channel).queue_declare().message_count == 3)
    assert [message.payload for message in seen] == ["bad"] * DELIVERIES_BEFORE_MOVE
    later = [(one.payload, one.delivery_info["redelivered"]) for one in iter(lambda: get(sender), None)]
    assert later == [("good", False), ("bad", True), ("low", False)]


@pytest.mark.parametrize(
    ("options", "properties"),
    [({}, {"headers": {}}), ({}, {"expiration": 3600}), ({"attempts": 99}, {})],
    ids=["no task", "time to live", "attempts"],
)
def test_a_message_keeps_its_place_if_it_is_no_task_or_has_a_limit(
    connect: Connect, options: dict[str, Any], properties: dict[str, Any]
) -> None:
    connection = connect(**options)
    send(connection, "first", "second", **{"headers": {"task": "name", "id": "id"}, **properties})
    for _ in range(DELIVERIES_BEFORE_MOVE):
        get(connection).requeue()
    assert rest(connection) == ["first", "second"]


@pytest.mark.parametrize("headers", [{"task": "name", "id": "id"}, {}], ids=["task", "other message"])
def test_an_urgent_message_that_keeps_returning_lets_lower_priorities_run(connect: Connect, headers) -> None:
    connection, turns = connect(), 0
    send(connection, "bad", headers=headers, priority=1)
    send(connection, "good", priority=0)
    while (message := get(connection)).payload == "bad":
        turns += 1
        assert turns < 20
        message.requeue()
    assert turns > 10
    assert wait_until(lambda: get(connection)).payload == "bad"


def test_a_limit_that_only_the_queue_has_still_makes_a_dead_letter(connect: Connect, jobs: Any) -> None:
    connection = connect()
    send(connection, "bad", "good", headers={"task": "name", "id": "id"})
    jobs.configure(attempts=DELIVERIES_BEFORE_MOVE + 2)
    for _ in range(DELIVERIES_BEFORE_MOVE + 2):
        get(connection).requeue()
    assert rest(connection) == ["good"] and jobs.stats().dead == 1


@pytest.mark.parametrize("is_applied", [False, True], ids=["refused", "answer lost"])
def test_a_task_whose_move_fails_is_neither_lost_nor_doubled(
    connect: Connect, monkeypatch: pytest.MonkeyPatch, is_applied: bool
) -> None:
    connection, transact = connect(), quorate.blocking.Client.transact

    def fail(*arguments: Any, **options: Any) -> None:
        if not is_applied:
            raise quorate.QuotaExceeded("the namespace is full")
        transact(*arguments, **options)
        raise TimeoutError

    send(connection, "bad", "good", headers={"task": "name", "id": "id"})
    for _ in range(DELIVERIES_BEFORE_MOVE):
        get(connection).requeue()
    monkeypatch.setattr(quorate.blocking.Client, "transact", fail)
    if is_applied:
        with pytest.raises(BrokerUnavailable):
            get(connection)
    assert rest(connection) == (["good", "bad"] if is_applied else ["bad", "good"])


def test_a_program_that_exits_without_closing_has_acknowledged(
    connect: Connect, quorate_url: str, jobs: Any
) -> None:
    send(connect(), *range(3))
    program = f"""
import kombu, quorate.celery
queue = kombu.Queue("jobs")(kombu.Connection({quorate_url!r}, connect_timeout={GUARD_S}))
for message in [queue.get() for _ in range(3)]:
    message.ack()
"""
    subprocess.run([sys.executable, "-c", program], check=True)
    assert jobs.stats().completed == 3


def test_one_acknowledgement_can_cover_all_earlier_messages(connect: Connect) -> None:
    connection = connect()
    send(connection, 1, 2, 3)
    [get(connection) for _ in range(3)][1].ack(multiple=True)
    connection.close()
    assert rest(connect()) == [3]


def test_with_attempts_rejected_messages_are_dead_letters_but_restarts_cost_none(
    connect: Connect, jobs: Any
) -> None:
    first, second = connect(attempts=1), connect(attempts=1)
    send(first, "rejected", "requeued", "left")
    get(first).reject()
    get(first).requeue()
    get(first)
    first.close()
    assert [task.value["body"] for task in jobs.dead_letters()] == [b"rejected", b"requeued"]
    assert rest(second) == ["left"]


def test_a_consumer_holds_no_more_than_its_prefetch_count_as_that_changes(
    connect: Connect, jobs: Any
) -> None:
    connection = connect()
    send(connection, *range(8))
    receiver = Receiver(connection, prefetch_count=2)
    assert (receiver.until(2), jobs.stats().assigned) == ([0, 1], 2)
    receiver.consumer.qos(prefetch_count=4)
    assert (receiver.until(4), jobs.stats().assigned) == ([0, 1, 2, 3], 4)
    receiver.consumer.qos(prefetch_count=1)
    for message in receiver.messages:
        message.ack()
    assert receiver.until(5)[4:] == [4]
    wait_until(lambda: jobs.stats().completed == 4)
    assert (jobs.stats().assigned, jobs.stats().ready) == (1, 3)


def test_queues_share_the_prefetch_count_and_none_starves(connect: Connect, jobs: Any) -> None:
    connection, mail = connect(), Queue("mail")
    receiver = Receiver(connection, JOBS, mail, prefetch_count=1)
    wait_until(lambda: jobs.stats().waiting == 1)
    send(connection, *["mail"] * 10, queue=mail)
    assert receiver.until(1) == ["mail"]
    send(connection, "job")
    wait_until(lambda: jobs.stats().ready == 1)
    receiver.messages[0].ack()
    assert receiver.until(2) == ["mail", "job"]


def test_a_queue_that_another_worker_has_emptied_keeps_no_place(connect: Connect, jobs: Any) -> None:
    connection, mail = connect(), Queue("mail")
    receiver = Receiver(connection, JOBS, mail, prefetch_count=1)
    wait_until(lambda: jobs.stats().waiting == 1)
    send(connection, 1, 2, queue=mail)
    receiver.until(1)
    send(connection, "job")
    assert Receiver(connect(), prefetch_count=1).until(1) == ["job"]
    receiver.messages[0].ack()
    assert receiver.until(2) == [1, 2]


def test_a_cancelled_consumer_returns_what_it_took_ahead(connect: Connect, jobs: Any) -> None:
    connection = connect()
    send(connection, 1, 2)
    receiver = Receiver(connection, no_ack=True)
    wait_until(lambda: jobs.stats().assigned == 2)
    receiver.consumer.cancel()
    wait_until(lambda: jobs.stats().ready == 2 and not jobs.stats().waiting)
    assert not get(connection).delivery_info["redelivered"]


def test_a_callback_that_raises_costs_no_other_message(connect: Connect) -> None:
    connection = connect()
    send(connection, 0, 1, 2)
    seen: list[float] = []
    Consumer(connection, [JOBS], callbacks=[lambda body, _: seen.append(2 / body)], no_ack=True).consume()
    with pytest.raises(ZeroDivisionError):
        connection.drain_events(timeout=GUARD_S)
    while len(seen) < 2:
        connection.drain_events(timeout=GUARD_S)
    assert seen == [2, 1]


def test_an_idle_consumer_waits_in_the_cluster_and_times_out_here(connect: Connect, jobs: Any) -> None:
    receiver = Receiver(connect())
    wait_until(lambda: jobs.stats().waiting == 1)
    with pytest.raises(TimeoutError):
        receiver.connection.drain_events(timeout=0.01)
    send(connect(), "late")
    assert receiver.until(1) == ["late"]


# --- Routing ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("pattern", "yes", "no"),
    [
        ("a.*", ["a.b"], ["a", "a.b.c", "aXb"]),
        ("a.#", ["a", "a.b.c"], ["", "b.a"]),
        ("#", ["", "a.b"], []),
        ("#.b.#.*", ["b.c", "a.b.b.c"], ["b", "a.b"]),
        ("x.#", [], ["#"]),
        ("", [""], ["a"]),
    ],
)
def test_topics_match_by_the_rules_of_amqp(pattern: str, yes: list[str], no: list[str]) -> None:
    assert [key for key in (*yes, *no) if binding_matches("topic", pattern, key)] == yes


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize("exclusive", [False, True])
@pytest.mark.parametrize(
    ("kind", "expected"), [("direct", ["a/b.*"]), ("topic", ["a/b.c", "a/b.*"]), ("fanout", None)]
)
def test_a_publisher_follows_bindings_that_another_program_makes_later(
    connect: Connect, kind: str, expected: list[str] | None, exclusive: bool
) -> None:
    exchange, keys = Exchange("news", kind), ["other", "a/b.c", "a/b.*"]
    producer = Producer(connect(name="publisher"), exchange)
    producer.publish("too early", routing_key=keys[-1])
    receivers = [Receiver(connect(), Queue(name, exchange, keys[-1], exclusive=exclusive)) for name in "xy"]
    for key in keys:
        producer.publish(key, routing_key=key)
    for receiver in receivers:
        assert receiver.until(len(expected or keys)) == (expected or keys)


def test_messages_that_no_queue_can_get_raise_errors_where_amqp_has_them(connect: Connect) -> None:
    channel = connect().default_channel
    with pytest.raises(NotFound, match="no exchange 'news'; declare it"):
        Producer(channel).publish(1, exchange="news")
    queue = Queue("jobs", Exchange("news"), "key")(channel)
    queue.declare()
    assert channel.get_bindings() == [{"source": "news", "routing_key": "key", "destination": "jobs"}]
    queue.unbind_from(Exchange("news"), "key")
    with pytest.raises(ChannelError, match="no queue is bound to 'news' for the key 'key'"):
        Producer(channel).publish(1, exchange="news", routing_key="key", mandatory=True)
    with pytest.raises(PreconditionFailed, match="has the type 'direct', not 'topic'"):
        Exchange("news", "topic")(channel).declare()
    with pytest.raises(ValueError, match="'headers'; use direct, topic or fanout"):
        Exchange("other", "headers")(channel).declare()


def test_a_publisher_declares_again_what_a_deletion_has_removed(
    connect: Connect, quorate_client: quorate.blocking.Client
) -> None:
    connection, queue = connect(), Queue("jobs", Exchange("news", "topic"), "a.*")
    producer = Producer(connection, queue.exchange)
    producer.publish("before", routing_key="a.b", declare=[queue])
    quorate_client.sorted_map("celery/topology", pinned=True).delete()
    producer.publish("after", routing_key="a.b", declare=[queue])
    assert rest(connection, queue) == ["before", "after"]


@pytest.mark.long("scenarios")
def test_a_user_who_may_only_write_can_remove_a_queue(tmp_path: Path) -> None:
    with quorate.testing.cluster(1, groups=1) as cluster:
        token = str(tmp_path / "token")
        for line in ("user set root admin", "role set shop write --namespace shop", "user set shop shop"):
            assert not command(*line.split(), url=cluster.url).returncode
        assert not command("token", "create", "shop", "--file", token, url=cluster.url).returncode
        options = {"token": Path(token).read_text().strip()}
        with Connection(f"{cluster.url.rstrip('/')}/shop", transport_options=options) as connection:
            send(connection, 1)
            assert JOBS(connection.default_channel).delete() == 1
            send(connection, 2, queue=Queue("jobs", auto_delete=True))
            assert rest(connection) == [2]
            connection.connection.cluster.close()


def test_a_message_waits_for_a_queue_that_is_declared_later(connect: Connect) -> None:
    Producer(connect()).publish("early", routing_key="jobs")
    assert Receiver(connect()).until(1) == ["early"]


def test_a_deleted_queue_has_no_messages_and_no_bindings(connect: Connect) -> None:
    connection = connect()
    queue = Queue("jobs", Exchange("news"), "key")(connection.default_channel)
    send(connection, 1, queue=queue)
    with pytest.raises(PreconditionFailed, match="has messages; purge it"):
        queue.delete(if_empty=True)
    assert queue.delete() == 1
    with pytest.raises(NotFound, match="no queue 'jobs'"):
        queue.queue_declare(passive=True)
    assert (connection.default_channel.get_bindings(), rest(connection)) == ([], [])


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"queue_arguments": {"x-dead-letter-exchange": "dead"}}, "'x-dead-letter-exchange'.*'attempts'"),
        ({"queue_arguments": {"x-dead-letter-exchange": "dead"}, "exclusive": True}, "'attempts'"),
        ({"queue_arguments": {"x-single-active-consumer": True}}, "'x-single-active-consumer'"),
        ({"max_length": 10}, "'x-max-length', which the queue 'jobs' has; remove it"),
        ({"max_length_bytes": 10, "exclusive": True}, "'x-max-length-bytes'"),
    ],
)
def test_a_queue_argument_that_would_not_be_obeyed_is_refused(
    connect: Connect, options: dict[str, Any], text: str
) -> None:
    connection = connect()
    with pytest.raises(ValueError, match=text):
        send(connection, 1, queue=Queue("jobs", **options))
    with pytest.raises(NotFound):
        JOBS(connection.default_channel).queue_declare(passive=True)


def test_queue_arguments_that_change_no_outcome_are_accepted(connect: Connect) -> None:
    arguments = {"x-queue-type": "quorum", "x-queue-mode": "lazy", "x-dead-letter-exchange": None}
    connection = connect()
    send(connection, 1, queue=Queue("jobs", max_priority=9, queue_arguments=arguments))
    assert rest(connection) == [1]


def test_an_exclusive_queue_keeps_only_its_newest_messages(connect: Connect) -> None:
    connection = connect()
    short, last = Queue("short", exclusive=True, max_length=2), Queue("last", exclusive=True)
    short(connection.default_channel).declare()
    receiver, producer = Receiver(connection, last), Producer(connect(name="publisher"))
    for body, name in enumerate(["short", "short", "short", "last"]):
        producer.publish(body, routing_key=name)
    receiver.until(1)
    get(connection, short).requeue()
    assert rest(connection, short) == [1, 2]


def test_only_temporary_queues_without_users_are_removed(
    connect: Connect, quorate_client: quorate.blocking.Client
) -> None:
    topology = quorate_client.sorted_map("celery/topology")
    leaving, staying = connect(), connect()
    for name in ("unused", "used", "kept"):
        send(leaving, name, queue=Queue(name, expires=0.001))
    Queue("used", expires=0.001)(staying.default_channel).declare()
    Queue("kept")(staying.default_channel).declare()
    leaving.close()
    wait_until(lambda: len(list(topology.prefix("user/"))) == 1)

    def is_swept() -> bool:
        Queue(f"new {time.monotonic()}", expires=3600)(staying.default_channel).declare()
        return not list(topology.prefix("temporary/unused")) and not list(topology.prefix("temporary/kept"))

    wait_until(is_swept)
    assert not quorate_client.work_queue("celery/queue/unused").exists()
    assert [rest(staying, Queue(name)) for name in ("used", "kept")] == [["used"], ["kept"]]


def test_a_queue_whose_consumer_has_gone_collects_nothing(
    connect: Connect, quorate_client: quorate.blocking.Client
) -> None:
    exchange, leaving = Exchange("news", "fanout"), connect()
    Receiver(leaving, Queue("gone", exchange, auto_delete=True))
    staying = Receiver(connect(), Queue("here", exchange, auto_delete=True))
    leaving.close()
    wait_until(lambda: not quorate_client.sorted_map("celery/topology").count(prefix="user/gone/"))
    Producer(connect(), exchange).publish("late")
    assert staying.until(1) == ["late"]
    assert quorate_client.work_queue("celery/queue/gone").size() == 0


def test_the_queue_of_a_worker_that_has_gone_stays_only_while_it_has_messages(
    connect: Connect, quorate_client: quorate.blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.ops.integrations.celery.broker.channel.DIRECT_QUEUE_IDLE_SECONDS", 0.001)
    monkeypatch.setattr("quorate.ops.integrations.chores.PAUSE_S", 0.01)
    full, empty = Queue("a@host.dq2"), Queue("b@host.dq2")
    leaving, topology = connect(name="leaving"), quorate_client.sorted_map("celery/topology")
    send(leaving, "waits", queue=full)
    empty(leaving.default_channel).declare()
    leaving.close()
    wait_until(lambda: not topology.count(prefix=f"temporary/{empty.name}"))
    assert (topology.count(prefix="queue/"), rest(connect(), full)) == (1, ["waits"])


@pytest.mark.parametrize("durable", [False, True], ids=["before Celery 5.7", "since"])
def test_a_queue_of_replies_lasts_as_long_as_its_process_and_not_a_day_longer(
    connect: Connect, quorate_client: quorate.blocking.Client, monkeypatch: pytest.MonkeyPatch, durable: bool
) -> None:
    monkeypatch.setattr("quorate.ops.integrations.celery.broker.topology.REPLY_SECONDS", 0.001)
    monkeypatch.setattr("quorate.ops.integrations.chores.PAUSE_S", 0.01)
    replies = Queue(str(UUID(int=1)), durable=durable, auto_delete=True, expires=86_400)
    caller, topology = connect(name="caller"), quorate_client.sorted_map("celery/topology")
    client = caller.connection.cluster
    replies(caller.default_channel).declare()
    caller.close()
    Producer(connect()).publish("result", routing_key=replies.name)
    Receiver(connect())  # Any consumer sweeps.
    assert rest(connect(), replies) == ["result"]
    assert topology.count(prefix="user/") == 1
    client.close()
    wait_until(lambda: list(topology.keys()) == ["queue/jobs"])
    assert not quorate_client.exists(f"celery/queue/{replies.name}")


def test_replies_can_be_polled_and_awaited_in_turn(connect: Connect) -> None:
    replies, poller = Queue(str(UUID(int=2)), auto_delete=True), connect()
    waiter = Receiver(connect(), replies, no_ack=True)
    for turn in range(2):
        send(poller, "started", "done", queue=replies)
        wait_until(lambda: waiter.connection.connection.inbox.sources[0].backlog() == 2)
        polled: list[Any] = []
        wait_until(lambda polled=polled: polled.extend(rest(poller, replies)) or len(polled) == 2)
        assert sorted(polled) == ["done", "started"]
        send(poller, "polled", queue=replies)
        assert rest(poller, replies) == ["polled"]
        send(poller, turn, queue=replies)
        waiter.connection.drain_events(timeout=GUARD_S)
    assert [message.payload for message in waiter.messages] == [0, 1]


# --- Faults and forks ---------------------------------------------------------------------------------


def test_a_lost_session_requeues_messages_and_tells_their_consumer(
    connect: Connect, quorate_cluster: Cluster
) -> None:
    connection = connect(name="loser")
    send(connection, 1)
    Receiver(connection, prefetch_count=1).until(1)
    quorate_cluster.end_session(connection.connection.cluster)
    with pytest.raises(BrokerUnavailable, match=r"unacknowledged messages \(1\) return"):
        connection.drain_events(timeout=GUARD_S)
    again = Receiver(connection.ensure_connection())
    assert again.until(1) == [1]
    assert again.messages[0].delivery_info["redelivered"]


def test_a_message_that_is_acknowledged_after_its_session_is_lost_does_not_come_again(
    connect: Connect, jobs: Any
) -> None:
    connection = connect(name="loser")
    send(connection, "slow")
    message = get(connection)
    connection.connection.cluster.session.lose()
    message.ack()
    assert rest(connection) == []
    assert jobs.size() == 0


def test_a_consumer_learns_of_lost_messages_if_another_lease_is_lost_first(
    connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    connection = connect()
    send(connection, "held")
    Receiver(connection).until(1)
    connection.connection._on_state("lost")  # The lease with another group; no further state follows.
    with pytest.raises(TimeoutError):
        connection.drain_events(timeout=0.1)
    monkeypatch.setattr(SharedDelivery, "is_lost", True)
    with pytest.raises(BrokerUnavailable, match=r"unacknowledged messages \(1\) return"):
        connection.drain_events(timeout=GUARD_S)


def test_a_consumer_without_messages_goes_on_after_a_lost_session(
    connect: Connect, quorate_cluster: Cluster, quorate_client: quorate.blocking.Client, jobs: Any
) -> None:
    topology = quorate_client.sorted_map("celery/topology")
    receiver = Receiver(connect(name="loser"), JOBS, Queue("replies", exclusive=True))
    wait_until(lambda: jobs.stats().waiting == 1)
    ((key, _),) = topology.prefix("user/")
    before = topology.entry(key)
    quorate_cluster.end_session(receiver.connection.connection.cluster)
    wait_until(lambda: topology.entry(key) not in (None, before))
    for name in ("jobs", "replies"):
        Producer(connect()).publish(name, routing_key=name)
    assert sorted(receiver.until(2)) == ["jobs", "replies"]


def test_a_publish_without_a_majority_raises_instead_of_returning(
    connect: Connect, quorate_cluster: Cluster
) -> None:
    connection = connect()
    send(connection, 1)
    for node in quorate_cluster.nodes[1:]:
        node.freeze()
    try:
        with pytest.raises(OperationalError, match=r"took longer than 0\.1 s"):
            send(connection, 2, timeout=0.1, retry=True, retry_policy={"max_retries": 0})
    finally:
        quorate_cluster.heal().wait()


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_publishes_and_leaves_its_parents_messages_alone(
    connect: Connect, jobs: Any
) -> None:
    connection = connect()
    send(connection, "parent")
    receiver, producer = Receiver(connection), Producer(connection.default_channel)
    receiver.until(1)
    if (child := os.fork()) == 0:
        code = 1
        try:
            producer.publish("old channel", routing_key="jobs")
            with pytest.raises(BrokerUnavailable, match="from which this one was forked"):
                receiver.messages[0].ack()
            connection.collect()
            send(connection, "new channel")
            connection.close()
            code = 0
        finally:
            os._exit(code)
    assert os.waitpid(child, 0)[1] == 0
    assert receiver.until(3) == ["parent", "old channel", "new channel"]
    assert jobs.stats().assigned == 3


# --- Settings -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"transport_options": {"call_timout": 1}}, "no transport option 'call_timout'; did you mean"),
        ({"transport_options": {"sep": ":"}}, "no transport option 'sep'; remove it"),
        ({"transport_options": {"call_timeout": 0}}, "'call_timeout' is 0; set it to a number of seconds"),
        ({"transport_options": {"eta_lead": "1"}}, "'eta_lead' is '1'; set it to a number of seconds"),
        ({"transport_options": {"attempts": 0}}, "'attempts' is 0; set it to a whole number from 1"),
        ({"transport_options": {"prefix": None}}, "'prefix' is None; set it to printable text"),
        ({"transport_options": {"together": "shop"}}, "'together' is 'shop'; set it to a dict of queues"),
        ({"ssl": True}, "does not read broker_use_ssl; remove it, and use a URL such as quorates://"),
        ({"password": "secret"}, "no broker user or password; set the transport option 'token'"),
    ],
)
def test_a_bad_setting_is_refused_with_its_remedy(quorate_url: str, settings: Any, text: str) -> None:
    with pytest.raises(ValueError, match=text):
        Connection(quorate_url, **settings).connect()


def test_a_url_with_several_hosts_survives_copies_and_banners(quorate_url: str) -> None:
    assert quorate_url.count(",") == 2
    assert Connection(quorate_url).clone().as_uri() == quorate_url


def test_a_failover_to_the_next_url_keeps_its_hosts_and_its_query() -> None:
    urls = ["quorate://127.0.0.1:1/shop", "quorates://127.0.0.1:2,127.0.0.1:3/shop?ca=ca.crt"]
    connection = Connection(urls)
    for url in reversed(urls):
        connection.maybe_switch_next()
        assert (connection.hostname, connection.transport_cls) == (url, url.partition(":")[0])


def test_a_url_for_tls_names_the_certificates(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    create_client(tmp_path, "root", 1)
    port = free_port(1)
    config = quorate.ReplicaConfig(
        name="n1",
        data=tmp_path / "data",
        listen=f"127.0.0.1:{port}",
        groups=1,
        tls=quorate.Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key"),
    )
    files = f"ca={tmp_path}/ca.crt&cert={tmp_path}/root.crt&key={tmp_path}/root.key"
    with quorate.blocking.Replica(config) as replica:
        replica.ready(timeout=GUARD_S)
        connection = Connection(f"quorates://127.0.0.1:{port}/shop?{files}", connect_timeout=GUARD_S)
        with connection.connection.cluster, connection:
            send(connection, "secret")
            assert rest(connection) == ["secret"]
