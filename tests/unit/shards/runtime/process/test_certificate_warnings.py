"""A node warns of certificates that expire soon or name another host."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta, tzinfo
from pathlib import Path

import pytest

from quorate.ops.nodes.issuing import create_ca, create_node
from quorate.shards.runtime.process import certificate_expiry
from quorate.shards.runtime.process.certificate import missing_hosts_warning
from quorate.shards.runtime.process.certificate_expiry import expiry_warnings, read_certificate_expiries
from tests.helpers.certificates import files


def test_a_certificate_that_ends_soon_is_reported(tmp_path: Path) -> None:
    create_ca(tmp_path, 100)
    for name, days in (("soon", 29), ("later", 31)):
        create_node(tmp_path, name, (), days)
    (warning,) = expiry_warnings(read_certificate_expiries(files(tmp_path, "soon")))
    assert "soon.crt is valid until" in warning
    assert expiry_warnings(read_certificate_expiries(files(tmp_path, "later"))) == []


def test_each_authority_in_the_files_that_ends_soon_is_reported(tmp_path: Path) -> None:
    """While the CA is changed, the file has two. Tools other than Quorate's put others between."""
    for name, days in (("old", 10), ("between", 20), ("new", 100)):
        create_ca(tmp_path / name, days)
    create_node(tmp_path / "new", "n1", (), 50)
    own, trusted = tmp_path / "new" / "n1.crt", tmp_path / "new" / "ca.crt"
    own.write_bytes(own.read_bytes() + (tmp_path / "between" / "ca.crt").read_bytes())
    trusted.write_bytes(trusted.read_bytes() + (tmp_path / "old" / "ca.crt").read_bytes())
    between, old = expiry_warnings(read_certificate_expiries(files(tmp_path / "new", "n1")))
    day = datetime.now(UTC) + timedelta(days=20)
    assert f"the CA 'Quorate CA' in {own} is valid until {day:%Y-%m-%d}" in between
    assert str(trusted) in old


def test_a_certificate_that_has_ended_is_reported_as_expired(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Later(datetime):
        @classmethod
        def now(cls, tz: tzinfo | None = None) -> Later:
            return cls.fromtimestamp(time.time() + 2 * 86_400, tz)

    create_ca(tmp_path, 100)
    create_node(tmp_path, "n1", (), 1)
    monkeypatch.setattr(certificate_expiry, "datetime", Later)
    (warning,) = expiry_warnings(read_certificate_expiries(files(tmp_path, "n1")))
    assert "n1.crt has expired at" in warning


def test_a_certificate_that_names_another_host_is_reported(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", ("n1.test", "*.shop.test", "10.0.0.1", "fd00::1"), 1)
    named = "N1.test", "a.shop.test", "10.0.0.1", "fd00:0::1", "localhost"
    assert missing_hosts_warning(files(tmp_path, "n1"), named) is None
    warning = missing_hosts_warning(files(tmp_path, "n1"), [*named, "10.0.0.2", "a.b.shop.test"]) or ""
    assert "does not name 10.0.0.2 and a.b.shop.test" in warning
    assert "`quorate cert node NAME --host 10.0.0.2 --host a.b.shop.test`" in warning
