"""The codec of handles and tables with ``type=``. It converts between a program's classes and ordinary stored
values.

To read, msgspec converts the stored value to the type. pydantic does that for its own models.

To write, ``_to_stored`` turns the value into lists, dicts and scalars. msgspec's ``to_builtins`` cannot do
all of that: it fails to sort a set of records, or of mixed types. Neither ``_to_stored`` nor ``to_builtins``
knows the declared type. So the codec decodes the bytes that it has just encoded, and compares the result with
the original value, field by field. This one check rejects every value that would lose information: a wrong
type, the fields of a subclass, an excluded or masked field.

Some equal values can still be told apart: ``Decimal("1.50")`` and ``Decimal("1.5")``, 0.0 and -0.0, or one
moment in two time zones. They are stored as they are, and comparisons use their *normal* form.

Details of the stored forms:

- A dataclass or attrs class keeps the order of its fields. A struct keeps its ``rename``, ``tag`` and
  ``array_like``.
- A pydantic model is stored as its ``model_dump()``, or in its JSON form if only that form survives a round
  trip. Reading accepts names and aliases. A model is read back with all fields set, so ``exclude_unset``
  omits no field. If a validator changes a field each time that it runs, the write fails.
- A dict keeps its order, which comparisons ignore. Keys such as an int, UUID, date or enum become text. A
  model's fields are sorted by name.
- A time zone is stored as its offset. So a datetime in the repeated hour at the end of daylight saving time
  is read back as the same moment, but does not compare equal with ``==``. A naive time loses its ``fold``.
- An equal value of a related type is converted: 1 for a float, or a member of a ``StrEnum`` for a str.

Opening a handle raises TypeError for a type that cannot be stored. If only a field has such a type, the error
comes at the first write.
"""

from __future__ import annotations

import dataclasses
import sys
from collections import OrderedDict, deque
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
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
    Extent,
    as_builtin,
    check_no_hidden_values,
    decode_value,
    describe_path,
    encode_value,
    plain_datetime,
)
from quorate.primitives.wire.limits import VALUE_DEPTH_MAX
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.unreadable import Unreadable

Path = tuple[object, ...]
"""The fields and indexes that lead to a part of a value."""

UNSET_KEY: Final = "\0unset"
"""In a model that is an argument of a state machine's method, this key lists the fields that were not set."""

_SCALARS: Final = frozenset((type(None), bool, int, str, bytes))
"""Types whose values have exactly one stored form."""
_SIZED_TYPES: Final = (list, dict, tuple, set, frozenset, bytearray, bytes, str)
_STRING_TYPES: Final = (UUID, time, timedelta)
"""Types that msgspec converts to their standard string form."""
_SELF_PARSING_TYPES: Final = (PurePath, IPv4Address, IPv6Address, IPv4Network, IPv6Network)
"""Types that msgspec does not support, and whose constructors parse their own ``str()``. This includes IP
interfaces, which are subclasses of the address types."""
_EXACT_CONTEXT: Final = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN)
_ZEROS_MAX: Final = 30
"""The normal form of a Decimal uses an exponent only if writing the number out would take more zeros than
this."""
_PYDANTIC_PACKAGES: Final = ("annotated_types", "pydantic", "pydantic_core")
_TYPE_PARTS_MAX: Final = 1000
_MISSING: Final = object()
_UNSET: Final = msgspec.UNSET


class _Form(NamedTuple):
    """Options for converting a value to its stored form. They say which differences between equal values are
    removed."""

    is_normal: bool
    """Whether numbers and datetimes are normalized, for example -0.0 to 0.0 and time zones to UTC."""
    is_sorted: bool
    """Whether dicts are sorted by key."""
    is_sent: bool = False
    """Whether user code will parse the result itself, for example with ``model_validate``. A model's fields
    then need their aliases."""
    extent: Extent | None = None
    """Stops the conversion of a value that is far too large."""
    marks_unset: bool = False
    """Whether a model lists the fields that were not set, under ``UNSET_KEY``."""
    omits_none: bool = False
    """Whether a model leaves out the fields that were not set and are None, which their types may refuse."""
    repeats_aliases: bool = False
    """Whether a model has each field under all its names, for a reader with an older class."""


_UNCHANGED_FORM: Final = _Form(is_normal=False, is_sorted=False)
_NORMAL_FORM: Final = _Form(is_normal=True, is_sorted=False)
_COMPARISON_FORM: Final = _Form(is_normal=True, is_sorted=True)


class Encoded(NamedTuple):
    """A value that the codec writes as it is, because it has fields that the type does not declare."""

    data: bytes


class TypedCodec(Codec):
    """Encodes, decodes and compares the values of one type."""

    __slots__ = ("_convert", "_kind", "_name", "_or_none")

    def __init__(self, kind: Any, or_none: bool) -> None:
        self._name: Final = f"type={kind.__name__ if isinstance(kind, type) else repr(kind)}"
        self._kind: Final = kind
        self._or_none: Final = or_none
        try:
            self._convert: Final = _make_converter(kind)
        except (TypeError, NameError) as error:
            raise TypeError(f"values of {self._name} cannot be stored: {error}") from error
        except RecursionError:
            raise TypeError(f"{self._name} is an alias that contains itself: use a dataclass") from None
        self.encode = self._encode
        self.encode_normal = partial(self._encode, normal=True)
        self.read = self._read

    def _encode(self, value: Any, normal: bool = False) -> bytes:
        if type(value) is Encoded:
            return value.data
        try:
            return self._encode_and_verify(value, normal)
        except TypeError:
            data = self._encode_as_json(value) if _uses_pydantic(self._kind) else None
            if data is None:
                raise
            return data

    def _encode_as_json(self, value: Any) -> bytes | None:
        """Encodes a value in pydantic's JSON form, for models whose serializers or validators support only
        that form. Returns None if the value does not survive a round trip in that form either."""
        # Try with aliases, and then without. A model cannot read a field back if its alias is only for
        # serialization.
        for by_alias in (True, False):
            with suppress(TypeError, ValueError, RuntimeError):
                dump = _get_type_adapter(self._kind).dump_python
                data = encode_value(dump(value, mode="json", by_alias=by_alias, warnings=False))
                if not _describe_difference(value, self._read_back(data), ()):
                    return data
        return None

    def _encode_and_verify(self, value: Any, normal: bool) -> bytes:
        first_encoding = encode_value(_to_stored(value, (), _Form(False, False, extent=Extent())))
        round_tripped = self._read_back(first_encoding)
        if difference := _describe_difference(value, round_tripped, ()):
            raise TypeError(f"the value cannot be stored with {self._name}: {difference}")
        # Encode the decoded copy, because the copy has the declared types. For example, a 1 in a float field
        # has become 1.0.
        data = encode_value(_to_stored(round_tripped, (), _NORMAL_FORM if normal else _UNCHANGED_FORM))
        if data != first_encoding:
            self._read_back(data)
        return data

    def _read_back(self, data: bytes) -> Any:
        decoded = self._read(data)
        if isinstance(decoded, Unreadable):
            raise TypeError(f"the value cannot be stored: {decoded.reason}") from decoded.__cause__
        return decoded

    def _read(self, data: bytes) -> Any:
        try:
            value = decode_value(data)
        except ValueError as error:
            return Unreadable("the value", data, str(error))
        try:
            return None if value is None and self._or_none else self._convert(value)
        # A class's own validation may raise anything. Return an Unreadable instead of raising, so that the
        # bytes of an element that was already taken from a queue are not lost.
        except Exception as error:
            unreadable = Unreadable(
                "the value", data, f"it does not fit {self._name}: {_format_error(error)}"
            )
            unreadable.__cause__ = error
            return unreadable

    def has_other_encodings(self, value: Any) -> bool:
        """Returns whether an equal value may have a different encoding. That is true of most values: another
        program may omit a field that has a default, or may not sort a set."""
        return type(value) not in _SCALARS or type(self._read(self._encode(value))) not in _SCALARS

    def may_drop_fields(self, value: Any) -> bool:
        """Returns whether ``value`` has parts, and is not encoded yet."""
        return type(value) is not Encoded and (
            isinstance(value, Mapping | list | tuple | set | frozenset) or fields_of(value) is not None
        )

    def make_matcher(self, encoded: bytes) -> Callable[[bytes], bool]:
        """Returns a predicate that tests whether stored bytes decode to the same value as ``encoded``. It
        compares the normal forms of the two values."""
        expected = self.canonicalize(encoded)
        return lambda stored: stored == encoded or self.canonicalize(stored) == expected

    def canonicalize(self, data: bytes) -> bytes:
        """Returns the canonical bytes of an encoded value, or ``data`` unchanged if it is not a valid value
        of the type."""
        value = self._read(data)
        if not isinstance(value, Unreadable):
            with suppress(TypeError, TooLarge):
                # Reading does not convert a field's default, such as 0 for a float, but writing does. So
                # write the value and read it back.
                with suppress(TypeError):
                    if encode_value(_to_stored(value, (), _UNCHANGED_FORM)) != data:
                        value = self._read_back(self._encode(value))
                return encode_value(_to_stored(value, (), _COMPARISON_FORM))
        return data


_cached_codec: Final = lru_cache(maxsize=256)(TypedCodec)


def get_typed_codec(kind: Any, or_none: bool) -> Codec:
    """Returns the codec of a type. Codecs are cached, because programs may open a handle for each request,
    and analysing a type is slow."""
    return _cached_codec(kind, or_none) if _is_hashable(kind) else TypedCodec(kind, or_none)


def _is_hashable(kind: Any) -> bool:
    """Returns whether a type is hashable. An ``Annotated`` type is unhashable if its metadata is."""
    with suppress(TypeError):
        hash(kind)
        return True
    return False


# --- Reading ------------------------------------------------------------------------------------------


def _make_converter(kind: Any) -> Callable[[Any], Any]:
    """Returns a function that converts a stored value to ``kind``. Raises TypeError or NameError."""
    if _uses_pydantic(kind):
        # Fall back to msgspec if the type also contains a class that only msgspec supports.
        with suppress(TypeError, RuntimeError):
            return _make_pydantic_validator(kind)
    try:
        return _make_msgspec_converter(_unwrap_freezegun(kind))
    except TypeError:
        # pydantic is needed to decode a union of pydantic models, because msgspec cannot choose between them.
        if _uses_pydantic(kind, in_fields=True):
            with suppress(TypeError, RuntimeError):
                return _make_pydantic_validator(kind)
        raise


def _make_msgspec_converter(kind: Any) -> Callable[[Any], Any]:
    # Under freezegun, type_info does not recognize date and datetime.
    is_date = kind in (_unwrap_freezegun(date), _unwrap_freezegun(datetime))
    is_known = is_date or _is_self_parsing(kind)
    if not is_known and isinstance(msgspec.inspect.type_info(kind), msgspec.inspect.CustomType):
        raise TypeError(
            "give a dataclass, attrs class, TypedDict, msgspec Struct, pydantic model, enum, UUID, Decimal, "
            "date, path, IP address or built-in type, or a list, tuple, set or dict of these"
        )
    binary_types = (bytes, bytearray)  # Otherwise msgspec would decode a string as Base64.
    return partial(
        msgspec.convert, type=kind, str_keys=True, builtin_types=binary_types, dec_hook=_decode_custom_type
    )


def _decode_custom_type(kind: Any, value: Any) -> Any:
    """Converts a stored value to a class that msgspec does not support. This is msgspec's ``dec_hook``."""
    if _unwrap_freezegun(kind) is not kind:
        return msgspec.convert(value, _unwrap_freezegun(kind))
    if _is_self_parsing(kind) and not _uses_pydantic(kind):
        if type(value) is not str:
            raise TypeError(f"Expected `str`, got `{type(value).__name__}`")
        return kind(value)
    if not _uses_pydantic(kind):
        raise TypeError(f"{getattr(kind, '__name__', kind)} is no type that can be stored")
    try:
        return _make_pydantic_validator(kind)(value)
    except ValueError as error:
        raise ValueError(_format_error(error)) from error


def _is_self_parsing(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, _SELF_PARSING_TYPES)


def _unwrap_freezegun(kind: Any) -> Any:
    """Returns the real ``date`` or ``datetime`` class if ``kind`` is freezegun's substitute for it. Returns
    any other type unchanged."""
    if isinstance(kind, type) and kind.__module__.startswith("freezegun"):
        return next(base for base in kind.__mro__ if base.__module__ == "datetime")
    return kind


def _uses_pydantic(kind: Any, *, in_fields: bool = False) -> bool:
    """Returns whether a type contains a pydantic class or constraint. Type aliases are followed."""
    types = [kind] if "pydantic" in sys.modules else []
    # The list grows during the loop. For some recursive types it would grow forever, so the loop is limited.
    for candidate in islice(types, _TYPE_PARTS_MAX):
        if hasattr(candidate, "__get_pydantic_core_schema__") or hasattr(candidate, "__pydantic_validator__"):
            return True
        if str(getattr(candidate, "__module__", "")).partition(".")[0] in _PYDANTIC_PACKAGES:
            return True
        parts = [
            *get_args(candidate),
            getattr(candidate, "__value__", None),
            getattr(candidate, "__supertype__", None),
        ]
        if in_fields and isinstance(candidate, type):
            parts += get_type_hints(candidate).values()
        types += [part for part in parts if not any(part is known for known in types)]
    return False


def _make_pydantic_validator(kind: Any) -> Callable[[Any], Any]:
    # Validate in lax mode: even a strict model has to accept a string for a UUID, and a list for a set.
    alias_options = {"by_alias": True, "by_name": True} if _can_validate_by_name() else {}
    adapter = _get_type_adapter(kind) if _is_hashable(kind) else _get_type_adapter.__wrapped__(kind)
    return partial(adapter.validate_python, strict=False, **alias_options)


@lru_cache(maxsize=256)
def _get_type_adapter(kind: Any) -> Any:
    return sys.modules["pydantic"].TypeAdapter(kind)


def _can_validate_by_name() -> bool:
    """Returns whether the installed pydantic can validate an aliased field by its field name (version 2.11
    and later)."""
    return "validate_by_name" in sys.modules["pydantic"].ConfigDict.__annotations__


def _format_error(error: Any) -> str:
    """Formats a validation error as one line that says what is invalid, and where. pydantic's own message has
    several lines, and includes the value."""
    if "pydantic_core" in sys.modules and type(error) is sys.modules["pydantic_core"].ValidationError:
        first_error = error.errors()[0]
        return f"{first_error['msg']} - at `{'.'.join(map(str, ('$', *first_error['loc'])))}`"
    return str(error) if isinstance(error, msgspec.ValidationError) else f"{type(error).__name__}: {error}"


# --- Writing ------------------------------------------------------------------------------------------


def to_plain_form(value: Any) -> Any:
    """Converts a value to plain lists, dicts and scalars. Raises TypeError or TooLarge."""
    return _to_stored(value, (), _Form(False, False, is_sent=True, extent=Extent()))


def to_faithful_form(codec: Codec, value: Any, *, is_result: bool) -> Any:
    """Returns a plain form of a state machine's argument or result that ``codec`` reads as ``value``. Raises
    TypeError if it would read another value, such as another member of a union. Raises TooLarge."""
    problem, full = "", _Form(False, False, is_sent=True, marks_unset=not is_result)
    forms = [full, full._replace(omits_none=True)]
    for form in [full._replace(repeats_aliases=True), *forms] if is_result else forms:
        plain = _to_stored(value, (), form._replace(extent=Extent()))
        data = encode_value(plain)
        if UNSET_KEY.encode() in data and list(take_unset_names(unmarked := decode_value(data))):
            data = encode_value(unmarked)
        if isinstance(decoded := codec.read(data), Unreadable):
            problem = decoded.reason
        else:
            is_sequence = type(value) is tuple and type(decoded) is list
            problem = _describe_difference(list(value) if is_sequence else value, decoded, ())
        if not problem:
            return plain
    raise TypeError(problem)


def take_unset_names(form: Any) -> Iterator[tuple[dict[str, Any], list[str]]]:
    """Removes each ``UNSET_KEY`` from a plain form. Yields its record, and the fields that it has listed."""
    if type(form) is dict and type(form.get(UNSET_KEY)) is list:
        names = form.pop(UNSET_KEY)
        yield form, [name for name in form if name in names]
    if type(form) in (dict, list):
        for part in form.values() if type(form) is dict else form:
            yield from take_unset_names(part)


def find_records(value: Any) -> Iterator[Any]:
    """Yields each record in a value."""
    kind: type = type(value)
    if field_names(kind) is not None:
        yield value
    for part in value if isinstance(value, list | tuple | deque) else (_get_parts(value) or {}).values():
        if type(part) not in _SCALARS:
            yield from find_records(part)


def check_models(value: Any) -> None:
    """Raises TypeError if a pydantic model in a value would not survive a round trip through its plain form,
    for example because a field is excluded."""
    if _is_model(type(value)):
        get_typed_codec(type(value), False).encode(value)
    elif type(value) not in _SCALARS:
        for part in (_get_parts(value) or {}).values():
            check_models(part)


def _to_stored(value: Any, path: Path, form: _Form) -> Any:
    """Converts a value to the lists, dicts and scalars that are stored for it. Raises TypeError or
    TooLarge."""
    if type(value) in _SCALARS:
        return value
    if len(path) > VALUE_DEPTH_MAX:
        raise TooLarge(f"the value is nested deeper than {VALUE_DEPTH_MAX} levels")
    if isinstance(value, Enum):
        return _to_stored(value.value, path, form)
    fields = fields_of(value)
    if form.extent is not None and (fields or isinstance(value, _SIZED_TYPES)):
        form.extent.add(len(fields or value))
    if fields is not None:
        if _is_model(type(value)):
            return _to_stored(_with_sorted_fields(value, _dump_model(value, form), form), path, form)
        return _record_to_stored(value, fields, path, form)
    if isinstance(value, Mapping):
        check_no_hidden_values(value, path)
        keys = [(_key_to_stored(key, path, form), key) for key in value]
        if form.is_sorted and not isinstance(value, OrderedDict):
            keys.sort(key=lambda pair: pair[0])
        return {text: _to_stored(value[key], (*path, text), form) for text, key in keys}
    if isinstance(value, (list, tuple, ItemsView, KeysView, ValuesView)):
        return [_to_stored(part, (*path, index), form) for index, part in enumerate(value)]
    if isinstance(value, (set, frozenset)):
        # Compute the sort keys with all dicts sorted, so that equal elements get the same sort key.
        sort_form = _Form(form.is_normal, is_sorted=True)
        parts = sorted(
            enumerate(value), key=lambda item: _set_sort_key(_to_stored(item[1], (*path, item[0]), sort_form))
        )
        return [_to_stored(part, (*path, index), form) for index, part in parts]
    return _scalar_to_stored(value, path, form)


def _record_to_stored(value: Any, fields: dict[str, Any], path: Path, form: _Form) -> Any:
    parts = {name: _to_stored(part, (*path, name), form) for name, part in fields.items()}
    if not isinstance(value, msgspec.Struct):
        return _with_aliases(type(value), parts) if form.is_sent else parts
    config = value.__struct_config__
    names = dict(zip(value.__struct_fields__, value.__struct_encode_fields__, strict=True))
    tag = {} if config.tag_field is None else {config.tag_field: config.tag}
    parts = tag | {names[name]: part for name, part in parts.items()}
    return list(parts.values()) if config.array_like else parts


def _scalar_to_stored(value: Any, path: Path, form: _Form) -> Any:
    if isinstance(value, _STRING_TYPES):
        return msgspec.to_builtins(value)
    if isinstance(value, float):
        return float(value) + 0.0 if form.is_normal else float(value)  # Adding 0.0 turns -0.0 into 0.0.
    if isinstance(value, Decimal):
        return _normalize_decimal(value) if form.is_normal and value.is_finite() else str(value)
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
    if isinstance(value, _SELF_PARSING_TYPES):
        return str(value)
    if hasattr(value, "get_secret_value"):
        raise TypeError(
            f"{describe_path(path)} is a secret, which pydantic masks: give the field a serializer"
        )
    if "pydantic_core" in sys.modules:  # URLs and the like.
        with suppress(ValueError):
            return sys.modules["pydantic_core"].to_jsonable_python(value)
    raise TypeError(f"{describe_path(path)} is of type {type(value).__name__}, which cannot be stored")


def _normalize_decimal(number: Decimal) -> str:
    shortest = number.normalize(_EXACT_CONTEXT) if number else Decimal(0)
    return f"{shortest:f}" if abs(shortest.adjusted()) <= _ZEROS_MAX else str(shortest)


def _key_to_stored(key: Any, path: Path, form: _Form) -> str:
    """Converts a dict's key to a string, as JSON requires."""
    stored = _to_stored(key, path, form)
    if type(stored) not in (str, int, float, _unwrap_freezegun(datetime)):
        raise TypeError(
            f"{describe_path(path)} has a key of type {type(key).__name__}, which has no form as text"
        )
    return str(msgspec.to_builtins(stored))


def _set_sort_key(stored: Any) -> tuple[int, Any]:
    """Returns the sort key of an element in a stored set: integers come first, then strings, then everything
    else by its encoded bytes."""
    if type(stored) is int:
        return 0, stored
    return (1, stored) if type(stored) is str else (2, encode_value(stored))


def _is_model(kind: Any) -> bool:
    """Whether a class is a model of pydantic 2."""
    pydantic = sys.modules.get("pydantic") if hasattr(kind, "model_dump") else None
    return pydantic is not None and issubclass(kind, pydantic.BaseModel)


def _dump_model(model: Any, form: _Form) -> Any:
    """Returns the content of a pydantic model, as its serializers give it."""
    alias_options = {} if _can_validate_by_name() else {"by_alias": True}
    if form.is_sent:
        alias_options = {"by_alias": False}
    try:
        return model.model_dump(round_trip=True, warnings=False, **alias_options)
    except TypeError, ValueError:  # pydantic cannot dump a set of models, since dicts have no hash.
        if isinstance(model, sys.modules["pydantic"].RootModel):
            return model.root
        declared_fields = type(model).model_fields
        field_values = {
            name: getattr(model, name) for name, field in declared_fields.items() if not field.exclude
        }
        return field_values | (model.model_extra or {})


def _with_sorted_fields(value: Any, dump: Any, form: _Form) -> Any:
    """Sorts the fields of each record in ``dump``, a model's dump, by name. Dicts keep their order. Stored
    values have this form, and comparisons of values rely on it."""
    if type(dump) not in (dict, list, tuple):
        return dump
    if _is_model(type(value)) and isinstance(value, sys.modules["pydantic"].RootModel):
        return _with_sorted_fields(value.root, dump, form)
    if type(dump) is not dict:
        has_same_shape = isinstance(value, list | tuple) and len(value) == len(dump)
        return list(map(partial(_with_sorted_fields, form=form), value, dump)) if has_same_shape else dump
    if isinstance(value, Mapping):
        return {key: _with_sorted_fields(value.get(key), part, form) for key, part in dump.items()}
    fields = fields_of(value) or {}
    names = sorted(dump) if dump.keys() <= fields.keys() else list(dump)
    is_call = (form.marks_unset or form.omits_none) and _is_model(type(value))
    unset = [name for name in names if name not in value.model_fields_set] if is_call else []
    if form.omits_none:
        names = [name for name in names if name not in unset or dump[name] is not None]
    parts = {name: _with_sorted_fields(fields.get(name), dump[name], form) for name in names}
    if not form.is_sent:
        return parts
    sent = _with_aliases(type(value), parts)
    if form.marks_unset and unset:
        return sent | {UNSET_KEY: list(_with_aliases(type(value), dict.fromkeys(unset)))}
    return _repeat_under_aliases(type(value), parts) | sent if form.repeats_aliases else sent


def _repeat_under_aliases(kind: Any, parts: dict[str, Any]) -> dict[str, Any]:
    fields = getattr(kind, "__pydantic_fields__", {})
    aliases = {name: fields[name].validation_alias for name in parts.keys() & fields.keys()}
    return {
        choice: parts[name]
        for name, alias in aliases.items()
        for choice in getattr(alias, "choices", [alias])
        if type(choice) is str
    }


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
        *parent_keys, last_key = path = getattr(alias, "path", [alias])
        if not all(type(one) is str for one in path):
            raise TypeError(f"{kind.__name__}.{name} has an alias with an index: send a dict instead")
        target = renamed
        for key in parent_keys:
            target = target.setdefault(key, {})
        target[last_key] = part
    return renamed


def fields_of(value: Any) -> dict[str, Any] | None:
    """Returns the fields that are set in a record (a dataclass, attrs class, struct or model), by name.
    Returns None if the value is not a record."""
    kind: Any = type(value)
    names = field_names(kind)
    if names is None:
        return None
    fields = {name: part for name in names if (part := getattr(value, name, _UNSET)) is not _UNSET}
    if _is_model(kind):
        fields |= (value.model_extra or {}) | (value.__pydantic_private__ or {})
    return fields


def map_fields(value: Any, change: Callable[[Any], Any]) -> Any:
    """Returns a copy of a record, with ``change`` applied to each field. Returns None if the value is not a
    record."""
    kind: Any = type(value)
    names = field_names(kind)
    if names is None:
        return None
    result = copy(value)
    for name in names:
        if hasattr(value, name):
            set_field(result, name, change(getattr(value, name)))
    return result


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


def _describe_difference(value: Any, decoded: Any, path: Path) -> str:
    """Describes which part of ``value`` differs in its round-tripped copy ``decoded``. Returns an empty
    string if nothing differs. The text includes no values, because they may be secret."""
    if value is decoded:
        return ""
    if value is _MISSING or decoded is _MISSING:
        return f"{describe_path(path)} " + ("would be lost" if decoded is _MISSING else "is missing")
    has_same_type = type(value) is type(decoded)
    if has_same_type and type(value) in _SCALARS and value == decoded:
        return ""
    value_parts, decoded_parts = _get_parts(value), _get_parts(decoded)
    if value_parts is None or decoded_parts is None:
        if value_parts is decoded_parts and _is_same(value, decoded):
            return ""
    elif has_same_type or any(
        isinstance(value, container_type) and isinstance(decoded, container_type)
        for container_type in (Mapping, list, tuple)
    ):
        if has_same_type and isinstance(decoded, OrderedDict) and [*value_parts] != [*decoded_parts]:
            return f"{describe_path(path)} would be read in another order"
        for name in {**value_parts, **decoded_parts}:
            if difference := _describe_difference(
                value_parts.get(name, _MISSING), decoded_parts.get(name, _MISSING), (*path, name)
            ):
                return difference
        return ""
    if has_same_type:
        return f"{describe_path(path)} would be read as another value"
    return (
        f"{describe_path(path)} is of type {type(value).__name__}, "
        f"and would be read as {type(decoded).__name__}"
    )


def _get_parts(value: Any) -> Mapping[Any, Any] | None:
    """Returns the parts of a record, dict, list or tuple, by name or index. Returns None for other values."""
    if isinstance(value, (list, tuple)):
        return dict(enumerate(value))
    return value if isinstance(value, Mapping) else fields_of(value)


def _is_same(value: Any, decoded: Any) -> bool:
    if isinstance(value, datetime) and isinstance(decoded, datetime):
        # In the repeated hour when daylight saving time ends, == is false across zones.
        return value.isoformat() == decoded.isoformat()
    if isinstance(value, time) and value.tzinfo is not None and value.utcoffset() is None:
        return False  # Without a date, a named zone has no offset.
    if isinstance(value, float | Decimal) and type(value) is type(decoded) and str(value) == str(decoded):
        return True  # NaN does not equal itself.
    return bool(value == decoded) and isinstance(value, bool) == isinstance(decoded, bool)
