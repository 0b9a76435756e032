"""What a node counts and logs of the connections that it refuses."""

from __future__ import annotations

import pytest
import trio
import trio.testing
from structlog.testing import capture_logs

from quorate.shards.frontends.gate.refused_clients import ADDRESSES_MAX, WARNING_S, RefusedClients

SILENT = "the client sent no HELLO within 5 s"


@pytest.fixture
def refused() -> RefusedClients:
    return RefusedClients()


async def test_an_address_that_tries_again_and_again_is_logged_once_in_a_while(
    refused: RefusedClients, autojump_clock: trio.testing.MockClock
) -> None:
    with capture_logs() as logged:
        for _ in range(8000):
            refused.note_failed("10.0.0.9", SILENT)
        assert [(line["host"], line["reason"]) for line in logged] == [("10.0.0.9", SILENT)]
        await trio.sleep(WARNING_S)
        refused.note_failed("10.0.0.9", SILENT)
    assert [line.get("others") for line in logged] == [None, "7999"]
    assert refused.failed == 8001


async def test_other_reasons_and_addresses_are_logged_up_to_a_number(refused: RefusedClients) -> None:
    with capture_logs() as logged:
        refused.note_failed("10.0.0.9", SILENT)
        refused.note_failed("10.0.0.9", "there is no user eve", "eve")
        for number in range(100):
            refused.note_failed(f"10.0.1.{number}", SILENT)
    assert logged[1]["user"] == "eve"
    assert len(logged) == ADDRESSES_MAX
    assert refused.failed == 102


async def test_too_many_connections_are_counted_apart(refused: RefusedClients) -> None:
    with capture_logs() as logged:
        refused.note_over_limit("the node already has 2 clients")
        refused.note_over_limit("the node already has 2 clients")
    assert [line["refused"] for line in logged] == [1]
    assert (refused.over_limit, refused.failed) == (2, 0)
