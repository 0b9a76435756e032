"""The comparison with etcd overlooks no difference, and allows only those that the manual lists."""

from __future__ import annotations

from quorate.bench.verify.etcd_api.comparing import narrow_difference
from quorate.bench.verify.etcd_api.known import KNOWN, find_documented_row
from quorate.bench.verify.etcd_api.trials import BREAK, Mismatch, Result, mismatches
from tests.helpers.devprocess import ROOT


def differing(expected: dict[str, object], got: dict[str, object]) -> list[str]:
    return [one.name for one in mismatches([Result("trial", {}, expected)], [Result("trial", {}, got)])]


def test_observations_differ_by_value_and_when_one_side_lacks_them() -> None:
    assert differing({"a": 1, "b": 2, "c": 3}, {"a": 1, "b": 0, "d": 4}) == ["b", "c", "d"]


def test_a_trial_that_breaks_off_is_reported_once_even_if_it_does_so_on_both_systems() -> None:
    assert differing({"a": 1, "b": 2, "c": 3}, {"a": 0, BREAK: "timeout"}) == ["a", BREAK]
    assert differing({BREAK: "timeout"}, {BREAK: "timeout"}) == [BREAK]


def test_each_allowed_difference_has_its_row_in_the_manual() -> None:
    tables = (ROOT / "docs" / "use" / "etcd.md").read_text().partition("## Limits")[2]
    assert [known.row for known in KNOWN if f"\n| {known.row} |" not in tables] == []


def test_a_documented_difference_allows_only_the_documented_answer() -> None:
    too_large = [3, "etcdserver: request is too large"]
    refused = Mismatch("long_keys", {}, "put 60001 bytes", "answered", too_large)
    assert find_documented_row(refused) == "a key"
    assert find_documented_row(refused._replace(got=[2, "internal error"])) is None
    assert find_documented_row(refused._replace(name="put 60000 bytes")) is None


def test_the_report_shows_the_smallest_part_with_all_differences() -> None:
    assert narrow_difference({"a": [1, 2], "b": 3}, {"a": [1, 0], "b": 3}) == ("['a'][1]", 2, 0)
    assert narrow_difference({"a": [1, 2]}, {"a": [0, 0]}) == ("['a']", [1, 2], [0, 0])
