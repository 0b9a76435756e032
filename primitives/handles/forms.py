"""Calls compare values, not bytes. Each call that compares, finds or removes by value uses this module.

One value has many stored *forms*. Its dicts may have another order, an older class may have left out a field,
and another language may have written it. Only the client knows the type, so state machines compare bytes. A
call that misses its value therefore reads the candidates, and names one that is equal by its stored bytes.
The cluster still decides, so the call stays atomic.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.handles.gathering import Request
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.records import Answer


class Sought:
    """A value that a call looks for."""

    __slots__ = ("_codec", "_matches", "_value", "encoded")

    def __init__(self, codec: Codec, value: Any, *, normal: bool = False) -> None:
        """``normal``: see ``Codec.encode_normal``. Raises TypeError or TooLarge."""
        self._codec: Final = codec
        self._value: Final = value
        self._matches: Callable[[bytes], bool] | None = None
        self.encoded: Final = codec.encode_normal(value) if normal else codec.encode(value)
        """The form that this program writes."""

    @property
    def has_forms(self) -> bool:
        """Whether it may be stored with other bytes than ``encoded``."""
        return self._codec.has_forms(self._value)

    def matches(self, stored: bytes) -> bool:
        """Whether these bytes are one of its forms."""
        if self._matches is None:
            self._matches = self._codec.matcher(self.encoded)
        return self._matches(stored)

    async def command(
        self,
        port: ClientPort,
        request: Callable[[bytes], Request],
        send: Callable[[list[Any], bytes], Awaitable[Answer]],
        find: Callable[[], Awaitable[bytes | None]],
    ) -> bool:
        """Sends a command that needs this value, and again if the value is stored in another form. Returns
        whether it took effect. ``request`` builds it for a form, and ``find`` reads the stored form."""

        async def corrected(written: bytes | None) -> Request | None:
            if written is not None:
                return request(written) if self.matches(written) else None
            stored = await find() if self.has_forms else None
            return None if stored is None else request(stored)

        step = port.gathering.step
        if step is not None:  # The transaction repeats itself as a whole.
            step.correct_with(corrected)
        asked: Request | None = request(self.encoded)
        while asked is not None:
            if (await send(*asked)).code == Code.OK:
                return True
            asked = await corrected(None) if step is None else None
        return False
