"""Leaves transactions across groups unfinished in a real cluster, as a client does that dies."""

from __future__ import annotations

from itertools import count

from quorate import step
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.transactions.running_steps import build_running_steps, start_methods, waiting
from quorate.primitives.transactions.shares import divide_by_slot
from quorate.primitives.wire.attempt_records import SLOTS_MAX
from quorate.primitives.wire.codec import pack
from quorate.primitives.wire.records import Type
from quorate.router.session.calls import Call, CallKind

_NUMBERS = count(1 << 32)
_LATE_REVISION = 1 << 60
"""A ticket that is above every floor."""


async def begin_to_set(client, values, *, commits):
    """Prepares to set two counters of different slots, and commits if told to. Sends no FINISH."""
    counters = {name: client.counter(name) for name in values}
    for counter in counters.values():
        await counter.get()
    await begin_steps(
        client, [step(counters[name].set, value) for name, value in values.items()], commits=commits
    )


async def begin_steps(client, given, *, commits):
    """The same for any steps in two slots, whose primitives the client has used."""
    steps = build_running_steps(client, given, True)
    start_methods(steps)
    first, last = divide_by_slot(client, waiting(steps), SLOTS_MAX).encoded
    ticket = [next(_NUMBERS), (await client.shard_map()).epochs[last.slot], _LATE_REVISION]
    await _send(client, CatalogOp.PREPARE, [*ticket, last.slot], first)
    if commits:
        await _send(client, CatalogOp.COMMIT, [*ticket, first.slot], last)


async def _send(client, op, args, share):
    call = Call(CallKind.COMMAND, Type.CATALOG, op, pack(args), share.body)
    call.slot = share.slot
    client._core._dispatcher.start(client._driver.begin(), call)
    assert (await client._driver.outcome(call)).code == Code.OK
