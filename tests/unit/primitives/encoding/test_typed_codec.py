"""With ``type=``, a value comes back as it was put, or is refused. Equal values compare as equal."""

from __future__ import annotations

import enum
import math
import subprocess
import sys
from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import cached_property
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Network
from pathlib import Path
from typing import (
    Annotated,
    Any,
    Generic,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    TypeAliasType,
    TypedDict,
    TypeVar,
)
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic.alias_generators import to_camel

from quorate import TooLarge, Unreadable
from quorate.primitives.handles.values import PLAIN, codec_of
from quorate.primitives.wire.codec import canonicalize, check_name, decode_value, encode_key, encode_value

pytestmark = pytest.mark.slow

T = TypeVar("T")
ID = UUID("12345678-1234-5678-1234-567812345678")
NOON = datetime(2030, 1, 2, 12, tzinfo=UTC)
EAST = timezone(timedelta(hours=2))


class Color(enum.Enum):
    RED = "red"


class Job(enum.StrEnum):
    REPORT = "report"


class OldJob(str, enum.Enum):  # noqa: UP042
    REPORT = "report"


class Level(enum.IntEnum):
    HIGH = 3


class Rights(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass(frozen=True)
class User:
    name: str
    age: int = 0


@dataclass(frozen=True)
class Admin(User):
    level: int = 1


@dataclass
class Box(Generic[T]):
    content: T


@dataclass
class Derived:
    side: float
    area: float = field(init=False)

    def __post_init__(self) -> None:
        if self.side < 0:
            raise LookupError("no such side")
        self.area = self.side**2


@attrs.define
class Host:
    _port: int
    tags: frozenset[str] = frozenset()


class Movie(TypedDict):
    title: str
    year: NotRequired[int]


class Point(NamedTuple):
    x: int
    y: int


class Cat(msgspec.Struct, tag=True, rename="camel"):
    lives_left: int
    owner: str | msgspec.UnsetType = msgspec.UNSET


class Dog(msgspec.Struct, tag=True, array_like=True):
    name: str


class Line(pydantic.BaseModel, frozen=True):
    price: Decimal


class LongLine(Line, frozen=True):
    note: str


class Order(pydantic.BaseModel, strict=True):
    id: UUID
    at: datetime
    lines: list[Line]
    tags: set[int]
    raw: bytes
    color: Color


class Lines(pydantic.BaseModel):
    lines: frozenset[Line]


class Aliased(pydantic.BaseModel):
    user_name: str = pydantic.Field(alias="userName")
    shown: int = pydantic.Field(0, serialization_alias="Shown")
    taken: int = pydantic.Field(0, validation_alias="Taken")


class Camel(pydantic.BaseModel, alias_generator=to_camel, serialize_by_alias=True):
    user_name: str

    @cached_property
    def itself(self) -> Camel:
        return self


class Site(pydantic.BaseModel, extra="allow"):
    url: pydantic.HttpUrl
    address: IPv4Address
    folder: Path

    @pydantic.computed_field
    def host(self) -> str | None:
        return self.url.host


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class OpenLogin(Login):
    @pydantic.field_serializer("password")
    def reveal(self, password: pydantic.SecretStr) -> str:
        return password.get_secret_value()


class Hiding(pydantic.BaseModel):
    note: str = pydantic.Field("", exclude=True)
    _seen: int = 0

    def seen(self) -> Hiding:
        self._seen = 1
        return self


class Doubling(pydantic.BaseModel):
    n: Annotated[int, pydantic.AfterValidator(lambda n: 2 * n)]


@pydantic.dataclasses.dataclass
class Checked:
    n: pydantic.PositiveInt


@dataclass
class Mixed:
    line: Line | None
    cat: Cat


LINE = Line(price=Decimal("1.50"))
PRICE = {"price": "1.50"}
FORMS: list[tuple[Any, Any, Any]] = [
    (User, User("ann", 3), {"name": "ann", "age": 3}),
    (User | None, None, None),
    (list[User], [User("ann")], [{"name": "ann", "age": 0}]),
    (Box[date], Box(date(2030, 1, 2)), {"content": "2030-01-02"}),
    (Derived, Derived(2.0), {"side": 2.0, "area": 4.0}),
    (Host, Host(80, frozenset("ba")), {"_port": 80, "tags": ["a", "b"]}),
    (Movie, {"title": "Up"}, {"title": "Up"}),
    (Point, Point(1, 2), [1, 2]),
    (Cat, Cat(9), {"type": "Cat", "livesLeft": 9}),
    (Dog | None, Dog("Rex"), ["Dog", "Rex"]),
    (Color, Color.RED, "red"),
    (Level, Level.HIGH, 3),
    (Rights, Rights.READ | Rights.WRITE, 3),
    (UUID, ID, str(ID)),
    (NewType("Id", UUID), ID, str(ID)),
    (Decimal, Decimal("19.90"), "19.90"),
    (Decimal, Decimal("NaN"), "NaN"),
    (float, -0.0, -0.0),
    (float, math.nan, math.nan),
    (bytes, b"\x00", b"\x00"),
    (bytearray, bytearray(b"\x00"), b"\x00"),
    (datetime, NOON.astimezone(EAST), NOON.astimezone(EAST)),
    (datetime, datetime(2030, 1, 2, 12), "2030-01-02T12:00:00"),
    (time, time(12, 30), "12:30:00"),
    (timedelta, timedelta(seconds=90), "PT90S"),
    (Literal["a", 1], 1, 1),
    (tuple[int, str], (1, "a"), [1, "a"]),
    (set[int | str | None], {None, "a", 10, -1}, [-1, 10, "a", None]),
    (frozenset[User], frozenset([User("a")]), [{"name": "a", "age": 0}]),
    (dict[int, int], {5: 1, 10: 2}, {"5": 1, "10": 2}),
    (
        pydantic.RootModel[dict[str, int]],
        pydantic.RootModel[dict[str, int]]({"b": 1, "a": 2}),
        {"b": 1, "a": 2},
    ),
    (
        pydantic.RootModel[dict[str, list[User]]],
        pydantic.RootModel[dict[str, list[User]]]({"b": [User("ann")], "a": []}),
        {"b": [{"age": 0, "name": "ann"}], "a": []},
    ),
    (Path, Path("/srv"), "/srv"),
    (Box[Path | None], Box(Path("a/b")), {"content": "a/b"}),
    (Box[Path | None], Box(None), {"content": None}),
    (Box[IPv4Interface], Box(IPv4Interface("127.0.0.1/8")), {"content": "127.0.0.1/8"}),
    (
        tuple[IPv6Network, IPv4Address],
        (IPv6Network("::/64"), IPv4Address("127.0.0.1")),
        ["::/64", "127.0.0.1"],
    ),
    (dict[int, UUID], {1: ID}, {"1": str(ID)}),
    (dict[UUID, Color], {ID: Color.RED}, {str(ID): "red"}),
    (dict[Level, Any], {Level.HIGH: [NOON]}, {"3": [NOON]}),
    (dict[date, int], {date(2030, 1, 2): 1}, {"2030-01-02": 1}),
    (
        Order,
        Order(id=ID, at=NOON, lines=[LINE], tags={1}, raw=b"\xff", color=Color.RED),
        {"at": NOON, "color": "red", "id": str(ID), "lines": [PRICE], "raw": b"\xff", "tags": [1]},
    ),
    (Lines, Lines(lines=frozenset([LINE])), {"lines": [PRICE]}),
    (Aliased, Aliased(userName="ann", shown=1, Taken=2), {"shown": 1, "taken": 2, "user_name": "ann"}),
    (
        Site,
        Site(url="https://example.org/", address="127.0.0.1", folder="/srv", more=1),
        {"address": "127.0.0.1", "folder": "/srv", "more": 1, "url": "https://example.org/"},
    ),
    (Camel, Camel(userName="ann").itself, {"userName": "ann"}),
    (OpenLogin, OpenLogin(password="x"), {"password": "x"}),
    (Line | Checked, Checked(1), {"n": 1}),
    (dict[int, Line], {1: LINE}, {"1": PRICE}),
    (pydantic.RootModel[list[int]], pydantic.RootModel[list[int]]([1]), [1]),
    (tuple[Line, Cat], (LINE, Cat(1)), [PRICE, {"type": "Cat", "livesLeft": 1}]),
    (Mixed, Mixed(LINE, Cat(1)), {"line": PRICE, "cat": {"type": "Cat", "livesLeft": 1}}),
]
"""A type, a value, and what a handle without ``type=`` reads."""


@pytest.mark.parametrize(("kind", "value", "stored"), FORMS)
def test_a_value_has_its_stored_form_and_comes_back_as_it_was(kind: Any, value: Any, stored: Any) -> None:
    codec = codec_of(kind)
    data = codec.encode(value)
    assert data == encode_value(stored)
    back = codec.read(data)
    assert type(back) is type(value)
    has_order = isinstance(value, set | Host)
    assert back == value if has_order else repr(back) == repr(value)


@pytest.mark.parametrize(
    ("kind", "value", "named"),
    [
        (User, User("ann", "3"), "age"),
        (User, User("ann", True), "age"),
        (User, User("ann", 1 << 63), "age"),
        (User, Admin("ann"), "Admin"),
        (list[User], [Admin("ann")], r"\[0\]"),
        (User, {"name": "ann"}, "dict"),
        (User, None, "null"),
        (Movie, {"title": "Up", "stars": 5}, "stars"),
        (UUID, str(ID), "str"),
        (str, ID, "UUID"),
        (str, Color.RED, "Color"),
        (bytes, "AAAA", "bytes"),
        (date, NOON, "date"),
        (time, time(12, tzinfo=ZoneInfo("Europe/Berlin")), "another value"),
        (float, (1 << 53) + 1, "int"),
        (Decimal, 0.1, "float"),
        (list[int], (1,), "tuple"),
        (Box[Any], Box({1}), "content"),
        (Box[Any], Box(object()), "content"),
        (Box[Path], Box("/"), "content"),
        (Box[Any], Box(Path("/")), "content"),
        (Box[IPv4Address], Box(IPv6Address("::1")), "content"),
        (dict[Any, int], {1: 1, "1": 2}, "1"),
        (dict[tuple[int, int], int], {(1, 2): 1}, "key"),
        (Annotated[int, msgspec.Meta(ge=0)], -1, ">= 0"),
        (Annotated[int, pydantic.Field(ge=0)], -1, "0"),
        (pydantic.PositiveInt, -1, "0"),
        (Line, LongLine(price=Decimal(1), note="x"), "LongLine"),
        (Line, Line.model_construct(price="cheap"), "price"),
        (Login, Login(password="hunter2"), "password"),
        (Hiding, Hiding(note="hunter2"), "note"),
        (Hiding, Hiding().seen(), "_seen"),
        (Doubling, Doubling(n=1), "'n'"),
    ],
)
def test_a_value_that_would_change_is_refused_with_the_name_of_its_field(
    kind: Any, value: Any, named: str
) -> None:
    with pytest.raises(TypeError, match=named) as raised:
        codec_of(kind).encode(value)
    assert "hunter2" not in str(raised.value)


def test_a_value_that_contains_itself_is_too_large() -> None:
    circle: list[Any] = []
    circle.append(Box(circle))
    with pytest.raises(TooLarge):
        codec_of(list[Box[Any]]).encode(circle)
    given = OrderedDict[str, Any]()
    given["a"] = given
    with pytest.raises(TooLarge):
        PLAIN.encode(given)


@pytest.mark.parametrize(
    "kind", ["User", 3, User("ann"), complex, IPv4Address | IPv6Address, User | Box[int], str | UUID]
)
def test_a_type_that_cannot_be_stored_is_refused_when_the_handle_is_opened(kind: Any) -> None:
    with pytest.raises(TypeError, match="type="):
        codec_of(kind)


@pytest.mark.parametrize(
    ("kind", "stored", "named"),
    [
        (User, {"age": 3}, "name"),
        (list[User], [{"name": "ann", "age": "3"}], r"$[0].age"),
        (Derived, {"side": -1, "area": 1}, "no such side"),
        (Color, "blue", "blue"),
        (Box[IPv4Address], {"content": 1}, "$.content"),
        (Order, {"id": "x"}, "$.id"),
        (Checked, {"n": 0}, "$.n"),
        (Mixed, {"line": {"price": "x"}}, "$.price"),
    ],
)
def test_a_stored_value_that_does_not_fit_is_unreadable_and_names_the_field(
    kind: Any, stored: Any, named: str
) -> None:
    found = codec_of(kind).read(encode_value(stored))
    assert isinstance(found, Unreadable)
    assert named in str(found)
    assert decode_value(found.data) == stored


@pytest.mark.parametrize(
    ("kind", "one", "other"),
    [
        (Box[float], Box(1), Box(1.0)),
        (Decimal, 1, Decimal(1)),
        (str, Job.REPORT, "report"),
        (dict[str, int], {"a": 1, "b": 2}, defaultdict(int, a=1, b=2)),
        (set[int], {0, 8}, frozenset([8, 0])),
        (set[frozenset[int]], {frozenset([0]), frozenset([8, 16])}, {frozenset([16, 8]), frozenset([0])}),
        (Line, Line(price=Decimal(1)), Line(price=1)),
    ],
)
def test_equal_values_have_equal_bytes(kind: Any, one: Any, other: Any) -> None:
    assert codec_of(kind).encode(one) == codec_of(kind).encode(other)


@settings(max_examples=30)
@given(st.lists(st.integers(-99, 99) | st.text("abc", max_size=2) | st.none(), unique=True), st.randoms())
def test_sets_and_dicts_match_whatever_their_order(parts: list[Any], chance: Any) -> None:
    codec = codec_of(tuple[set[int | str | None], dict[str, int]])
    shuffled = chance.sample(parts, len(parts))
    one, other = ((set(order), dict.fromkeys(map(repr, order), 1)) for order in (parts, shuffled))
    assert codec.make_matcher(codec.encode(one))(codec.encode(other))
    assert canonicalize(codec.encode_normal(one)) == canonicalize(codec.encode_normal(other))
    assert list(codec.read(codec.encode_normal(other))[1]) == list(other[1])
    assert codec.read(codec.encode(one)) == one


@pytest.mark.parametrize(
    ("kind", "one", "equal", "other"),
    [
        (Decimal, Decimal("1.50"), Decimal("1.5"), Decimal("1.5000000000000000000000000000000000001")),
        (Decimal, Decimal("1E+2"), Decimal("100.0"), Decimal(10)),
        (Decimal, Decimal("-0.0"), Decimal(0), Decimal("1E-999999")),
        (Line, Line(price=Decimal("1.50")), Line(price=Decimal("1.5")), Line(price=Decimal(15))),
        (float, -0.0, 0.0, 5e-324),
        (datetime, NOON.astimezone(ZoneInfo("Europe/Berlin")), NOON, NOON.replace(tzinfo=None)),
        (Box[Any], Box(1), Box(1), Box(True)),
    ],
)
def test_the_forms_of_one_value_compare_as_equal(kind: Any, one: Any, equal: Any, other: Any) -> None:
    codec = codec_of(kind)
    matches = codec.make_matcher(codec.encode(one))
    assert codec.has_other_encodings(one)
    assert (matches(codec.encode(equal)), matches(codec.encode(other))) == (True, False)
    assert codec.encode_normal(one) == codec.encode_normal(equal) != codec.encode_normal(other)
    assert codec.read(codec.encode_normal(one)) == one


class Names(list[Any]):
    pass


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        (Job.REPORT, "report"),
        (OldJob.REPORT, "report"),
        (Level.HIGH, 3),
        (Names([Level.HIGH, True]), [3, True]),
        (Counter(b=1, a=2), {"b": 1, "a": 2}),
        ({OldJob.REPORT: defaultdict(list)}, {"report": {}}),
    ],
)
def test_without_a_type_a_subclass_counts_as_what_it_is(value: Any, plain: Any) -> None:
    assert PLAIN.encode(value) == encode_value(plain)
    assert PLAIN.has_other_encodings(value) == PLAIN.has_other_encodings(plain)
    if isinstance(plain, str | int):
        assert encode_key(value) == encode_key(plain)
    if isinstance(plain, str):
        assert repr(check_name(value)) == repr(plain)


@pytest.mark.parametrize("value", [User("ann"), ID, (1,), {1}, Color.RED, [Decimal(1)], {1: 2}])
def test_without_a_type_the_error_for_another_type_mentions_it(value: Any) -> None:
    for encode in (PLAIN.encode, encode_key):
        with pytest.raises(TypeError, match="type="):
            encode(value)


def test_state_machines_refuse_subclasses_in_values() -> None:
    with pytest.raises(TypeError):
        encode_value(Job.REPORT)


def test_a_program_loads_msgspec_only_for_a_type_and_never_pydantic() -> None:
    program = """
import sys, quorate.blocking
from quorate.primitives.handles.values import codec_of
assert "msgspec" not in sys.modules
codec_of(set[int]).encode({1})
assert "pydantic" not in sys.modules
"""
    subprocess.run([sys.executable, "-P", "-c", program], check=True)


class Form(dict):
    """Like Django's QueryDict, it shows the last value of each key."""

    def __getitem__(self, key):
        return super().__getitem__(key)[-1]

    def items(self):
        return [(key, self[key]) for key in self]


@pytest.mark.parametrize("codec", [PLAIN, codec_of(dict[str, Any])], ids=["plain", "typed"])
def test_a_dict_that_hides_values_is_refused(codec):
    with pytest.raises(TypeError, match="Form, which has several values for a key"):
        codec.encode(Form(topping=["ham", "egg"]))
    assert codec.read(codec.encode(defaultdict(list, topping=["ham"]))) == {"topping": ["ham"]}


def test_an_ordered_dict_keeps_its_order_or_is_refused():
    class Pipeline(pydantic.BaseModel):
        steps: OrderedDict[str, int]

    codec, value = codec_of(Pipeline), Pipeline(steps=OrderedDict(test=1, deploy=2))
    try:
        assert codec.read(codec.encode(value)) == value
    except TypeError as error:
        assert "another order" in str(error)


def test_a_subclass_of_datetime_is_stored_as_one():
    class Moment(datetime):
        pass

    assert PLAIN.encode([Moment(2030, 1, 2, 12, tzinfo=UTC)]) == PLAIN.encode([NOON])


def test_a_model_that_only_survives_pydantic_s_json_form_is_stored_in_that():
    class Meeting(pydantic.BaseModel):
        zone: ZoneInfo
        key: Annotated[
            pydantic.SecretStr,
            pydantic.PlainSerializer(pydantic.SecretStr.get_secret_value, when_used="json"),
        ]

    codec, value = codec_of(Meeting), Meeting(zone="Europe/Oslo", key="open")
    assert decode_value(codec.encode(value)) == {"zone": "Europe/Oslo", "key": "open"}
    assert codec.read(codec.encode(value)) == value


class Created(pydantic.BaseModel):
    kind: Literal["created"] = "created"


class Removed(pydantic.BaseModel):
    kind: Literal["removed"] = "removed"


@dataclass
class Envelope:
    event: Created | Removed


def test_a_union_of_models_may_be_behind_an_alias_or_in_a_field():
    alias = TypeAliasType("alias", Created | Removed)
    for kind, value in ((alias, Removed()), (list[alias], [Removed()]), (Envelope, Envelope(Removed()))):
        codec = codec_of(kind)
        assert codec.read(codec.encode(value)) == value


def test_an_alias_that_is_only_for_output_is_not_stored():
    class Answer(pydantic.BaseModel, serialize_by_alias=True):
        user_name: str = pydantic.Field(serialization_alias="userName")

    assert decode_value(codec_of(Answer).encode(Answer(user_name="ann"))) == {"user_name": "ann"}
