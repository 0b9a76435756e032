"""``QUORATE_SALT`` decides where the names of a new cluster lie."""

from __future__ import annotations

from pathlib import Path

import pytest

import quorate
from quorate.testing import cluster

pytestmark = pytest.mark.cluster


async def salt_of_a_new_cluster() -> bytes:
    async with cluster(1, groups=1) as running, running.client() as client:
        return (await client.shard_map()).salt


async def test_a_new_cluster_has_the_chosen_salt(monkeypatch: pytest.MonkeyPatch) -> None:
    for text, salt in (("7", bytes(15) + b"\7"), (" " + "aB" * 16, b"\xab" * 16)):
        monkeypatch.setenv("QUORATE_SALT", text)
        assert await salt_of_a_new_cluster() == salt


async def test_each_cluster_draws_its_own_salt_unless_one_is_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUORATE_SALT")
    assert await salt_of_a_new_cluster() != await salt_of_a_new_cluster()


async def test_a_cluster_keeps_the_salt_that_it_was_founded_with(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for text in ("1", "2"):
        monkeypatch.setenv("QUORATE_SALT", text)
        async with quorate.embedded(tmp_path) as client:
            assert await client.counter("starts").increment() == int(text)
            assert (await client.shard_map()).salt == bytes(15) + b"\1"


@pytest.mark.parametrize("text", ["pepper", "0x7", "f" * 33])
def test_a_malformed_salt_is_refused_by_name(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setenv("QUORATE_SALT", text)
    with pytest.raises(quorate.StartError, match=f"QUORATE_SALT='{text}': expected at most 32"), cluster(1):
        pass
