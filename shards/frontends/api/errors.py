"""Python's exceptions as the API's errors."""

from __future__ import annotations

from base64 import b64encode
from typing import Any, Final

from google.protobuf.message import DecodeError

from quorate.primitives.errors import (
    ClientClosed,
    PermissionDenied,
    QuorateError,
    Retry,
    SessionLost,
    Unavailable,
)
from quorate.primitives.host.clients.takeovers import SUPERSEDED
from quorate.primitives.wire.codec import TYPE_ADVICE
from quorate.shards.engine.access.standing import Cause, Denial
from quorate.shards.frontends.api.messages import SCHEMA, encode
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.wire.status import Status

EXPECTED: Final = (QuorateError, TypeError, ValueError, LookupError, DecodeError)
"""The errors of handles and conversions. Anything else is a bug."""
TEXT_CHARS_MAX: Final = 400
"""Clients of gRPC limit the size of trailers."""
_NO_SESSION: Final = "the session has ended, or a balancer has sent this call to another node; open another"
_STATUS: Final = {
    "InvalidArgument": Status.INVALID_ARGUMENT,
    "TooLarge": Status.INVALID_ARGUMENT,
    "BadPosition": Status.INVALID_ARGUMENT,
    "NotFound": Status.NOT_FOUND,
    "Cancelled": Status.CANCELLED,
    "Unauthenticated": Status.UNAUTHENTICATED,
    "PermissionDenied": Status.PERMISSION_DENIED,
    "Unavailable": Status.UNAVAILABLE,
    "Overloaded": Status.RESOURCE_EXHAUSTED,
    "OutcomeUnknown": Status.UNKNOWN,
    "SessionLost": Status.ABORTED,
    "Compacted": Status.OUT_OF_RANGE,
    "OverflowRefused": Status.OUT_OF_RANGE,
    "Unreadable": Status.DATA_LOSS,
}


class Unauthenticated(PermissionDenied):
    """The caller has shown no valid secret, token or certificate."""


class CallerLapsed(Unauthenticated):
    """The caller's token or user ended during a call without a session. The call may have had its effect."""

    retry = Retry.AMBIGUOUS


class SessionLapsed(SessionLost):
    """The same in a session. Its kind is SessionLost, since clients then resume their watches in a new
    session, with the token that their file has by now. Its status still says why."""


def error_of(denial: Denial) -> QuorateError:
    """A denial of the gate as the API's error."""
    return Unavailable(denial.text) if denial.cause == Cause.NO_NEWS else Unauthenticated(denial.text)


def cancelled(*, is_undone: bool, outage: str = "") -> dict[str, Any]:
    """The error of a call that its caller has given up. ``outage`` names the groups that it may have waited
    for."""
    retry = Retry.SAFE if is_undone else Retry.AMBIGUOUS
    return {"kind": "Cancelled", "message": f"the caller gave up{outage}", "retry": retry}


def described(error: BaseException) -> dict[str, Any]:
    """The fields of an ``Error``."""
    text = str(error).removesuffix(TYPE_ADVICE)[:TEXT_CHARS_MAX]  # Only Python can follow that advice.
    if isinstance(error, ClientClosed):  # The call was not sent.
        return {"kind": "SessionLost", "message": _NO_SESSION, "retry": Retry.SAFE}
    if isinstance(error, PermissionDenied) and text.startswith(SUPERSEDED.decode()):
        # A stream of the previous node has not ended yet. Its program continues it at the next.
        retry = Retry.AMBIGUOUS if error.retry == Retry.AMBIGUOUS else Retry.SAFE
        return {"kind": "SessionLost", "message": text, "retry": retry}
    if isinstance(error, LookupError):
        return {"kind": "NotFound", "message": f"not found: {text}", "retry": Retry.NEVER}
    if not isinstance(error, QuorateError):
        return {"kind": "InvalidArgument", "message": text, "retry": Retry.NEVER}
    kind = next((base.__name__ for base in type(error).__mro__ if base.__name__ in SCHEMA.errors), "")
    index = getattr(error, "index", 0) or getattr(error, "offered", 0) or getattr(error, "first", 0)
    cause = described(error.__cause__) if kind == "NotApplied" and error.__cause__ else None
    retry = Retry.AMBIGUOUS if kind == "QueueFull" and index else error.retry
    return {"kind": kind or "Failed", "message": text, "retry": retry, "index": index, "cause": cause}


def failure_of(error: BaseException) -> Failure:
    """How a call of gRPC ends with an exception."""
    return failure(described(error), Status.UNAUTHENTICATED if isinstance(error, SessionLapsed) else 0)


def failure(error: dict[str, Any], status: int = 0) -> Failure:
    """How a call of gRPC ends with that error. Its kind gives the status, unless one is given."""
    kind = error["kind"]
    status = status or _STATUS.get(kind) or _STATUS.get(SCHEMA.errors[kind], Status.FAILED_PRECONDITION)
    return Failure(
        status,
        f"{kind}: {error['message']}",
        [
            (b"quorate-retry", error["retry"].encode()),
            (b"quorate-error-bin", b64encode(encode("Error", **error)).rstrip(b"=")),
        ],
    )
