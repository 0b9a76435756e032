"""The contents of the audit log: changes by administrators, and requests that a node has refused.

If a node keeps an audit log, it gives the engine an :class:`Audit` object that writes the log; see
``shards/runtime/process/audit_file.py``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple, Protocol

from quorate.primitives.errors import Code

SHOWN_CHARS_MAX: Final = 200
"""The audit log truncates each argument to this many characters."""
SESSION_DIGITS: Final = 12
"""How many leading hex digits of a session id may be shown. The whole id is secret, because any client that
knows it can release the session's locks."""


class Caller(NamedTuple):
    """The program at the other end of a client's connection."""

    address: str
    """The caller's host; empty for a client in the node's own process."""
    user: str = ""
    """The user that the caller's token belongs to. Without a token, it is the name in the caller's
    certificate. Empty if the caller presented neither."""
    token: str = ""
    """The id of the caller's token; empty if it presented none."""
    is_trusted: bool = False
    """Whether the caller is part of a node, or presented a node's certificate. If so, it has all rights."""
    needs_token: bool = False
    """Whether the caller uses TLS without a client certificate. Such a caller is served only while its token
    is valid, even if access control is off."""
    via: str = ""
    """The host of the node or standby that relays the connection; empty for a direct connection."""
    uses_tls: bool = False
    """Whether the connection uses TLS. Set only in the Caller that is derived from the connection itself, not
    in a Caller that is derived from a token."""
    has_bad_token: bool = False
    """Whether the caller presented both a certificate and an invalid token. Once access control is on, such a
    caller cannot connect."""
    outlives_token: bool = False
    """Whether the caller stays connected after its token becomes invalid. This is set for the node's internal
    client of a gRPC session. That session checks the token itself, and still needs the client to get the
    results of its last calls."""
    may_be_client: bool = False
    """Whether the caller is trusted only for its certificate's key usage, and the name in that certificate is
    not the one in this node's own. Many CAs give a client's certificate the usage of a node's."""


UNKNOWN_CALLER: Final = Caller("unknown")


class Outcome:
    """The possible outcomes of a request, as the audit log writes them."""

    DONE: Final = "done"
    REFUSED: Final = "refused"
    """The request was not allowed, or could not be carried out as given. Nothing has changed."""
    FAILED: Final = "failed"
    """The cluster was temporarily unable to carry out the request. Nothing has changed."""
    UNKNOWN: Final = "unknown"
    """No answer arrived in time. The request may have been carried out."""


class Audit(Protocol):
    """The interface through which a node writes its audit log."""

    def note(self, caller: Caller, operation: str, target: str, outcome: str, reason: str = "") -> None:
        """Records a request. Never blocks or raises.

        ``target`` is what the request was about, such as the name of a primitive. Neither ``target`` nor
        ``reason`` may contain a stored value, a key or a secret. Identical refusals in quick succession share
        one line of the log.
        """


class NoAudit:
    """An :class:`Audit` that discards all records, for a node that keeps no audit log."""

    __slots__ = ()

    def note(self, caller: Caller, operation: str, target: str, outcome: str, reason: str = "") -> None:
        """Does nothing."""


def audit_quota_refusal(audit: Audit, caller: Caller, text: str) -> None:
    """Records that a quota has refused a call. ``text`` names the namespace and the limit."""
    audit.note(caller, "quota", "", Outcome.REFUSED, text)


def outcome_of(code: int) -> str:
    """Translates the status code of an admin request's answer into the audit log's word for it: done,
    refused, failed or unknown."""
    if code == Code.OK:
        return Outcome.DONE
    if code == Code.LOST:
        return Outcome.UNKNOWN
    return Outcome.FAILED if code in (Code.UNAVAILABLE, Code.OVERLOADED) else Outcome.REFUSED


# --- What administrators' requests are about ----------------------------------------------------------------

TARGET_FORMATS: Final[dict[str, str]] = {
    "upgrade": "level {0}",
    "pause": "paused: {0}",
    "rebalance": "slots",
    "member-drain": "{node0}",
    "member-undrain": "{node0}",
    "member-remove": "{node0}, cancelled: {1}",
    "member-replace": "{node0} by {node1}",
    "spare-after": "{0} s",
    "copy-after": "{0} s",
    "replicas-set": "{0} replicas",
    "group-add": "{0} groups",
    "group-remove": "groups {rest}",
    "timing": "election {0} ms, heartbeat {1} ms",
    "leader-zone": "zone {0}",
    "group-split": "group {0}",
    "slot-move": "slots {rest} to group {0}",
    "access-switch": "on: {0}",
    "user-set": "user {0}, roles {1}",
    "user-remove": "user {0}",
    "role-set": "role {0}, right {1}{grant}",
    "role-remove": "role {0}",
    "token-add": "token {0} of {1}",
    "token-revoke": "token {0}",
    "group-transfer": "group {0} to {node1}",
    # Truncate both arguments: a caller may pass the secret session id as text, or as the group argument.
    "session-end": f"session {{1:.{SESSION_DIGITS}}} in group {{0:.{SESSION_DIGITS}}}",
    "backup": "cluster",
    "quota-set": "namespace {0}, {1} keys",
    "limits-set": "namespace {0}, limits {rest}",
}
"""Maps each admin operation to the template that formats its arguments for the audit log. ``{0}`` is the
first argument. ``{node0}`` is the name of the node whose id is the first argument. ``{rest}`` is all
arguments after the first. ``{grant}`` is the scope of a right. If an operation is missing here, none of its
arguments is logged, so that no secret gets into the log by mistake."""
_NOT_GIVEN: Final = ["?"] * 6


def format_target(operation: str, arguments: list[Any], node_name: Callable[[int], str]) -> str:
    """Formats the arguments of an admin request for the audit log. Accepts invalid arguments, too."""
    template = TARGET_FORMATS.get(operation)
    if template is None:
        return ""
    texts = [_format(argument) for argument in arguments]
    names = [node_name(argument) if type(argument) is int else "?" for argument in arguments[:2]]
    node0, node1 = [*names, "?", "?"][:2]
    rest = _format(" ".join(texts[1:]))
    grant = _format_scope(*[*arguments, *_NOT_GIVEN][2:6]) if operation == "role-set" else ""
    return template.format(*texts, *_NOT_GIVEN, node0=node0, node1=node1, rest=rest, grant=grant)


def _format_scope(namespace: Any, type_: Any, name: Any, is_prefix: Any) -> str:
    """Describes the namespace, type and name to which a right is limited; empty if it covers everything."""
    parts = [] if namespace is None else [f"namespace {_format(namespace)!r}"]
    if type_:
        parts.append(f"type {_format(type_)}")
    if name:
        parts.append(f"{'names that begin with' if is_prefix is True else 'name'} {_format(name)!r}")
    return "".join(f", {part}" for part in parts)


def _format(argument: Any) -> str:
    """Formats one argument for the audit log. Bytes are truncated, because they are secret session ids."""
    items = argument if type(argument) is list else [argument]
    texts = [item.hex()[:SESSION_DIGITS] if type(item) is bytes else str(item) for item in items]
    return ", ".join(texts)[:SHOWN_CHARS_MAX]
