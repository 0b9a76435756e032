"""A queue loses no element when an outage of the database stops the node."""

import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import quorate.blocking
from quorate.bench.verify.postgres.relay import Relay
from quorate.bench.verify.postgres.server import url_of
from quorate.primitives.types.queue.machine import Op, QueueMachine
from tests.compat.small_client import OK, OPS, SmallClient
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def begin_take(taker, name):
    """Sends a take that is never repeated or withdrawn. Returns when the node has received it."""

    def send_only(group, record):
        taker.send(OPS, struct.pack(">IQI", 12 + len(record), taker.request + 1, group) + record)
        return OK, 0, b""

    queue = taker.create(name, QueueMachine.TYPE, 0)
    taker.ask = send_only
    taker.command(queue.slot, queue[:2], 0, QueueMachine.TYPE, Op.TAKE, [])
    taker.keep_alive()


@pytest.mark.long("faults")
def test_an_element_offered_before_the_node_stops_returns_if_its_taker_never_does(cluster, server):
    with closing(Relay(server.port)) as relay:
        cluster.start(0, database=url_of(relay.port))
        host, port = cluster.addresses[0].split(":")
        with (
            ThreadPoolExecutor(1) as pool,
            quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client,
            closing(SmallClient([(host, int(port))])) as taker,
        ):
            jobs = client.queue("jobs")
            jobs.offer("early")
            assert jobs.poll() == "early"
            begin_take(taker, "jobs")
            assert jobs.poll() is None  # It follows the take in the log, so the take waits now.
            relay.drop()
            offer = pool.submit(jobs.offer, "late")
            # The taker stays connected, so only the node's stop can mark its call as unanswered.
            cluster.wait_for_log(0, "the node stops serving")
            relay.heal()
            offer.result(GUARD_S)
            wait_until(jobs.size, state=cluster.running[0].said)  # The taker's session expires.
            assert [jobs.poll(), jobs.poll()] == ["late", None]
