"""Changes of the cluster that arrive together have the effect of one after the other."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.ops.nodes.new_tokens import new_token
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.control import READ_ONLY_OPERATIONS
from quorate.shards.replica.system.quotas import read_quotas
from quorate.shards.replica.system.timing import timing_of
from tests.unit.shards.engine.admin.administered_stage import Administered, Request

pytestmark = pytest.mark.interpreted


@pytest.fixture(scope="module")
def stage() -> Administered:
    return Administered()


def right(role: str, right: str, name: str) -> Request:
    return "role-set", role, right, None, "", name, False


def names(stage: Administered, role: str) -> set[str]:
    return {grant.name for grant in stage.leader.cluster.access.roles[role]}


def test_no_change_runs_while_the_record_of_another_is_unapplied(
    stage: Administered, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = stage.leader
    operations = leader._serving._admin._cluster_admin.operations
    changes = [name for name in operations if name not in READ_ONLY_OPERATIONS]
    seen: list[tuple[str, bool]] = []

    def run(self: object, now_ms: int, name: str, arguments: list[Any]) -> Any:
        seen.append((name, f"before {name}" in leader.cluster.access.roles))
        return original(self, now_ms, name, arguments)

    original = type(leader._serving._admin._cluster_admin).run
    monkeypatch.setattr(type(leader._serving._admin._cluster_admin), "run", run)
    for name in changes:
        stage.together(right(f"before {name}", "read", "x"), (name, None))
        assert seen[-1] == (name, True)


def test_changes_of_one_row_all_take_effect(stage: Administered) -> None:
    assert all(stage.together(right("app", "write", "secret")))
    assert all(
        stage.together(
            right("app", "none", "secret"),
            *(right("app", "read", name) for name in "abc"),
            ("quota-set", "shop", 100),
            ("limits-set", "shop", "bytes", 1000),
            ("limits-set", "shop", "watches", 10),
            ("timing", 2000, -1),
            ("timing", -1, 200),
        )
    )
    assert names(stage, "app") == set("abc")
    assert read_quotas(stage.leader.cluster.settings)["shop"] == {"keys": 100, "bytes": 1000, "watches": 10}
    assert timing_of(stage.leader.cluster) == (2000, 200)


def test_a_check_sees_the_change_before_it(stage: Administered) -> None:
    assert all(stage.together(right("used", "read", "x"), right("unused", "read", "x")))
    assert stage.together(("user-set", "bob", ["used"]), ("role-remove", "used")) == [True, False]
    assert stage.together(("role-remove", "unused"), ("user-set", "bob", ["unused"])) == [True, False]
    tokens = [new_token(user)[1] for user in ("first", "second")]
    for token in tokens:
        assert all(stage.together(("user-set", token.user, ["admin"]), ("token-add", *token)))
    stage.begin(Caller("test", "first", is_trusted=True, token=tokens[0].id))
    assert stage.together(("access-switch", True)) == [True]
    stage.begin(Caller("test", is_trusted=True))
    assert stage.together(*(("token-revoke", token.id) for token in tokens)) == [True, False]


@pytest.mark.parametrize("after_ms", range(6))
def test_no_change_is_undone_when_the_leader_changes(stage: Administered, after_ms: int) -> None:
    role, leader = f"moving {after_ms}", stage.leader
    stage.send(*(right(role, "read", name) for name in "abcd"))
    stage.run(after_ms * 4)
    assert leader.groups[SYSTEM_GROUP].transfer(leader.node % 3 + 1)
    stage.cluster.up[leader.node].wake(0)
    stage.run(1000)
    done = {name for name, is_done in zip("abcd", stage.done(), strict=True) if is_done}
    assert all(stage.together(right(role, "read", "last")))
    assert names(stage, role) >= {*done, "last"}
