"""What a node does beside serving, on simulated clocks."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing
from structlog.testing import capture_logs

import quorate
from quorate.ops.nodes import issuing
from quorate.ops.nodes.issuing import create_ca, create_node
from quorate.primitives.wire.ids import NodeId
from quorate.router.tls.certificates import Credentials
from quorate.shards.frontends.monitoring.measured import CertificateState
from quorate.shards.node.maintenance import (
    HAND_OVER_PATIENCE_S,
    log_expired_tokens,
    watch_certificates,
    watch_space,
)
from quorate.shards.replica.interfaces.surroundings import Shortage
from quorate.shards.replica.system.access import TOKEN_EXPIRY_PREFIX
from quorate.shards.runtime.process.certificate import NodeCertificateCheck
from tests.helpers.stepped_engines import Engines


async def test_clients_wait_for_another_node_only_if_one_could_take_over_from_a_full_one(
    autojump_clock: trio.testing.MockClock,
) -> None:
    engines = Engines()
    engines.run(8000)
    engine = engines.up[NodeId(1)]
    shortage = Shortage.LOW
    space: Any = SimpleNamespace(
        check=lambda former: shortage,
        free=0,
        spare=0,
        table_bytes=0,
        reserve=1 << 20,
        should_create_ballast=False,
    )
    waker: Any = SimpleNamespace(wake=lambda: None)

    async def is_full_after(seconds: float) -> bool:
        with trio.move_on_after(seconds):
            await watch_space(space, engine, waker)
        return engine.disk.is_full

    assert not await is_full_after(1)
    assert await is_full_after(HAND_OVER_PATIENCE_S + 1)
    engine.disk.is_full = False
    engines.crash(2)
    engines.crash(3)
    engines.run(20)
    assert await is_full_after(0.1)
    # The node may soon have made enough room for what frees space.
    shortage = Shortage.SEVERE
    assert not await is_full_after(0.1)


def expired(folder: Path) -> None:
    create_node(folder, "n1", (), 0, force=True)


def not_yet_valid(folder: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(issuing, "_BACKDATE_BY", -timedelta(hours=1))
        create_node(folder, "n1", (), 1, force=True)


def of_another_ca(folder: Path) -> None:
    create_ca(folder / "other", 1)
    create_node(folder / "other", "n1", (), 1)
    for name in ("n1.crt", "n1.key"):
        (folder / "other" / name).replace(folder / name)


@pytest.mark.parametrize(
    ("spoil", "reason"),
    [
        (expired, "its certificate has expired"),
        (not_yet_valid, "its certificate is not valid yet"),
        (of_another_ca, "its certificate is not signed by the given CA"),
    ],
)
async def test_a_certificate_that_works_is_not_replaced_by_one_that_does_not(
    tmp_path: Path,
    spoil: Callable[[Path], None],
    reason: str,
    autojump_clock: trio.testing.MockClock,
    capsys: pytest.CaptureFixture[str],
) -> None:
    create_ca(tmp_path, 100)
    create_node(tmp_path, "n1", (), 50)
    files = quorate.Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key")
    credentials = Credentials(files, check=NodeCertificateCheck())
    first, news = credentials.accepting, CertificateState()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_certificates, credentials, ["localhost"], [], news)
        await trio.sleep(5)
        assert (news.warnings, news.is_refused) == ([], False)
        ends = list(news.ends)

        spoil(tmp_path)
        await trio.sleep(5)
        (warning,) = news.warnings
        assert warning.startswith("new certificate files are not used, the former ones stay in use: ")
        assert f"{files.cert}: {reason}" in warning
        assert capsys.readouterr().err.count(warning) == 1
        assert credentials.accepting is first
        assert (news.is_refused, news.ends) == (True, ends)

        create_node(tmp_path, "n1", (), 50, force=True)
        await trio.sleep(5)
        assert credentials.accepting is not first
        assert (news.warnings, news.is_refused) == ([], False)
        nursery.cancel_scope.cancel()


async def test_the_warning_about_unusable_files_lasts_exactly_as_long_as_they(
    tmp_path, autojump_clock, monkeypatch
):
    monkeypatch.setattr("quorate.shards.node.maintenance.REMIND_S", 20.0)
    create_ca(tmp_path, 100)
    create_node(tmp_path, "n1", (), 50)
    files = quorate.Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key")
    news = CertificateState()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_certificates, Credentials(files), ["localhost"], [], news)
        good = files.key.rename(tmp_path / "good")
        for _ in range(10):
            await trio.sleep(5)
            assert news.is_refused
        good.rename(files.key)
        await trio.sleep(2)
        assert (news.warnings, news.is_refused) == ([], False)
        nursery.cancel_scope.cancel()


async def test_a_node_that_refuses_new_files_keeps_warning_of_the_former_ones(
    tmp_path, autojump_clock, monkeypatch, capsys
):
    monkeypatch.setattr("quorate.shards.node.maintenance.REMIND_S", 20.0)
    create_ca(tmp_path, 100)
    create_node(tmp_path, "n1", (), 10)
    files = quorate.Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key")
    credentials, news = Credentials(files), CertificateState()
    with trio.move_on_after(5):
        await watch_certificates(credentials, ["localhost"], [], news)
    (ends_soon,) = news.warnings

    files.cert.write_text("no certificate")
    async with trio.open_nursery() as nursery:  # The job starts anew when a standby takes over.
        nursery.start_soon(watch_certificates, credentials, ["localhost"], [], news)
        await trio.sleep(10)
        assert news.warnings == [news.refusal, ends_soon]
        capsys.readouterr()
        await trio.sleep(20)
        assert capsys.readouterr().err.count(ends_soon) == 1
        nursery.cancel_scope.cancel()


async def test_a_node_that_has_no_certificate_that_works_takes_any(tmp_path: Path) -> None:
    """So a list of revoked certificates takes effect, too, while the node's own one has expired."""
    create_ca(tmp_path, 1)
    expired(tmp_path)
    files = quorate.Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key")
    credentials = Credentials(files, check=NodeCertificateCheck())
    expired(tmp_path)
    assert credentials.refresh()


class Leader:
    """What a node that leads group 0 knows of the cluster."""

    leads_cluster = True

    def __init__(self, expires_s: float) -> None:
        self.settings = {TOKEN_EXPIRY_PREFIX + "short": int(expires_s)}
        self.logged: list[bytes] = []

    async def log(self, record: bytes) -> int:
        self.logged.append(record)
        return 0


async def test_a_leader_whose_clock_is_wrong_deletes_no_token(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = time.time()
    leader: Any = Leader(now_s + 86_400)
    monkeypatch.setattr(time, "time", lambda: now_s)
    with capture_logs() as said, trio.move_on_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(log_expired_tokens, leader)
            await trio.sleep(10)
            now_s += 365 * 86_400
    assert not leader.logged
    assert [one["token"] for one in said] == ["short"]
