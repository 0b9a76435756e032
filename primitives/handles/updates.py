"""Lets an update keep the stored fields that the handle's class does not declare.
``wire/unknown_fields.py`` has the rule."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.handles.gathering import call_outside_transaction
from quorate.primitives.handles.handle import Handle
from quorate.primitives.wire.operations import ENTRY_HEADER
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.records import U64, Answer


def keep_fields(codec: Codec, stored: bytes, value: Any) -> Any:
    """Returns what to write in place of ``value``, so that it keeps the unknown fields of the ``stored``
    value. Raises TypeError or TooLarge."""
    if not codec.may_drop_fields(value):
        return value
    # Imported late because they load msgspec.
    from quorate.primitives.wire.typed_codec import Encoded
    from quorate.primitives.wire.unknown_fields import keep_unknown_fields

    return Encoded(keep_unknown_fields(codec.read, stored, codec.encode(value)))


async def prepare_update(
    handle: Handle, value: Any, revision: int, read: Callable[[], Awaitable[Answer | None]]
) -> Any:
    """Returns what to write in place of ``value``, if the write replaces the entry with ``revision``. Calls
    ``read`` for the entry only if the value can have fields."""
    if not revision or not handle._codec.may_drop_fields(value):
        return value
    answer = await call_outside_transaction(handle._port, read)
    if answer is None or answer.code != Code.OK or U64.unpack_from(answer.result)[0] != revision:
        return value  # The write will fail.
    return keep_fields(handle._codec, answer.result[ENTRY_HEADER.size :], value)
