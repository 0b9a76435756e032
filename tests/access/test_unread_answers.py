"""At every way in, a user that reads nothing takes bounded memory, and others are still served."""

import pytest

from tests.access.table import rule

pytestmark = pytest.mark.cluster

VALUE = bytes(512 << 10)
EVENTS = 16
"""The unread events have 2,400 MiB together, and the unread answers 1,000."""
WORKING_MIB = 64
"""For the values in the store and its caches, and for copies on their way to a connection."""


@rule("reads-nothing")
def test_a_client_that_reads_nothing_takes_bounded_memory_and_others_are_served(growth, way):
    way.store(VALUE)
    watcher, reader, other = way.connect(), way.connect(), way.neighbour()
    assert watcher.read() and reader.read()

    with growth.of(way.pids):
        watcher.leave_events_unread()
        for _ in range(EVENTS):
            way.store(VALUE)
        growth.settle(other.read)
    assert growth.mib < way.unread_events_mib + WORKING_MIB

    with growth.of(way.pids):
        reader.leave_answers_unread()
        growth.settle(other.read)
    assert growth.mib < way.unread_answers_mib + WORKING_MIB
    assert other.read()
