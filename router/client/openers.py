"""The methods of a client that return handles."""

from __future__ import annotations

from typing import Any, Final, cast

from quorate.primitives.handles.handle import ClientPort, Handle
from quorate.primitives.registry import load_handle_class as handle_class
from quorate.router.client.openers_generated import TypedOpeners
from quorate.router.client.transacting import Transacting


class Openers(TypedOpeners, Transacting):
    """Returns handles without any communication; the first write creates the primitive. ``namespace``
    defaults to the client's."""

    def __init__(self, namespace: str, port: ClientPort | None = None) -> None:
        """``port`` executes the handles' calls; by default the client itself."""
        self._namespace: Final = namespace
        self._port: Final = port

    @property
    def namespace(self) -> str:
        """The namespace of names that are given without one."""
        return self._namespace

    def open(self, type_name: str, name: str, *, namespace: str | None = None, **options: Any) -> Handle:
        """Returns a handle of any type, given by name. Raises ValueError for an unknown type."""
        try:
            handle_type: Any = handle_class(type_name)
        except KeyError:
            raise ValueError(f"there is no primitive of type {type_name!r}") from None
        target_namespace = self._namespace if namespace is None else namespace
        return cast(Handle, handle_type(self._get_port(), target_namespace, name, **options))

    def _get_port(self) -> ClientPort:
        return self._port or cast(ClientPort, self)
