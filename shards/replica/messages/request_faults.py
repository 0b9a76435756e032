"""Handles unexpected errors in single requests: the node logs the error, answers the client and keeps
running.

Requests only read the state of replicas, and submit records for the Raft log. Errors in consensus, in the
store and in applying entries still stop the node, since its state might be inconsistent then.
"""

from __future__ import annotations

from collections.abc import Callable
from traceback import format_exception

from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed


def contain_request_error(alarm: Callable[[str], object], description: str, error: Exception) -> str:
    """Keeps an unexpected error in one request from stopping the node. Logs ``error`` by calling ``alarm``,
    and returns the error message for the client. ``description`` names the request in the log. Errors of the
    store are raised again, because they must stop the node."""
    if isinstance(error, (StoreFailed, StoreDamaged)):
        raise error
    trace = "".join(format_exception(error))
    alarm(f"{description} failed, and the node goes on: {error!r}\n{trace}")
    return f"the node failed to answer this request ({error!r}); its log says where"
