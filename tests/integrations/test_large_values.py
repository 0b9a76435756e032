"""Values in parts are whole or absent, and leave nothing behind, wherever their writer stops."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

import pytest

import quorate
import quorate.blocking
from quorate.blocking import Client
from quorate.ops.integrations import parts
from quorate.ops.integrations.parts import LargeMap, Parts
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

VALUE = Random(0).randbytes(1 << 20)


class Died(BaseException):
    """Ends a writer without letting it clean up."""


@pytest.fixture
def writer(quorate_url: str) -> Iterator[Client]:
    with quorate.blocking.connect(quorate_url, session_timeout=GUARD_S) as client:
        yield client


def keys(client: Client) -> list[Any]:
    return [key for key in client.sorted_map("pages/parts").keys() if key != "sweeping"]  # noqa: SIM118


def die(*_: Any, **__: Any) -> None:
    raise Died


def test_the_parts_of_a_writer_that_dies_while_sending_go_with_its_session(
    writer: Client, quorate_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(parts, "time", type("Clock", (), {"time": die}))  # It is read after the last part.
    with pytest.raises(Died):
        LargeMap(writer, "pages").put("home", VALUE, ttl=None, timeout=GUARD_S)
    assert len(keys(quorate_client)) == 3
    writer.close()
    wait_until(lambda: not keys(quorate_client))


@pytest.mark.parametrize("has_written", [False, True])
@pytest.mark.parametrize("kind", ["map", "queue"])
def test_a_sweep_keeps_exactly_the_parts_whose_owner_was_written(
    writer: Client, quorate_client: Client, monkeypatch: pytest.MonkeyPatch, kind: str, has_written: bool
) -> None:
    owner = {"map": "pages", "key": "home"} if kind == "map" else {"queue": "jobs"}
    storing = Parts(writer, "pages/parts").store_for_owner(VALUE, owner, None, timeout=GUARD_S)
    with pytest.raises(Died), storing as reference:
        if has_written:
            writer.map("pages").put("home", reference)
            writer.work_queue("jobs").submit_many(["other", {"parts": reference}])
        die()
    writer.close()
    sweeper = Parts(quorate_client, "pages/parts")
    sweeper.sweep()
    assert sweeper.read(reference, timeout=GUARD_S) == VALUE  # Its writer may still be at work.
    monkeypatch.setattr(parts, "OWNER_WRITE_LIMIT_S", -1)
    quorate_client.sorted_map("pages/parts").remove("sweeping")
    sweeper.sweep()
    assert sweeper.read(reference, timeout=GUARD_S) == (VALUE if has_written else None)
    quorate_client.map("pages").clear()
    quorate_client.work_queue("jobs").clear()
    quorate_client.sorted_map("pages/parts").remove("sweeping")
    sweeper.sweep()
    assert keys(quorate_client) == []


def test_a_writer_that_a_sweep_has_overtaken_fails_and_its_value_is_absent(
    quorate_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(parts, "OWNER_WRITE_LIMIT_S", -1)
    pages = LargeMap(quorate_client, "pages")
    with (
        pytest.raises(quorate.Unavailable, match="store it again"),
        pages.prepare_value("home", VALUE, None, timeout=GUARD_S) as reference,
    ):
        pages.parts.sweep()
        pages.map.put("home", reference)
    assert (pages.get("home", timeout=GUARD_S), keys(quorate_client)) == (None, [])


def test_parts_expire_with_their_entry(quorate_client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(parts, "MARGIN_S", 0.0)
    pages = LargeMap(quorate_client, "pages")
    pages.put("home", VALUE, ttl=0.2, timeout=GUARD_S)
    wait_until(lambda: not keys(quorate_client) and not pages.map.size())


@pytest.mark.long("scenarios")
def test_readers_beside_writers_get_one_whole_value(quorate_client: Client) -> None:
    pages, values = LargeMap(quorate_client, "pages"), [bytes([number]) * (2 << 20) for number in range(12)]
    pages.put("home", values[0], ttl=None, timeout=GUARD_S)

    def write_and_read(value: bytes) -> bool:
        pages.put("home", value, ttl=None, timeout=GUARD_S)
        return all(pages.get("home", timeout=GUARD_S) in values for _ in range(3))

    with ThreadPoolExecutor(4) as threads:
        assert all(threads.map(write_and_read, values))
    pages.remove("home", timeout=GUARD_S)
    assert keys(quorate_client) == []
