"""Fits the arguments of a call or a timer to the parameters of its method."""

from __future__ import annotations

from annotationlib import Format
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from inspect import Parameter, Signature, signature, unwrap
from types import MethodType
from typing import Any, Final

from quorate.primitives.types.machine.annotations import find_codec, list_confusions
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.unreadable import Unreadable

_POSITIONAL: Final = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)


def _read_own_signature(function: Callable[..., Any]) -> Signature:
    return signature(function, follow_wrapped=False, annotation_format=Format.FORWARDREF)


def _names_its_parameters(function: Callable[..., Any]) -> bool:
    """False for a decorator's wrapper that only passes its arguments on."""
    if not hasattr(function, "__code__"):
        return False
    parameters = _read_own_signature(function).parameters.values()
    return all(one.kind is not Parameter.VAR_POSITIONAL for one in parameters)


@lru_cache(maxsize=4096)
def read_signature(function: Callable[..., Any], *, has_self: bool = True) -> Signature:
    """Returns the parameters that a caller fills."""
    own = unwrap(function, stop=_names_its_parameters)
    return _read_own_signature(MethodType(own, object) if has_self else own)


class Parameters:
    """The parameters of one method, with the codecs of those whose types are not plain."""

    __slots__ = ("_codecs", "_confusions", "_counts", "_name_of_rest", "_positional", "_signature")

    def __init__(self, function: Callable[..., Any], has_self: bool) -> None:
        """Raises TypeError for an annotation that cannot be used."""
        self._signature: Final = read_signature(function, has_self=has_self)
        declared = self._signature.parameters.values()
        self._codecs: Final = {
            one.name: codec for one in declared if (codec := find_codec(function, one.name)) is not None
        }
        self._confusions: Final = {
            one.name: list_confusions(function, one.name) for one in declared if one.name not in self._codecs
        }
        self._name_of_rest: Final = {one.kind: one.name for one in declared}
        """Has the names of ``*arguments`` and ``**keywords``, by their kinds."""
        self._positional: Final = [one.name for one in declared if one.kind in _POSITIONAL]
        required = [one for one in declared if one.default is one.empty]
        needs_keyword = any(one.kind is Parameter.KEYWORD_ONLY for one in required)
        least = sum(one.kind in _POSITIONAL for one in required)
        self._counts: Final = range(0) if needs_keyword else range(least, len(self._positional) + 1)
        """The numbers of arguments that certainly fit without keywords."""

    def fit(self, arguments: Sequence[Any], keywords: dict[str, Any]) -> tuple[Sequence[Any], dict[str, Any]]:
        """Converts plain arguments to their annotated types. Raises TypeError if they do not fit. Its message
        continues a sentence that begins with the method's name."""
        codecs = self._codecs
        if not keywords and len(arguments) in self._counts:  # This is much faster than a binding.
            if codecs:
                arguments = [
                    _convert(codecs[name], name, value) if name in codecs else value
                    for name, value in zip(self._positional, arguments, strict=False)
                ]
            return arguments, keywords
        try:
            bound = self._signature.bind(*arguments, **keywords)
        except TypeError as error:
            names = ", ".join(self._signature.parameters) or "none"
            raise TypeError(
                f"was called with {len(arguments)} arguments; it takes {names} ({error})"
            ) from None
        for name in codecs.keys() & bound.arguments.keys():
            codec, value, kind = codecs[name], bound.arguments[name], self._signature.parameters[name].kind
            if kind is Parameter.VAR_POSITIONAL:
                bound.arguments[name] = [_convert(codec, name, one) for one in value]
            elif kind is Parameter.VAR_KEYWORD:
                bound.arguments[name] = {key: _convert(codec, key, one) for key, one in value.items()}
            else:
                bound.arguments[name] = _convert(codec, name, value)
        return bound.args, bound.kwargs

    def _name_position(self, index: int) -> str:
        is_named = index < len(self._positional)
        return self._positional[index] if is_named else self._name_of_rest.get(Parameter.VAR_POSITIONAL, "")

    def _name_keyword(self, name: str) -> str:
        is_named = name in self._signature.parameters
        return name if is_named else self._name_of_rest.get(Parameter.VAR_KEYWORD, "")

    def refuse_confusions(self, arguments: Sequence[Any], keywords: dict[str, Any]) -> None:
        """Raises TypeError, like :meth:`fit`, for text in the place of a number or bool, or the reverse."""
        for index, value in enumerate(arguments):
            self._refuse_confusion(self._name_position(index), value)
        for name, value in keywords.items():
            self._refuse_confusion(self._name_keyword(name), value)

    def _refuse_confusion(self, name: str, value: object) -> None:
        if type(value) in self._confusions.get(name, ()):
            if type(value) is str:
                raise TypeError(f"cannot take the text {value[:50]!r} as {name}: pass a number or bool")
            raise TypeError(
                f"""cannot take {value!r} as {name}, which is text: in a shell, write '"{value}"'"""
            )

    def to_plain(
        self, arguments: Sequence[Any], keywords: dict[str, Any]
    ) -> tuple[Sequence[Any], dict[str, Any]]:
        """Gives each argument that :meth:`fit` converts the form from which it comes back equal. Raises
        TypeError like that method."""
        if not self._codecs:
            return arguments, keywords
        return (
            [self._to_plain(self._name_position(index), value) for index, value in enumerate(arguments)],
            {name: self._to_plain(self._name_keyword(name), value) for name, value in keywords.items()},
        )

    def _to_plain(self, name: str, value: Any) -> Any:
        if name not in self._codecs:
            return value
        with suppress(TypeError):  # The caller of a plain value expects a conversion.
            encode_value(value)
            return value
        from quorate.primitives.wire.typed_codec import to_faithful_form

        try:
            return to_faithful_form(self._codecs[name], value, is_result=False)
        except TypeError as error:
            raise TypeError(f"cannot take this {name}, because {error}") from None


read_parameters: Final = lru_cache(maxsize=4096)(Parameters)


def get_parameters(method: Callable[..., Any]) -> Parameters:
    """Returns the parameters of a method that is bound to a state machine. Raises TypeError."""
    is_bound = type(method) is MethodType
    return read_parameters(getattr(method, "__func__", method), is_bound)


@lru_cache(maxsize=4096)
def find_result_codec(function: Callable[..., Any]) -> Codec | None:
    """Returns the codec of a method's result, unless that is plain. Raises TypeError."""
    return find_codec(function, "return")


def to_plain_result(function: Callable[..., Any], result: Any) -> Any:
    """Gives a result the form from which it comes back equal. Raises TypeError or TooLarge."""
    codec = find_result_codec(function)
    if codec is None:
        return result
    from quorate.primitives.wire.typed_codec import to_faithful_form

    return to_faithful_form(codec, result, is_result=True)


def _convert(codec: Codec, name: str, plain: Any) -> Any:
    # These load msgspec.
    from quorate.primitives.types.machine.unset_fields import read_argument
    from quorate.primitives.wire.unknown_fields import find_ignored_field

    value, plain = read_argument(codec.read, plain)
    if isinstance(value, Unreadable):
        raise TypeError(f"cannot take this {name}, because {value.reason}") from value.__cause__
    if type(plain) in (dict, list) and (field := find_ignored_field(codec.read, value, plain)):
        raise TypeError(
            f"cannot take this {name}, because its type would drop the field {field}: "
            "deploy the class that has it first, or do not set it"
        )
    return value
