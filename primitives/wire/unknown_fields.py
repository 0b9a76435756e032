"""Carries the stored fields that a class does not declare over to the value that updates it. During a rolling
deployment, an older program then keeps what a newer one has stored.

The rule:

- A field is unknown if the record's class declares it neither by name nor by an alias.
- A record passes its unknown fields to the record of the same class that takes its place: in the same field,
  or under the same key of a dict. A record that is removed takes them along.
- An item of a list passes them to an equal item, wherever that has moved. Items have no names, so if one with
  unknown fields is gone and a new one has come, nothing tells whether it is the same. The update is refused
  then. So is any change of a set that has unknown fields, except emptying it.
- A class may use a field without declaring it, as when a validator converts an old format. Such a field is
  dropped, because it would undo the update.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from quorate.primitives.wire.codec import decode_value, describe_path, encode_value
from quorate.primitives.wire.typed_codec import Path, field_names, fields_of
from quorate.primitives.wire.unreadable import Unreadable

_NESTED: Final = (dict, list)


class _Part(NamedTuple):
    """A part of a value, as an object and in its stored form."""

    value: Any
    form: Any


class _Field(NamedTuple):
    """An unknown field, with the stored form of the record that gets it."""

    record: Any
    kind: type
    name: Any
    content: Any


def keep_unknown_fields(read: Callable[[bytes], Any], stored: bytes, update: bytes) -> bytes:
    """Returns the encoded value ``update``, with the unknown fields of the value that it replaces. ``read``
    decodes the bytes of both. Raises TypeError if a field's place is in doubt, or TooLarge."""
    old_value = read(stored)
    if isinstance(old_value, Unreadable):
        return update
    old = _Part(old_value, decode_value(stored))
    if not _has_unknown(old):
        return update
    new = _Part(read(update), decode_value(update))
    groups: dict[tuple[type, Any], list[_Field]] = {}
    for field in list(_place_fields(old, new, ())):
        groups.setdefault((field.kind, field.name), []).append(field)
    identity, update = _identify(new.value), encode_value(new.form)  # An unchanged set has its old form.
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


def _has_unknown(part: _Part) -> bool:
    value, form = part = _unwrap(part)
    if type(form) not in _NESTED:
        return False
    if isinstance(value, set | frozenset):
        return bool(_list_set_fields(part))
    known, unknown = _split(part)
    return bool(unknown) or any(map(_has_unknown, known.values()))


def _place_fields(old: _Part, new: _Part, path: Path) -> Iterator[_Field]:
    old, new = _unwrap(old), _unwrap(new)
    if type(old.form) not in _NESTED or type(old.form) is not type(new.form):
        return
    if type(old.value) is not type(new.value):
        return
    if isinstance(old.value, set | frozenset):
        if new.value and _list_set_fields(old):
            if _identify(old.value) != _identify(new.value):
                raise _doubt_error(path)
            new.form[:] = old.form
        return
    (old_parts, unknown), (new_parts, _) = _split(old), _split(new)
    if type(old.value) in (list, tuple):
        yield from _place_in_items(old_parts, new_parts, path)
        return
    for name, content in unknown.items():
        if type(new.form) is list or name not in new.form:
            yield _Field(new.form, type(new.value), name, content)
    for name, part in old_parts.items():
        if name in new_parts:
            yield from _place_fields(part, new_parts[name], (*path, name))


def _place_in_items(old: dict[Any, _Part], new: dict[Any, _Part], path: Path) -> Iterator[_Field]:
    if not any(map(_has_unknown, old.values())):
        return
    unmatched: dict[Hashable, deque[_Part]] = {}
    for item in old.values():
        unmatched.setdefault(_identify(item.value), deque()).append(item)
    has_new_item = False
    matches: dict[Hashable, list[_Part]] = {}
    for index, item in new.items():
        if equals := unmatched.get(identity := _identify(item.value)):
            matches.setdefault(identity, []).append(match := equals.popleft())
            yield from _place_fields(match, item, (*path, index))
        else:
            has_new_item = True
    for identity, gone in unmatched.items():
        # Of items that differ only in unknown fields, nothing tells which ones were removed.
        lookalikes = [*gone, *matches[identity]] if gone and identity in matches else []
        if (has_new_item and any(map(_has_unknown, gone))) or (
            any(map(_has_unknown, lookalikes)) and any(one.form != gone[0].form for one in lookalikes)
        ):
            raise _doubt_error(path)


def _doubt_error(path: Path) -> TypeError:
    return TypeError(
        f"{describe_path(path)} has items with stored fields that their class does not declare, and this "
        "update could lose them: use the newer class, or replace the whole value with a plain put or set"
    )


def _unwrap(part: _Part) -> _Part:
    while getattr(type(part.value), "__pydantic_root_model__", False):
        part = _Part(part.value.root, part.form)
    return part


def _split(part: _Part) -> tuple[dict[Any, _Part], dict[Any, Any]]:
    """Returns the parts of a record, dict or list by name or index, and the unknown fields of a record."""
    value, form = part
    forms = form if type(form) is dict else dict(enumerate(form))
    if isinstance(value, Mapping) and type(form) is dict:
        if len(value) == len(form) and value.keys() != form.keys():  # Keys such as ints are stored as text.
            return dict(zip(value, map(_Part, value.values(), form.values()), strict=True)), {}
        known = {key: _Part(value[key], content) for key, content in form.items() if key in value}
        return known, {key: content for key, content in form.items() if key not in value}
    if isinstance(value, list | tuple | deque):
        is_aligned = type(form) is list and len(value) == len(form)
        return dict(enumerate(map(_Part, value, form))) if is_aligned else {}, {}
    kind: Any = type(value)
    names = _map_stored_names(kind)
    if names is None or (type(form) is list) != (0 in names):
        return {}, {}
    fields = fields_of(value) or {}
    known, unknown = {}, {}
    for key, content in forms.items():
        name = names.get(key, key if key in fields else None)  # A model may accept extra fields.
        if name is None:
            unknown[key] = content
        elif name in fields:
            known[name] = _Part(fields[name], content)
    return known, unknown


@lru_cache(maxsize=1024)
def _map_stored_names(kind: Any) -> dict[Any, str] | None:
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


def _list_set_fields(part: _Part) -> set[Any]:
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
        yield from (*fields, *(_map_stored_names(kind) or ()))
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
