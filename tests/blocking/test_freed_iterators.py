"""An iterator that has ended keeps neither itself nor its caller's variables in memory."""

from __future__ import annotations

import gc
import weakref
from contextlib import suppress

import pytest

import quorate
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster


class Variable:
    pass


def listed(entries):
    items = entries.items()
    assert list(items) == [("k", 1)]
    return items


def deleted(entries):
    events = entries.watch()
    entries.delete()
    with suppress(quorate.Deleted):
        list(events)
    return events


@pytest.mark.parametrize("end", [listed, deleted])
def test_an_iterator_that_has_ended_is_freed(client, end):
    def use():
        entries, variable = client.map(f"freed when {end.__name__}"), Variable()
        entries.put("k", 1)
        return weakref.ref(end(entries)), weakref.ref(variable)

    def is_freed():
        client.counter("another call").increment()  # The client's thread remembers its last call.
        gc.collect()
        return not any(reference() for reference in references)

    references = use()
    wait_until(is_freed)
