"""Access control for the dashboard: the rights to read it, and to make changes with it."""

from __future__ import annotations

from typing import Final, NamedTuple

from starlette.requests import Request

from quorate.router.addresses import parse_ip_address
from quorate.router.tokens import token_from_header
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.standing import Cause, Denial
from quorate.shards.frontends.gate.door import Door, Visit
from quorate.shards.frontends.gate.gate import Denied, Need
from quorate.shards.replica.system.access import RIGHT_NAMES, Right

VISIT_KEY: Final = "quorate.visit"
"""The key under which a request's ASGI scope holds the ``Visit`` of its connection."""
READING: Final = Need("dashboard", Right.READ)
CHANGING: Final = Need("dashboard change", Right.ADMIN)
_BAD_TOKEN: Final = "This token is not valid."
_PROXY_HEADERS: Final = ("forwarded", "x-forwarded-for", "x-real-ip", "via")


class Refusal(NamedTuple):
    """Why a request is refused."""

    status: int
    """The HTTP status: 401 if a token may help, 503 if another node may serve the request, otherwise 403."""
    text: str


async def admit(door: Door, request: Request, need: Need) -> Caller | Refusal:
    """Authorizes a dashboard request, and returns its caller or a refusal. If access control is on, the gate
    decides. If it is off, every program that reaches the port may read. To make changes, a program then needs
    a certificate, or must run on this host."""
    visit: Visit = request.scope[VISIT_KEY]
    gate, header = door.gate, request.headers.get("authorization", "")
    token = token_from_header(header.encode("latin-1"))
    caller = visit.shown
    try:
        caller = await gate.identify(visit.shown, token)
        gate.require(caller, need)
        door.admit(visit, caller, lambda denial: None)  # Streams watch for revocation themselves.
    except Denied as denied:
        return refusal_of(denied.denial, need, caller)
    if header and not caller.token:  # The gate ignores a wrong token while access control is off.
        return Refusal(401, _BAD_TOKEN)
    if (
        need.right == Right.ADMIN
        and not gate.access().is_on
        and (reason := _change_refusal_reason(request, caller))
    ):
        gate.refuse(caller, Denial(Cause.RIGHT, reason), need)
        return Refusal(403, reason)
    return caller


def refusal_of(denial: Denial, need: Need, caller: Caller) -> Refusal:
    """Converts a denial by the gate to an HTTP status and a message for a person in a browser."""
    if denial.cause == Cause.RIGHT:
        text = (
            f"This needs the right {RIGHT_NAMES[need.right]} for everything, "
            f"which {caller.user} does not have."
        )
        return Refusal(403 if need.right == Right.ADMIN else 401, text)
    if denial.cause == Cause.TOKEN:
        return Refusal(401, _BAD_TOKEN)
    if denial.cause in (Cause.ANONYMOUS, Cause.USER):
        return Refusal(401, "This cluster serves users only: sign in with a token.")
    return Refusal(503, f"This node cannot serve you now: {denial.text}.")


def _change_refusal_reason(request: Request, caller: Caller) -> str:
    """Checks whether a client may make changes in a cluster without access control. Returns the reason for a
    refusal, or an empty string if the change is allowed."""
    if caller.user:
        return ""
    host = parse_ip_address(caller.address)
    if host is None or not host.is_loopback:
        return "Changes need a client certificate, or a browser on the node's own host."
    if any(name in request.headers for name in _PROXY_HEADERS):
        return "Changes do not work through a proxy, since the node cannot tell who asks."
    return ""
