"""The methods of a client that return handles."""

from __future__ import annotations

from typing import Any, Final, cast

from quorate.primitives.handles.handle import ClientPort, Handle
from quorate.primitives.registry import load_handle_class as handle_class
from quorate.router.client.openers_generated import TypedOpeners
from quorate.router.client.transacting import Transacting


class Openers(TypedOpeners, Transacting):
    """Provides the methods that return handles. They send no request: the first write creates the primitive.
    Their ``namespace`` argument defaults to the client's namespace."""

    def __init__(self, namespace: str, port: ClientPort | None = None) -> None:
        """``port`` is the object that executes the handles' calls. It defaults to the client itself."""
        self._namespace: Final = namespace
        self._port: Final = port

    @property
    def namespace(self) -> str:
        """The default namespace, which is used when a handle is opened without ``namespace``."""
        return self._namespace

    def open(self, type_name: str, name: str, *, namespace: str | None = None, **options: Any) -> Handle:
        """Returns a handle of the type named ``type_name``. Raises ValueError for an unknown type."""
        try:
            handle_type: Any = handle_class(type_name)
        except KeyError:
            raise ValueError(f"there is no primitive of type {type_name!r}") from None
        target_namespace = self._namespace if namespace is None else namespace
        return cast(Handle, handle_type(self._get_port(), target_namespace, name, **options))

    def _get_port(self) -> ClientPort:
        return self._port or cast(ClientPort, self)
