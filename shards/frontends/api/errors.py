"""Converts Python exceptions to the errors of the gRPC API."""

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

EXPECTED_ERRORS: Final = (QuorateError, TypeError, ValueError, LookupError, DecodeError)
"""The exceptions that handles and message conversions may raise. Any other exception is a bug."""
TEXT_CHARS_MAX: Final = 400
"""The maximum length of an error message. gRPC clients limit the size of the trailers that carry it."""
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
    """The caller has presented no valid secret, token or certificate."""


class CallerLapsed(Unauthenticated):
    """The caller's token or user became invalid during a call without a session. The call may have taken
    effect."""

    retry = Retry.AMBIGUOUS


class SessionLapsed(SessionLost):
    """The caller's token or user became invalid during a session. The error's kind is SessionLost. On that
    error, clients open a new session with the current token from their token file, and resume their watches
    there. The gRPC status is still UNAUTHENTICATED."""


def error_of(denial: Denial) -> QuorateError:
    """Converts an authentication failure, as reported by the gate, to the API's exception."""
    return Unavailable(denial.text) if denial.cause == Cause.NO_NEWS else Unauthenticated(denial.text)


def cancelled(*, is_undone: bool, outage: str = "") -> dict[str, Any]:
    """Returns the fields of the ``Error`` message for a call that its caller has cancelled. ``is_undone``
    says that the call left no effect. ``outage`` names the unavailable groups that the call may have waited
    for."""
    retry = Retry.SAFE if is_undone else Retry.AMBIGUOUS
    return {"kind": "Cancelled", "message": f"the caller gave up{outage}", "retry": retry}


def describe_error(error: BaseException) -> dict[str, Any]:
    """Converts an exception to the fields of the API's ``Error`` message."""
    text = str(error).removesuffix(TYPE_ADVICE)[:TEXT_CHARS_MAX]  # That advice is only for Python users.
    # A bulk call may have stored a part before it lost its session.
    retry = Retry.AMBIGUOUS if getattr(error, "retry", None) == Retry.AMBIGUOUS else Retry.SAFE
    if isinstance(error, ClientClosed):
        return {"kind": "SessionLost", "message": _NO_SESSION, "retry": retry}
    if isinstance(error, PermissionDenied) and text.startswith(SUPERSEDED.decode()):
        # The session has moved, but this stream at its previous node is still open. The program continues the
        # stream at the new node.
        return {"kind": "SessionLost", "message": text, "retry": retry}
    if isinstance(error, LookupError):
        return {"kind": "NotFound", "message": f"not found: {text}", "retry": Retry.NEVER}
    if not isinstance(error, QuorateError):
        return {"kind": "InvalidArgument", "message": text, "retry": Retry.NEVER}
    kind = next((base.__name__ for base in type(error).__mro__ if base.__name__ in SCHEMA.errors), "")
    index = getattr(error, "index", 0) or getattr(error, "offered", 0) or getattr(error, "first", 0)
    cause = describe_error(error.__cause__) if kind == "NotApplied" and error.__cause__ else None
    return {"kind": kind or "Failed", "message": text, "retry": error.retry, "index": index, "cause": cause}


def failure_of(error: BaseException) -> Failure:
    """Converts an exception to the ``Failure`` (status, message and trailers) that ends a gRPC call."""
    return make_failure(
        describe_error(error), Status.UNAUTHENTICATED if isinstance(error, SessionLapsed) else 0
    )


def make_failure(error: dict[str, Any], status: int = 0) -> Failure:
    """Builds the ``Failure`` that ends a gRPC call from the fields of an ``Error`` message. If ``status`` is
    0, the error's kind determines the gRPC status."""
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
