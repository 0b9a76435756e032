"""Rights are checked while the group of a name has no quorum, at a node that has no replica of that group."""

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, decode_catalog_entry, lookup_query
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.types.lock.machine import LockMachine
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.records import Query, Read, encode_command, encode_query
from quorate.router.slots import slot_of_partition
from quorate.shards.replica.system.access import Grant, Right
from quorate.shards.replica.system.records import role_record, user_record
from tests.fuzz.asking import GROUP
from tests.unit.shards.engine.access.users_stage import FAR, Users

pytestmark = pytest.mark.interpreted

MAP = MapMachine.TYPE
SIZE = next(op for op, operation in OPERATIONS[MAP].queries.items() if operation.name == "SIZE")


class Outage(Users):
    """A map has its name in ``FAR``, which has lost its quorum, and an open partition in ``GROUP``."""

    def __init__(self):
        super().__init__()
        grant = Grant(Right.ADMIN, "", LockMachine.TYPE, "", True)
        self.log(role_record("locks", [grant]), user_record("locks", ["locks"]))
        self.enter("root")
        self.turn_to(FAR)
        [created] = self.ask([self.names(CatalogOp.CREATE, "spread", 16)])
        self.id = PrimitiveId(self.name("spread")[1], decode_catalog_entry(created.result).revision)
        shard_map = self.node.engine.shard_map
        slots = [slot_of_partition(shard_map.salt, self.id, at) for at in range(16)]
        self.place = next((slot, at) for at, slot in enumerate(slots) if shard_map.group(slot) == GROUP)
        assert self.size(self.id).code == Code.OK
        [lost] = [node for node, one in self.cluster.up.items() if GROUP not in one.engine.groups]
        self.cluster.crash(lost)
        self.run(5000)

    def arrive(self, user):
        self.node.engine._serving.access._subjects._known.clear()
        self.enter(user)

    def look_up(self, stem):
        self.turn_to(FAR)
        name, slot = self.name(stem)
        return self.ask([encode_query(lookup_query(slot, 1, "", name))])[0]

    def size(self, primitive):
        self.turn_to(GROUP)
        slot, partition = self.place
        query = Query(slot, 1, primitive, partition, MAP, SIZE, Read.LINEARIZABLE, 0, [], b"")
        return self.ask([encode_query(query)])[0]

    def write(self):
        """Sends a command with wrong arguments, which the leader refuses once the right was checked."""
        self.turn_to(GROUP)
        slot, partition = self.place
        command = self.next(self.id, MAP, 1, [None] * 40, slot=slot)._replace(partition=partition)
        return self.ask([encode_command(command)])[0]


@pytest.fixture(scope="module")
def outage():
    return Outage()


def test_a_user_finds_the_name_and_reads_the_partition(outage):
    outage.arrive("reader")
    found = outage.look_up("spread")
    assert (found.code, found.revision) == (Code.OK, 0)
    assert decode_catalog_entry(found.result).revision == outage.id.revision
    assert outage.size(outage.id).code == Code.OK


@pytest.mark.parametrize(("user", "code"), [("reader", Code.DENIED), ("writer", Code.BAD_REQUEST)])
def test_a_write_needs_its_right(outage, user, code):
    outage.arrive(user)
    assert outage.write().code == code


def test_an_id_that_no_replica_knows_is_refused_with_the_group(outage):
    outage.arrive("reader")
    answer = outage.size(outage.id._replace(revision=outage.id.revision + 1000))
    assert answer.code == Code.WRONG_SLOT and f"group {FAR},".encode() in answer.result


def test_a_hidden_primitive_gets_the_answers_of_a_missing_one(outage):
    outage.arrive("locks")
    assert outage.look_up("spread") == outage.look_up("free")
    for _ in range(2):  # The second time, the node knows the name.
        assert outage.size(outage.id) == outage.size(outage.id._replace(revision=outage.id.revision + 1000))
