"""Turns a method, or its name, and its arguments into a call. Handles and ``quorate.testing`` share this."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from inspect import Parameter
from typing import Any, Final, NamedTuple, ParamSpec, TypeVar

from quorate.primitives.errors import CallMismatch
from quorate.primitives.types.machine.base import kind_of
from quorate.primitives.types.machine.parameters import find_result_codec, read_parameters, read_signature
from quorate.primitives.types.machine.values import Checks, encode_arguments
from quorate.primitives.wire.codec import read_value
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.unreadable import Unreadable

P = ParamSpec("P")
Returned = TypeVar("Returned")

OMITTED: Final[Any] = ...
"""The default of an option whose name a user's method may have as a parameter, too."""


class Callee(NamedTuple):
    """The command or query that a call is for."""

    name: str
    result_codec: Codec | None = None

    def read_result(self, data: bytes) -> Any:
        """Decodes the result. Raises Unreadable if it does not fit the method's annotation."""
        if self.result_codec is None:
            return read_value(data)
        result = self.result_codec.read(data)
        if isinstance(result, Unreadable):
            raise result.named(
                f"the result of {self.name}",
                "the call has run; the nodes have another class than this program",
            )
        return result


def prepare_call(
    kind: type | None,
    method: Callable[..., Any] | str,
    arguments: Sequence[Any],
    keywords: dict[str, Any],
    checks: int = Checks.NONE,
) -> tuple[Callee, bytes]:
    """Returns what is called, and the call's body. ``kind`` is the state machine's class, if the caller has
    it. ``checks`` is for a call by name. Raises CallMismatch, TypeError or TooLarge."""
    function = find_function(kind, method)
    if isinstance(method, str):
        callee = Callee(method)
    elif function is None:
        raise TypeError(f"{method!r} is no method with @quorate.command or @quorate.query, nor a name of one")
    else:
        callee, checks = _find_callee(kind, function), Checks.RESULT
    if function is not None:
        parameters = read_parameters(function, True)
        try:
            arguments, keywords = parameters.to_plain(arguments, keywords)
        except TypeError as misfit:
            raise CallMismatch(f"{function.__qualname__} {misfit}") from None
    return callee, encode_arguments(arguments, keywords, checks)


def find_function(kind: type | None, method: object) -> Callable[..., Any] | None:
    """Returns the command or query that ``method`` is or names, if the caller has its code."""
    function: Any = getattr(kind, method, None) if isinstance(method, str) else method
    return None if kind_of(function) is None else function


@lru_cache(maxsize=4096)
def _find_callee(kind: type | None, method: Callable[..., Any]) -> Callee:
    if kind is None:
        return Callee(method.__name__, find_result_codec(method))
    for base in kind.__mro__:
        for name, member in vars(base).items():
            if member is method:
                return Callee(name, find_result_codec(method))
    raise TypeError(f"{method.__qualname__} is no method of {kind.__name__}: pass its class as kind")


def takes_keyword(kind: type | None, method: object, name: str, argument_count: int) -> bool:
    """Whether a user's method has the parameter ``name``, and the call's arguments do not fill it. Such a
    parameter goes before an option of the call."""
    function = find_function(kind, method)
    if function is None or name not in (parameters := read_signature(function).parameters):
        return False
    style = parameters[name].kind
    is_open = style is Parameter.POSITIONAL_OR_KEYWORD and [*parameters].index(name) >= argument_count
    return is_open or style is Parameter.KEYWORD_ONLY
