"""Metrics, the dashboard and commands show the backlog of queues, and who works on which task."""

import json
from contextlib import asynccontextmanager

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

import quorate
from quorate.shards.engine.admin import queues
from quorate.shards.frontends.monitoring.dashboard.questions import LANES_MAX
from quorate.shards.frontends.monitoring.queue_survey import MEASURED_MAX
from tests.helpers.dashboard_page import Page
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import guard_each_wait

pytestmark = pytest.mark.cluster
EVIL = '<b>"\\\u202e'


@asynccontextmanager
async def serve(folder):
    port = free_port(1)
    config = quorate.ReplicaConfig(
        name="n1", data=folder / "n1", listen=f"127.0.0.1:{port}", admin=f"127.0.0.1:{port + 200}", groups=2
    )
    with guard_each_wait():
        async with quorate.Replica(config) as replica, replica.client(namespace="shop", name="ann") as client:
            await replica.ready()
            yield Page(port + 200), client


async def scrape_until(page, is_reached):
    """Returns the samples of queues, each as its name without the prefix and its labels' values."""
    while True:
        families = text_string_to_metric_families((await page.ask("/metrics"))[2])
        samples = [
            (
                (one.name.removeprefix("quorate_"), *[text for _, text in sorted(one.labels.items())]),
                one.value,
            )
            for family in families
            for one in family.samples
            if "queue" in one.name or "consumer" in one.name
        ]
        assert len(dict(samples)) == len(samples)
        if is_reached(dict(samples)):
            return dict(samples)
        await trio.sleep(0.05)


async def test_metrics_have_each_queue_under_the_name_that_its_users_know(tmp_path):
    async with serve(tmp_path) as (page, client):
        jobs, audit = client.work_queue(EVIL, attempts=1), client.log("audit")
        await jobs.submit_many(range(7))
        await jobs.submit("later", delay=3600)
        await (await jobs.take()).complete()
        await (await jobs.take()).fail()
        await jobs.take_many(2)
        for opener, name in (
            (client, "mails"),
            (client, "celery/queue/mails"),
            (client.together("k"), "mails"),
        ):
            await opener.work_queue(name).submit(1)
        await client.queue("plain").offer_many([1, 2])
        await audit.append_many(range(5))
        await audit.save("billing", 2)
        wanted = {
            ("work_queue_tasks", "shop", EVIL, "ready"): 3,
            ("work_queue_tasks", "shop", EVIL, "delayed"): 1,
            ("work_queue_tasks", "shop", EVIL, "assigned"): 2,
            ("work_queue_tasks", "shop", EVIL, "dead"): 1,
            ("work_queue_submitted_total", "shop", EVIL): 8,
            ("work_queue_completed_total", "shop", EVIL): 1,
            ("work_queue_waiting_workers", "shop", EVIL): 0,
            ("work_queue_tasks", "shop", "mails", "ready"): 1,
            ("work_queue_tasks", "shop", "celery/queue/", "mails", "ready"): 1,
            ("work_queue_tasks", "shop", "mails", "ready", "k"): 1,
            ("queue_size", "shop", "plain"): 2,
            ("log_consumer_lag_entries", "billing", "audit", "shop"): 3,
            ("queues_left_out", "work_queue"): 0,
        }
        age = "work_queue_oldest_ready_seconds", "shop", EVIL
        first = await scrape_until(page, lambda found: wanted.items() <= found.items())
        await scrape_until(page, lambda found: found[age] > first[age])  # Although nothing is written.


@pytest.mark.slow
async def test_beyond_the_bound_the_urgent_queues_stay_and_the_rest_is_counted(tmp_path):
    async with serve(tmp_path) as (page, client):
        async with trio.open_nursery() as nursery:
            for number in range(2 * MEASURED_MAX + 100):
                nursery.start_soon(client.work_queue(f"idle {number}").resume)
        await client.work_queue("late").submit(1)
        await client.work_queue("poisoned", attempts=1).submit(1)
        await (await client.work_queue("poisoned").take()).fail()
        found = await scrape_until(
            page, lambda found: found["queues_left_out", "work_queue"] == MEASURED_MAX + 102
        )
        assert sum(key[0] == "work_queue_tasks" for key in found) == 4 * MEASURED_MAX
        assert found["work_queue_tasks", "shop", "late", "ready"] == 1
        assert found["work_queue_tasks", "shop", "poisoned", "dead"] == 1
        assert len((await client.admin("queues", 1, b""))["work_queues"]) == queues.QUEUES_MAX
        listed = await page.answer("/api/queues?part=idle+109")
        assert {one["name"] for one in listed["work_queues"]} == {
            f"idle 109{end}" for end in ["", *range(10)]
        }


async def test_the_dashboard_has_workers_and_errors_but_no_value_and_no_whole_session_id(tmp_path):
    async with serve(tmp_path) as (page, client):
        jobs = client.work_queue("jobs", attempts=1)
        await jobs.submit_many(["secret"] * (queues.RUNNING_MAX + 50))
        await (await jobs.take()).fail(error="no such customer")
        oldest = await jobs.take()
        await trio.sleep(0.01)
        while await jobs.try_take():
            pass
        found = await page.answer("/api/queue?namespace=shop&name=jobs")
        assert (found["figures"]["assigned"], found["figures"]["dead"]) == (queues.RUNNING_MAX + 49, 1)
        assert [task["error"] for task in found["dead"]] == ["no such customer"]
        assert found["running"][0]["id"] == oldest.id
        assert found["clients"][found["running"][0]["session"]]["name"] == "ann"
        text = json.dumps([found, await page.answer("/api/queues")])
        assert "secret" not in text and client.session.id not in text
        assert await page.answer("/api/queue?namespace=shop&name=other") == {"found": False}


async def test_the_dashboard_has_the_busiest_lanes_and_metrics_have_no_lane(tmp_path):
    async with serve(tmp_path) as (page, client):
        jobs = client.work_queue("jobs")
        for count in range(1, LANES_MAX + 3):
            await jobs.submit_many(["secret"] * count, lane=f"tenant {count}")
        await jobs.submit_many(["secret"] * 3, sequence="secret")
        await jobs.pause()
        found = await page.answer("/api/queue?namespace=shop&name=jobs")
        assert [(lane["name"], lane["ready"]) for lane in found["lanes"]] == [
            (f"tenant {count}", count) for count in range(LANES_MAX + 2, 2, -1)
        ]
        assert (found["figures"]["paused"], found["figures"]["blocked"]) == (True, 2)
        assert "secret" not in json.dumps(found)
        samples = await scrape_until(
            page, lambda found: found.get(("work_queue_tasks", "shop", "jobs", "blocked")) == 2
        )
        assert "tenant" not in str(samples)


@pytest.mark.slow
def test_commands_name_a_tasks_worker_and_retry_all_dead_letters():
    with steady_cluster(1) as node, node.blocking_client(namespace="shop", name="hung") as client:

        def run(*words, code=0):
            done = command(*words, "--namespace", "shop", url=node.url)
            assert done.returncode == code, done.stderr
            return done.stdout

        jobs = client.work_queue("jobs", attempts=1)
        jobs.submit_many(range(251))
        with jobs.take():
            while task := jobs.try_take():
                task.fail()
            holder = json.loads(run("primitive", "holders", "jobs", "-w", "jsonl"))
            first = json.loads(run("work-queue", "items", "jobs", "--limit", "1", "-w", "jsonl"))
            assert (holder["name"], holder["what"]) == ("hung", "task 1")
            assert (first["worker"], first["session"]) == ("hung", holder["session"])
            assert "hung" in run("work-queue", "items", "jobs")
            assert (
                run("work-queue", "items", "jobs", "--limit", "1", "-w", "simple") == "1\tassigned\t0\t1\t0\n"
            )
        assert run("work-queue", "retry", "jobs", "--all") == "250\n"
        assert (jobs.stats().ready, jobs.stats().dead) == (250, 0)
        run("work-queue", "retry", "jobs", code=2)
        run("work-queue", "retry", "missing", "--all", code=3)
