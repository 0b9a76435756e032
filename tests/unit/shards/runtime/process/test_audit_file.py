"""The file of the audit log: what is in a line, and what rotation, restarts and full disks do to it."""

from __future__ import annotations

import errno
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from quorate.shards.engine.access.audit import TARGET_FORMATS, Caller, Outcome, format_target
from quorate.shards.runtime.process import audit_file
from quorate.shards.runtime.process.audit_file import REFUSALS_MAX, WINDOW_S, AuditFile

ALICE = Caller("10.0.0.7", "alice")


class Clock:
    now = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now


def lines(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "audit.log"


def test_a_line_tells_who_did_what_when_and_from_where(path: Path) -> None:
    audit = AuditFile(path, "n1", Clock())
    audit.note(ALICE, "member-remove", "n3", Outcome.DONE)
    audit.close()
    assert lines(path) == [
        {
            "time": "2027-01-15T08:00:00.000+00:00",
            "node": "n1",
            "address": "10.0.0.7",
            "user": "alice",
            "operation": "member-remove",
            "object": "n3",
            "outcome": "done",
        }
    ]
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_restart_appends(path: Path) -> None:
    for number in range(3):
        audit = AuditFile(path, "n1")
        audit.note(ALICE, "pause", str(number), Outcome.DONE)
        audit.close()
    assert [line["object"] for line in lines(path)] == ["0", "1", "2"]


def test_a_line_that_a_lost_machine_cut_harms_no_other(path: Path) -> None:
    path.write_bytes(b'{"time": "2027-')
    audit = AuditFile(path, "n1")
    audit.note(ALICE, "pause", "", Outcome.DONE)
    audit.close()
    cut, whole = path.read_text().splitlines()
    assert cut == '{"time": "2027-'
    assert json.loads(whole)["operation"] == "pause"


@pytest.mark.parametrize("rotate", [lambda path: path.rename(f"{path}.1"), Path.unlink])
def test_a_renamed_or_deleted_file_is_created_anew(path: Path, rotate: Callable[[Path], object]) -> None:
    audit = AuditFile(path, "n1")
    audit.note(ALICE, "pause", "before", Outcome.DONE)
    rotate(path)
    audit.note(ALICE, "pause", "after", Outcome.DONE)
    audit.close()
    assert [line["object"] for line in lines(path)] == ["after"]


def test_a_file_that_is_emptied_in_place_goes_on(path: Path) -> None:
    audit = AuditFile(path, "n1")
    audit.note(ALICE, "pause", "before", Outcome.DONE)
    os.truncate(path, 0)
    audit.note(ALICE, "pause", "after", Outcome.DONE)
    audit.close()
    assert [line["object"] for line in lines(path)] == ["after"]


def test_a_renamed_file_stays_in_use_if_no_new_one_can_be_created(
    path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    audit = AuditFile(path, "n1")
    path.rename(f"{path}.1")
    path.mkdir()
    for number in range(2):
        audit.note(ALICE, "pause", str(number), Outcome.DONE)
    path.rmdir()
    audit.note(ALICE, "pause", "2", Outcome.DONE)
    audit.close()
    assert [line["object"] for line in lines(path.with_name("audit.log.1"))] == ["0", "1"]
    assert [line["object"] for line in lines(path)] == ["2"]
    assert capsys.readouterr().err.count("cannot be created anew") == 1


@pytest.mark.interpreted
def test_a_full_disk_costs_lines_that_are_counted_and_no_torn_ones(
    path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    audit = AuditFile(path, "n1")
    room = 200
    write = os.write

    def write_some(descriptor: int, data: bytes) -> int:
        nonlocal room
        if not room:
            raise OSError(errno.ENOSPC, "No space left on device")
        taken = write(descriptor, data[:room])
        room -= taken
        return taken

    monkeypatch.setattr(audit_file.os, "write", write_some)
    for number in range(5):
        audit.note(ALICE, "pause", str(number), Outcome.DONE)
    assert (audit.is_failing, audit.lost) == (True, 3)
    room = 1 << 20
    audit.note(ALICE, "pause", "5", Outcome.DONE)
    assert not audit.is_failing
    audit.close()
    written = lines(path)
    assert [line["object"] for line in written] == ["0", "1", "5"]
    assert written[-1]["lines_lost_before"] == 3
    assert capsys.readouterr().err.count("no space left on device") == 1


def test_equal_refusals_share_a_line_with_their_number(path: Path) -> None:
    clock = Clock()
    audit = AuditFile(path, "n1", clock)
    audit.tick()
    for _ in range(1000):
        audit.note(ALICE, "map put", "users", Outcome.REFUSED, "no right")
    audit.tick()
    assert len(lines(path)) == 1
    clock.now += WINDOW_S
    audit.tick()
    clock.now += WINDOW_S
    audit.tick()
    audit.close()
    first, second = lines(path)
    assert "repeated" not in first
    assert second == {**first, "time": second["time"], "repeated": 999}


def test_a_flood_of_different_refusals_is_counted(path: Path) -> None:
    clock = Clock()
    audit = AuditFile(path, "n1", clock)
    audit.tick()
    for number in range(REFUSALS_MAX + 500):
        audit.note(ALICE, "map put", f"name {number}", Outcome.REFUSED)
    audit.note(ALICE, "pause", "", Outcome.DONE)
    audit.close()
    written = lines(path)
    assert len(written) == REFUSALS_MAX + 2
    assert written[-2]["operation"] == "pause"
    assert (written[-1]["operation"], written[-1]["repeated"]) == ("refusals left out", 500)


@pytest.mark.parametrize("make", [Path.mkdir, os.mkfifo])
def test_only_a_regular_file_can_be_an_audit_log(path: Path, make: Callable[[Path], None]) -> None:
    make(path)
    with pytest.raises(OSError):
        AuditFile(path, "n1")


def test_a_target_shows_known_arguments_only() -> None:
    assert format_target("member-remove", [3, False], "n{}".format) == "n3, cancelled: False"
    assert format_target("session-end", [4, b"\x01\xff"], str) == "session 01ff in group 4"
    assert format_target("slot-move", [2, 0, 99], str) == "slots 0 99 to group 2"
    assert format_target("user-set", ["bob", ["shop", "audit"]], str) == "user bob, roles shop, audit"
    assert format_target("role-set", ["shop", "read", None, "", "", True], str) == "role shop, right read"
    narrow = format_target("role-set", ["shop", "read", "eu", "map", "o-", True], str)
    assert narrow == "role shop, right read, namespace 'eu', type map, names that begin with 'o-'"
    assert format_target("user-add", ["bob", "secret"], str) == ""


@pytest.mark.parametrize("arguments", [[], [None], ["{0}", b"\xff", {}, [1], 5, 6, 7]])
def test_malformed_arguments_have_a_target_too(arguments: list[Any]) -> None:
    for operation in ("upgrade", "member-replace", "group-remove", "session-end", "group-transfer"):
        assert format_target(operation, arguments, str)


@pytest.mark.parametrize("operation", TARGET_FORMATS)
def test_no_target_has_a_whole_session_id(operation: str) -> None:
    id = bytes(range(16))
    for given in (id, [id], *([id.hex()] if operation == "session-end" else [])):
        target = format_target(operation, [given] * 6, str)
        assert id.hex()[:13] not in target and repr(id) not in target
