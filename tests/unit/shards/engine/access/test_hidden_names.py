"""What a user may not read does not exist for that user, whichever way it asks."""

from __future__ import annotations

from typing import Any, Final

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, decode_listing_page
from quorate.primitives.host.requests import NAMES
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, GroupId, SlotId
from quorate.primitives.wire.records import Answer, Query, Read, Type, encode_query
from quorate.shards.replica.system.access import Grant, Right
from quorate.shards.replica.system.records import role_record, user_record
from tests.fuzz.asking import GROUP
from tests.unit.shards.engine.access.users_stage import FAR, Users

pytestmark = pytest.mark.interpreted

TYPES: Final = {name: type_ for type_, name in NAMES.items()}
MAP: Final = TYPES["map"]


@pytest.fixture(scope="module")
def users() -> Users:
    """With a user who has all rights for maps, and none for other types."""
    made = Users()
    grant = Grant(Right.ADMIN, "", MAP, "", True)
    made.log(role_record("maps", [grant]), user_record("maps", ["maps"]))
    return made


def look_up(users: Users, name: str, slot: SlotId) -> Answer:
    query = Query(
        slot, 1, CATALOG_ID, 0, Type.CATALOG, CatalogOp.LOOKUP, Read.LINEARIZABLE, 0, ["", name], b""
    )
    [answer] = users.ask([encode_query(query)])
    return answer


def change(users: Users, op: int, name: str, slot: SlotId) -> Answer:
    """Creates or deletes a map."""
    args: list[Any] = ["", name, MAP, *([0, False] if op == CatalogOp.CREATE else [])]
    [answer] = users.ask([users.command(CATALOG_ID, Type.CATALOG, op, args, slot=slot)])
    if not answer.revision:
        users.last[slot] -= 1  # It did not take its number.
    return answer


@pytest.mark.parametrize("group", [GROUP, FAR])
def test_a_name_of_a_type_that_a_user_may_not_read_is_answered_like_a_free_one(
    users: Users, group: GroupId
) -> None:
    users.turn_to(group)
    users.enter("maps")
    taken, free = users.name(f"of {TYPES['lock']}"), users.name("free")
    assert look_up(users, *users.name(f"of {MAP}")).code == Code.OK
    assert look_up(users, *taken) == look_up(users, *free) == (Code.CONDITION, *look_up(users, *free)[1:])
    for name, slot in (taken, free):
        deleted = change(users, CatalogOp.DELETE, name, slot)
        assert (deleted.code, deleted.result) == (Code.CONDITION, b"")
    refused = change(users, CatalogOp.CREATE, *taken)
    assert refused.code == Code.DENIED and b"lock" not in refused.result
    assert change(users, CatalogOp.CREATE, *free).code == Code.OK
    assert change(users, CatalogOp.DELETE, *free).code == Code.OK
    users.enter("root")
    assert look_up(users, *taken).code == Code.OK


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("rows", [1, 3, 1000])
def test_no_page_of_a_listing_tells_a_name_that_the_user_may_not_read(
    users: Users, group: GroupId, rows: int
) -> None:
    users.turn_to(group)
    users.enter("maps")
    visible, after, seen = users.name(f"of {MAP}")[0], "", []
    while True:
        query = Query(
            SlotId(GROUP_SLOT),
            0,
            CATALOG_ID,
            0,
            Type.CATALOG,
            CatalogOp.LIST,
            Read.LINEARIZABLE,
            0,
            ["", "", after, rows, 0],
            b"",
        )
        [answer] = users.ask([encode_query(query)])
        listed, after = decode_listing_page(answer.result)
        seen += [one.name for one in listed]
        assert after in ("", visible)
        if not after:
            break
    assert seen == [visible]
