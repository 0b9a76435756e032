"""The codec of handles and tables with ``type=``. It converts between a program's classes and ordinary stored
values.

To read, msgspec converts the stored value to the type. pydantic does that for its own models.

To write, ``_stored`` turns the value into lists, dicts and scalars. msgspec's ``to_builtins`` cannot do all
of that: it fails to sort a set of records, or of mixed types. Neither function knows the declared type. So
the codec reads its own bytes again, and compares the result with the value, field by field. This one check
rejects every value that would lose information: a wrong type, the fields of a subclass, an excluded or masked
field.

Some equal values can still be told apart: ``Decimal("1.50")`` and ``Decimal("1.5")``, 0.0 and -0.0, or one
moment in two time zones. They are stored as they are, and comparisons use their *normal* form.

Details of the stored forms:

- A dataclass or attrs class keeps the order of its fields. A struct keeps its ``rename``, ``tag`` and
  ``array_like``.
- A pydantic model is its ``model_dump()``, or its JSON form if only that form survives a round trip. Reading
  accepts names and aliases. A model is read back with all fields set, so ``exclude_unset`` leaves none out. A
  validator that changes a field each time makes the write fail.
- A dict keeps its order, which comparisons ignore. Keys such as an int, UUID, date or enum become text. A
  model's fields are sorted by name.
- A time zone is stored as its offset, so in the repeated hour at the end of daylight saving time, ``==``
  fails for the same moment. A naive time loses its ``fold``.
- An equal value of a related type is converted: 1 for a float, or a member of a ``StrEnum`` for a str.

Opening a handle raises TypeError for a type that cannot be stored. A field of such a type fails at the
first write.
"""

from __future__ import annotations

import dataclasses
import sys
from collections import OrderedDict
from collections.abc import Callable, ItemsView, KeysView, Mapping, ValuesView
from contextlib import suppress
from copy import copy
from datetime import UTC, date, datetime, time, timedelta
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from enum import Enum
from functools import lru_cache, partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from itertools import islice
from pathlib import PurePath
from typing import Any, Final, NamedTuple, get_args, get_type_hints
from uuid import UUID

import msgspec
import msgspec.inspect

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.codec import (
    as_builtin,
    check_shows_all,
    decode_value,
    encode_value,
    plain_datetime,
    where,
)
from quorate.primitives.wire.limits import VALUE_DEPTH_MAX
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.unreadable import Unreadable

Path = tuple[object, ...]
"""The fields and indexes that lead to a part of a value."""

_SCALARS: Final = frozenset((type(None), bool, int, str, bytes))
"""Types whose values have exactly one stored form."""
_TEXTS: Final = (UUID, time, timedelta)
"""Types that msgspec converts to their standard string form."""
_PARSED: Final = (PurePath, IPv4Address, IPv6Address, IPv4Network, IPv6Network)
"""Types that msgspec does not support, and whose constructors parse their own ``str()``. This includes IP
interfaces, which are subclasses of the address types."""
_EXACT: Final = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN)
_ZEROS_MAX: Final = 30
"""The normal form of a Decimal has an exponent only if it would need more zeros than this."""
_OF_PYDANTIC: Final = ("annotated_types", "pydantic", "pydantic_core")
_PARTS_MAX: Final = 1000
_MISSING: Final = object()
_UNSET: Final = msgspec.UNSET


class _Form(NamedTuple):
    """Options for converting a value to its stored form: which differences between equal values are
    normalized away."""

    is_normal: bool
    """Whether numbers and datetimes are normalized, for example -0.0 to 0.0 and time zones to UTC."""
    is_sorted: bool
    """Whether dicts are sorted by key."""
    is_sent: bool = False
    """Whether user code will parse the result itself, for example with ``model_validate``. A model's fields
    then need their aliases."""


_AS_GIVEN: Final = _Form(is_normal=False, is_sorted=False)
_SENT: Final = _Form(is_normal=False, is_sorted=False, is_sent=True)
_NORMAL: Final = _Form(is_normal=True, is_sorted=False)
_COMPARED: Final = _Form(is_normal=True, is_sorted=True)


class TypedCodec(Codec):
    """Encodes, decodes and compares the values of one type."""

    __slots__ = ("_convert", "_kind", "_name", "_or_none")

    def __init__(self, kind: Any, or_none: bool) -> None:
        self._name: Final = f"type={kind.__name__ if isinstance(kind, type) else repr(kind)}"
        self._kind: Final = kind
        self._or_none: Final = or_none
        try:
            self._convert: Final = _converter(kind)
        except (TypeError, NameError) as error:
            raise TypeError(f"values of {self._name} cannot be stored: {error}") from error
        except RecursionError:
            raise TypeError(f"{self._name} is an alias that contains itself: use a dataclass") from None
        self.encode = self._encode
        self.encode_normal = partial(self._encode, normal=True)
        self.read = self._read

    def _encode(self, value: Any, normal: bool = False) -> bytes:
        try:
            return self._encode_parts(value, normal)
        except TypeError:
            data = self._encode_as_json(value) if _names_pydantic(self._kind) else None
            if data is None:
                raise
            return data

    def _encode_as_json(self, value: Any) -> bytes | None:
        """Encodes a value in pydantic's JSON form, for models whose serializers or validators support only
        that form. Returns None if the value does not survive a round trip in that form either."""
        # Try without aliases too: a model cannot read a serialization-only alias.
        for by_alias in (True, False):
            with suppress(TypeError, ValueError, RuntimeError):
                dump = _adapter(self._kind).dump_python
                data = encode_value(dump(value, mode="json", by_alias=by_alias, warnings=False))
                if not _difference(value, self._read_back(data), ()):
                    return data
        return None

    def _encode_parts(self, value: Any, normal: bool) -> bytes:
        first = encode_value(_stored(value, (), _AS_GIVEN))
        back = self._read_back(first)
        if lost := _difference(value, back, ()):
            raise TypeError(f"the value cannot be stored with {self._name}: {lost}")
        # Encode the decoded copy, because it has the declared types: 1.0 where the value has 1 in a float
        # field.
        data = encode_value(_stored(back, (), _NORMAL if normal else _AS_GIVEN))
        if data != first:
            self._read_back(data)
        return data

    def _read_back(self, data: bytes) -> Any:
        back = self._read(data)
        if isinstance(back, Unreadable):
            raise TypeError(f"the value cannot be stored: {back.reason}") from back.__cause__
        return back

    def _read(self, data: bytes) -> Any:
        try:
            value = decode_value(data)
        except ValueError as error:
            return Unreadable("the value", data, str(error))
        try:
            return None if value is None and self._or_none else self._convert(value)
        # A class's own validation may raise anything. An element that was already taken from a queue must not
        # be lost.
        except Exception as error:
            unreadable = Unreadable("the value", data, f"it does not fit {self._name}: {_reason(error)}")
            unreadable.__cause__ = error
            return unreadable

    def has_forms(self, value: Any) -> bool:
        """Returns whether an equal value may have a different encoding. That is true of most values: another
        program may omit a field that has a default, or may not sort a set."""
        return type(value) not in _SCALARS or type(self._read(self._encode(value))) not in _SCALARS

    def matcher(self, encoded: bytes) -> Callable[[bytes], bool]:
        """Returns a predicate that tests whether stored bytes decode to the same value as ``encoded``. It
        compares the normal forms of the two values."""
        wanted = self.identity(encoded)
        return lambda stored: stored == encoded or self.identity(stored) == wanted

    def identity(self, data: bytes) -> bytes:
        """Returns the canonical bytes of an encoded value, or ``data`` unchanged if it is not a valid value
        of the type."""
        value = self._read(data)
        if not isinstance(value, Unreadable):
            with suppress(TypeError, TooLarge):
                # Reading does not convert a field's default, such as 0 for a float, but writing does. So
                # write the value and read it back.
                with suppress(TypeError):
                    if encode_value(_stored(value, (), _AS_GIVEN)) != data:
                        value = self._read_back(self._encode(value))
                return encode_value(_stored(value, (), _COMPARED))
        return data


_shared: Final = lru_cache(maxsize=256)(TypedCodec)


def typed_codec(kind: Any, or_none: bool) -> Codec:
    """Returns the codec of a type. Codecs are cached, because programs may open a handle for each request,
    and analysing a type is slow."""
    return _shared(kind, or_none) if _is_hashable(kind) else TypedCodec(kind, or_none)


def _is_hashable(kind: Any) -> bool:
    """Returns whether a type is hashable. An ``Annotated`` type is not if its metadata is unhashable."""
    with suppress(TypeError):
        hash(kind)
        return True
    return False


# --- Reading ------------------------------------------------------------------------------------------


def _converter(kind: Any) -> Callable[[Any], Any]:
    """Returns a function that converts a stored value to ``kind``. Raises TypeError or NameError."""
    if _names_pydantic(kind):
        # Fall back to msgspec if the type also contains a class that only msgspec supports.
        with suppress(TypeError, RuntimeError):
            return _validator(kind)
    try:
        return _converter_of_msgspec(_unfaked(kind))
    except TypeError:
        if _names_pydantic(kind, in_fields=True):  # Only pydantic can choose from a union of its models.
            with suppress(TypeError, RuntimeError):
                return _validator(kind)
        raise


def _converter_of_msgspec(kind: Any) -> Callable[[Any], Any]:
    # Under freezegun, type_info does not recognize date and datetime.
    is_date = kind in (_unfaked(date), _unfaked(datetime))
    is_known = is_date or _is_parsed(kind)
    if not is_known and isinstance(msgspec.inspect.type_info(kind), msgspec.inspect.CustomType):
        raise TypeError(
            "give a dataclass, attrs class, TypedDict, msgspec Struct, pydantic model, enum, UUID, Decimal, "
            "date, path, IP address or built-in type, or a list, tuple, set or dict of these"
        )
    binary = (bytes, bytearray)  # Otherwise msgspec would decode a string as Base64.
    return partial(msgspec.convert, type=kind, str_keys=True, builtin_types=binary, dec_hook=_hook)


def _hook(kind: Any, value: Any) -> Any:
    """Converts a stored value to a class that msgspec does not support. This is msgspec's ``dec_hook``."""
    if _unfaked(kind) is not kind:
        return msgspec.convert(value, _unfaked(kind))
    if _is_parsed(kind) and not _names_pydantic(kind):
        if type(value) is not str:
            raise TypeError(f"Expected `str`, got `{type(value).__name__}`")
        return kind(value)
    if not _names_pydantic(kind):
        raise TypeError(f"{getattr(kind, '__name__', kind)} is no type that can be stored")
    try:
        return _validator(kind)(value)
    except ValueError as error:
        raise ValueError(_reason(error)) from error


def _is_parsed(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, _PARSED)


def _unfaked(kind: Any) -> Any:
    """Returns the real ``date`` or ``datetime`` class for one of the subclasses that freezegun substitutes
    while it stops the clock. Returns other types unchanged."""
    if isinstance(kind, type) and kind.__module__.startswith("freezegun"):
        return next(base for base in kind.__mro__ if base.__module__ == "datetime")
    return kind


def _names_pydantic(kind: Any, *, in_fields: bool = False) -> bool:
    """Returns whether a type contains a pydantic class or constraint. Type aliases are followed."""
    found = [kind] if "pydantic" in sys.modules else []
    # The list grows during the loop, endlessly for some recursive types.
    for one in islice(found, _PARTS_MAX):
        if hasattr(one, "__get_pydantic_core_schema__") or hasattr(one, "__pydantic_validator__"):
            return True
        if str(getattr(one, "__module__", "")).partition(".")[0] in _OF_PYDANTIC:
            return True
        parts = [*get_args(one), getattr(one, "__value__", None), getattr(one, "__supertype__", None)]
        if in_fields and isinstance(one, type):
            parts += get_type_hints(one).values()
        found += [part for part in parts if not any(part is known for known in found)]
    return False


def _validator(kind: Any) -> Callable[[Any], Any]:
    # Validate in lax mode: even a strict model has to accept a string for a UUID, and a list for a set.
    names = {"by_alias": True, "by_name": True} if _reads_names() else {}
    adapter = _adapter(kind) if _is_hashable(kind) else _adapter.__wrapped__(kind)
    return partial(adapter.validate_python, strict=False, **names)


@lru_cache(maxsize=256)
def _adapter(kind: Any) -> Any:
    return sys.modules["pydantic"].TypeAdapter(kind)


def _reads_names() -> bool:
    """Returns whether the installed pydantic can validate an aliased field by its field name (version 2.11
    and later)."""
    return "validate_by_name" in sys.modules["pydantic"].ConfigDict.__annotations__


def _reason(error: Any) -> str:
    """Formats a validation error as one line that says what is invalid, and where. pydantic's own message has
    several lines, and includes the value."""
    if "pydantic_core" in sys.modules and type(error) is sys.modules["pydantic_core"].ValidationError:
        first = error.errors()[0]
        return f"{first['msg']} - at `{'.'.join(map(str, ('$', *first['loc'])))}`"
    return str(error) if isinstance(error, msgspec.ValidationError) else f"{type(error).__name__}: {error}"


# --- Writing ------------------------------------------------------------------------------------------


def plain_form(value: Any) -> Any:
    """Converts a value to plain lists, dicts and scalars. Raises TypeError or TooLarge."""
    return _stored(value, (), _SENT)


def check_models(value: Any) -> None:
    """Raises TypeError if a pydantic model in a value would not survive a round trip through its plain form,
    for example because a field is excluded."""
    if _is_model(type(value)):
        typed_codec(type(value), False).encode(value)
    elif type(value) not in _SCALARS:
        for part in (_parts(value) or {}).values():
            check_models(part)


def _stored(value: Any, path: Path, form: _Form) -> Any:
    """Converts a value to the lists, dicts and scalars that are stored for it. Raises TypeError or
    TooLarge."""
    if type(value) in _SCALARS:
        return value
    if len(path) > VALUE_DEPTH_MAX:
        raise TooLarge(f"the value is nested deeper than {VALUE_DEPTH_MAX} levels")
    if isinstance(value, Enum):
        return _stored(value.value, path, form)
    if (fields := fields_of(value)) is not None:
        if _is_model(type(value)):
            return _stored(_with_sorted_fields(value, _dumped(value, form), form), path, form)
        return _stored_record(value, fields, path, form)
    if isinstance(value, Mapping):
        check_shows_all(value, path)
        keys = [(_stored_key(key, path, form), key) for key in value]
        if form.is_sorted and not isinstance(value, OrderedDict):
            keys.sort(key=lambda pair: pair[0])
        return {text: _stored(value[key], (*path, text), form) for text, key in keys}
    if isinstance(value, (list, tuple, ItemsView, KeysView, ValuesView)):
        return [_stored(part, (*path, at), form) for at, part in enumerate(value)]
    if isinstance(value, (set, frozenset)):
        # Sort by this form, so that equal elements get the same sort key.
        ranked = _Form(form.is_normal, is_sorted=True)
        parts = sorted(enumerate(value), key=lambda one: _rank(_stored(one[1], (*path, one[0]), ranked)))
        return [_stored(part, (*path, at), form) for at, part in parts]
    return _stored_scalar(value, path, form)


def _stored_record(value: Any, fields: dict[str, Any], path: Path, form: _Form) -> Any:
    parts = {name: _stored(part, (*path, name), form) for name, part in fields.items()}
    if not isinstance(value, msgspec.Struct):
        return _with_aliases(type(value), parts) if form.is_sent else parts
    config = value.__struct_config__
    names = dict(zip(value.__struct_fields__, value.__struct_encode_fields__, strict=True))
    tag = {} if config.tag_field is None else {config.tag_field: config.tag}
    parts = tag | {names[name]: part for name, part in parts.items()}
    return list(parts.values()) if config.array_like else parts


def _stored_scalar(value: Any, path: Path, form: _Form) -> Any:
    if isinstance(value, _TEXTS):
        return msgspec.to_builtins(value)
    if isinstance(value, float):
        return float(value) + 0.0 if form.is_normal else float(value)  # Adding 0.0 turns -0.0 into 0.0.
    if isinstance(value, Decimal):
        return _normal_decimal(value) if form.is_normal and value.is_finite() else str(value)
    if isinstance(value, datetime) and value.utcoffset() is not None:
        moment = plain_datetime(value)
        if form.is_normal:
            with suppress(OverflowError):
                return moment.astimezone(UTC)
        return moment
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, bytearray):
        return bytes(value)
    if isinstance(value, str | bytes | int):
        return as_builtin(value)
    if isinstance(value, _PARSED):
        return str(value)
    if hasattr(value, "get_secret_value"):
        raise TypeError(f"{where(path)} is a secret, which pydantic masks: give the field a serializer")
    if "pydantic_core" in sys.modules:  # URLs and the like.
        with suppress(ValueError):
            return sys.modules["pydantic_core"].to_jsonable_python(value)
    raise TypeError(f"{where(path)} is of type {type(value).__name__}, which cannot be stored")


def _normal_decimal(number: Decimal) -> str:
    shortest = number.normalize(_EXACT) if number else Decimal(0)
    return f"{shortest:f}" if abs(shortest.adjusted()) <= _ZEROS_MAX else str(shortest)


def _stored_key(key: Any, path: Path, form: _Form) -> str:
    """Converts a dict's key to a string, as JSON requires."""
    stored = _stored(key, path, form)
    if type(stored) not in (str, int, float, _unfaked(datetime)):
        raise TypeError(f"{where(path)} has a key of type {type(key).__name__}, which has no form as text")
    return str(msgspec.to_builtins(stored))


def _rank(stored: Any) -> tuple[int, Any]:
    """Returns the sort key of an element in a stored set: integers come first, then strings, then everything
    else by its encoded bytes."""
    if type(stored) is int:
        return 0, stored
    return (1, stored) if type(stored) is str else (2, encode_value(stored))


def _is_model(kind: Any) -> bool:
    """Whether a class is a model of pydantic 2."""
    pydantic = sys.modules.get("pydantic") if hasattr(kind, "model_dump") else None
    return pydantic is not None and issubclass(kind, pydantic.BaseModel)


def _dumped(model: Any, form: _Form) -> Any:
    """Returns the content of a pydantic model, as its serializers give it."""
    names = {} if _reads_names() else {"by_alias": True}
    if form.is_sent:
        names = {"by_alias": False}
    try:
        return model.model_dump(round_trip=True, warnings=False, **names)
    except (TypeError, ValueError):  # pydantic cannot dump a set of models, since dicts have no hash.
        if isinstance(model, sys.modules["pydantic"].RootModel):
            return model.root
        declared = type(model).model_fields
        own = {name: getattr(model, name) for name, field in declared.items() if not field.exclude}
        return own | (model.model_extra or {})


def _with_sorted_fields(value: Any, dump: Any, form: _Form) -> Any:
    """Sorts the fields of the records in a model's dump by name, but keeps the order of dicts. Release 0.9.0
    stores models in that form."""
    if type(dump) not in (dict, list, tuple):
        return dump
    if _is_model(type(value)) and isinstance(value, sys.modules["pydantic"].RootModel):
        return _with_sorted_fields(value.root, dump, form)
    if type(dump) is not dict:
        is_alike = isinstance(value, list | tuple) and len(value) == len(dump)
        return list(map(partial(_with_sorted_fields, form=form), value, dump)) if is_alike else dump
    if isinstance(value, Mapping):
        return {key: _with_sorted_fields(value.get(key), part, form) for key, part in dump.items()}
    fields = fields_of(value) or {}
    names = sorted(dump) if dump.keys() <= fields.keys() else dump
    parts = {name: _with_sorted_fields(fields.get(name), dump[name], form) for name in names}
    return _with_aliases(type(value), parts) if form.is_sent else parts


def _with_aliases(kind: Any, parts: dict[str, Any]) -> dict[str, Any]:
    """Renames the fields of a pydantic model or dataclass to their validation aliases. Otherwise validation
    would silently use a field's default. The fields of other records are returned unchanged."""
    fields = kind.model_fields if _is_model(kind) else getattr(kind, "__pydantic_fields__", {})
    config = kind.model_config if _is_model(kind) else getattr(kind, "__pydantic_config__", {})
    if config.get("populate_by_name") or config.get("validate_by_name"):
        return parts
    renamed: dict[str, Any] = {}
    for name, part in parts.items():
        alias = fields[name].validation_alias if name in fields else None
        alias = getattr(alias, "choices", [alias])[0] or name
        *outer, last = path = getattr(alias, "path", [alias])
        if not all(type(one) is str for one in path):
            raise TypeError(f"{kind.__name__}.{name} has an alias with an index: send a dict instead")
        place = renamed
        for key in outer:
            place = place.setdefault(key, {})
        place[last] = part
    return renamed


def fields_of(value: Any) -> dict[str, Any] | None:
    """Returns the fields that are set in a record (a dataclass, attrs class, struct or model), by name.
    Returns None if the value is not a record."""
    kind: Any = type(value)
    names = field_names(kind)
    if names is None:
        return None
    found = {name: part for name in names if (part := getattr(value, name, _UNSET)) is not _UNSET}
    if _is_model(kind):
        found |= (value.model_extra or {}) | (value.__pydantic_private__ or {})
    return found


def with_fields(value: Any, change: Callable[[Any], Any]) -> Any:
    """Returns a copy of a record, with ``change`` applied to each field. Returns None if the value is not a
    record."""
    kind: Any = type(value)
    names = field_names(kind)
    if names is None:
        return None
    twin = copy(value)
    for name in names:
        if hasattr(value, name):
            set_field(twin, name, change(getattr(value, name)))
    return twin


def set_field(record: Any, name: str, value: Any) -> None:
    """Sets a field without the record's checks, even if it is frozen."""
    assign = msgspec.structs.force_setattr if isinstance(record, msgspec.Struct) else object.__setattr__
    assign(record, name, value)


@lru_cache(maxsize=1024)
def field_names(kind: Any) -> tuple[str, ...] | None:
    """Returns the names of a class's fields. Returns None if the class is not a dataclass, attrs class,
    struct or model."""
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind))
    # `import attrs` also loads `attr`. An unrelated package has the same name.
    attrs: Any = sys.modules.get("attr")
    if hasattr(attrs, "has") and attrs.has(kind):
        return tuple(field.name for field in attrs.fields(kind))
    if issubclass(kind, msgspec.Struct):
        return tuple(kind.__struct_fields__)
    return tuple(kind.model_fields) if _is_model(kind) else None


def _difference(value: Any, back: Any, path: Path) -> str:
    """Describes which part of ``value`` differs in its round-tripped copy ``back``. Returns an empty string
    if nothing differs. The text includes no values, because they may be secret."""
    if value is back:
        return ""
    if value is _MISSING or back is _MISSING:
        return f"{where(path)} " + ("would be lost" if back is _MISSING else "is missing")
    is_alike = type(value) is type(back)
    if is_alike and type(value) in _SCALARS and value == back:
        return ""
    ours, theirs = _parts(value), _parts(back)
    if ours is None or theirs is None:
        if ours is theirs and _is_same(value, back):
            return ""
    elif is_alike or any(isinstance(value, one) and isinstance(back, one) for one in (Mapping, list, tuple)):
        if is_alike and isinstance(back, OrderedDict) and [*ours] != [*theirs]:
            return f"{where(path)} would be read in another order"
        for name in {**ours, **theirs}:
            if found := _difference(ours.get(name, _MISSING), theirs.get(name, _MISSING), (*path, name)):
                return found
        return ""
    if is_alike:
        return f"{where(path)} would be read as another value"
    return f"{where(path)} is of type {type(value).__name__}, and would be read as {type(back).__name__}"


def _parts(value: Any) -> Mapping[Any, Any] | None:
    """Returns the parts of a record, dict, list or tuple, by name or index. Returns None for other values."""
    if isinstance(value, (list, tuple)):
        return dict(enumerate(value))
    return value if isinstance(value, Mapping) else fields_of(value)


def _is_same(value: Any, back: Any) -> bool:
    if isinstance(value, datetime) and isinstance(back, datetime):
        # In the repeated hour when daylight saving time ends, == is false across zones.
        return value.isoformat() == back.isoformat()
    if isinstance(value, time) and value.tzinfo is not None and value.utcoffset() is None:
        return False  # Without a date, a named zone has no offset.
    if isinstance(value, float | Decimal) and type(value) is type(back) and str(value) == str(back):
        return True  # NaN does not equal itself.
    return bool(value == back) and isinstance(value, bool) == isinstance(back, bool)
