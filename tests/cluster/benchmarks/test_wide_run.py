"""``quorate.bench.wide`` on real nodes, for a moment."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorate.bench.wide import INTERFACES, main

pytestmark = pytest.mark.cluster


def test_each_interface_times_the_matching_calls_at_each_size(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "wide.json"
    match = "^(map get|etcd Put alone|rate limit try_acquire|work queue submit_many, serve)$"
    main(["--sizes", "7,3", "--cpu", "0.01", "--groups", "1", "--match", match, "--json", str(file)])
    rows = json.loads(file.read_text())["rows"]
    sizes: dict[tuple[str, str], list[int]] = {}
    for row in rows:
        sizes.setdefault((row["interface"], row["name"]), []).append(row["size"])
    assert {interface for interface, _ in sizes} == set(INTERFACES)
    assert sizes["grpc", "map get"] == sizes["blocking", "work queue submit_many, serve"] == [3, 7]
    assert sizes["async", "rate limit try_acquire"] == [3]  # It has no entries to fill.
    assert ("async", "map put") not in sizes
    assert all(row["cost"]["client"] == 0 for row in rows if row["interface"] == "etcd")
    assert "work queue submit_many, serve" in capsys.readouterr().out


def test_each_row_has_a_name_of_its_own() -> None:
    for interface in INTERFACES.values():
        names = [trial.name for trial in interface.trials]
        assert len(names) == len(set(names))


@pytest.mark.parametrize("match", ["no such call", "("])
def test_a_useless_filter_is_refused(match: str) -> None:
    with pytest.raises(SystemExit) as exited:
        main(["--match", match])
    assert exited.value.code == 2
