"""etcd's errors. Their status codes and texts must match etcd's exactly, because clients compare both."""

from __future__ import annotations

from typing import Final

import trio

from quorate.primitives.errors import (
    CommandRefused,
    Compacted,
    DiskFull,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    QuorateError,
    QuotaExceeded,
    Retry,
    TooLarge,
    UpgradeNeeded,
)
from quorate.primitives.types.etcd.machine_alarms import CORRUPT_TEXT
from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.status import Status

AUTH_FAILED: Final = "etcdserver: authentication failed, invalid user ID or password"
AUTH_NOT_ENABLED: Final = "etcdserver: authentication is not enabled"
BAD_SORT: Final = "etcdserver: invalid sort option"
BAD_TOKEN: Final = "etcdserver: invalid auth token"
PERMISSION_DENIED: Final = "etcdserver: permission denied"
TIMED_OUT: Final = "etcdserver: request timed out"
TOO_MANY_REQUESTS: Final = "etcdserver: too many requests"
STOPPED: Final = "etcdserver: server stopped"
NO_SPACE: Final = "etcdserver: mvcc: database space exceeded"
CAUSE: Final = b"quorate-cause"
"""The gRPC trailer that carries the detailed cause of an error, since etcd's error text must stay
unchanged."""

_CODES: Final = {
    Refusal.COMPACTED: Status.OUT_OF_RANGE,
    Refusal.FUTURE: Status.OUT_OF_RANGE,
    Refusal.TTL_TOO_LARGE: Status.OUT_OF_RANGE,
    Refusal.LEASE_NOT_FOUND: Status.NOT_FOUND,
    Refusal.LEASE_EXISTS: Status.FAILED_PRECONDITION,
    AUTH_NOT_ENABLED: Status.FAILED_PRECONDITION,
    BAD_TOKEN: Status.UNAUTHENTICATED,
    PERMISSION_DENIED: Status.PERMISSION_DENIED,
    NO_SPACE: Status.RESOURCE_EXHAUSTED,
    TOO_MANY_REQUESTS: Status.RESOURCE_EXHAUSTED,
    TIMED_OUT: Status.UNAVAILABLE,
    CORRUPT_TEXT: Status.DATA_LOSS,
}
"""The gRPC status for each error text. Texts that are not listed get INVALID_ARGUMENT."""


def refusal(text: str) -> Failure:
    """Returns the failure for one of etcd's error texts, with the status code that etcd uses for it."""
    return Failure(_CODES.get(text, Status.INVALID_ARGUMENT), text)


def with_cause(failure: Failure, cause: str) -> Failure:
    """Returns a copy of ``failure`` with ``cause`` in a trailer."""
    return Failure(failure.code, failure.text, [(CAUSE, cause.encode())])


def unserved_failure(what: str, command: str) -> Failure:
    """Returns the failure for an operation that the etcd API does not serve. Its text names the ``quorate``
    command to use instead."""
    return Failure(Status.UNIMPLEMENTED, f"etcdserver: {what} is not served here: use `quorate {command}`")


def is_overload(error: BaseException) -> bool:
    """Whether a call was refused only because the cluster is busy with other calls. Such a call can be
    retried after a wait."""
    return isinstance(error, Overloaded) and not isinstance(error, (DiskFull, QuotaExceeded))


def failure_of(error: QuorateError | trio.TooSlowError) -> Failure:
    """Translates an error of the cluster for a client of etcd."""
    if isinstance(error, CommandRefused):
        return refusal(str(error))
    if isinstance(error, Compacted):
        return refusal(Refusal.COMPACTED)
    if isinstance(error, PermissionDenied) and not isinstance(error, OutcomeUnknown):
        return refusal(PERMISSION_DENIED)
    if isinstance(error, TooLarge):
        return refusal(Refusal.TOO_LARGE)
    if isinstance(error, (DiskFull, QuotaExceeded)):
        return refusal(NO_SPACE)
    if isinstance(error, Overloaded):
        return refusal(TOO_MANY_REQUESTS)
    if isinstance(error, UpgradeNeeded):
        return Failure(Status.FAILED_PRECONDITION, f"etcdserver: {error}")
    if isinstance(error, OutcomeUnknown):
        return Failure(Status.UNAVAILABLE, f"{TIMED_OUT}, possibly due to previous leader failure")
    if isinstance(error, trio.TooSlowError) or error.retry == Retry.SAFE:
        return refusal(TIMED_OUT)
    return Failure(Status.UNKNOWN, f"etcdserver: {error}")
