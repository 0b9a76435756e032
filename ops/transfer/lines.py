"""Encodes and decodes the fields of an export's lines. An import restores exactly the exported bytes, even
after jq or JavaScript has rewritten the lines: see :func:`_is_portable_json` and :func:`_keeps_form`.
"""

from __future__ import annotations

import json
import math
import re
from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Any, Final

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.codec import decode_foreign, decode_key, decode_value, encode_key, encode_value
from quorate.primitives.wire.limits import TTL_MS_MAX, VALUE_BYTES_MAX

FORMAT: Final = "quorate-export"
VERSION: Final = 1

Line = dict[str, Any]

_encode: Final = json.JSONEncoder(allow_nan=False).encode
_SAFE_INTEGER_MAX: Final = 2**53 - 1
_DIGITS: Final = re.compile(r"0|-?[1-9][0-9]{0,19}")
_REQUIRED: Final = object()
_NOUNS: Final[dict[type, str]] = {int: "an integer", str: "a text", bool: "true or false", list: "a list"}


def _is_portable_json(value: Any) -> bool:
    """Whether a value is plain JSON that survives unchanged in a tool that reads all numbers as doubles, such
    as jq."""
    if isinstance(value, int):
        return abs(value) <= _SAFE_INTEGER_MAX
    if isinstance(value, float):  # Such a tool prints large floats as inexact integers.
        return math.isfinite(value) and not _SAFE_INTEGER_MAX < abs(value) < 1e21
    if isinstance(value, list):
        return all(map(_is_portable_json, value))
    if isinstance(value, dict):
        return all(map(_is_portable_json, value.values()))
    return value is None or isinstance(value, str)


def _keeps_form(value: Any) -> bool:
    """Whether a tool such as jq preserves the exact form of a value that passes ``_is_portable_json``. Such
    tools write ``1.0`` as ``1``, and JavaScript moves all-digit keys to the front. A value that fails this
    test is still exported in the field ``value``, so that scripts can read it. The extra field ``exact`` then
    holds its original encoding."""
    if isinstance(value, dict):
        has_index = len(value) > 1 and any(key.isdigit() for key in value)
        return not has_index and all(map(_keeps_form, value.values()))
    if isinstance(value, list):
        return all(map(_keeps_form, value))
    return not (isinstance(value, float) and value.is_integer())


def encode_line(line: Line) -> str:
    """Encodes a line as JSON in pure ASCII, which survives any shell's redirection. Large integers become
    strings. That would change the type of a user's key or value, so convert those with :func:`key_field` and
    :func:`value_field` first."""
    return _encode({name: _quote_large_ints(field) for name, field in line.items()})


def _quote_large_ints(field: Any) -> Any:
    if isinstance(field, list):
        return [_quote_large_ints(item) for item in field]
    return str(field) if isinstance(field, int) and not _is_portable_json(field) else field


def unquote_int(field: Any) -> Any:
    """Converts a string of digits to an integer. Returns any other field unchanged."""
    return int(field) if isinstance(field, str) and _DIGITS.fullmatch(field) else field


def key_field(encoded: bytes) -> Line:
    """Returns the line's field for an encoded key."""
    key = decode_key(encoded)
    if isinstance(key, bytes):
        return {"key_base64": b64encode(key).decode()}
    return {"key": key} if _is_portable_json(key) else {"key_integer": str(key)}


def value_field(encoded: bytes) -> Line:
    """Returns the line's fields for an encoded value, even a malformed one."""
    try:
        value = decode_value(encoded)
        is_exact = encode_value(value) == encoded
    except TypeError, ValueError, TooLarge:
        value, is_exact = None, False
    if is_exact and isinstance(value, bytes):
        return {"value_base64": b64encode(value).decode()}
    if not is_exact and _find_cbor_error(encoded):
        return {"value_unreadable": b64encode(encoded).decode()}
    if not is_exact or not _is_portable_json(value):
        return {"value_cbor": b64encode(encoded).decode()}
    return {"value": value} if _keeps_form(value) else {"value": value, "exact": b64encode(encoded).decode()}


def _find_cbor_error(encoded: bytes) -> str:
    """Returns why the bytes are not one CBOR value within the limit of depth, or an empty string."""
    try:
        decode_foreign(encoded)
    except ValueError as error:
        return str(error)
    return ""


def count_field(encoded: bytes) -> Line:
    """Returns the line's field for an encoded integer, or an empty dict if the value is not an integer."""
    with suppress(ValueError):
        if type(count := decode_value(encoded)) is int and encode_value(count) == encoded:
            return {"value": count}
    return {}


def _is_json(value: Any) -> bool:
    if isinstance(value, dict | list):
        return all(map(_is_json, value.values() if isinstance(value, dict) else value))
    return math.isfinite(value) if isinstance(value, float) else value is None or isinstance(value, str | int)


def bytes_field(name: str, data: bytes) -> Line:
    """Returns the line's field for bytes: text if they are valid UTF-8, otherwise base64."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": b64encode(data).decode()}


class Fields:
    """Consumes the fields of a parsed line, one by one. Methods raise ValueError, TypeError or TooLarge."""

    def __init__(self, line: Any) -> None:
        if not isinstance(line, dict):
            raise TypeError("expected a JSON object")
        self._remaining: Final[Line] = line

    def has(self, name: str) -> bool:
        """Whether the field is there, as text or in base64."""
        return name in self._remaining or f"{name}_base64" in self._remaining

    def take(self, name: str, kind: type | None = None, default: Any = _REQUIRED) -> Any:
        """Removes the field ``name`` and returns its value. If ``kind`` is given, the value must have that
        type. An integer may also be written as a string of digits."""
        if name not in self._remaining:
            if default is _REQUIRED:
                raise ValueError(f'the field "{name}" is missing')
            return default
        value = self._remaining.pop(name)
        if kind is int:
            value = unquote_int(value)
        if kind is not None and type(value) is not kind:
            raise ValueError(f'"{name}" is {json.dumps(value):.60}; expected {_NOUNS[kind]}')
        return value

    def take_ttl_ms(self) -> int:
        """Takes the time to live, in ms. Returns 0 if the line has none."""
        ttl_ms: int | None = self.take("ttl_ms", int, None)
        if ttl_ms is not None and not 0 < ttl_ms <= TTL_MS_MAX:
            raise ValueError(f'"ttl_ms" is {ttl_ms}; expected 1 to {TTL_MS_MAX}')
        return ttl_ms or 0

    def key(self) -> bytes:
        """Takes the key and returns it encoded: the inverse of :func:`key_field`."""
        if "key_integer" in self._remaining:
            return encode_key(self.take("key_integer", int))
        return encode_key(
            self._take_base64("key_base64") if "key_base64" in self._remaining else self.take("key")
        )

    def value(self) -> bytes:
        """Takes the value and returns it encoded: the inverse of :func:`value_field`."""
        if "value_cbor" in self._remaining:
            encoded = self._take_encoded("value_cbor")
            if error := _find_cbor_error(encoded):
                raise ValueError(
                    f'"value_cbor" is not a valid value ({error}); to store these bytes anyway, rename the '
                    'field to "value_unreadable"'
                )
            return encoded
        if "value_unreadable" in self._remaining:
            return self._take_encoded("value_unreadable")
        if "value_base64" in self._remaining:
            return encode_value(self._take_base64("value_base64"))
        value = self.take("value")
        if not _is_json(value):
            raise ValueError('"value" has a number that is not finite; use "value_cbor" for it')
        if "exact" in self._remaining and decode_value(exact := self._take_encoded("exact")) == value:
            # If ``exact`` does not match ``value``, a user has edited the value, and the edit wins.
            return exact
        return encode_value(value)

    def data(self, name: str) -> bytes:
        """Takes a field of bytes: the inverse of :func:`bytes_field`."""
        if f"{name}_base64" in self._remaining:
            return self._take_base64(f"{name}_base64")
        return str(self.take(name, str)).encode()

    def finish(self) -> None:
        """Raises ValueError if the line has a field that was never read. Ignoring a misspelt field would lose
        data."""
        if self._remaining:
            raise ValueError(f"the field {json.dumps(next(iter(self._remaining))):.60} does not belong here")

    def _take_encoded(self, name: str) -> bytes:
        """Takes an encoded value. Its size is checked first, since decoding can take 60 times as much
        memory."""
        encoded = self._take_base64(name)
        if len(encoded) > VALUE_BYTES_MAX:
            raise TooLarge(f'"{name}" has {len(encoded)} bytes; at most {VALUE_BYTES_MAX} are stored')
        return encoded

    def _take_base64(self, name: str) -> bytes:
        text = self.take(name, str)
        try:
            return b64decode(text, validate=True)
        except ValueError:
            raise ValueError(f'"{name}" is not base64') from None
