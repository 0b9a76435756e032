"""Lets calls compare values by equality, although the cluster compares only bytes. Every call that compares,
finds or removes by value uses this module.

One value can have many encodings, called *forms*. For example, its dict keys may be in another order, an
older class may have left out a field, or a client in another language may have written it. Only the client
knows the type, so state machines compare bytes. If the bytes do not match, the call therefore reads the
candidates, finds an equal value, and retries with that value's stored bytes. The cluster still makes the
final comparison, so the call stays atomic.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.handles.gathering import Request
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.updates import keep_fields
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.records import Answer


class SoughtValue:
    """A value that a call looks for."""

    __slots__ = ("_codec", "_matches", "_value", "encoded")

    def __init__(self, codec: Codec, value: Any, *, normal: bool = False) -> None:
        """If ``normal`` is true, encodes the value with ``Codec.encode_normal``. Raises TypeError or
        TooLarge."""
        self._codec: Final = codec
        self._value: Final = value
        self._matches: Callable[[bytes], bool] | None = None
        self.encoded: Final = codec.encode_normal(value) if normal else codec.encode(value)
        """The value as this program encodes it."""

    @property
    def has_other_encodings(self) -> bool:
        """Whether the value could be stored in an encoding that differs from ``encoded``."""
        return self._codec.has_other_encodings(self._value)

    def matches(self, stored: bytes) -> bool:
        """Whether ``stored`` is one of the encodings of this value."""
        if self._matches is None:
            self._matches = self._codec.make_matcher(self.encoded)
        return self._matches(stored)

    def update(self, form: bytes, new: bytes) -> bytes:
        """Returns the encoded value ``new``, with the unknown fields of the stored ``form`` of this value."""
        if form == self.encoded or not self._codec.may_drop_fields(self._value):
            return new
        return self._codec.encode(keep_fields(self._codec, form, self._codec.read(new)))

    async def command(
        self,
        port: ClientPort,
        request: Callable[[bytes], Request],
        send: Callable[[list[Any], bytes], Awaitable[Answer]],
        find: Callable[[], Awaitable[bytes | None]],
    ) -> bool:
        """Sends a command that is conditional on this value, and resends it if the value is stored in another
        encoding. Returns whether the command took effect. ``request`` builds the command for an encoding, and
        ``find`` reads the stored encoding."""

        async def correct_request(written: bytes | None) -> Request | None:
            if written is not None:
                return request(written) if self.matches(written) else None
            stored = await find() if self.has_other_encodings else None
            return None if stored is None else request(stored)

        step = port.gathering.step
        if step is not None:  # A transaction is retried as a whole, so register the correction.
            step.correct_with(correct_request)
        next_request: Request | None = request(self.encoded)
        while next_request is not None:
            if (await send(*next_request)).code == Code.OK:
                return True
            next_request = await correct_request(None) if step is None else None
        return False
