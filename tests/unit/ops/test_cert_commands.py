"""``quorate cert`` protects the keys that it writes."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.ops.cli import app


def test_certificates_are_private_and_never_overwritten_by_mistake(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = ["--dir", str(tmp_path / "certs")]
    assert app.run(["cert", "client", "alice", *folder]) == 1
    assert "create a CA first: quorate cert ca --dir" in capsys.readouterr().err
    for words in (["ca"], ["node", "n1", "--host", "10.0.0.1"], ["client", "alice"]):
        assert app.run(["cert", *words, *folder]) == 0
    keys = list((tmp_path / "certs").glob("*.key"))
    assert [key.stat().st_mode & 0o777 for key in keys] == [0o600] * 3
    before = {key: key.read_bytes() for key in keys}
    assert app.run(["cert", "client", "alice", *folder]) == 1
    assert "alice.crt exists already; --force replaces it" in capsys.readouterr().err
    assert {key: key.read_bytes() for key in keys} == before
