"""``quorate bench run --url`` on a cluster with TLS, for a user who has rights in one namespace only."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio

from quorate import blocking
from quorate.bench.load.fleet import holding
from quorate.bench.load.fleet.systems import SYSTEMS
from quorate.bench.load.runs import loader
from quorate.bench.load.runs.quorate_subject import QUORATE
from quorate.bench.load.runs.recording import LoaderArguments
from quorate.bench.load.runs.results import Shape, read_run
from quorate.bench.load.runs.workloads import WORKLOADS
from quorate.bench.load.targets.running_quorate import inspect_cluster, remove_names
from quorate.router.addresses import parse_url
from quorate.router.client.client import connect
from tests.helpers.devprocess import COMMAND, Dev, environment, quorate
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]

USERS_MAP = "bench-entries"
"""Has the name that a load without a prefix would write to."""


@dataclass(frozen=True)
class Secured:
    url: str
    tokens: Path
    """Has a file for each right."""

    def command(self, output: Path, right: str = "admin") -> list[str]:
        access = ["--url", self.url, "--token-file", str(self.tokens / right)]
        return ["bench", "run", *access, "--callers", "2", "--warm-up", "0.1", "--output", str(output)]

    def assert_unchanged(self) -> None:
        with blocking.connect(self.url, token=self.tokens / "admin") as client:
            assert [listing.name for listing in client.primitives()] == [USERS_MAP]
            assert (client.map(USERS_MAP).size(), client.map(USERS_MAP).get("key000000")) == (1, "mine")


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    tokens = tmp_path_factory.mktemp("tokens")
    with Dev("--tls", groups=2) as dev:
        url = dev.wait_for(r"ready: (\S+)")[1]
        commands = [f"token create root --file {tokens}/root"]
        for right in ("admin", "write"):
            commands += [
                f"role set may-{right} {right} --namespace shop --prefix bench-",
                f"user set {right}-user may-{right}",
                f"token create {right}-user --file {tokens}/{right}",
            ]
        for command in commands:
            done = quorate(*command.split(), url=url)
            assert done.returncode == 0, done.stderr
        place, _, files = url.partition("?")
        cluster = Secured(f"{place.rstrip('/')}/shop?{files}", tokens)
        with blocking.connect(cluster.url, token=tokens / "admin") as client:
            client.map(USERS_MAP).put("key000000", "mine")
        yield cluster


@pytest.mark.parametrize("workload", sorted(n for n in QUORATE.workloads if not WORKLOADS[n].ends_servers))
async def test_every_load_uses_the_settings_and_names_of_its_target(
    secured: Secured, workload: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORATE_TOKEN_FILE", str(secured.tokens / "admin"))
    url, prefix = secured.url, (await inspect_cluster(secured.url)).prefix
    clients = 2 if WORKLOADS[workload].spreads else 1
    shape = Shape(workload=workload, callers=2, clients=clients, keys=10, watchers=3)
    arguments = LoaderArguments(target=url, shape=shape, seconds=0.3, warm_up=0.05, prefix=prefix)
    if workload == "hold":
        load = await holding.measure(SYSTEMS["quorate"](url), arguments, lambda: None, lambda: None)
    else:
        load = await loader.measure(arguments, lambda: None)
    assert (load.operations > 0, load.errors) == (True, 0)
    async with connect(url) as client:
        assert [listing async for listing in client.primitives(prefix)]
    await remove_names(url, prefix)
    await trio.to_thread.run_sync(secured.assert_unchanged)


def test_results_describe_the_cluster_and_hold_no_token(secured: Secured, tmp_path: Path) -> None:
    file = tmp_path / "run.json"
    done = quorate(*secured.command(file), "--workloads", "write", "--seconds", "0.3")
    assert done.returncode == 0, done.stderr
    assert [(one.shape.nodes, one.shape.groups) for one in read_run(file).measurements] == [(1, 2)]
    assert (secured.tokens / "admin").read_text().strip() not in file.read_text() + done.stdout + done.stderr
    secured.assert_unchanged()


def test_a_user_who_could_not_clean_up_writes_nothing(secured: Secured, tmp_path: Path) -> None:
    done = quorate(*secured.command(tmp_path / "run.json", "write"))
    assert done.returncode == 7, done.stderr
    assert "needs the right admin" in done.stderr
    secured.assert_unchanged()


def test_a_terminated_run_removes_its_names(secured: Secured, tmp_path: Path) -> None:
    command = [*COMMAND, *secured.command(tmp_path / "run.json"), "--workloads", "lock", "--seconds", "50"]
    with (
        blocking.connect(secured.url, token=secured.tokens / "admin") as client,
        subprocess.Popen(command, env=environment()) as run,
    ):
        while run.poll() is None and not list(client.primitives(type="lock")):
            pass
        run.send_signal(signal.SIGTERM)
        assert run.wait(GUARD_S) == 130
    secured.assert_unchanged()


def test_a_run_outlives_the_only_node_in_its_url() -> None:
    with steady_cluster() as cluster, cluster.blocking_client() as client:
        running = trio.run(inspect_cluster, f"quorate://{parse_url(cluster.url).addresses[0]}")
        assert set(parse_url(running.target).addresses) == set(parse_url(cluster.url).addresses)
        client.counter(f"{running.prefix}count").set(1)
        cluster.nodes[0].kill()
        running.remove_names()
        assert list(client.primitives()) == []
