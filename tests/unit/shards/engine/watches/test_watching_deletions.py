"""Watches of a primitive that is deleted: what they still send, and how they end."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.ids import PrimitiveId, Revision
from quorate.primitives.wire.records import Open, encode_answer, encode_open
from quorate.router.wire.watchframes import WatchFlag
from tests.unit.shards.engine.watches.watch_stage import Stage, number

pytestmark = pytest.mark.interpreted


def test_a_deletion_ends_lagging_streams_without_a_watermark() -> None:
    """The events that they lack are deleted with the primitive."""
    stage = Stage()
    slow, other = stage.client(5), stage.client(6)
    slow.watch(1, credit=1)
    other.watch(1)
    stage.rounds()
    revisions = [stage.put(number(n), b"0123456789") for n in range(5)]
    stage.rounds()
    assert slow.marked[1] < revisions[1]
    stage.delete()
    slow.allow(1, 100)
    stage.rounds()
    assert slow.marked[1] < revisions[1]
    assert [client.ended for client in (slow, other)] == 2 * [{1: Code.UNKNOWN_PRIMITIVE}]
    assert [event.revision for event in other.events[1]][:-1] == revisions


def test_a_watch_resumed_behind_a_deletion_gets_no_watermark_before_it_ends() -> None:
    stage = Stage()
    before = stage.put(b"a")
    stage.put(b"b")
    stage.delete()
    deleted = stage.group.applier.revision
    client = stage.client(5)
    client.watch(1, after=before)
    client.watch(2, after=deleted)
    assert stage.rounds() == 1, "it waits, without a round of its own"
    assert client.marked == {1: before, 2: deleted}
    assert client.covered == {2}, "what had the deletion lacks nothing"
    [(origin, _)] = stage.routed
    stage.watching.on_answer(origin, encode_answer(Code.UNKNOWN_PRIMITIVE, 0))
    stage.rounds()
    assert client.ended == {1: Code.UNKNOWN_PRIMITIVE, 2: Code.UNKNOWN_PRIMITIVE}
    assert client.marked[1] == before
    assert stage.watching.streams == 0


def test_an_unconfirmed_watch_continues_when_its_partition_opens() -> None:
    """Another primitive in the slot was deleted."""
    stage = Stage()
    before = stage.put(b"a")
    stage.delete()
    client = stage.client(5)
    primitive = PrimitiveId(stage.slot, Revision(stage.group.applier.revision + 50))
    client.watch(1, after=before, primitive_revision=primitive.revision)
    stage.rounds()
    assert client.covered == set()
    opening = Open(stage.slot, primitive, 0, MapMachine.TYPE, stage.group.applier.revision, b"")
    stage.group.apply(encode_open(opening))
    stage.primitive = primitive
    revision = stage.put(b"k")
    stage.rounds()
    assert client.received() == [(revision, b"k", b"v")]
    assert client.covered == {1}


def test_values_replaced_in_the_round_of_a_deletion_are_sent() -> None:
    stage = Stage()
    stage.put(b"k", b"one")
    client = stage.client(5)
    client.watch(1, flags=WatchFlag.PREVIOUS)
    stage.rounds()
    stage.put(b"k", b"two")
    stage.delete()
    stage.rounds()
    events = [(event.kind, event.previous) for event in client.events[1]]
    assert events == [(EventKind.PUT, b"one"), (EventKind.DELETED, None)]
    assert client.ended == {1: Code.UNKNOWN_PRIMITIVE}


def test_events_whose_replaced_values_are_gone_are_not_sent_without_them() -> None:
    """A replica that catches up applies the deletion and drops the rows in one round."""
    stage = Stage()
    start = stage.put(b"k", b"one")
    client = stage.client(5)
    client.watch(1, flags=WatchFlag.PREVIOUS)
    client.watch(2)
    stage.rounds()
    stage.put(b"k", b"two")
    stage.delete()
    stage.group.settle()
    stage.rounds()
    assert client.events[1] == []
    assert client.marked[1] == start
    assert [event.kind for event in client.events[2]] == [EventKind.PUT, EventKind.DELETED]
    assert client.ended == {1: Code.UNKNOWN_PRIMITIVE, 2: Code.UNKNOWN_PRIMITIVE}
