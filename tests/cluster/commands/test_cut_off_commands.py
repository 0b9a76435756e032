"""A command whose host is cut off has been stopped before its successor starts, whatever it holds. One
that still waits for its grant outlasts the outage."""

from __future__ import annotations

import subprocess
import threading
from contextlib import ExitStack

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.devprocess import COMMAND, environment, free_port, quorate
from tests.helpers.relay import Relay
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

HOLDS = [
    "lock run x",
    "lock run x --also y",
    "election run x",
    "semaphore run x --permits 1",
    "read-write-lock write x",
    "work-queue run x",
]
STUBBORN = "trap 'echo term >>log' TERM; while :; do echo first >>log; sleep 0.02; done"
"""It goes on working through its whole grace period."""


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("hold", HOLDS)
def test_a_cut_off_command_is_killed_before_the_next_holder_starts(tmp_path, hold):
    port, relayed, log = free_port(1), free_port(1), tmp_path / "log"
    flags = f"--name n1 --groups 1 --listen 127.0.0.1:{port} --advertise 127.0.0.1:{relayed}"
    with ExitStack() as stack:

        def start(at, script):
            words = [
                *COMMAND,
                *hold.split(),
                "--session-timeout",
                "3s",
                "--grace",
                "2s",
                "--",
                "sh",
                "-c",
                script,
            ]
            variables = environment(QUORATE_URL=f"quorate://127.0.0.1:{at}")
            process = stack.enter_context(subprocess.Popen(words, cwd=tmp_path, env=variables))
            stack.callback(process.kill)
            return process

        node = NodeProcess([*flags.split(), "--data", str(tmp_path / "n1")], tmp_path / "n1.log")
        stack.callback(node.end)
        node.wait_until_ready()
        relay = stack.enter_context(Relay(relayed, port))
        threading.Thread(target=relay.serve_forever).start()
        stack.callback(relay.shutdown)
        if hold.startswith("work-queue"):
            with blocking.connect(f"quorate://127.0.0.1:{port}") as client:
                client.work_queue("x").submit(1)
        first = start(relayed, STUBBORN)
        wait_until(log.exists)
        relay.is_cut = True
        assert start(port, "echo second >>log").wait(GUARD_S) == 0
        assert first.wait(GUARD_S) == 8
    lines = log.read_text().split()
    assert lines[-1] == "second"
    assert "first" in lines[lines.index("term") :], "it had its grace period"


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("hold", [*HOLDS, "client-group join x member"])
def test_a_waiting_command_asks_again_after_an_outage_has_ended_its_lease(tmp_path, hold):
    port, relayed, log = free_port(1), free_port(1), tmp_path / "standby.log"
    flags = f"--name n1 --groups 1 --listen 127.0.0.1:{port} --advertise 127.0.0.1:{relayed}"
    with ExitStack() as stack:

        def start(at, *words, **streams):
            variables = environment(QUORATE_URL=f"quorate://127.0.0.1:{at}")
            process = subprocess.Popen(
                [*COMMAND, *hold.split(), *words], cwd=tmp_path, env=variables, **streams
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        node = NodeProcess([*flags.split(), "--data", str(tmp_path / "n1")], tmp_path / "n1.log")
        stack.callback(node.end)
        node.wait_until_ready()
        relay = stack.enter_context(Relay(relayed, port))
        threading.Thread(target=relay.serve_forever).start()
        stack.callback(relay.shutdown)
        client = stack.enter_context(blocking.connect(f"quorate://127.0.0.1:{port}"))
        if hold.startswith("work-queue"):
            client.work_queue("x").submit(1)
        holder = start(port, "--", "sh", "-c", "touch held; read line", stdin=subprocess.PIPE)
        wait_until((tmp_path / "held").exists)

        def count_sessions():
            return len(
                quorate(
                    "session", "ls", "-w", "simple", url=f"quorate://127.0.0.1:{port}"
                ).stdout.splitlines()
            )

        before = count_sessions()
        short_lease = ["--session-timeout", "2s", "--grace", "0.1s"]
        standby = start(
            relayed, *short_lease, "--", "touch", "ran", stderr=stack.enter_context(log.open("w"))
        )
        wait_until(lambda: count_sessions() > before)
        relay.is_cut = True
        wait_until(lambda: count_sessions() <= before)
        relay.is_cut = False
        assert not (tmp_path / "ran").exists()
        holder.communicate(b"\n", GUARD_S)
        if hold.startswith("work-queue"):
            client.work_queue("x").submit(2)
        assert standby.wait(GUARD_S) == 0, log.read_text()
    assert (tmp_path / "ran").exists()


def test_a_grace_period_that_no_lease_covers_is_refused():
    done = quorate(
        "lock", "run", "x", "--grace", "1h", "--", "true", url=f"quorate://127.0.0.1:{free_port(1)}"
    )
    assert (done.returncode, done.stderr) == (
        2,
        "quorate: --grace 3600 s does not fit into a lease: give at most 1800 s\n",
    )
