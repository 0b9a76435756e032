"""When a node lets input gather between its rounds."""

import os
from contextlib import ExitStack, closing

import pytest

from quorate.router.links.poller import SystemPoller
from quorate.shards.runtime.process.round_pacing import (
    INTERVAL_MAX_S,
    SCARCITY_HOLD_S,
    SENDERS_MIN,
    UPDATE_INTERVAL_S,
    RoundPacer,
    read_cpu_wait_s,
)


class Machine:
    def __init__(self):
        self.now, self.queued, self.senders = 100.0, 7.0, 0
        self.pacer = RoundPacer(self.now, lambda: self.senders, lambda: self.queued)

    def run(self, *, senders, queued_share, seconds=1.1 * UPDATE_INTERVAL_S):
        """Returns the interval after that time."""
        self.senders = senders
        self.now += seconds
        self.queued += seconds * queued_share
        return self.pacer.interval_s(self.now)


@pytest.mark.parametrize(("senders", "queued_share"), [(1, 0.9), (SENDERS_MIN - 1, 0.9), (10_000, 0.02)])
def test_few_clients_or_an_idle_processor_mean_no_pause(senders, queued_share):
    machine = Machine()
    assert {machine.run(senders=senders, queued_share=queued_share) for _ in range(20)} == {0}


def test_the_interval_grows_with_the_clients_up_to_a_bound():
    machine = Machine()
    few, more, all_ = (machine.run(senders=count, queued_share=0.3) for count in (SENDERS_MIN, 64, 10_000))
    assert 0 < few < more < all_ == INTERVAL_MAX_S


def test_pauses_outlast_a_shortage_of_processors_only_for_a_while():
    machine = Machine()
    assert machine.run(senders=100, queued_share=0.3) > 0
    assert machine.run(senders=100, queued_share=0, seconds=SCARCITY_HOLD_S / 2) > 0
    assert machine.run(senders=100, queued_share=0, seconds=SCARCITY_HOLD_S) == 0


def test_pauses_end_when_the_clients_stop_calling():
    machine = Machine()
    assert machine.run(senders=100, queued_share=0.3) > 0
    assert machine.run(senders=3, queued_share=0.3) == 0


def test_the_systems_count_of_queued_time_never_goes_back():
    assert 0 <= read_cpu_wait_s() <= read_cpu_wait_s()


def test_a_poller_counts_each_sender_once():
    with closing(SystemPoller()) as poller, ExitStack() as pipes:
        for data in (b"ab", b"c", b""):
            reading, writing = os.pipe()
            pipes.callback(os.close, reading)
            pipes.callback(os.close, writing)
            poller.watch(reading, lambda reading=reading: os.read(reading, 1))
            os.write(writing, data)
        poller.run_callbacks()
        poller.run_callbacks()
        assert [poller.count_senders(), poller.count_senders()] == [2, 0]
