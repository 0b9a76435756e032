"""``quorate bench run --delay`` puts distance between the nodes, and from the load to all nodes but one."""

from __future__ import annotations

import socket
from contextlib import closing
from pathlib import Path

import pytest

from quorate.bench.harness.delays import Relays
from quorate.bench.load.runs.registry import SUBJECTS
from quorate.bench.load.runs.results import read_run
from tests.helpers.devprocess import quorate
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]

DELAYED_RUN = ("bench", "run", "--delay", "50ms")


def test_a_relay_keeps_the_order_while_its_delay_falls_and_passes_on_the_end() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, closing(Relays()) as relays:
        relay = relays.add(server.getsockname()[1], 0.05)
        with socket.create_connection(("127.0.0.1", relay.port), GUARD_S) as near, server.accept()[0] as far:
            for number in range(50):
                near.sendall(bytes([number]))
                relay.round_trip_s = 0.001 * (49 - number)
            near.shutdown(socket.SHUT_WR)
            assert b"".join(iter(lambda: far.recv(100), b"")) == bytes(range(50))
            far.sendall(b"!")
            assert near.recv(100) == b"!"


@pytest.mark.parametrize("subject", ["quorate", "etcd"])
def test_a_write_takes_a_round_trip_beside_the_leader_and_two_beside_a_follower(
    subject: str, tmp_path: Path
) -> None:
    """A busy host only adds time, so these are lower bounds."""
    if (reason := SUBJECTS[subject].why_unavailable()) is not None:
        pytest.skip(reason)
    options = (
        f"--subjects {subject} --workloads write --callers 1 --groups 1 --keys 1 --seconds 1 --warm-up 1"
    )
    done = quorate(
        *DELAYED_RUN, *options.split(), "--output", str(tmp_path / "run.json"), timeout=3 * GUARD_S
    )
    assert done.returncode == 0, done.stderr
    measurements = read_run(tmp_path / "run.json").measurements
    assert [(one.shape.beside, one.load.errors) for one in measurements] == [("leader", 0), ("follower", 0)]
    for round_trips, one in enumerate(measurements, start=1):
        assert one.load.p50_ms / one.shape.delay_ms >= round_trips


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--subjects floor", "floor does not support --delay"),
        ("--nodes 1", "--delay needs a follower"),
        ("--context missing", "--delay is for clusters that the run starts"),
    ],
)
def test_a_delay_is_refused_where_it_would_have_no_effect(options: str, reason: str) -> None:
    done = quorate(*DELAYED_RUN, *options.split())
    assert (done.returncode, reason in done.stderr) == (2, True)
