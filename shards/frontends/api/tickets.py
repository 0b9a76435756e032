"""Encodes and decodes tickets. A ticket describes one grant of a program, so that another node can rebuild
the grant when it takes over the program's session.

A ticket is untrusted input from the program, and proves nothing. It only identifies a grant. The grant is
valid if its group lists it for this session (``router/session/delivery/takeover.py``).
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final, NamedTuple

import msgspec
import trio

from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.holding import Held
from quorate.primitives.handles.reference import Reference, Resolved
from quorate.primitives.levels import LEVEL_OF_TASK_LANES
from quorate.primitives.types.barrier.handle import Round
from quorate.primitives.types.election.handle import Term
from quorate.primitives.types.group.handle import Group, Membership
from quorate.primitives.types.group.machine import Op as GroupOp
from quorate.primitives.types.lock.handle import Grant, HeldLocks
from quorate.primitives.types.map.handle import KeyGrant
from quorate.primitives.types.read_write_lock.handle import ReadGrant, WriteGrant
from quorate.primitives.types.semaphore.handle import Permit
from quorate.primitives.types.work_queue.handle_failures import RetryPolicy
from quorate.primitives.types.work_queue.handle_task import Task, listen_for_removals
from quorate.primitives.types.work_queue.machine_tasks import DETAILS, TASK
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import SLOTS, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.limits import PARTITIONS_MAX
from quorate.router.client.client import Client
from quorate.router.session.delivery.takeover import GrantKey, Takeover

_RETRY_S: Final = 0.1
_Number = Annotated[int, msgspec.Meta(ge=0)]
_GRANT_FACTORIES: Final[dict[str, Callable[..., Held]]] = {
    "Grant": Grant,
    "HeldLocks": Grant,
    "ReadGrant": ReadGrant,
    "WriteGrant": WriteGrant,
    "Round": Round,
    "Permit": lambda port, ref, token, lease: Permit(port, ref, token, lease, count=0),
    "Term": lambda port, ref, token, lease: Term(port, ref, token, lease, id=0),
}
"""Constructors for the kinds of grants that can be rebuilt from their token alone. The program already has
their other fields."""


class _Part(msgspec.Struct, array_like=True):
    """The part of a ticket that identifies a grant of one primitive. Nodes of later releases read this
    format, so add new fields only at the end."""

    namespace: str
    name: str
    home: Annotated[int, msgspec.Meta(ge=0, lt=SLOTS)]
    created: _Number
    spread: Annotated[int, msgspec.Meta(ge=0, le=PARTITIONS_MAX)]
    token: _Number
    key: bytes = b""
    """The locked key, if the grant is a lock on a map's key."""
    id: Any = None
    """The id of the task or the group member, if the grant is one of these."""

    @property
    def resolved(self) -> Resolved:
        return Resolved(PrimitiveId(SlotId(self.home), Revision(self.created)), self.spread, b"")


class _Ticket(msgspec.Struct, array_like=True):
    kind: str
    parts: Annotated[list[_Part], msgspec.Meta(min_length=1)]

    def key_of(self, part: _Part) -> GrantKey:
        prefix = (part.key,) if self.kind == "KeyGrant" else (part.id,) if self.kind == "Task" else ()
        return part.resolved.primitive, (*prefix, part.token)


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Ticket).decode


def make_ticket(held: Held) -> bytes:
    """Returns the ticket of a grant that was just acquired."""
    grants = held._grants if isinstance(held, HeldLocks) else [held]
    return _encode(_Ticket(type(held).__name__, [_make_ticket_part(grant) for grant in grants]))


def _make_ticket_part(grant: Held) -> _Part:
    ref = grant._ref
    assert ref.last is not None
    primitive, spread, _ = ref.last
    key = grant._key if isinstance(grant, KeyGrant) else b""
    id = grant.id if isinstance(grant, Task | Membership) else None
    return _Part(ref.namespace, ref.name, primitive.slot, primitive.revision, spread, grant.token, key, id)


def _read_ticket(number: int, data: bytes) -> _Ticket:
    with suppress(msgspec.DecodeError):
        ticket = _decode(data)
        id_types = {"Task": (int,), "Membership": (int, str, bytes)}.get(ticket.kind, (type(None),))
        is_known = ticket.kind in _GRANT_FACTORIES or ticket.kind in ("KeyGrant", "Task", "Membership")
        if is_known and all(type(part.id) in id_types for part in ticket.parts):
            return ticket
    raise ValueError(f"the claim of grant {number} has no valid ticket: send the grant's field `ticket`")


class _Claim(NamedTuple):
    number: int
    ticket: _Ticket
    is_receiving: bool


class RebuiltGrant(NamedTuple):
    """The result of rebuilding a grant that a program claimed after its session moved to this node."""

    number: int
    held: Held | None
    is_whole: bool
    """False if the grant is lost, wholly or in part. If only some of a grant's locks are lost, ``held`` has
    the remaining locks."""


class Claims:
    """The grants that a program has brought along from its previous node."""

    def __init__(self, messages: Iterable[Any]) -> None:
        """Parses the program's ``Claim`` messages. Raises ValueError if a ticket is invalid."""
        self._claims = [
            _Claim(message.held, _read_ticket(message.held, message.ticket), message.is_receiving)
            for message in messages
        ]
        self.keys: Final = {
            claim.ticket.key_of(part) for claim in self._claims for part in claim.ticket.parts
        }
        self.pending: Final = {claim.number: trio.Event() for claim in self._claims}
        """For each unconfirmed grant's number, an event that is set once the grant's groups have answered."""

    async def settle(
        self,
        client: Client,
        takeover: Takeover,
        on_rebuilt: Callable[[list[RebuiltGrant]], None],
        meanwhile: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint,
    ) -> None:
        """Rebuilds each claimed grant as soon as its groups have answered, and passes the results to
        ``on_rebuilt``. Runs ``meanwhile`` while it waits for these groups."""
        driver = client.driver
        await _retry_until_success(lambda: driver.outcome(driver.core.catalog.map(driver.begin())))
        by_slots: dict[frozenset[int], list[_Claim]] = {}
        for claim in self._claims:
            slots = frozenset(int(client._locate(part.resolved, part.key)[0]) for part in claim.ticket.parts)
            by_slots.setdefault(slots, []).append(claim)
        self._claims = []

        async def probe(slot: int) -> None:
            await driver.outcome(driver.core.catalog.probe(driver.begin(), slot))

        async def settle_claims(slots: frozenset[int], claims: list[_Claim]) -> None:
            async with trio.open_nursery() as probes:
                for slot in slots:  # Like any call, a probe starts the takeover of its slot, and awaits it.
                    probes.start_soon(_retry_until_success, partial(probe, slot))
            rebuilt = [self._rebuild(client, takeover, claim) for claim in claims]
            for claim in claims:
                if (event := self.pending.pop(claim.number, None)) is not None:
                    event.set()
            on_rebuilt(rebuilt)

        async with trio.open_nursery() as nursery:
            for slots, slot_claims in by_slots.items():
                nursery.start_soon(settle_claims, slots, slot_claims)
            await meanwhile()

    def _rebuild(self, client: Client, takeover: Takeover, claim: _Claim) -> RebuiltGrant:
        ticket, grants = claim.ticket, []
        for part in ticket.parts:
            self.keys.discard(ticket.key_of(part))
            if (grant := _rebuild_part(client, takeover, ticket, part)) is not None:
                grants.append(grant)
        held: Any = grants[0] if grants else None
        if grants and ticket.kind == "HeldLocks":
            held = HeldLocks(client, [grant for grant in grants if isinstance(grant, Grant)])
        if claim.is_receiving and isinstance(held, Membership):
            driver = client.driver
            driver.core.command(driver.begin(), held._ref, GroupOp.PUT_BACK, [held.token], carry_on=True)
        return RebuiltGrant(claim.number, held, len(grants) == len(ticket.parts))


async def _retry_until_success(attempt: Callable[[], Awaitable[object]]) -> None:
    """Repeats a call until it succeeds. Retrying for ever is necessary when a program claims a grant after a
    move. If the claim were abandoned, the group's late answer would release the grant. The program would
    still rely on it, for as long as the previous node had promised."""
    while True:
        try:
            await attempt()
        except QuorateError:
            await trio.sleep(_RETRY_S)
        else:
            return


def _rebuild_part(client: Client, takeover: Takeover, ticket: _Ticket, part: _Part) -> Held | None:
    adopted = takeover.adopted.pop(ticket.key_of(part), None)
    if adopted is None or not adopted.lease.clock.is_alive(client.driver.clock()):
        return None
    resolved = part.resolved
    ref = Reference(part.namespace, part.name, adopted.type, part.spread, None).bind_to(resolved)
    # Reject a ticket with a wrong number of partitions, which would select the lease of another slot.
    if client.driver.core.slot_lease(client._locate(resolved, part.key)[0]) is not adopted.lease:
        return None
    lease = client.lease(ref, key=part.key)
    if ticket.kind == "KeyGrant":
        return KeyGrant(client, ref, part.token, lease, part.key)
    if ticket.kind == "Task":
        until = math.inf if adopted.end_ms < 0 else adopted.end_ms / 1000
        # The ticket does not say whether the task keeps its result. If it does not, the queue ignores one.
        is_new = client._feature_level() >= LEVEL_OF_TASK_LANES
        answer = TASK.pack(part.id, part.token, 0, 0) + DETAILS.pack(0, is_new, 0, 0) + encode_value(None)
        task: Task[Any] = Task(client, ref, answer, lease, RetryPolicy(None, 0), until, is_detailed=True)
        if is_new:
            listen_for_removals([task])
        return task
    if ticket.kind == "Membership":
        group: Group[Any, Any, Any] = Group(client, part.namespace, part.name)
        group._ref.resolve(resolved)
        return Membership(group, part.token, lease, part.id)
    return _GRANT_FACTORIES[ticket.kind](client, ref, part.token, lease)
