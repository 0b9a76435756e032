"""Users, roles and tokens in group 0, and which rights they give."""

from __future__ import annotations

import pytest

from quorate.shards.replica.system.access import (
    ADMIN_GRANT,
    ANY_TYPE,
    NO_ACCESS,
    Access,
    Grant,
    Right,
    Token,
    cluster_wide_right,
    right_for,
)
from quorate.shards.replica.system.records import (
    access_switch_record,
    revoke_record,
    role_record,
    setting_record,
    token_record,
    user_record,
)
from tests.helpers.cluster_state import Cluster

MAP, LOCK = 16, 18
ORDERS = Grant(Right.WRITE, "shop", MAP, "orders-", True)
TOKEN = Token("abcdefgh2345", "alice", "$argon2id$…", 1_700_000_000, "laptop")


def test_group_0_keeps_users_roles_and_tokens() -> None:
    cluster = Cluster()
    assert cluster.state.access == NO_ACCESS
    cluster.apply(role_record("shop", [ORDERS]))
    cluster.apply(user_record("alice", ["shop"]))
    cluster.apply(token_record(TOKEN))
    cluster.apply(access_switch_record(on=True))
    known = cluster.state.access
    assert known == Access(True, {"alice": ("shop",)}, {"shop": (ORDERS,)}, {TOKEN.id: TOKEN})
    cluster.apply(access_switch_record(on=False))
    cluster.apply(role_record("shop", None))
    cluster.apply(revoke_record(TOKEN.id))
    assert cluster.state.access == Access(False, {"alice": ("shop",)}, {}, {})


def test_a_users_tokens_go_with_the_user_and_none_comes_without_one() -> None:
    cluster = Cluster()
    for name in ("alice", "alice2"):
        cluster.apply(user_record(name, []))
        cluster.apply(token_record(TOKEN._replace(id=name, user=name)))
    cluster.apply(user_record("alice", None))
    assert list(cluster.state.access.tokens) == ["alice2"]
    assert cluster.refusal(token_record(TOKEN)) == "there is no user alice"


def test_other_records_leave_the_object_with_the_rights_as_it_is() -> None:
    cluster = Cluster()
    cluster.apply(user_record("alice", []))
    machine = cluster.machine
    before = cluster.state.access
    cluster.apply(setting_record("paused", True))
    assert cluster.state.access == before
    assert machine is cluster.machine


@pytest.mark.parametrize(
    ("namespace", "type_", "name", "right"),
    [
        ("shop", MAP, "orders-1", Right.WRITE),
        ("shop", MAP, "orders-", Right.WRITE),
        ("shop", MAP, "orders", Right.NONE),
        ("shop", LOCK, "orders-1", Right.NONE),
        ("shop2", MAP, "orders-1", Right.NONE),
        ("", MAP, "orders-1", Right.NONE),
    ],
)
def test_a_grant_covers_its_namespace_type_and_prefix_only(
    namespace: str, type_: int, name: str, right: int
) -> None:
    assert right_for([ORDERS], namespace, type_, name) == right


def test_the_highest_right_counts_and_an_exact_name_is_no_prefix() -> None:
    one = Grant(Right.ADMIN, None, ANY_TYPE, "orders-1", False)
    assert right_for([ORDERS, one], "shop", MAP, "orders-1") == Right.ADMIN
    assert right_for([ORDERS, one], "shop", MAP, "orders-12") == Right.WRITE
    assert cluster_wide_right([ORDERS, one]) == Right.NONE
    assert cluster_wide_right([ORDERS, ADMIN_GRANT]) == Right.ADMIN


def test_a_user_has_the_rights_of_all_roles_and_of_none_that_does_not_exist() -> None:
    access = Access(True, {"alice": ("shop", "gone"), "root": ("admin",)}, {"shop": (ORDERS,)}, {})
    assert access.grants_of("alice") == (ORDERS,)
    assert access.grants_of("nobody") is None
    assert access.is_administrator("root") and not access.is_administrator("alice")
