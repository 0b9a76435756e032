"""The codec of a handle, and the type variables of the classes that hold values.

A handle turns values into bytes, and back, only through its codec. That is :data:`PLAIN` unless the handle
was opened with ``type=``; see ``typed_values.py``.

Without ``type=``, type checkers must see ``Any``, not ``Any | None``, which would make programs check each
result. So a method that may return None has a first overload for ``self: Map[Never]``. Only ``Map[Any]``
matches that.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Generic, Never, overload

from typing_extensions import TypeVar

from quorate.primitives.wire.codec import as_builtins, encode_given, equals, has_order, read_value

V = TypeVar("V", default=Any)
"""The type of a handle's values."""
D = TypeVar("D")
"""The type of a ``default``."""

UNTYPED: Final[Any] = None
"""The default of ``type=``. Type checkers infer ``Any`` from it."""

if TYPE_CHECKING:

    class OrNone(Generic[V]):
        """A field that is ``V | None``, or ``Any`` without ``type=``."""

        @overload
        def __get__(self: OrNone[Never], instance: object, owner: object) -> Any: ...
        @overload
        def __get__(self, instance: object, owner: object) -> V | None: ...
        def __get__(self, instance: object, owner: object) -> Any: ...
        def __set__(self, instance: object, value: V | None) -> None: ...

else:
    OrNone = V | None


class Codec:
    """Encodes, decodes and compares the values of a handle without ``type=``."""

    __slots__ = ("encode", "encode_normal", "read")

    def __init__(self) -> None:
        # They are attributes, not methods, to save a call for each value.
        self.encode: Callable[[Any], bytes] = encode_given
        """Raises TypeError or TooLarge."""
        self.encode_normal: Callable[[Any], bytes] = encode_given
        """Like ``encode``, for a primitive that keeps only one of several equal values."""
        self.read: Callable[[bytes], Any] = read_value
        """Returns an ``Unreadable`` for bytes that are no value of this handle."""

    def has_forms(self, value: Any) -> bool:
        """Returns whether an equal value may be stored with other bytes."""
        try:
            return has_order(value)
        except TypeError:
            return has_order(as_builtins(value))

    def matcher(self, encoded: bytes) -> Callable[[bytes], bool]:
        """Returns a function that says whether stored bytes are a form of this encoded value."""
        return partial(equals, encoded)


PLAIN: Final = Codec()


def codec_of(kind: Any, *, or_none: bool = False) -> Codec:
    """Returns the codec for ``type=kind``. ``or_none`` also admits None. Raises TypeError if values of that
    type cannot be stored."""
    if kind is UNTYPED or kind is Any or kind is object:
        return PLAIN
    from quorate.primitives.handles.typed_values import typed_codec  # It loads msgspec.

    return typed_codec(kind, or_none)
