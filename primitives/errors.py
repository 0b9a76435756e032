"""Errors that users see, and the result codes with which a Raft group answers a request.

There are three kinds of failure. An :class:`InvariantViolation` is a bug in Quorate and stops the node. An
expected outcome, such as a missing key, is a value and not an exception. An operational error derives from
:class:`QuorateError`; its ``retry`` says whether the call may be retried.

``make generated`` writes ``docs/reference/errors.generated.md`` from the docstrings of the public errors. So
each one says what happened and what to do.
"""

from __future__ import annotations

import re
from enum import StrEnum
from typing import ClassVar, Final

from quorate.primitives.public import publish


class InvariantViolation(BaseException):
    """The state is inconsistent. Never catch it: the node must stop before it damages data."""


class MachineMissing(InvariantViolation):
    """The log contains calls to a user's state machine, but this node lacks that state machine or has
    modified code for it. The node stops. It can continue after a restart with the state machine's module, as
    the error message explains."""


class Retry(StrEnum):
    """Whether a failed call may be retried."""

    SAFE = "safe"
    """The call took no effect. Retry it after a pause, or once you have removed the cause."""
    AMBIGUOUS = "ambiguous"
    """The call may have taken effect. Retry it only if applying it twice is harmless."""
    NEVER = "never"
    """The same call would fail again. Change the call, or handle the error as its description says."""


class QuorateError(Exception):
    """The base of all operational errors. ``retry`` says whether the call may be retried. Read it from the
    error, not from its class: if a bulk call fails after it has stored a part, ``retry`` is ``AMBIGUOUS``."""

    retry: ClassVar[Retry] = Retry.NEVER


class Unavailable(QuorateError):
    """The client reached no node, or no majority of the nodes answered. The call took no effect: wait, then
    retry. In Python, reads and writes wait through an outage instead."""

    retry = Retry.SAFE


class ClientClosed(Unavailable):
    """The client is closed, or this process was forked inside its block. Open another client."""

    retry = Retry.NEVER


class ClusterMismatch(Unavailable):
    """The client's addresses now belong to another cluster, as after `quorate dev` restarted with new data.
    That cluster has none of the client's data or locks. Open another client to use it. A new Python client
    also raises it if its addresses lead to two different clusters."""

    retry = Retry.NEVER


class OutcomeUnknown(QuorateError):
    """The call may have taken effect: its answer was lost with the connection or the session's lease. Read
    the data to find out, or retry if applying the call twice is harmless."""

    retry = Retry.AMBIGUOUS


class SessionLost(QuorateError):
    """The client lost its lease with a Raft group, and with it the locks and leaderships that it held there.
    Stop the work that they protected, and acquire them again: the client stays usable. A write in flight may
    have taken effect."""

    retry = Retry.AMBIGUOUS


class SessionClosing(QuorateError):
    """An administrator is ending the client's session, so it cannot acquire anything. The call took no
    effect. Retry after the lease is lost: the client then has a new session."""

    retry = Retry.SAFE


class TypeMismatch(QuorateError):
    """The name belongs to a primitive of another type. The call took no effect. Use another name, or delete
    that primitive."""


class ConfigMismatch(QuorateError):
    """The primitive exists with other settings, such as its partitions, capacity, attempts or permits. The
    call took no effect. Open it with the settings that it was created with."""


class Compacted(QuorateError):
    """The requested position, or revision of a key space, is older than the retained history. Start a new
    watch with ``initial=True``, or read a later revision. A loop over a list or a ranking raises it if the
    history no longer shows how the elements moved between two pages: start the loop again."""


class BadPosition(QuorateError):
    """The position belongs to another cluster or primitive, or is damaged. Start without a position."""


class Deleted(QuorateError):
    """The primitive was deleted during a watch or an iteration. The watch or iteration does not continue if a
    primitive of that name is created again. A new watch waits until the primitive is created again."""


class WatchOverflow(QuorateError):
    """The watch's buffer overflowed because events were read too slowly. Resume from its position."""


class Overloaded(QuorateError):
    """A limit is reached, such as the number of waiting calls. The call took no effect: wait, then retry."""

    retry = Retry.SAFE

    @property
    def retry_after(self) -> float | None:
        """How many seconds to wait before a retry; None if the node has not said."""
        wait_ms = parse_retry_hint_ms(str(self))
        return wait_ms / 1000 if wait_ms else None


class DiskFull(Overloaded):
    """The disk of the node that leads the group has no space for new data. The call took no effect: retry
    when there is space. Reads and removals still succeed. So do the calls that programs need to make
    progress, such as taking a task, saving a consumer's position or acquiring a lock."""


class QuotaExceeded(Overloaded):
    """The namespace has reached its quota. The call took no effect. Remove something, or have an
    administrator raise the quota."""


class TooLarge(QuorateError):
    """A name, key, value or command exceeds its size limit. Make it smaller, or split the call."""


class PermissionDenied(QuorateError):
    """The client has no valid token or certificate, or its user lacks the right to make this call. Correct
    the credentials, or have an administrator grant the right. Normally the call took no effect. But if the
    right ended while the call was in progress, the error is also an ``OutcomeUnknown``, and its ``retry`` is
    ``AMBIGUOUS``."""


class ProtocolError(QuorateError):
    """The node broke the protocol, speaks another version of it, or rejected a malformed request. Check that
    the URL names a node's address for clients, and that the releases are compatible."""


class CommandRefused(QuorateError):
    """The command is not allowed in the current state. For example, a lease has ended, or your own state
    machine refused the command. The message gives the reason. The call took no effect. State machines raise
    it to refuse a command."""


class CallMismatch(CommandRefused):
    """The state machine's class lacks this command or query, or the arguments do not fit its parameters. The
    method did not run. Correct the call, or retry when all nodes run the class that the program expects."""


class UpgradeNeeded(QuorateError):
    """The cluster cannot do this yet: its feature level is too low, or a node lacks the state machine. The
    call took no effect. Do what the message says, then retry."""

    retry = Retry.SAFE


class OverflowRefused(QuorateError):
    """The result would not fit into 64 bits. The number is unchanged."""


_HINT: Final = re.compile(r"; try again in (\d{1,6}) ms$")


def add_retry_hint(text: str, wait_ms: int) -> str:
    """Returns the message of an OVERLOADED answer, with a hint that says when to retry."""
    return f"{text}; try again in {wait_ms} ms"


def parse_retry_hint_ms(text: str) -> int:
    """Returns the delay in ms that :func:`add_retry_hint` added to an error message, or 0 if it has no
    hint."""
    match = _HINT.search(text)
    return int(match[1]) if match else 0


class Code:
    """The result codes of answers, on the wire and in stored answers. Never renumber them, because they are
    stored in logs."""

    OK: Final = 0
    CONDITION: Final = 1
    """The condition did not hold and nothing changed. This is a result, not an error."""
    PENDING: Final = 2
    """The reply is deferred: it follows later, with the same sequence number."""
    BATCH: Final = 3
    """The answers of a batch's commands, one after the other; see ``records.CommandBatch``."""
    BATCH_OK: Final = 4
    """The compact answer to a batch whose commands all returned a bare OK; see ``records.CommandBatch``."""

    # With the following codes, the group refused the request while it applied the command or served the
    # query.
    SESSION_LOST: Final = 16
    OUT_OF_ORDER: Final = 17
    """An earlier command of this session and slot is missing. The client must resend its commands, starting
    with the missing one."""
    FORGOTTEN: Final = 18
    """The client asked again for an answer that it had already acknowledged, so the answer is no longer
    stored. This is a bug in the client."""
    ANSWERS_FULL: Final = 19
    UNKNOWN_PRIMITIVE: Final = 20
    """The group has no primitive with this id: the client looks the name up again."""
    TYPE_MISMATCH: Final = 21
    CONFIG_MISMATCH: Final = 22
    TOO_LARGE: Final = 23
    BAD_REQUEST: Final = 24
    """The request is malformed; the result is a text that says how."""
    OVERFLOW: Final = 25
    OVERLOADED: Final = 26
    REGISTRATION_OLD: Final = 27
    """The client registered with a lower registration count than in an earlier registration."""
    MACHINE_FAILED: Final = 28
    WITHDRAWN: Final = 29
    DENIED: Final = 30
    COMPACTED: Final = 31
    SESSION_CLOSING: Final = 32
    """The session is being ended: it cannot acquire anything."""
    REFUSED: Final = 33
    """A user's state machine refused the command."""
    UPGRADE_NEEDED: Final = 34
    """Not all nodes know the command yet."""
    DISK_FULL: Final = 35
    """The leader's disk has no space for new data. Nothing was logged."""
    QUOTA: Final = 36
    """The namespace has reached its quota. Nothing was logged."""

    # With the following codes, the node answered on its own, without an answer from the group. Either nothing
    # was logged, or the outcome is unknown.
    NOT_LEADER: Final = 64
    """Nothing was logged. The result is the leader's node id, 4 bytes, or empty if it is unknown."""
    WRONG_SLOT: Final = 65
    """The group does not own the slot at that epoch, or has no replica on this node. The client needs a newer
    shard map."""
    LOST: Final = 66
    """The leader changed before the command was applied: it may or may not be in the log."""
    UNAVAILABLE: Final = 67
    """Nothing was logged: there is no leader, it cannot be reached, or the node is stopping."""


ERRORS: Final[dict[int, type[QuorateError]]] = {
    Code.SESSION_LOST: SessionLost,
    Code.ANSWERS_FULL: Overloaded,
    Code.TYPE_MISMATCH: TypeMismatch,
    Code.CONFIG_MISMATCH: ConfigMismatch,
    Code.TOO_LARGE: TooLarge,
    Code.BAD_REQUEST: ProtocolError,
    Code.OVERFLOW: OverflowRefused,
    Code.OVERLOADED: Overloaded,
    Code.DISK_FULL: DiskFull,
    Code.QUOTA: QuotaExceeded,
    Code.MACHINE_FAILED: QuorateError,
    Code.DENIED: PermissionDenied,
    Code.COMPACTED: Compacted,
    Code.SESSION_CLOSING: SessionClosing,
    Code.REFUSED: CommandRefused,
    Code.UPGRADE_NEEDED: UpgradeNeeded,
    Code.LOST: OutcomeUnknown,
    Code.UNAVAILABLE: Unavailable,
    Code.FORGOTTEN: ProtocolError,
}
"""The exception for each code. Its message is the answer's result, decoded as UTF-8."""

MISMATCH_MARK: Final = b"\xff"
"""Ends the text of a REFUSED answer that means :class:`CallMismatch`. No UTF-8 has this byte, so no user's
refusal does. Clients that do not know it still raise the base class."""


def make_error(code: int, result: bytes, default_text: str = "") -> QuorateError:
    """Returns the exception for an answer's code and result."""
    if code == Code.REFUSED and result.endswith(MISMATCH_MARK):
        return CallMismatch(result.removesuffix(MISMATCH_MARK).decode(errors="replace"))
    return ERRORS.get(code, QuorateError)(result.decode(errors="replace") or default_text)


AWAITS_TOKEN: Final = "; the client keeps rereading its token file"
"""A suffix for the message of a denial that may be temporary. It is added if the cluster has served this
client before, and the client's token file may still get a new token. A suffix is used instead of a subclass,
because a subclass would change the error name that programs see."""


def is_awaiting_token(error: QuorateError) -> bool:
    """Whether the error will stop occurring once the client's token file has a valid token."""
    return AWAITS_TOKEN in str(error)


publish(
    BadPosition,
    CallMismatch,
    ClientClosed,
    ClusterMismatch,
    CommandRefused,
    Compacted,
    ConfigMismatch,
    Deleted,
    DiskFull,
    OutcomeUnknown,
    OverflowRefused,
    Overloaded,
    PermissionDenied,
    ProtocolError,
    QuorateError,
    QuotaExceeded,
    Retry,
    SessionClosing,
    SessionLost,
    TooLarge,
    TypeMismatch,
    Unavailable,
    UpgradeNeeded,
    WatchOverflow,
)
