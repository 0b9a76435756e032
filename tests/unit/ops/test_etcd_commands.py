"""``quorate etcd`` over a group in the process."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest

import quorate.ops.cli.common
from quorate.ops.cli import app
from quorate.ops.cli.common import CommonOptions
from quorate.router.client.openers import Openers
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

Ran = Callable[..., tuple[int, str, str]]


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Ran:
    client = Openers("", LocalPort(Group()))

    @asynccontextmanager
    async def within(common: CommonOptions, *, changes: bool) -> AsyncIterator[Openers]:
        yield client

    monkeypatch.setattr(quorate.ops.cli.common, "within_limit", within)

    def call(command: str, *tokens: str) -> tuple[int, str, str]:
        code = app.run(["etcd", command, "etcd", *tokens])
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return call


def test_entries_are_put_read_and_removed_as_text(run: Ran) -> None:
    assert run("put", "/a/1", '{"x": 1}') == (0, "2\n", "")
    assert run("put", "/a/2", "two")[1] == "3\n"
    assert run("put", "/a/2", "other", "--if-revision", "2") == (4, "", "")
    assert run("get", "/a/1") == (0, '{"x": 1}\n', "")
    assert json.loads(run("get", "/a/2", "-w", "json")[1])["mod_revision"] == 3
    assert run("get", "/a/", "--prefix", "-w", "simple")[1] == '/a/1\t{"x": 1}\t2\n/a/2\ttwo\t3\n'
    assert run("size", "--prefix", "/a/2")[1] == "1\n"
    assert run("remove", "/a/", "--prefix") == (0, "2\n", "")
    assert run("remove", "/a/1")[0] == 3
    assert run("get", "/a/1") == (3, "", "")
    assert run("get", "/a/1", "--revision", "3")[1] == '{"x": 1}\n'
    assert run("compact", "4")[0] == 0
    assert run("history", "-w", "simple")[1] == "oldest\t4\nlatest\t4\n"


def test_leases_have_the_ids_that_etcdctl_prints(run: Ran) -> None:
    assert run("grant", "60", "--lease", "694d5765fc71500b") == (0, "694d5765fc71500b\n", "")
    assert run("put", "b", "1", "--lease", "694D5765FC71500B")[0] == 0
    assert json.loads(run("get", "b", "-w", "json")[1])["lease"] == "694d5765fc71500b"
    assert run("grant", "60", "--lease", "1f")[1] == "000000000000001f\n"
    assert run("revoke", "000000000000001f")[0] == 0
    assert run("leases", "-w", "simple")[1] == "694d5765fc71500b\t60\t60\t1\n"
    assert run("revoke", "694d5765fc71500b")[0] == 0
    assert run("get", "b")[0] == 3


@pytest.mark.parametrize("given", ["", "0", "0x1f", "1_f", "lease", "8000000000000000", "00000000000000001"])
def test_no_lease_is_looked_for_by_what_is_no_id(run: Ran, given: str) -> None:
    code, _, error = run("revoke", given)
    assert code == 2
    assert "up to 16 hexadecimal digits" in error


def test_a_lease_removes_its_entries_when_it_is_revoked(run: Ran) -> None:
    lease = run("grant", "60")[1].strip()
    assert run("put", "a", "1", "--lease", lease)[0] == 0
    assert run("leases", "-w", "simple")[1] == f"{lease}\t60\t60\t1\n"
    assert run("renew", lease)[0] == 0
    assert run("revoke", lease)[0] == 0
    assert run("revoke", lease)[0] == 3
    assert run("get", "a")[0] == 3
