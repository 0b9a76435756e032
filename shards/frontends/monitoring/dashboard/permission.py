"""Access control for the admin endpoint: the rights to read the metrics and the dashboard, and to make
changes."""

from __future__ import annotations

from typing import Final, NamedTuple

from starlette.requests import Request

from quorate.router.addresses import parse_ip_address
from quorate.router.tokens import token_from_header
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.standing import Cause, Denial
from quorate.shards.frontends.gate.door import Door, Visit
from quorate.shards.frontends.gate.gate import Denied, Gate, Need
from quorate.shards.replica.system.access import MONITOR_ROLE, RIGHT_NAMES, Right

VISIT_KEY: Final = "quorate.visit"
"""The key under which a request's ASGI scope holds the ``Visit`` of its connection."""
READING: Final = Need("dashboard", Right.READ)
CHANGING: Final = Need("dashboard change", Right.ADMIN)
SCRAPING: Final = Need("metrics", Right.READ)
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
    a certificate or a token. If the node has no TLS, it is enough that the program runs on this host."""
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
        and (refusal := _find_change_refusal(gate, request, caller))
    ):
        gate.refuse(caller, Denial(Cause.RIGHT, refusal.text), need)
        return refusal
    return caller


async def find_metrics_refusal(gate: Gate, request: Request) -> str:
    """Returns why a request may not read the metrics under access control, or an empty string if it may. The
    node relies on the users that it knows, since alerts need the metrics most while group 0 has no leader."""
    shown: Caller = request.scope[VISIT_KEY].shown
    token = token_from_header(request.headers.get("authorization", "").encode("latin-1"))
    try:
        caller = await gate.identify(shown, token, needs_news=False)
    except Denied as denied:
        return f"the metrics need a user with the role {MONITOR_ROLE}: {denied.denial.text}"
    if caller.is_trusted or gate.access().may_monitor(caller.user):
        return ""
    text = f"the metrics need the role {MONITOR_ROLE}, which {caller.user} lacks; `quorate user set` gives it"
    gate.refuse(caller, Denial(Cause.RIGHT, text), SCRAPING)
    return text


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


def _find_change_refusal(gate: Gate, request: Request, caller: Caller) -> Refusal | None:
    """Checks whether a client may make changes in a cluster without access control. Returns None if the
    change is allowed."""
    if caller.user:
        return None
    if gate.credentials is not None:
        return Refusal(401, "This node has TLS, so changes need a client certificate or a token.")
    host = parse_ip_address(caller.address)
    if host is None or not host.is_loopback:
        return Refusal(403, "Changes need a client certificate, or a browser on the node's own host.")
    if any(name in request.headers for name in _PROXY_HEADERS):
        return Refusal(403, "Changes do not work through a proxy, since the node cannot tell who asks.")
    return None
