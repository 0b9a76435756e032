"""Tasks as steps of transactions, and tasks that wait for their time. No worker runs."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any
from uuid import UUID

import pytest
from celery import Celery, group

import quorate
import quorate.celery
import quorate.testing
from quorate.blocking import Client
from quorate.django import Cache
from quorate.ops.integrations.celery.broker.envelopes import headers_of
from quorate.ops.integrations.clients import shared_client
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture
def app(quorate_url: str) -> Iterator[Any]:
    with Celery("shop", broker=quorate_url, set_as_current=False, fixups=[]) as made:
        made.conf.update(
            broker_transport_options={"together": {"shipping": "shop"}},
            broker_connection_timeout=GUARD_S,
            task_routes={"ship": "shipping"},
        )
        yield made
        made.pool.force_close_all()
    shared_client(quorate_url, {}).close()


def ready(app: Any, queue: str) -> list[Any]:
    with app.connection() as connection:
        bound = app.amqp.queues[queue](connection.default_channel)
        return list(iter(lambda: bound.get(no_ack=True), None))


def test_a_task_is_sent_if_and_only_if_its_transaction_takes_effect(app: Any, quorate_client: Client) -> None:
    shop = quorate_client.together("shop")
    stock = shop.counter("stock")
    stock.set(1)

    def sell(order: int) -> None:
        sending = quorate.celery.step(shop, app.signature("ship", [order]) | app.signature("bill"))
        shop.transact(sending, quorate.step(stock.compare_and_set, 1, 0))

    sell(7)
    with pytest.raises(quorate.NotApplied):
        sell(8)
    assert [message.payload[0] for message in ready(app, "shipping")] == [[7]]
    assert ready(app, "celery") == []


@pytest.mark.parametrize(("name", "queue"), [("bill", "celery"), ("ship", "shipping")])
def test_across_groups_a_task_goes_to_any_queue(
    app: Any, quorate_client: Client, name: str, queue: str
) -> None:
    def sell(order: int) -> None:
        sending = quorate.celery.step(quorate_client, app.signature(name, [order]))
        selling = quorate.step(quorate_client.map("sold").put_if_absent, "tea", order)
        quorate_client.transact(sending, selling, across_groups=True)

    sell(7)
    with pytest.raises(quorate.NotApplied):
        sell(8)
    assert [message.payload[0] for message in ready(app, queue)] == [[7]]


async def test_an_async_client_takes_the_step_too(app: Any, quorate_url: str) -> None:
    async with quorate.connect(quorate_url) as client:
        shop = client.together("shop")
        await shop.transact(quorate.celery.step(shop, app.signature("ship", [7])))
        both = [quorate.celery.step(client, app.signature(name)) for name in ("ship", "bill")]
        await client.transact(*both, across_groups=True)
    assert (len(ready(app, "shipping")), len(ready(app, "celery"))) == (2, 1)


def test_what_cannot_be_a_step_is_refused_with_the_remedy(app: Any, quorate_client: Client) -> None:
    shop, ship = quorate_client.together("shop"), app.signature("ship")
    for together, signature, text in [
        (shop, app.signature("bill"), r"set broker_transport_options = \{'together': \{'celery': 'shop'\}\}"),
        (shop, group(ship.clone(), ship.clone(), app=app), "is 2 messages; give a step for each"),
        (shop, ship.clone(["x" * (1 << 20)]), "can have 1 MiB"),
        (quorate_client.together("shop", namespace="other"), ship, "open the key in that namespace"),
    ]:
        with pytest.raises((ValueError, quorate.TooLarge), match=text):
            quorate.celery.step(together, signature)
    assert ready(app, "shipping") == ready(app, "celery") == []


def test_tasks_that_wait_are_listed_until_revoked_or_purged(app: Any, quorate_client: Client) -> None:
    shop = quorate_client.together("shop")
    app.send_task("bill", task_id="now")
    for name, argument in (("small", ""), ("large", "x" * (1 << 20)), ("kept", "")):
        app.send_task("bill", [argument], task_id=name, countdown=3600)
    shop.transact(quorate.celery.step(shop, app.signature("ship", task_id="step", countdown=3600)))
    assert [(task.id, task.name, task.queue) for task in quorate.celery.waiting(app)] == [
        *((name, "bill", "celery") for name in ("small", "large", "kept")),
        ("step", "ship", "shipping"),
    ]
    app.control.revoke("kept", destination=["one@worker"])
    app.control.revoke(["small", "large", "step", "unknown"])
    assert [task.id for task in quorate.celery.waiting(app)] == ["kept"]
    queue = quorate_client.work_queue("celery/queue/celery")
    due = [headers_of(task.value)["id"] for task in queue.tasks() if task.state == "ready"]
    assert sorted(due) == ["large", "now", "small"]  # A worker will mark the revoked ones.
    app.control.purge()
    assert list(quorate.celery.waiting(app)) == []
    assert quorate_client.sorted_map("celery/delayed").size() == 0
    assert quorate_client.sorted_map("celery/parts").size() == 0


def test_an_eta_counts_by_the_wall_clock(
    app: Any, quorate_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    app.conf.broker_transport_options["eta_lead"] = 2
    shop, got = quorate_client.together("shop"), list[Any]()
    for name, argument, countdown in (("later", "", 7200), ("small", "", 600), ("large", "x" * 2**20, 600)):
        app.send_task("bill", [argument], task_id=name, countdown=countdown)
    for name, countdown in (("later step", 7200), ("step", 600)):
        shop.transact(quorate.celery.step(shop, app.signature("ship", task_id=name, countdown=countdown)))
    before = time.time
    monkeypatch.setattr(time, "time", lambda: before() + 3600)  # An outage: the cluster has not counted it.
    queues = [app.amqp.queues[name] for name in ("celery", "shipping")]
    with app.connection() as connection, connection.Consumer(queues, on_message=got.append, no_ack=True):
        while len(got) < 3:
            connection.drain_events(timeout=GUARD_S)
        notes = quorate_client.sorted_map("celery/delayed")
        wait_until(lambda: notes.count(prefix=b"") == 2)
    assert sorted(message.headers["id"] for message in got) == ["large", "small", "step"]
    assert ready(app, "celery") == ready(app, "shipping") == []


@pytest.mark.parametrize("id", ["reminder", UUID(int=1), 7, "x" * 2000], ids=["text", "uuid", "int", "long"])
def test_a_revocation_reaches_each_message_with_the_id(app: Any, id: Any) -> None:
    for name, countdown in (("bill", 7200), ("bill", 3600), ("ship", 600)):
        app.send_task(name, task_id=id, countdown=countdown)
    app.send_task("bill", task_id="other", countdown=600)
    app.control.revoke(id)
    assert [task.id for task in quorate.celery.waiting(app)] == ["other"]


@pytest.mark.long("scenarios")
def test_a_user_needs_no_rights_to_parts_and_notes_until_it_has_large_values() -> None:
    with quorate.testing.cluster(1) as cluster:

        def run(*arguments: str, **variables: str) -> str:
            command = [sys.executable, "-m", "quorate", "--url", cluster.url, *arguments]
            return subprocess.check_output(command, env={**os.environ, **variables}, text=True).strip()

        prefixes = {name: f"celery/{name}" for name in ("topology", "queue", "exchange")}
        prefixes["cache"] = "django cache"
        for role, prefix in prefixes.items():
            kind = ("--type", "map") if role == "cache" else ()
            run("role", "set", role, "write", "--prefix", prefix, "--namespace", "", *kind)
        run("user", "set", "shop", *prefixes)
        run("user", "set", "root", "admin")
        options = {"token": run("token", "create", "shop")}
        run("access", "on", QUORATE_TOKEN=run("token", "create", "root"))
        with shared_client(cluster.url, options), Celery(broker=cluster.url, set_as_current=False) as app:
            app.conf.update(broker_transport_options=options, broker_connection_timeout=GUARD_S)
            app.control.revoke(app.send_task("bill", countdown=600).id)
            assert app.control.purge() == 1
            app.pool.force_close_all()
            cache = Cache(cluster.url, {"OPTIONS": options})
            assert cache.set_many({"small": 1}) == []
            with pytest.raises(quorate.PermissionDenied, match="django cache/parts"):
                cache.set("large", bytes(1 << 20))
