"""The loops and blocks of a program's life outlast whatever its client outlasts."""

import json
from collections import defaultdict
from contextlib import aclosing, suppress
from functools import partial

import anyio
import anyio.from_thread
import anyio.to_thread
import pytest

import quorate
from tests.helpers.devprocess import quorate as command
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
LOOPS = {"work", "consume", "tail", "observe", "messages", "watch", "cached", "register", "every", "states"}


class Service:
    """Runs all loops on one client, and notes the last number that each has seen."""

    def __init__(self, client, is_impatient):
        self.client, self.is_impatient, self.number = client, is_impatient, 0
        self.seen, self.denials = defaultdict(int), 0

    async def follow(self, name, items, read):
        while True:
            with anyio.move_on_after(0.05 if self.is_impatient else None) as wait:
                item = await anext(items)
            if not wait.cancelled_caught:
                with suppress(quorate.SessionLost, quorate.PermissionDenied, TimeoutError):
                    self.seen[name] = await read(item) or self.seen[name]

    async def run(self):
        client = self.client

        async def finish(task):
            await task.complete()
            return task.value

        async def answer(message):
            await member.acknowledge(message)
            return message.value

        async def get_value(item):
            return item.value

        async def get_leader(leadership):
            return leadership.leader and leadership.leader.data

        async def get_number(_):
            return self.number

        async with (
            client.map("settings").watch() as events,
            client.map("settings").cached() as settings,
            client.group("web").register("me") as member,
            aclosing(client.election("leader").observe()) as leaders,
            aclosing(client.session.states()) as states,
            anyio.create_task_group() as tasks,
        ):
            for loop in (
                ("work", client.work_queue("jobs").work(), finish),
                ("consume", client.log("log").consume("me"), get_value),
                ("tail", client.log("log").tail(0), get_value),
                ("observe", leaders, get_leader),
                ("messages", member.messages(), answer),
                ("watch", events, get_value),
                ("every", client.every("job", 0.3), get_number),
                ("states", states, get_number),
            ):
                tasks.start_soon(self.follow, *loop)
            while True:
                try:
                    self.seen["cached"] = settings.get("number")
                except quorate.PermissionDenied:
                    self.denials += 1
                self.seen["register"] = self.number * member.is_member
                await anyio.sleep(0.02)

    async def check(self, other):
        """Gives each loop a new number, and waits until all have it."""
        number = self.number = self.number + 1
        self.seen["states"] = number  # A feed that has ended raises in its task.
        await other.work_queue("jobs").submit(number)
        await other.log("log").append(number)
        await other.map("settings").put("number", number)
        async with other.election("leader").campaign(number), anyio.create_task_group() as tasks:
            tasks.start_soon(other.group("web").send_any, number)
            await self.wait(lambda: all(self.seen[name] == number for name in LOOPS))

    async def wait(self, is_reached):
        with anyio.move_on_after(GUARD_S):
            while not is_reached():
                await anyio.sleep(0.02)
        assert is_reached(), dict(self.seen)


async def end_session(service, cluster, run):
    await run("session", "end", service.client.session.id)
    await service.check_later()


async def replace_token_late(service, cluster, run):
    await run("token", "revoke", service.token_id)
    await service.wait(lambda: service.denials)
    await service.wait(lambda: not service.seen["register"])
    await run("token", "create", "app", "--file", f"{service.token}.next")
    service.token.with_name("app.next").replace(service.token)


async def restart_all(service, cluster, run):
    cluster.kill()
    await service.wait(lambda: not service.seen["register"])
    for call in (service.client.counter("c").get, service.client.lock("l").acquire):
        with pytest.raises(TimeoutError, match="call_timeout of 1 s"):
            await call()
    await cluster.heal()


async def time_out(service, cluster, run):
    await anyio.sleep(0.2)


@pytest.mark.parametrize(
    "fault",
    [
        time_out,
        *[
            pytest.param(one, marks=pytest.mark.long("faults"))
            for one in (end_session, replace_token_late, restart_all)
        ],
    ],
)
@pytest.mark.parametrize("backend", ["asyncio", pytest.param("trio", marks=pytest.mark.long("faults"))])
def test_each_loop_goes_on(fault, backend, tmp_path):
    root, token = tmp_path / "root", tmp_path / "app"

    async def run(*words):
        words = (*map(str, words), "-w", "json", *(["--token-file", str(root)] if root.exists() else []))
        done = await anyio.to_thread.run_sync(partial(command, *words, url=cluster.url))
        assert done.returncode == 0, done.stderr
        return done.stdout

    async def main():
        for user, file in (("root", root), ("app", token)):
            await run("user", "set", user, "admin")
            created = json.loads(await run("token", "create", user, "--file", file))
        await run("access", "on")
        is_impatient = fault is time_out
        limits = {"session_timeout": 30} if is_impatient else {"session_timeout": 4, "call_timeout": 1}
        async with (
            quorate.connect(cluster.url, token=token, **limits) as client,
            quorate.connect(cluster.url, token=root, session_timeout=GUARD_S) as other,
            anyio.create_task_group() as tasks,
        ):
            service = Service(client, is_impatient)
            service.token, service.token_id, service.check_later = (
                token,
                created["id"],
                partial(service.check, other),
            )
            tasks.start_soon(service.run)
            await service.wait(lambda: "cached" in service.seen)
            await service.check(other)
            await fault(service, cluster, run)
            await service.check(other)
            tasks.cancel_scope.cancel()

    with steady_cluster(1, groups=2) as cluster:
        anyio.run(main, backend=backend)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_call_timeout_spares_waits_for_other_clients_and_another_thread_ends_the_session(backend):
    with (
        steady_cluster(1, groups=1) as cluster,
        cluster.blocking_client(session_timeout=GUARD_S) as other,
        anyio.from_thread.start_blocking_portal(backend) as portal,
        portal.wrap_async_context_manager(quorate.connect(cluster.url, call_timeout=1.5)) as client,
    ):
        with other.lock("l"):
            waiting = portal.start_task_soon(client.lock("l").acquire)
            changed = portal.start_task_soon(client.map("m").wait_for, ["k"])
            with pytest.raises(TimeoutError):
                waiting.result(3.5)
            assert not waiting.done() and not changed.done()
        grant = waiting.result(GUARD_S)
        cluster.end_session(client)
        assert grant.lost
        cluster.nodes[0].freeze()
        assert "call_timeout" in str(changed.exception(GUARD_S))
        cluster.nodes[0].thaw()


def test_blocks_that_begin_in_an_outage_wait_for_its_end():
    async def enter(block):
        async with block:
            pass

    async def main():
        async with quorate.connect(cluster.url, call_timeout=0.3) as client:
            cluster.nodes[0].freeze()
            group = client.group("web")
            async with anyio.create_task_group() as tasks:
                for block in (client.map("m").cached(), group.cached(), group.register("me")):
                    tasks.start_soon(enter, block)
                for _ in range(3):
                    with pytest.raises(TimeoutError):
                        await client.counter("c").get()
                cluster.nodes[0].thaw()

    with steady_cluster(1, groups=1) as cluster:
        anyio.run(main)


@pytest.mark.long("faults")
def test_a_call_behind_submitted_calls_ends_with_them():
    with (
        steady_cluster(1, groups=1) as cluster,
        quorate.blocking.connect(cluster.url, call_timeout=1) as client,
    ):
        prices = client.map("prices")
        prices.put("a", 1, timeout=GUARD_S)
        cluster.nodes[0].freeze()
        patient = client.submit(prices.put_many, {1: 1, 2: 2}, timeout=GUARD_S)
        behind = [client.submit(prices.put_many, {number: 1, -1: 1}) for number in range(3)]
        with pytest.raises(TimeoutError, match="call_timeout"):
            prices.get("a")
        assert all(isinstance(one.exception(GUARD_S), TimeoutError) for one in behind)
        cluster.nodes[0].thaw()
        assert patient.exception(GUARD_S) is None


@pytest.mark.long("faults")
def test_the_idle_workers_of_one_host_count_as_one_lost_worker():
    async def main():
        async with cluster.client(session_timeout=GUARD_S) as client:
            jobs = client.work_queue("jobs", attempts=1)
            id = await jobs.submit("invoice")
            for _ in range(12):
                async with cluster.client(session_timeout=600) as worker:
                    (await worker.work_queue("jobs").take()).abandon()
            async with await jobs.take() as task:
                assert task.id == id

    with steady_cluster(1, groups=1) as cluster:
        anyio.run(main)
