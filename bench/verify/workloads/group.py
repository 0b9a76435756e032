"""A workload for the group primitive. Clients join a group, list its members and handle each other's
messages."""

from __future__ import annotations

from typing import Any, Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.lock import HELD, LockWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.group.handle import Group, Membership
from quorate.router.client.openers import Openers

CONTENDED_ID: Final = "one"
"""The member id that callers contend for, as for a lock."""
EMPTY_POLL_MS: Final = 200
EMPTY_TIMEOUT_MS: Final = 30_000
"""How long the final check waits for the memberships of dead clients to expire."""


class GroupWorkload(LockWorkload):
    """Some callers compete to join under the same id, which works like a lock. Other callers join with unique
    ids and handle messages. A member must be listed as long as its lease is valid. Each message must be
    acknowledged at most once, and its sender must get the reply of the member that handled it."""

    NAME = "group"

    def __init__(self, name: str = "peers") -> None:
        super().__init__(name)
        self._sent = 0
        self._joined = 0
        self._repliers: dict[int, set[object]] = {}
        """For each message number, the ids of the members that replied, whether or not the sender got the
        reply."""
        self._acknowledged: set[int] = set()
        """Messages whose acknowledgement was accepted."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        kind = runtime.random.randrange(10)
        if kind < 3:
            await super().call(client, runtime)
        elif kind < 7:
            await self._serve(client, runtime)
        else:
            await self._send(client, runtime)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        await super().finish(client, runtime)
        group = client.group(self.name)
        until_ms = runtime.now_ms() + EMPTY_TIMEOUT_MS
        while remaining_ids := [member.id async for member in group]:
            if runtime.now_ms() > until_ms:
                raise HistoryViolation(f"{self.name}: {remaining_ids} are still members after all have left")
            await runtime.sleep_ms(EMPTY_POLL_MS)

    async def _acquire(self, client: Openers, wait: bool) -> Held | None:
        group = client.group(self.name)
        return await (group.join(CONTENDED_ID) if wait else group.try_join(CONTENDED_ID))

    # --- Members --------------------------------------------------------------------------------------

    async def _serve(self, client: Openers, runtime: Runtime) -> None:
        """Joins with a new id, handles some messages, and leaves."""
        group = client.group(self.name)
        self._joined += 1
        id = f"member {self._joined}"
        membership = await attempt(runtime, 10_000, lambda: group.join(id))
        if membership is None:
            return
        member_ids = await attempt(runtime, 10_000, lambda: _list_member_ids(group))
        if member_ids is not None and id not in member_ids and membership.state in HELD:
            raise HistoryViolation(f"{self.name}: {id} is a member, but only {sorted(member_ids)} are listed")
        for _ in range(runtime.random.choice((0, 1, 3, 10))):
            await self._handle(membership, id, runtime)
        await attempt(runtime, None, membership.release)

    async def _handle(self, membership: Membership, id: str, runtime: Runtime) -> None:
        message = await attempt(runtime, runtime.random.choice((5, 50, 1000)), membership.receive)
        if message is None:
            return
        number = message.value
        if number in self._acknowledged:
            raise HistoryViolation(f"{self.name}: {id} receives {number} after it was acknowledged")
        if runtime.random.randrange(8) == 0:
            return  # Leaves the message to another member.
        self._repliers.setdefault(number, set()).add(id)
        if await attempt(runtime, None, lambda: membership.acknowledge(message, -number)):
            if number in self._acknowledged:
                raise HistoryViolation(f"{self.name}: {number} is acknowledged twice")
            self._acknowledged.add(number)

    # --- Senders --------------------------------------------------------------------------------------

    async def _send(self, client: Openers, runtime: Runtime) -> None:
        """Sends a number to any member, or to a member that joined recently. The reply must be the negated
        number."""
        group = client.group(self.name)
        self._sent += 1
        number, limit_ms = self._sent, runtime.random.choice((50, 1000, 5000))
        last = self._joined
        id = runtime.random.choice((None, f"member {last}", f"member {last - 1}"))
        reply = await attempt(
            runtime, limit_ms, lambda: group.send_any(number) if id is None else group.send(id, number)
        )
        if reply is None:
            return
        if reply.value != -number or reply.id not in self._repliers.get(number, ()):
            raise HistoryViolation(f"{self.name}: {number} has the reply {reply}, which no member gave")
        if id is not None and reply.id != id:
            raise HistoryViolation(f"{self.name}: {reply.id} acknowledges {number}, which was sent to {id}")


async def _list_member_ids(group: Group) -> set[Any]:
    return {member.id async for member in group.members()}
