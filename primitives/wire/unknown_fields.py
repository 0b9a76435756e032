"""Carries the stored fields that a class does not declare over to the value that updates it. During a rolling
deployment, an older program then keeps what a newer one has stored.

The rule:

- A field is unknown if the record's class declares it neither by name nor by an alias.
- A record passes its unknown fields to the record of the same class that takes its place: in the same field,
  or under the same key of a dict. A record that is removed takes them along.
- An item of a list passes them to an equal item, wherever that has moved. Items have no names, so if one with
  unknown fields is gone and a new one has come, nothing tells whether it is the same. The update is refused
  then. So is any change of a set that has unknown fields, except emptying it, and any update of a list that a
  validator has reordered or filtered.
- A class may use a field without declaring it, as when a validator converts an old format. Such a field is
  dropped: it is outdated, or would undo the update.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping
from datetime import date
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any, Final, NamedTuple
from uuid import UUID

import msgspec

from quorate.primitives.wire.codec import decode_value, describe_path, encode_value
from quorate.primitives.wire.typed_codec import Path, field_names, fields_of, to_plain_form
from quorate.primitives.wire.unreadable import Unreadable

_NESTED: Final = (dict, list)
_SEQUENCES: Final = (list, tuple, deque)


class Part(NamedTuple):
    """A part of a value, as an object and in its stored form."""

    value: Any
    form: Any


class _Field(NamedTuple):
    """An unknown field, with the stored form of the record that gets it."""

    record: Any
    kind: type
    name: Any
    content: Any


class Moves:
    """What has become of the records in one update."""

    def __init__(self) -> None:
        self.kept: Final[set[int]] = set()
        """The ids of the stored forms that have passed their unknown fields on."""
        self.new_kinds: Final[set[type]] = set()
        """The classes of the records that take no other record's place."""


class Origins(dict[int, tuple[Any, Part]]):
    """Maps the id of each object that a program was given to that object, and to the stored part that it was
    decoded from. Only values with unknown fields are noted."""

    def __init__(self) -> None:
        super().__init__()
        self.foreign: Final[set[int]] = set()
        """The ids of the records that came from elsewhere, and so are no copies of stored ones."""

    def note(self, value: Any, original: Part) -> None:
        """Notes the objects within ``value``. ``original`` is another reading of the same bytes."""
        live, original = _unwrap(Part(value, original.form)), _unwrap(original)
        if type(live.form) not in _NESTED:
            return
        self[id(live.value)] = live.value, original
        if type(live.value) not in _SEQUENCES or _is_as_stored(original):
            originals = _split(original)[0]
            for name, part in _split(live)[0].items():
                if name in originals:
                    self.note(part.value, originals[name])


class _Update(NamedTuple):
    origins: Origins
    moves: Moves
    remedy: str


def read_part(read: Callable[[bytes], Any], stored: bytes) -> Part:
    """Decodes a value both as an object and in its stored form. That form lacks the fields that a validator
    has converted."""
    whole = Part(read(stored), decode_value(stored))
    if groups := _group_unknown(whole):
        identity = _identify(whole.value)
        others = {name: _read_without(read, whole.form, records, name) for name, records in groups.items()}
        # A default may be random. It may also be the time, so this reading comes last.
        is_steady = _identify(read(stored)) == identity
        for name, other in others.items():
            if isinstance(other, Unreadable) or (is_steady and _identify(other) != identity):
                for record in groups[name]:
                    del record[name]
    return whole


def _group_unknown(whole: Part) -> dict[str, list[dict[str, Any]]]:
    """Maps the name of each unknown field to the stored records that have it."""
    groups: dict[str, list[dict[str, Any]]] = {}
    for record, unknown in list_records(whole):
        for name in unknown:
            groups.setdefault(name, []).append(record.form)
    return groups


def _read_without(read: Callable[[bytes], Any], form: Any, records: list[dict[str, Any]], name: str) -> Any:
    contents = [record.pop(name) for record in records]
    value = read(encode_value(form))
    for record, content in zip(records, contents, strict=True):
        record[name] = content
    return value


def list_records(part: Part) -> Iterator[tuple[Part, dict[str, Any]]]:
    """Yields each record that is stored as a dict, with its unknown fields. It does not look into sets."""
    if type(part.form) in _NESTED:
        part = _unwrap(part)
        known, unknown = _split(part)
        kind: type = type(part.value)
        if type(part.form) is dict and (unknown or field_names(kind) is not None):
            yield part, unknown
        for inner in known.values():
            yield from list_records(inner)


def list_incomplete(part: Part) -> Iterator[Part]:
    """Yields the records that have unknown fields, or the sets around them."""
    return (record for record, _ in _list_unknown(part))


def keep_unknown_fields(read: Callable[[bytes], Any], stored: bytes, update: bytes) -> bytes:
    """Returns the encoded value ``update``, with the unknown fields of the value that it replaces. ``read``
    decodes the bytes of both. Raises TypeError if a field's place is in doubt, or TooLarge."""
    old_value = read(stored)
    if isinstance(old_value, Unreadable) or not has_unknown(Part(old_value, decode_value(stored))):
        return update
    remedy = "use the newer class, or replace the whole value with a plain put or set"
    return add_unknown_fields(read, read_part(read, stored), read(update), update, Origins(), Moves(), remedy)


def add_unknown_fields(
    read: Callable[[bytes], Any],
    old: Part | None,
    value: Any,
    update: bytes,
    origins: Origins,
    moves: Moves,
    remedy: str,
) -> bytes:
    """Like :func:`keep_unknown_fields`, for the ``value`` that ``update`` encodes. An object in ``origins``
    keeps its own fields, wherever it is. The outcome is added to ``moves``."""
    new = Part(value, decode_value(update))
    groups: dict[tuple[type, Any], list[_Field]] = {}
    for field in list(_place_fields(old, new, (), _Update(origins, moves, remedy))):
        groups.setdefault((field.kind, field.name), []).append(field)
    identity, update = _identify(read(update)), encode_value(new.form)  # An unchanged set has its old form.
    for fields in groups.values():
        for record, _, name, content in fields:
            if type(record) is list:
                record.append(content)
            else:
                record[name] = content
        if _identify(read(extended := encode_value(new.form))) == identity:
            update = extended
        else:
            for record, _, name, _ in fields:
                record.pop(-1 if type(record) is list else name)
    return update


def find_ignored_field(read: Callable[[bytes], Any], value: Any, plain: Any) -> str:
    """Returns the quoted name of a field of ``plain`` that has no effect on ``value``, which ``read`` has
    made of it. Returns an empty string if there is none."""
    if not has_unknown(Part(value, plain)):
        return ""
    whole = Part(value, decode_value(encode_value(plain)))
    for (_, record), name in _list_unknown(whole):
        if type(record) is not dict:
            return repr(name)
    identity = _identify(value)
    for name, records in _group_unknown(whole).items():
        if _identify(_read_without(read, whole.form, records, name)) == identity:
            return repr(name)
    return ""


def has_unknown(part: Part) -> bool:
    return type(part.form) in _NESTED and next(_list_unknown(part), None) is not None


def _list_unknown(part: Part) -> Iterator[tuple[Part, Any]]:
    """Yields the name of each unknown field, after its record or the set around that."""
    value, form = part = _unwrap(part)
    if isinstance(value, set | frozenset):
        yield from ((part, name) for name in _list_set_fields(part))
    elif type(form) in _NESTED:
        known, unknown = _split(part)
        yield from ((part, name) for name in unknown)
        for inner in known.values():
            if type(inner.form) in _NESTED:
                yield from _list_unknown(inner)


def _place_fields(old: Part | None, new: Part, path: Path, update: _Update) -> Iterator[_Field]:
    new = _unwrap(new)
    if type(new.form) not in _NESTED:
        return
    if id(new.value) in update.origins:
        old = update.origins[id(new.value)][1]
    elif old is not None:
        old = _unwrap(old)
    if old is None or type(old.form) is not type(new.form) or type(old.value) is not type(new.value):
        if update.origins:  # It may contain objects that have moved here.
            kind: type = type(new.value)
            if field_names(kind) is not None and id(new.value) not in update.origins.foreign:
                update.moves.new_kinds.add(kind)
            for name, part in _split(new)[0].items():
                yield from _place_fields(None, part, (*path, name), update)
        return
    is_foreign = id(new.value) in update.origins.foreign
    if is_foreign and has_unknown(old) and _identify(old.value) != _identify(new.value):
        raise TypeError(
            f"an argument replaces {describe_path(path)}, which has stored fields that its class does not "
            "declare: use the newer class, or set the stored record's fields, or delete the row first"
        )
    update.moves.kept.add(id(old.form))
    if isinstance(old.value, set | frozenset):
        if new.value and _list_set_fields(old):
            if _identify(old.value) != _identify(new.value):
                raise _doubt_error(path, update)
            new.form[:] = old.form
        return
    (old_parts, unknown), (new_parts, _) = _split(old), _split(new)
    if type(old.value) in _SEQUENCES:
        has_any = any(map(has_unknown, old_parts.values()))
        if has_any and not _is_as_stored(old):
            raise _doubt_error(path, update)
        if has_any or update.origins:
            yield from _place_in_items(old_parts, new_parts, path, update)
        return
    for name, content in unknown.items():
        if type(new.form) is list or name not in new.form:
            yield _Field(new.form, type(new.value), name, content)
    for name, part in new_parts.items():
        yield from _place_fields(old_parts.get(name), part, (*path, name), update)


def _place_in_items(
    old: dict[Any, Part], new: dict[Any, Part], path: Path, update: _Update
) -> Iterator[_Field]:
    origins = {index: update.origins.get(id(_unwrap(item).value)) for index, item in new.items()}
    followed = {id(origin[1].form) for origin in origins.values() if origin is not None}
    unmatched: dict[Hashable, deque[Part]] = {}
    for item in old.values():
        if id(item.form) not in followed:
            unmatched.setdefault(_identify(item.value), deque()).append(item)
    has_new_item = False
    matches: dict[Hashable, list[Part]] = {}
    for index, item in new.items():
        match = None
        if origins[index] is None:
            if equals := unmatched.get(identity := _identify(item.value)):
                matches.setdefault(identity, []).append(match := equals.popleft())
            else:
                has_new_item = True
        yield from _place_fields(match, item, (*path, index), update)
    for identity, gone in unmatched.items():
        # Of items that differ only in unknown fields, nothing tells which ones were removed.
        lookalikes = [*gone, *matches[identity]] if gone and identity in matches else []
        if (has_new_item and any(map(has_unknown, gone))) or (
            any(map(has_unknown, lookalikes)) and any(one.form != gone[0].form for one in lookalikes)
        ):
            raise _doubt_error(path, update)


def _is_as_stored(part: Part) -> bool:
    """Whether reading has kept each item in its place, judged by the parts that kept their type."""
    value, form = part = _unwrap(part)
    if type(form) not in _NESTED:
        if isinstance(value, UUID | Decimal | Enum | date):
            value = to_plain_form(value)
        return type(value) is not type(form) or value == form or value != value  # NaN is not equal.
    if type(value) in _SEQUENCES and len(value) != len(form):
        return False
    return all(map(_is_as_stored, _split(part)[0].values()))


def _doubt_error(path: Path, update: _Update) -> TypeError:
    return TypeError(
        f"{describe_path(path)} has items with stored fields that their class does not declare, and this "
        f"update could lose them: {update.remedy}"
    )


def _unwrap(part: Part) -> Part:
    while getattr(type(part.value), "__pydantic_root_model__", False):
        part = Part(part.value.root, part.form)
    return part


def _split(part: Part) -> tuple[dict[Any, Part], dict[Any, Any]]:
    """Returns the parts of a record, dict or list by name or index, and the unknown fields of a record."""
    value, form = part
    forms = form if type(form) is dict else dict(enumerate(form))
    if isinstance(value, Mapping) and type(form) is dict:
        if len(value) == len(form) and value.keys() != form.keys():  # Keys such as ints are stored as text.
            return dict(zip(value, map(Part, value.values(), form.values()), strict=True)), {}
        known = {key: Part(value[key], content) for key, content in form.items() if key in value}
        return known, {key: content for key, content in form.items() if key not in value}
    if isinstance(value, list | tuple | deque):
        return dict(enumerate(map(Part, value, form))) if type(form) is list else {}, {}
    kind: Any = type(value)
    names = map_stored_names(kind)
    if names is None or (type(form) is list) != (0 in names):
        return {}, {}
    fields = fields_of(value) or {}
    known, unknown = {}, {}
    for key, content in forms.items():
        name = names.get(key, key if key in fields else None)  # A model may accept extra fields.
        if name is None:
            unknown[key] = content
        elif name in fields:
            known[name] = Part(fields[name], content)
    return known, unknown


@lru_cache(maxsize=1024)
def map_stored_names(kind: Any) -> dict[Any, str] | None:
    """Maps each name or index under which a record's field may be stored to the field's name. A struct's tag,
    and a dict that aliases point into, map to an empty string. Returns None if ``kind`` is no record."""
    names = field_names(kind)
    if names is None:
        return None
    if issubclass(kind, msgspec.Struct):
        config = kind.__struct_config__
        tag = {} if config.tag_field is None else {config.tag_field: ""}
        renamed = tag | dict(zip(kind.__struct_encode_fields__, names, strict=True))
        return dict(enumerate(renamed.values())) if config.array_like else dict(renamed)
    aliases: dict[Any, str] = {}
    declared = getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})
    for name, field in declared.items():
        choices = getattr(field.validation_alias, "choices", [field.validation_alias])
        for alias in filter(None, (field.alias, field.serialization_alias, *choices)):
            first, *rest = getattr(alias, "path", [alias])
            aliases[first] = "" if rest else name
    return aliases | {name: name for name in names}


def _list_set_fields(part: Part) -> set[Any]:
    """Returns the stored names in a set that none of its records declares. A set has no order by which to
    pair its items with their forms. But they are hashable, so each dict among the forms is a record."""

    def list_stored(form: Any) -> Iterator[Any]:
        if type(form) in _NESTED:
            yield from form if type(form) is dict else ()
            for inner in form.values() if type(form) is dict else form:
                yield from list_stored(inner)

    def list_declared(value: Any) -> Iterator[Any]:
        fields = fields_of(value) or {}
        kind: Any = type(value)
        yield from (*fields, *(map_stored_names(kind) or ()))
        for inner in value if isinstance(value, set | frozenset | tuple) else fields.values():
            yield from list_declared(inner)

    names = set(list_stored(part.form))
    return names and names.difference(list_declared(part.value))


def _identify(value: Any) -> Any:
    """Returns a hashable key that is equal for values with equal contents, however their classes compare."""
    parts = value if isinstance(value, Mapping) else fields_of(value)
    if parts is not None:
        return type(value), frozenset((name, _identify(part)) for name, part in parts.items())
    if isinstance(value, list | tuple | deque):
        return tuple(map(_identify, value))
    if isinstance(value, set | frozenset):
        return frozenset(map(_identify, value))
    is_comparable = isinstance(value, Hashable) and value == value  # NaN is not.
    return type(value), value if is_comparable else repr(value)
