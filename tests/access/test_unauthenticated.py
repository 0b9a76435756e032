"""At every way in, unauthenticated clients take bounded memory, and a valid user is still served."""

import resource
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random

import pytest

from tests.access.table import rule
from tests.access.way import push
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster

GROWTH_MIB = 128
"""The bound in docs/run/threat-model.md."""
CROWD, FLOOD = 1000, 200
"""Connections. Where the protocol allows it, each one of the flood tries 16 tokens."""
DIALLING = 8
"""Handshakes at a time, so that the node never waits for the test."""


@pytest.fixture(autouse=True)
def _enough_descriptors():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2 * CROWD), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def dial(way):
    """An unauthenticated connection; None if the server has closed it during TLS, as it may."""
    with suppress(ConnectionError, ssl.SSLError):
        return way.dial(way.certificate)
    return None


def assert_served_and_bounded(way, growth):
    """The first try must succeed, from the same address as the others, with a token that is new to the
    node."""
    caller = way.connect()
    assert caller.read()
    growth.settle(caller.read, rounds=10)
    assert way.stored() == b"0"
    caller.call()
    assert growth.mib < GROWTH_MIB


@rule("bad-logins")
def test_a_flood_of_bad_logins_keeps_no_user_out(growth, way):
    expired, random = way.site.user(way.role, lifetime_s=0.1), Random(0)

    def letters(count):
        return "".join(random.choices("abcdefghijkmnpqrstuvwxyz23456789", k=count))

    def tokens():
        while True:
            yield expired.token
            yield f"quorate_{way.user.token_id}_{letters(32)}"
            yield f"quorate_{letters(12)}_{letters(32)}"

    way.store()
    wait_until(lambda: time.time() > expired.expires_s)
    bad = tokens()
    logins = [way.logins(bad) for _ in range(FLOOD)]
    with growth.of(way.pids), ThreadPoolExecutor(DIALLING) as threads:
        links = list(filter(None, threads.map(dial, FLOOD * [way])))
        for link, data in zip(links, logins, strict=False):  # All at once.
            push(link, data)
        assert_served_and_bounded(way, growth)


@rule("crowd")
def test_a_thousand_unauthenticated_connections_keep_no_user_out(growth, way):
    way.store()
    beginnings = way.unfinished()

    def join(number):
        if number % 5 == 0:  # Nothing at all, or the beginning of a TLS record.
            push(way.dial_tcp(), b"\x16\x03\x01\x3f\xff" + bytes(16000) if number % 10 else b"")
        elif link := dial(way):
            push(link, beginnings[number % len(beginnings)])

    with growth.of(way.pids), ThreadPoolExecutor(DIALLING) as threads:
        list(threads.map(join, range(CROWD)))
        assert_served_and_bounded(way, growth)
