"""Quorate for programs without an event loop: threads, Django, Flask, Celery, scripts.

    import quorate.blocking

    with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
        print(client.counter("visits").increment())

The calls are those of the async client, without ``await``, and with ``timeout=`` where they can wait. Errors,
events and other data are the classes of ``quorate``.
"""

from __future__ import annotations

from importlib import import_module as _import_module
from typing import TYPE_CHECKING, Any, Final

from quorate import _server
from quorate.router.blocking.client import connect as connect
from quorate.router.blocking.handles_generated import *  # noqa: F403

if TYPE_CHECKING:
    from quorate.ops.nodes.blocking_replica import Replica as Replica
    from quorate.shards.node.embedded.blocking_embedding import embedded as embedded

_NODES: Final = {
    "Replica": "quorate.ops.nodes.blocking_replica",
    "embedded": "quorate.shards.node.embedded.blocking_embedding",
}
"""Names that are imported when they are first used, so that a client does not load the node."""


if not TYPE_CHECKING:  # Type checkers would accept any name.

    def __getattr__(name: str) -> Any:
        if name not in _NODES:
            raise AttributeError(f"module 'quorate.blocking' has no attribute {name!r}")
        _server.require_server(f"quorate.blocking.{name}")
        value = globals()[name] = getattr(_import_module(_NODES[name]), name)
        return value


def __dir__() -> list[str]:
    return sorted({*globals(), *(_NODES if _server.CAN_RUN_NODES else ())})
