"""The codec of a handle, and the type variables of the classes that hold values.

A handle turns values into bytes, and back, only through its codec. The codec is :data:`PLAIN` unless the
handle was opened with ``type=``; see ``typed_codec.py``.

Without ``type=``, type checkers must see ``Any``, not ``Any | None``. Otherwise programs would have to check
each result for None. So a method that may return None has a first overload for ``self: Map[Never]``. Only
``Map[Any]`` matches that overload.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Generic, Never, TypeVar, overload

from quorate.primitives.wire.plain_codec import PLAIN as PLAIN
from quorate.primitives.wire.plain_codec import Codec as Codec

V = TypeVar("V", default=Any)
"""The type of a handle's values."""
D = TypeVar("D")
"""The type of a method's ``default`` argument."""

UNTYPED: Final[Any] = None
"""The default of ``type=``. Type checkers infer ``Any`` from it."""

if TYPE_CHECKING:

    class OrNone(Generic[V]):
        """The type of a field that may be None: ``V | None``, or ``Any`` if the handle was opened without
        ``type=``."""

        @overload
        def __get__(self: OrNone[Never], instance: object, owner: object) -> Any: ...
        @overload
        def __get__(self, instance: object, owner: object) -> V | None: ...
        def __get__(self, instance: object, owner: object) -> Any: ...
        def __set__(self, instance: object, value: V | None) -> None: ...

else:
    OrNone = V | None


def codec_of(kind: Any, *, or_none: bool = False) -> Codec:
    """Returns the codec for ``type=kind``. ``or_none`` also admits None. Raises TypeError if values of that
    type cannot be stored."""
    if kind is UNTYPED or kind is Any or kind is object:
        return PLAIN
    from quorate.primitives.wire.typed_codec import get_typed_codec  # Imported late because it loads msgspec.

    return get_typed_codec(kind, or_none)
