"""Handles of co-located primitives."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.handles.handle import ClientPort, Handle
from quorate.primitives.public import publish
from quorate.primitives.wire.codec import check_name
from quorate.primitives.wire.together import KEY_TERM, make_full_name
from quorate.router.client.openers import Openers


class Together(Openers):
    """Opens co-located primitives, which :meth:`transact` can change atomically; see :meth:`Client.together`.

    Names are scoped to the key: ``client.together("shop 17").map("stock")`` is neither the map of another
    shop nor ``client.map("stock")``. These primitives have no partitions.
    """

    def __init__(self, opener: Openers, key: str, namespace: str | None = None) -> None:
        super().__init__(opener.namespace if namespace is None else namespace)
        self._opener: Final = opener
        self.key: Final[str] = check_name(key, KEY_TERM)
        """The key that the primitives share, in Unicode normalization form NFC."""

    def open(self, type_name: str, name: str, *, namespace: str | None = None, **options: Any) -> Handle:
        """Returns a handle of the type named ``type_name``. Raises ValueError for an unknown type."""
        target_namespace = self._namespace if namespace is None else namespace
        return self._opener.open(
            type_name, make_full_name(self.key, name), namespace=target_namespace, **options
        )

    def _get_port(self) -> ClientPort:
        return self._opener._get_port()

    def __repr__(self) -> str:
        return f"<together {self.key}>"


publish(Together)
