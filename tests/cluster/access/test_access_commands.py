"""Commands for users, roles and tokens, and what they refuse."""

from __future__ import annotations

import json
import stat
from pathlib import Path

import pytest

from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.devprocess import Run, free_port, quorate
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster


def test_users_roles_and_tokens_are_set_listed_and_removed(run: Run, tmp_path: Path) -> None:
    narrowed = ("--namespace", "shop", "--type", "map", "--prefix", "o-")
    assert run("role", "set", "shop", "write", *narrowed)[0] == 0
    assert run("role", "set", "shop", "read", "--namespace", "")[0] == 0
    assert run("user", "set", "alice", "shop") == (0, "alice: shop\n", "")
    code, token, _ = run("token", "create", "alice", "--note", "laptop")
    assert code == 0 and token.startswith("quorate_")
    roles = json.loads(run("role", "ls", "-w", "json")[1])
    assert [(one["role"], one["right"], one["namespace"], one["type"], one["prefix"]) for one in roles] == [
        ("admin", "admin", None, None, ""),
        ("shop", "write", "shop", "map", "o-"),
        ("shop", "read", "", None, ""),
    ]
    assert run("user", "ls", "-w", "simple")[1].splitlines()[-1].split("\t") == ["alice", "shop", "1"]
    listed = run("token", "ls", "-w", "json")[1]
    id = token.split("_")[1]
    assert [(one["id"], one["note"]) for one in json.loads(listed)] == [(id, "laptop")]
    assert token.split("_")[2].strip() not in listed and "argon2" not in listed
    assert run("role", "remove", "shop")[0] == 1
    assert run("token", "revoke", id)[0] == 0
    assert run("token", "revoke", id)[0] == 3
    assert run("user", "remove", "alice")[0] == 0
    assert run("user", "remove", "alice")[0] == 3
    assert run("role", "set", "shop", "none", "--namespace", "")[0] == 0
    assert len(json.loads(run("role", "ls", "-w", "json")[1])) == 2
    assert run("role", "remove", "shop")[0] == 0


def test_a_role_without_rights_is_listed(run: Run) -> None:
    run("role", "set", "unused", "none")
    rows = json.loads(run("role", "ls", "-w", "json")[1])
    assert [one["right"] for one in rows if one["role"] == "unused"] == ["none"]
    assert run("role", "remove", "unused")[0] == 0


def test_a_token_that_has_expired_is_refused_and_stays_until_it_is_revoked(run: Run, tmp_path: Path) -> None:
    run("user", "set", "carl", "admin")
    file, valid = tmp_path / "short", tmp_path / "lasting"
    lasting = run("token", "create", "carl", "--expires", "90d", "--file", str(valid))[1].strip()
    short = run("token", "create", "carl", "--expires", "1s", "--file", str(file))[1].strip()
    for long in ("99999999d", "9" * 20):
        assert "without --expires a token is valid" in run("token", "create", "carl", "--expires", long)[2]
    assert run("user", "set", "dora")[0] == run("token", "create", "dora", "--expires", "9999999d")[0] == 0
    assert "after 9999" in run("token", "ls")[1]
    assert run("user", "remove", "dora")[0] == 0

    def listed() -> dict[str, int]:
        tokens = json.loads(run("token", "ls", "-w", "json")[1])
        return {one["id"]: one["expires"] - one["created"] for one in tokens if one["user"] == "carl"}

    def user_of(token: Path) -> object:
        return json.loads(run("access", "show", "-w", "json", "--token-file", str(token))[1])["you"]

    wait_until(lambda: user_of(file) is None)
    assert user_of(valid) == "carl"
    assert listed() == {lasting: 90 * 86_400, short: 1}
    assert [short in line for line in run("token", "ls")[1].splitlines() if "(over)" in line] == [True]
    assert run("token", "revoke", short)[0] == 0
    assert listed() == {lasting: 90 * 86_400}
    assert run("user", "remove", "carl")[0] == 0


def test_a_tokens_file_is_for_its_owner_only_and_replaces_none(run: Run, tmp_path: Path) -> None:
    run("user", "set", "bob")
    file = tmp_path / "token"
    code, out, _ = run("token", "create", "bob", "--file", str(file))
    assert code == 0 and file.read_text().split("_")[1] == out.strip()
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert "file exists" in run("token", "create", "bob", "--file", str(file))[2]
    other = tmp_path / "other"
    assert "there is no user carol" in run("token", "create", "carol", "--file", str(other))[2]
    assert not other.exists()


def test_a_command_about_something_that_does_not_exist_names_it(run: Run) -> None:
    commands = ("token revoke", "user remove", "role remove", "quota remove", "session show", "session end")
    for words in commands:
        code, output, errors = run(*words.split(), "abc123")
        assert (code, output) == (3, "") and "abc123" in errors and f"{words.split()[0]} ls`" in errors, words
    code, output, _ = run("token", "revoke", "abc123", "-w", "json")
    assert (code, json.loads(output)) == (3, {"id": "abc123", "revoked": False})
    code, output, errors = run("token", "revoke", "quorate_abc123_hidden", "-w", "json")
    assert code == 3 and "give its id" in errors and "hidden" not in output + errors


def test_mistakes_name_the_value_and_the_remedy(run: Run) -> None:
    assert "`quorate role set` creates one" in run("user", "set", "alice", "nothing")[2]
    assert "there is no type mapp" in run("role", "set", "r", "read", "--type", "mapp")[2]
    assert "always permits everything" in run("role", "set", "admin", "read")[2]
    assert run("role", "set", "r", "read", "--name", "a", "--prefix", "b")[0] == 2


def test_access_control_cannot_be_switched_on_by_one_who_would_be_locked_out(run: Run) -> None:
    code, _, err = run("access", "on")
    assert code == 1 and "you have shown no token" in err
    assert json.loads(run("access", "show", "-w", "json")[1])["on"] is False


@pytest.mark.long("scenarios")
def test_who_switches_it_on_is_told_that_scheduled_backups_need_a_token(tmp_path: Path) -> None:
    port, token = free_port(1), tmp_path / "token"
    settings = ["--name", "n1", "--data", str(tmp_path / "data"), "--listen", f"127.0.0.1:{port}"]
    node = NodeProcess([*settings, "--groups", "1", "--backup", str(tmp_path / "backups")], tmp_path / "log")
    try:
        node.wait_until_ready()

        def run(*words: str) -> str:
            done = quorate(*words, url=f"quorate://127.0.0.1:{port}")
            assert done.returncode == 0, done.stderr
            return done.stdout + done.stderr

        run("user", "set", "root", "admin")
        run("token", "create", "root", "--file", str(token))
        wait_until(lambda: json.loads(run("status", "-w", "json"))["backup"] is not None)
        assert "set QUORATE_TOKEN_FILE" in run("access", "on", "--token-file", str(token))
    finally:
        node.end()
