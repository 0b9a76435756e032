"""The example programs work as their texts say."""

from __future__ import annotations

import contextlib
import gzip
import importlib
import json
import os
import re
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import pytest

import quorate.blocking
import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


class Example:
    """A running example."""

    def __init__(self, url: str, *arguments: str) -> None:
        name, *rest = arguments
        self.process = subprocess.Popen(
            [sys.executable, str(ROOT / "examples" / f"{name}.py"), "--url", url, *rest],
            stdout=subprocess.PIPE,
            env=environment(),
        )
        self._output = b""

    def line(self, seconds: float = GUARD_S) -> str:
        """Waits for the next line of output."""
        assert self.process.stdout is not None
        deadline = time.monotonic() + seconds
        while b"\n" not in self._output:
            left = max(0.0, deadline - time.monotonic())
            assert select.select([self.process.stdout], [], [], left)[0], "no output"
            data = os.read(self.process.stdout.fileno(), 4096)
            assert data, "it ended"
            self._output += data
        line, _, self._output = self._output.partition(b"\n")
        return line.decode()

    def rest(self) -> list[str]:
        """The lines that a killed example has printed and that were not read."""
        return self._output.decode().splitlines()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        assert self.process.stdout is not None
        if not self.process.stdout.closed:
            self._output += self.process.stdout.read()
            self.process.stdout.close()


@contextlib.contextmanager
def example(url: str, *arguments: str) -> Iterator[Example]:
    running = Example(url, *arguments)
    try:
        yield running
    finally:
        running.kill()


@pytest.mark.long("scenarios")
def test_the_service_registry_lists_running_instances(quorate_url: str) -> None:
    with (
        example(quorate_url, "service_registry", "watch") as watcher,
        example(quorate_url, "service_registry", "serve", "a:1") as one,
    ):
        assert one.line() == "a:1 is registered"
        assert watcher.line() == f"a:1 joined (pid {one.process.pid})"
        with example(quorate_url, "service_registry", "serve", "b:1") as two:
            assert watcher.line() == f"b:1 joined (pid {two.process.pid})"
        assert watcher.line() == "b:1 left; remaining: a:1"
        with example(quorate_url, "service_registry", "watch") as late:
            assert late.line() == f"a:1 joined (pid {one.process.pid})"
        one.process.send_signal(signal.SIGINT)
        assert watcher.line() == "a:1 left; remaining: none"


def test_the_configuration_example_prints_all_settings_and_each_change(quorate_url: str) -> None:
    def set_to(value: str) -> None:
        with example(quorate_url, "configuration", "set", "log_level", value) as setter:
            assert setter.process.wait(timeout=GUARD_S) == 0

    set_to("info")
    with example(quorate_url, "configuration", "follow") as follower:
        assert follower.line() == 'log_level = "info"'
        set_to("debug")
        assert follower.line() == 'log_level = "debug"'
        set_to("7")
        assert follower.line() == "log_level = 7"


@pytest.mark.long("scenarios")
def test_the_rollback_example_goes_back_to_an_earlier_revision(quorate_url: str) -> None:
    def run(*arguments: str) -> tuple[str, str]:
        with example(quorate_url, "rollback", *arguments) as running:
            return running.line().removeprefix("revision "), running.line()

    revision, first = run("set", "host=db-1", "port=1")
    assert "'host': 'db-1', 'port': '1'" in first
    assert "'host': 'db-2', 'new': '', 'port': '1'" in run("set", "host=db-2", "new=")[1]
    assert run("back", revision)[1] == first


def test_the_nightly_job_runs_once_at_a_time(quorate_url: str) -> None:
    with (
        example(quorate_url, "nightly_job", "--seconds", "0.5") as one,
        example(quorate_url, "nightly_job", "--seconds", "0.5") as two,
    ):
        for process in (one.process, two.process):
            assert process.wait(timeout=GUARD_S) == 0
        said = [(running.line(), running.line()) for running in (one, two)]
    tokens = [int(first.rpartition(" ")[2]) for first, _ in said]
    assert tokens[0] != tokens[1]
    assert all(second.endswith(" published") for _, second in said)


@pytest.mark.long("faults")
def test_a_killed_worker_loses_no_file_and_a_missing_file_is_put_aside(
    quorate_url: str, quorate_client: quorate.blocking.Client, tmp_path: Path
) -> None:
    pipe, text, results = tmp_path / "pipe", tmp_path / "text", tmp_path / "results"
    os.mkfifo(pipe)  # Its worker waits until the test opens it, too.
    text.write_text("word " * 1000)
    files = [str(pipe), str(text), str(tmp_path / "missing")]
    with (
        example(quorate_url, "compress_files", "add", *files),
        example(quorate_url, "compress_files", "work", str(results)) as one,
    ):
        assert one.line() == "pipe, attempt 1"
    with example(quorate_url, "compress_files", "work", str(results)) as two:
        while not two.line().startswith("pipe, attempt"):
            pass
        tasks = quorate_client.work_queue("files to compress")

        def is_done() -> bool:
            with contextlib.suppress(OSError):  # Nobody waits for the pipe.
                os.close(os.open(pipe, os.O_WRONLY | os.O_NONBLOCK))
            stats = tasks.stats()
            return (stats.dead, stats.completed) == (1, 2)

        until(is_done)
    found = {file.name.partition("-")[2]: gzip.decompress(file.read_bytes()) for file in results.iterdir()}
    assert found == {"pipe.gz": b"", "text.gz": b"word " * 1000}
    with example(quorate_url, "compress_files", "status") as status:
        assert status.line() == "2 files are compressed, 0 under way, 0 waiting"
        assert status.line() == f"failed 3 times: {tmp_path / 'missing'}"


def test_a_worker_finishes_its_tasks_on_sigterm_and_leaves_the_others(
    quorate_url: str, quorate_client: quorate.blocking.Client
) -> None:
    tasks = quorate_client.work_queue("thumbnails")
    with (
        example(quorate_url, "thumbnails", "work") as worker,
        example(quorate_url, "thumbnails", "add", *(f"{at}.png" for at in range(6))) as adder,
    ):
        assert worker.line() == "ready"
        assert adder.line() == "added [1, 2, 3, 4, 5, 6]"
        until(lambda: (stats := tasks.stats()).assigned + stats.completed >= 4)
        worker.process.terminate()
        assert worker.process.wait(timeout=GUARD_S) == 0
        stats = tasks.stats()
        assert stats.assigned == 0
        assert 4 <= stats.completed == 6 - stats.ready


def test_a_waiting_worker_ends_on_sigterm(quorate_url: str, quorate_client: quorate.blocking.Client) -> None:
    with example(quorate_url, "thumbnails", "work") as worker:
        until(lambda: quorate_client.work_queue("thumbnails").stats().waiting == 1)
        worker.process.terminate()
        assert worker.process.wait(timeout=GUARD_S) == 0


@pytest.mark.long("faults")
def test_a_follower_of_events_goes_on_where_a_killed_one_stopped(
    quorate_url: str, quorate_client: quorate.blocking.Client
) -> None:
    with (
        example(quorate_url, "event_log", "record", "order", "1") as recorder,
        example(quorate_url, "event_log", "follow", "mailer") as one,
    ):
        assert recorder.line() == "event 0"
        assert one.line() == "mailer handles event 0: order 1"
        with example(quorate_url, "event_log", "follow", "mailer") as two:
            until(lambda: quorate_client.log("events").saved("mailer") == 1)
            one.kill()
            quorate_client.log("events").append("order 2")
            assert two.line() == "mailer handles event 1: order 2"


def test_two_programs_share_one_rate(quorate_url: str) -> None:
    began = datetime.now()
    with (
        example(quorate_url, "rate_limit", "--calls", "6") as one,
        example(quorate_url, "rate_limit", "--calls", "6") as two,
    ):
        assert all("begins call" in running.line() for running in (one, two) for _ in range(6))
    assert datetime.now() - began >= timedelta(seconds=2), "11 intervals of 0.2 s"


def test_one_of_two_processes_computes_a_result_that_both_share(quorate_url: str) -> None:
    programs = [
        subprocess.Popen(
            [sys.executable, str(ROOT / "examples" / "shared_cache.py"), "march"],
            text=True,
            stdout=subprocess.PIPE,
            env=environment(QUORATE_URL=quorate_url),
        )
        for _ in range(2)
    ]
    said = [program.communicate(timeout=GUARD_S)[0].splitlines() for program in programs]
    assert sorted(map(len, said)) == [1, 2]
    assert len({lines[-1] for lines in said}) == 1


@pytest.mark.long("faults")
def test_each_due_job_of_a_schedule_runs_once_on_one_of_two_machines(
    quorate_url: str, quorate_client: quorate.blocking.Client
) -> None:
    jobs = quorate_client.sorted_map("schedule")
    with example(quorate_url, "schedule", "run") as one, example(quorate_url, "schedule", "run") as two:
        for seconds, job in (("3600", "later"), *(("0", f"job {number}") for number in range(6))):
            with example(quorate_url, "schedule", "add", seconds, job) as adding:
                assert adding.line().startswith("added ")
        until(lambda: jobs.size() == 1)
        for running in (one, two):
            running.kill()
    ran = [line.partition(" runs: ")[2] for running in (one, two) for line in running.rest()]
    assert sorted(ran) == [f"job {number}" for number in range(6)]
    with example(quorate_url, "schedule", "list") as listing:
        assert listing.line().endswith(" later")


@pytest.mark.long("faults")
def test_the_outbox_ships_each_order_once_while_nodes_and_programs_are_killed() -> None:
    orders = [f"order {number}" for number in range(300)]
    with quorate.testing.cluster() as cluster, cluster.blocking_client() as client:
        url, shop = cluster.url, client.together("shop 17")
        totals, stock = shop.counter_map("totals"), shop.counter("stock")
        shipping = shop.work_queue("shipping")

        def run(*arguments: str) -> str:
            with example(url, "outbox", *arguments) as running:
                assert running.process.wait(timeout=2 * GUARD_S) == 0
            return running.rest()[-1]

        def shipped() -> int:
            parts = shop.transact((totals.get, "shipped"), (stock.get,), (shipping.size,), timeout=GUARD_S)
            assert sum(parts) == 290
            return parts[0]

        assert run("stock", "290") == "290 received = 290 in stock + 0 to ship + 0 shipped"
        for number, node in enumerate(cluster.nodes):
            before, ids = shipped(), orders[: 100 * number + 100]
            with (
                example(url, "outbox", "ship"),
                example(url, "outbox", "order", *ids),
                example(url, "outbox", "order", *reversed(ids)),
            ):
                until(lambda: shipped() >= before + 5)  # noqa: B023
                node.kill()
                before = shipped()
                until(lambda: shipped() > before or shop.set("orders").size() >= min(len(ids), 290))  # noqa: B023
            node.start().wait()
        with example(url, "outbox", "ship"):
            run("order", *orders)
            until(lambda: shipped() == 290)
        assert run("books") == "290 received = 0 in stock + 0 to ship + 290 shipped"
        books = [entry.value for entry in shop.log("books").read()]
    sold, sent = (sorted(id for kind, id in books if kind == wanted) for wanted in ("sold", "shipped"))
    assert sold == sent
    assert len(sold) == len(set(sold)) == 290


def test_programs_share_sites_anew_when_one_joins_or_is_killed(quorate_url: str) -> None:
    sites = {f"{letter}.org" for letter in "abcdefgh"}

    def share(line: str, members: int) -> set[str]:
        about, _, found = line.partition(" watches ")
        assert about.endswith(f" of {members}")
        return set(found.split())

    with example(quorate_url, "share_sites", *sites) as one:
        assert share(one.line(), 1) == sites
        with example(quorate_url, "share_sites", *sites) as two:
            parts = share(one.line(), 2), share(two.line(), 2)
            assert parts[0] | parts[1] == sites
            assert not parts[0] & parts[1]
        assert share(one.line(), 1) == sites


@pytest.mark.long("scenarios")
def test_all_see_the_bids_of_an_auction(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    # On a busy computer, the lot would be sold before the last bidder has started.
    rules = (ROOT / "examples/auction_house.py").read_text()
    assert "PATIENCE_S = 10\n" in rules
    (tmp_path / "auction_house.py").write_text(rules.replace("PATIENCE_S = 10\n", "PATIENCE_S = 600\n"))
    monkeypatch.syspath_prepend(tmp_path)
    with (
        quorate.testing.cluster(nodes=1, machines=["auction_house"]) as cluster,
        example(cluster.url, "auction", "follow") as follower,
    ):
        assert follower.line() == "the doors are open"
        for who, amount, answer in (
            ("ann", "10", "yours is the highest bid"),
            ("bob", "9", "somebody has bid more: ann 10"),
            ("bob", "12", "yours is the highest bid"),
        ):
            with example(cluster.url, "auction", "bid", "lamp", who, amount) as bidder:
                assert bidder.line() == answer
        assert [follower.line() for _ in range(2)] == ["lamp: ann bids 10", "lamp: bob bids 12"]


def test_a_lot_is_sold_ten_seconds_after_the_last_bid(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(ROOT / "examples")
    house = quorate.testing.machine(importlib.import_module("auction_house").AuctionHouse)
    assert house.call("bid", "lamp", "ann", 10)
    house.advance(9)
    assert house.call("bid", "lamp", "bob", 12)
    house.advance(9)
    assert not house.call("bid", "lamp", "ann", 12)
    house.advance(1)
    with pytest.raises(quorate.CommandRefused, match="lamp is sold to bob"):
        house.call("bid", "lamp", "ann", 20)


# --- Web servers --------------------------------------------------------------------------------------


class Server:
    """A web server that runs an example on a free port."""

    def __init__(self, log: Path, url: str, *command: str) -> None:
        self._log = log
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-m", *command],
                stdout=output,
                stderr=output,
                env=environment(QUORATE_URL=url),
                start_new_session=True,
            )

    def ask(self, method: str, path: str) -> tuple[int, Any]:
        """Sends a request. Returns the status and the content of the answer."""
        host = until(lambda: re.search(r"http://(127\.0\.0\.1:\d+)", self._log.read_text()), self._check)[1]
        with contextlib.closing(until(lambda: self._connected(host), self._check)) as connection:
            connection.request(method, path)
            answer = connection.getresponse()
            return answer.status, json.load(answer)

    def _connected(self, host: str) -> HTTPConnection | None:
        """A connection, or None if the server does not listen yet."""
        connection = HTTPConnection(host, timeout=GUARD_S)
        try:
            connection.connect()
        except ConnectionRefusedError:
            return None
        return connection

    def _check(self) -> None:
        assert self.process.poll() is None, self._log.read_text()

    def stop(self) -> None:
        """Stops the server as a service manager does."""
        self.process.terminate()
        assert self.process.wait(timeout=GUARD_S) == 0, self._log.read_text()

    def end(self) -> None:
        """Kills the server and its workers, if they still run."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


@contextlib.contextmanager
def server(log: Path, url: str, *command: str) -> Iterator[Server]:
    running = Server(log, url, *command)
    try:
        yield running
    finally:
        running.end()


def until(probe: Callable[[], Any], check: Callable[[], None] = lambda: None) -> Any:
    """Waits until ``probe`` returns something true, and returns that."""
    deadline = time.monotonic() + GUARD_S
    while not (found := probe()):
        check()
        assert time.monotonic() < deadline, "it took too long"
        time.sleep(0.05)
    return found


@pytest.mark.long("scenarios")
def test_the_job_of_a_fastapi_service_outlives_its_worker(
    quorate_url: str, quorate_client: quorate.blocking.Client, tmp_path: Path
) -> None:
    command = ("uvicorn", "--app-dir", str(ROOT / "examples"), "fastapi_scheduler:app")
    with server(tmp_path / "log", quorate_url, *command, "--workers", "3", "--port", "0") as service:
        until(quorate_client.value("last scheduler").get)
        status, answer = service.ask("GET", "/")
        assert status == 200
        os.kill(int(answer["scheduler"].rpartition("/")[2]), signal.SIGKILL)
        until(lambda: service.ask("GET", "/")[1]["scheduler"] not in (None, answer["scheduler"]))
        until(lambda: service.ask("GET", "/")[1]["runs"] > answer["runs"])
        service.stop()


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("options", [("2",), ("4", "--preload")], ids=["each worker loads it", "preloaded"])
def test_one_request_at_a_time_makes_the_report_of_a_flask_application(
    quorate_url: str, quorate_client: quorate.blocking.Client, tmp_path: Path, options: tuple[str, ...]
) -> None:
    progress = quorate_client.value("report progress")
    command = ("gunicorn", "--chdir", str(ROOT / "examples"), "flask_lock:app", "--bind", "127.0.0.1:0")
    with server(tmp_path / "log", quorate_url, *command, "--workers", *options) as service:

        def make_until_killed() -> None:
            with contextlib.suppress(OSError, HTTPException):
                service.ask("POST", "/report?pages=1000000")

        first = threading.Thread(target=make_until_killed)
        first.start()
        worker = until(progress.get)["worker"]
        status, answer = service.ask("POST", "/report?pages=1")
        assert (status, answer["progress"]["worker"]) == (409, worker)
        os.kill(worker, signal.SIGKILL)
        first.join()
        until(lambda: service.ask("POST", "/report?pages=1")[0] == 200)
        service.stop()


# --- Forked workers -----------------------------------------------------------------------------------


@pytest.mark.long("faults")
def test_each_file_is_counted_once_though_workers_are_killed_and_interrupted(
    quorate_url: str, quorate_client: quorate.blocking.Client, tmp_path: Path
) -> None:
    counts = quorate_client.map("word counts")
    files = {str(tmp_path / f"{number}.txt"): number for number in range(8)}
    for name, words in files.items():
        Path(name).write_text("word " * words)
    pipe = str(tmp_path / "pipe")
    os.mkfifo(pipe)  # Its worker waits for the test to write.

    def start() -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, str(ROOT / "examples" / "worker_pool.py"), *files, pipe],
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment(QUORATE_URL=quorate_url),
            start_new_session=True,
        )

    with start() as program:
        assert program.stdout is not None
        lines = [program.stdout.readline() for _ in range(len(files) + 1)]
        workers = {line.split()[3]: int(line.split()[1]) for line in lines}
        assert workers.keys() == {*files, pipe}
        until(lambda: counts.size() == len(files))
        os.kill(workers[pipe], signal.SIGKILL)
        assert program.communicate(timeout=GUARD_S)[1].startswith("a worker was killed")
        assert program.returncode == 1
    with start() as program:
        assert program.stdout is not None
        assert program.stdout.readline().endswith(f"counts {pipe}\n")
        os.killpg(program.pid, signal.SIGINT)
        Path(pipe).write_text("word " * 100)
        assert program.communicate(timeout=GUARD_S) == ("", "")
        assert program.returncode == 130
    assert counts.get(pipe) == 100
    with start() as program:
        assert program.communicate(timeout=GUARD_S) == (f"{sum(files.values()) + 100} words\n", "")


def test_two_releases_of_a_service_share_accounts_and_rate_limits(quorate_url: str) -> None:
    with (
        example(quorate_url, "accounts", "serve", "--release", "1") as old,
        example(quorate_url, "accounts", "serve", "--release", "2") as new,
    ):
        assert (old.line(), new.line()) == ("release 1 is registered", "release 2 is registered")
        with example(quorate_url, "accounts", "deposit", "ann", "1", "2", "3", "4", "5") as caller:
            assert [caller.line() for _ in range(5)] == [
                "AccountV1(balance=1)",
                "AccountV2(balance=3, last_deposit=2)",
                "AccountV1(balance=6)",
                "AccountV2(balance=10, last_deposit=4)",
                "too many deposits",
            ]
        old.kill()
        with example(quorate_url, "accounts", "deposit", "bob", "7") as caller:
            assert caller.line() == "AccountV2(balance=7, last_deposit=7)"
