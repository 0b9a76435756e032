"""An update keeps the lifetime and the stored fields that it does not name."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import msgspec
import pydantic
import pytest
from typing_extensions import TypedDict

from quorate import step
from quorate.primitives.handles.updates import keep_fields
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.wire.codec import decode_value, encode_value
from quorate.primitives.wire.typed_codec import get_typed_codec
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

pytestmark = pytest.mark.slow  # `make test` does not install pydantic.


@dataclass(frozen=True)
class User:
    visits: int


NEWER = {"visits": 1, "is_banned": True}
KEYS: dict[str, tuple[str, ...]] = {
    "map": ("k",),
    "sorted_map": ("k",),
    "value": (),
    "kv": ("k",),
    "tree": ("/k",),
}
UPDATES = [
    *[
        (kind, call)
        for kind in ("map", "sorted_map", "value")
        for call in (
            "compute",
            "replace",
            "compare_and_set",
            "replace step",
            "compare_and_set step",
            "tx.put",
        )
    ],
    ("sorted_map", "tx.range"),
    *[(kind, call) for kind in ("kv", "tree") for call in ("replace", "replace step")],
]


async def update(shop: Together, kind: str, call: str) -> None:
    """Changes ``User(1)`` to ``User(2)``."""
    users, key = getattr(shop, kind)("it", type=User), KEYS[kind]

    async def function(tx: Any) -> None:
        await (tx.range(users) if call == "tx.range" else tx.get(users, *key))
        tx.put(users, *key, User(3))
        tx.put(users, *key, User(2))

    if call.startswith("tx."):
        await shop.atomically(function)
    elif call == "compute":
        assert await users.compute(*key, lambda user: replace(user, visits=2)) == User(2)
    else:
        if call.startswith("replace"):
            method = users.set if kind == "tree" else users.replace
            one = step(method, *key, User(2), revision=(await users.entry(*key)).revision)
        else:
            one = step(users.compare_and_set, *key, User(1), User(2))
        assert await (
            shop.transact(one) if call.endswith("step") else one.method(*one.arguments, **one.options)
        )


class Port(LocalPort):
    async def send_shares(self, shares: list[Any], pause_s: float, is_retry: bool) -> list[Any]:
        return list(enumerate([await self.send_transaction(*one[:2], grants=one.grants) for one in shares]))

    def _slot_of(self, resolved: Any, partition: int) -> int:
        return int(resolved.primitive.slot)


@pytest.fixture
def port() -> Port:
    group = Group()
    group.entry_level = LEVEL
    return Port(group)


@pytest.fixture
def shop(port: Port) -> Together:
    return Together(Openers("", port), "shop")


@pytest.mark.parametrize(("kind", "call"), UPDATES)
async def test_an_update_keeps_fields_and_lifetime(port: Port, shop: Together, kind: str, call: str) -> None:
    plain, key = getattr(shop, kind)("it"), KEYS[kind]
    if kind == "tree":
        await plain.create(*key, NEWER, session=True)
    elif kind == "kv":
        await plain.put(*key, NEWER, lease=await plain.grant(5))
    else:
        await (plain.set if kind == "value" else plain.put)(*key, NEWER, ttl=5)
    await update(shop, kind, call)
    assert await plain.get(*key) == NEWER | {"visits": 2}
    port.lose() if kind == "tree" else port.group.advance(6000)
    assert await plain.get(*key) is None


@pytest.mark.parametrize("kind", ["map", "value"])
@pytest.mark.parametrize("removes", [False, True])
async def test_a_transaction_replaces_everything_unread_or_removed(shop: Together, kind, removes) -> None:
    plain, users, key = getattr(shop, kind)("it"), getattr(shop, kind)("it", type=User), KEYS[kind]
    await (plain.set if kind == "value" else plain.put)(*key, NEWER, ttl=5)

    async def function(tx: Any) -> None:
        if removes:
            tx.remove(users, *key) if await tx.get(users, *key) else None
        tx.put(users, *key, User(2))

    await shop.atomically(function)
    entry = await plain.entry(*key)
    assert (entry.value, entry.expires) == ({"visits": 2}, None)


async def test_replace_keeps_a_lease_unless_it_names_another(shop: Together) -> None:
    kv, etcd = shop.kv("kv"), shop.etcd("etcd")
    revision = await kv.put("k", 1, lease=await kv.grant(5))
    assert await kv.replace("k", 2, revision=revision, lease=0)
    assert (await kv.entry("k")).lease is None
    lease = await etcd.grant(5)
    assert await etcd.replace("k", "b", revision=await etcd.put("k", "a", lease=lease))
    assert (await etcd.entry("k")).lease == lease
    assert not await etcd.replace("missing", "b", revision=1)


async def test_a_value_loses_its_expiry_at_the_level_of_the_previous_release() -> None:
    group = Group()
    group.entry_level = LEVEL_MIN
    shop = Together(Openers("", Port(group)), "shop")
    await shop.value("it").set(1, ttl=5)
    assert await shop.value("it").compare_and_set(1, 2)
    assert (await shop.value("it").entry()).expires is None


@dataclass
class Team:
    lead: User | None = None
    by_id: dict[int, User] = field(default_factory=dict)


class Pair(NamedTuple):
    first: User


class Counted(TypedDict):
    visits: int


class Packed(msgspec.Struct, array_like=True, tag="packed"):
    visits: int


class Renamed(msgspec.Struct, rename="upper", tag="renamed"):
    visits: int


class Other(msgspec.Struct, tag="other"):
    pass


class Aliased(pydantic.BaseModel):
    visits: int = pydantic.Field(
        validation_alias=pydantic.AliasChoices("hits", pydantic.AliasPath("old", "n"))
    )


class Open(pydantic.BaseModel, extra="allow"):
    visits: int


class Converting(pydantic.BaseModel):
    visits: int

    @pydantic.model_validator(mode="before")
    @classmethod
    def convert(cls, row: Any) -> Any:
        return {"visits": row["dozens"] * 12} if "dozens" in row else row


def stored(visits: int, **unknown: Any) -> dict[str, Any]:
    return {"visits": visits, **unknown}


A, B = stored(1, x="a"), stored(2, x="b")


def merge(kind: Any, before: Any, value: Any) -> Any:
    codec = get_typed_codec(kind, False)
    return decode_value(codec.encode(keep_fields(codec, encode_value(before), value)))


@pytest.mark.parametrize(
    ("kind", "before", "value", "after"),
    [
        (Team, {"lead": A, "y": 0}, Team(User(5)), {"lead": A | stored(5), "by_id": {}, "y": 0}),
        (Team, {"lead": A}, Team(), {"lead": None, "by_id": {}}),
        (dict[int, User], {"1": A, "2": B}, {3: User(1), 2: User(5)}, {"3": stored(1), "2": B | stored(5)}),
        (dict[str, int], {"a": 1, "b": 2}, {"a": 2}, {"a": 2}),
        (list[User], [A, B], [User(2), User(3), User(1)], [B, stored(3), A]),
        (list[User], [A, B], [User(2)], [B]),
        (list[User], [A, stored(2)], [User(1), User(3)], [A, stored(3)]),
        (list[User], [A, A], [User(1)], [A]),
        (frozenset[User], [B, A], frozenset({User(1), User(2)}), [B, A]),
        (frozenset[User], [A], frozenset(), []),
        (frozenset[User], [stored(1)], frozenset({User(2)}), [stored(2)]),
        (Pair, [A], Pair(User(5)), [A | stored(5)]),
        (Counted, A, {"visits": 5}, A | stored(5)),
        (Packed, ["packed", 1, "a", "b"], Packed(5), ["packed", 5, "a", "b"]),
        (
            Renamed,
            {"type": "renamed", "VISITS": 1, "X": 0},
            Renamed(5),
            {"type": "renamed", "VISITS": 5, "X": 0},
        ),
        (Renamed | Other, {"type": "renamed", "VISITS": 1, "X": 0}, Other(), {"type": "other"}),
        (Aliased, {"hits": 1, "x": "a"}, Aliased(hits=1), A),
        (Aliased, {"old": {"n": 1}, "x": "a"}, Aliased(hits=1), A),
        (Open, A, Open(visits=5), stored(5)),
        (pydantic.RootModel[list[User]], [A], pydantic.RootModel[list[User]]([User(1)]), [A]),
        (Converting, {"dozens": 1, "x": "a"}, Converting(visits=1), A),
        (User, "unreadable", User(1), stored(1)),
    ],
)
def test_unknown_fields_stay_with_their_record(kind: Any, before: Any, value: Any, after: Any) -> None:
    assert merge(kind, before, value) == after


@pytest.mark.parametrize(
    ("kind", "before", "value"),
    [
        (list[User], [A, B], [User(1), User(3)]),
        (list[User], [A, A | {"x": "b"}], [User(1)]),
        (frozenset[User], [A], frozenset({User(3)})),
    ],
)
def test_an_update_that_could_lose_unknown_fields_is_refused(kind: Any, before: Any, value: Any) -> None:
    with pytest.raises(TypeError, match=r"does not declare.*plain put"):
        merge(kind, before, value)
