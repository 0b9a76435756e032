"""A command that the leader refuses never enters the log, even if its number is taken."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.types.counter.machine import CounterMachine
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.queue.machine import Op, QueueMachine
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import (
    Command,
    CommandBatch,
    SessionOp,
    Type,
    decode_entry,
    decode_record,
    encode_batch,
    encode_command,
)
from quorate.raftgroup.types import Index
from quorate.shards.replica.interfaces.surroundings import Shortage
from tests.fuzz.asking import GROUP, Asking

pytestmark = pytest.mark.interpreted


def batch_of(command: Command) -> bytes:
    return encode_batch(CommandBatch(*command[:-2], [command.args], [command.body]))


def test_no_refused_command_of_any_operation_is_logged_under_a_number_that_is_taken() -> None:
    """A JOIN ahead of it in the log would free the number, and the command would run."""
    client = Asking()
    counter = client.create(CounterMachine.TYPE)
    taken = client.next(counter, CounterMachine.TYPE, CounterOp.ADD, [5])
    [first] = client.ask([encode_command(taken)])
    log = client.node.engine.groups[GROUP].log
    before = log.last_index()
    refused = [
        taken._replace(type=type_, op=op, args=[None] * 40, sequence=sequence, primitive=primitive)
        for type_, described in OPERATIONS.items()
        for op in described.commands
        for sequence in (0, taken.sequence)
        for primitive in (counter, CATALOG_ID)
    ]
    answers = client.ask([*map(encode_command, refused), *map(batch_of, refused)])
    entries = log.entries(Index(before + 1), Index(log.last_index() + 1), 1 << 30)
    logged = [decode_record(part) for one in entries if one.data for part in decode_entry(one.data)[1]]
    commands = [one for one in logged if isinstance(one, (Command, CommandBatch))]
    assert {(one.type, one.op, len(one.args)) for one in commands} == {(Type.SESSION, SessionOp.CANCEL, 0)}
    for command, answer in zip(refused, answers, strict=False):
        # Only these have had their right for the counter checked.
        may_fetch = command.sequence > 0 and command.primitive == counter and command.type > Type.SYSTEM
        assert (answer == first) is may_fetch, command
    assert not any(answer.revision for answer in answers[len(refused) :])


def test_a_refused_retry_gets_the_deferred_reply_of_its_first_copy() -> None:
    client = Asking()
    queue = client.create(QueueMachine.TYPE)
    take = client.command(queue, QueueMachine.TYPE, Op.TAKE, [])
    assert not client.hear([take], 300)
    disk = client.node.engine.disk
    disk.shortage = Shortage.SEVERE
    assert not client.hear([take], 10)
    disk.shortage = Shortage.NONE
    offer = client.next(queue, QueueMachine.TYPE, Op.OFFER, [], encode_value(7))._replace(acknowledged=0)
    early = offer._replace(sequence=9)  # It gives the OFFER another request id than the TAKE has.
    answers = client.hear([encode_command(early), encode_command(offer)])
    assert answers[0].code == Code.OK and answers[0].result.endswith(encode_value(7))
    waiters = client.node.engine.groups[GROUP].applying.waiters
    assert not waiters.clear()
