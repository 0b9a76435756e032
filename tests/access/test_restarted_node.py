"""A node that was away while rights changed serves no client until it knows them."""

from __future__ import annotations

from contextlib import suppress

import pytest

from quorate.shards.frontends.grpc.wire.status import Status
from tests.access.sites import GUEST, Restarted, RestartedOpen, User
from tests.access.table import COLUMNS, rule
from tests.access.way import Refused
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster


def way_of_guest(column, site):
    return COLUMNS[column].way(site, site.restarted, User(GUEST))


@rule("missed-users")
def test_a_node_that_missed_a_change_of_rights_serves_no_client_before_its_first_news(cell, sites):
    with way_of_guest(cell.column, sites.get(Restarted)) as way:
        way.store(b"before")
        with pytest.raises(Refused) as caught:
            way.connect().write()
        assert caught.value.status in (Status.UNAVAILABLE, Status.UNKNOWN)
        assert way.stored() == b"before"


@pytest.mark.long("gate")
@pytest.mark.parametrize("column", ["native", "etcd-grpc"])  # The gRPC API opens no session then.
def test_without_access_control_a_restarted_node_serves_while_group_0_has_no_leader(column, sites):
    with way_of_guest(column, sites.get(RestartedOpen)) as way:
        way.store(b"before")

        def has_written():
            with suppress(Refused):
                way.connect().write(b"after")
            return way.stored() == b"after"

        wait_until(has_written)
