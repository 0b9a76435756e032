"""Keeps the primitive names that a load uses separate from the user's data and from other loads.

On a cluster that the harness did not start, every name begins with the random prefix of its run. The load
processes of one run share that prefix, so they work on the same keys.
"""

from __future__ import annotations

import secrets
from typing import Any, Final

from quorate.primitives.handles.handle import ClientPort, Handle
from quorate.router.client.openers import Openers

_PROCESS_TOKEN: Final = secrets.token_hex(4)


def new_prefix() -> str:
    """A prefix that no other run has, on any host."""
    return f"bench-{secrets.token_hex(6)}-"


def caller_name(caller: int) -> str:
    """Returns a name for a caller that is unique across all processes. It is used for locks and group members
    that each caller needs for itself."""
    return f"{_PROCESS_TOKEN}-{caller}"


class Prefixed(Openers):
    """Wraps a client so that the name of every primitive it opens gets a prefix."""

    def __init__(self, client: Openers, prefix: str) -> None:
        super().__init__(client.namespace)
        self._client: Final = client
        self._prefix: Final = prefix

    def open(self, type_name: str, name: str, *, namespace: str | None = None, **options: Any) -> Handle:
        """Returns the handle of the prefixed name."""
        return self._client.open(type_name, self._prefix + name, namespace=namespace, **options)

    def _get_port(self) -> ClientPort:
        return self._client._get_port()
