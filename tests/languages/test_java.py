"""The Java client, through the scenarios of java/Scenarios.java."""

from __future__ import annotations

import os
import shlex
import signal
import socket
import subprocess
import threading
from contextlib import contextmanager

import pytest

import quorate.blocking
from quorate.router.languages.schema import load, to_pascal_case
from tests.helpers.devprocess import COMMAND, ROOT, Dev, environment, free_port
from tests.helpers.waiting import GUARD_S
from tests.languages.jvm import java, maven, needs_java
from tests.languages.revoking import REASONS, below_intermediates, revoking

pytestmark = [pytest.mark.cluster, needs_java]
long = pytest.mark.long("languages")
SCENARIOS = ROOT / "tests/languages/java/Scenarios.java"
LONG_SCENARIOS = (
    "bulk",
    "cancels",
    "deposals",
    "attempts",
    "namespaces",
    "interrupts",
    "keys",
    "consumers",
    "order",
    "stops",
    "listeners",
)
EXAMPLE = ROOT / "examples/java/src/main/java/LeaderElection.java"


@pytest.fixture
def start(node, tmp_path):
    program = tmp_path / "quorate"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(COMMAND)} "$@"\n')
    program.chmod(0o700)

    @contextmanager
    def started(*arguments, main=SCENARIOS, url=node.url, code=0, **more):
        env = environment(QUORATE_URL=url, QUORATE_PROGRAM=str(program), **more)
        with subprocess.Popen([*java(main), *arguments], env=env, stdout=subprocess.PIPE, text=True) as one:
            guard = threading.Timer(2 * GUARD_S, one.kill)
            guard.start()
            try:
                yield one
                assert one.wait() == code
            finally:
                guard.cancel()
                one.kill()

    return started


@pytest.mark.parametrize("name", ["basics", *(pytest.param(one, marks=long) for one in LONG_SCENARIOS)])
def test_the_scenario_holds(start, name):
    with start(name) as process:
        process.wait()


@long
@pytest.mark.parametrize("name", ["stalls", "unreached"])
def test_the_scenario_holds_without_a_cluster(start, name):
    with start(name, url=f"quorate://127.0.0.1:{free_port(1)}") as process:
        process.wait()


@long
def test_the_service_understands_every_method(start):
    with start("methods") as process:
        lines = [line.strip().split(" ", 1) for line in process.stdout]
    outcomes = {
        name.removeprefix("Distributed").replace("Primitives", "Client").replace("await", "wait").lower(): how
        for name, how in lines
    }
    wanted = {
        f"{one.name}.{to_pascal_case(it.name)}".lower() for one in load().services for it in one.methods
    }
    assert wanted - set(outcomes) == {"session.open", "session.batch", "client.transact", "semaphore.resize"}
    failed = {name: how for name, how in outcomes.items() if how.split()[0] not in ("ok", "TimedOut")}
    assert set(failed) <= {f"machine.{name}" for name in ("ask", "call", "drop", "retry", "upgrade")}, str(
        failed
    )


@long
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_a_failed_proxy_ends_grants_but_no_watch(start, fault):
    with start("outage") as process:
        child = int(process.stdout.readline().split()[1])
        assert child
        os.kill(child, fault)
        process.stdout.readline()
        if fault == signal.SIGSTOP:
            os.kill(child, signal.SIGCONT)


@long
def test_a_killed_node_with_tls_ends_no_grant_and_no_watch(start):
    port = free_port(2)
    with Dev("--tls", "--grpc", str(port)) as dev:
        files = dev.wait_for(r"ready: .*\?(\S+)")[1]
        url = f"quorates+grpc://127.0.0.1:{port},127.0.0.1:{port + 1}?{files}"
        with start("failover", url=url) as process:
            assert process.stdout.readline() == "break 0\n"
            dev.kill(next(iter(dev.pids)))


@long
def test_python_succeeds_the_killed_leader_of_the_example(start, node):
    with quorate.blocking.connect(node.url) as client, start(main=EXAMPLE, code=-signal.SIGKILL) as process:
        assert process.stdout.readline().startswith(f"pid {process.pid}: term ")
        assert process.stdout.readline() == "Elected leader!\n"
        process.kill()
        client.election("example").stand("python", timeout=GUARD_S).resign()


@long
def test_maven_builds_the_jar_and_javadoc_without_warnings():
    maven("package", "javadoc:javadoc")


@long
def test_a_proxy_on_a_unix_socket_needs_its_secret(start, node, tmp_path_factory, capfd):
    folder = tmp_path_factory.mktemp("unix")
    where = {"QUORATE_PROXY": f"unix:{folder}/s", "QUORATE_PROXY_SECRET_FILE": f"{folder}/secret"}
    command = [*COMMAND, "proxy", "--url", node.url, "--listen", where["QUORATE_PROXY"]]
    with subprocess.Popen(command, env=environment(**where), stdout=subprocess.PIPE) as served:
        try:
            served.stdout.readline()
            with start("connects", **where), start("connects", code=1, QUORATE_PROXY_SECRET="wrong", **where):
                pass
        finally:
            served.kill()
    said = capfd.readouterr().err
    assert "UnauthenticatedException: cannot connect" in said
    assert "SO_KEEPALIVE" not in said


@long
def test_a_new_client_does_not_give_up_its_only_address_after_five_seconds(start):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(GUARD_S)
        url = f"quorate+grpc://127.0.0.1:{silent.getsockname()[1]}"
        with (
            start("connects", url=url, code=1) as process,
            silent.accept()[0],
            pytest.raises(subprocess.TimeoutExpired),
        ):
            process.wait(8)


@long
def test_only_a_revoked_node_and_a_forged_list_are_refused(start, tmp_path, capfd):
    with revoking(tmp_path / "tls") as urls:
        for url, reason in zip(urls, ("", *REASONS), strict=True):
            with start("connects", url=url, code=int(bool(reason))) as process:
                process.wait()
            assert reason in capfd.readouterr().err


@long
def test_a_list_reaches_all_below_its_ca_and_nothing_else(start, tmp_path, capfd):
    with below_intermediates(tmp_path) as cases:
        for url, reason in cases:
            with start("connects", url=url, code=1 if reason else 0) as process:
                process.wait()
            assert reason in capfd.readouterr().err
