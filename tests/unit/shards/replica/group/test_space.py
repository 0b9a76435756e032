"""Each command says what it does to free space, and leaders decide by that alone while there is none."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.registry import machines
from quorate.primitives.replicated import entries
from quorate.primitives.types.etcd import machine as etcd_machine
from quorate.primitives.types.etcd.wire import EtcdDelete, EtcdPut, EtcdTransaction, encode_transaction
from quorate.primitives.types.group import machine as group_machine
from quorate.primitives.types.kv import machine as kv_machine
from quorate.primitives.types.log import machine as log_machine
from quorate.primitives.types.map import machine as map_machine
from quorate.primitives.types.multimap import machine as multimap_machine
from quorate.primitives.types.set import machine as set_machine
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.operations import Boolean, Flags, Number, Refused, Space
from quorate.primitives.wire.records import (
    Command,
    CommandBatch,
    SessionOp,
    Type,
    encode_answer,
    encode_batch,
    encode_command,
)
from quorate.primitives.wire.transaction_records import Part, Partition, PartKind, encode_parts
from quorate.router.slots import slot_of_name
from quorate.shards.replica.group.admission import PartitionTable, check_batch, check_command
from quorate.shards.replica.system.quotas import QuotaErrors
from tests.helpers.local_group import Group

TYPES = {machine.NAME: type_ for type_, machine in machines().items()}
KEY, VALUE = encode_key("k"), encode_value(1)
PRIMITIVE = PrimitiveId(SlotId(7), Revision(1))
PUT = [kv_machine.Step.PUT, KEY, b"", 0, len(VALUE)]
REMOVE = [kv_machine.Step.DELETE, KEY, b"", 0, 0]
IS_EQUAL = [kv_machine.Step.EQUAL, KEY, b"", 0, len(VALUE)]


def test_every_command_says_what_it_does_to_free_space() -> None:
    unsaid = [
        f"{NAMES[type_]} {operation.name}"
        for type_, described in OPERATIONS.items()
        for operation in described.commands.values()
        if operation.space not in (Space.FREES, Space.NEEDED, Space.TAKES)
    ]
    assert not unsaid, "declare space= in their descriptions"
    queries = [operation for described in OPERATIONS.values() for operation in described.queries.values()]
    assert {operation.space for operation in queries} == {Space.UNSPECIFIED}


def full_table() -> PartitionTable:
    """What a leader knows whose disk is full, in a cluster with the name "there"."""
    table = PartitionTable(lambda primitive: 0, lambda slot, namespace, name: name == "there")
    table.full = Refused(Code.DISK_FULL, "the disk of node n1 is full: free space there")
    return table


def check(table: PartitionTable, type_: int, op: int, args: list[object], body: bytes = b"") -> None:
    slot = slot_of_name(b"", str(args[0]), str(args[1])) if type_ == Type.CATALOG else PRIMITIVE.slot
    asked = Command(bytes(16), 1, slot, 1, 1, 0, PRIMITIVE, 0, type_, op, (), args, body)
    check_command(encode_command(asked), asked, table)


@pytest.mark.parametrize(
    ("type_", "op", "args", "body"),
    [
        ("kv", kv_machine.Op.TRANSACT, [0, 1, *REMOVE], b""),
        ("kv", kv_machine.Op.TRANSACT, [1, 1, *IS_EQUAL, *REMOVE], VALUE),
        ("multimap", multimap_machine.Op.REPLACE, [KEY], b""),
        ("etcd", etcd_machine.Op.TRANSACT, [], encode_transaction(EtcdTransaction((), (EtcdDelete(b"a"),)))),
    ],
)
def test_a_command_that_only_removes_needs_no_space(
    type_: str, op: int, args: list[object], body: bytes
) -> None:
    check(full_table(), TYPES[type_], op, args, body)


@pytest.mark.parametrize(
    ("type_", "op", "args", "body"),
    [
        ("kv", kv_machine.Op.TRANSACT, [0, 2, *REMOVE, *PUT], VALUE),
        ("kv", kv_machine.Op.TRANSACT, [0, 1, *REMOVE, *PUT], VALUE),  # The PUT runs if a check fails.
        ("multimap", multimap_machine.Op.REPLACE, [KEY, len(VALUE)], VALUE),
        ("etcd", etcd_machine.Op.TRANSACT, [], encode_transaction(EtcdTransaction((), (), (EtcdPut(b"a"),)))),
    ],
)
def test_a_command_that_also_stores_is_refused_and_told_what_makes_room(
    type_: str, op: int, args: list[object], body: bytes
) -> None:
    with pytest.raises(Refused, match=r"free space there, or remove something .*`compact`") as refused:
        check(full_table(), TYPES[type_], op, args, body)
    assert refused.value.code == Code.DISK_FULL
    table = PartitionTable(lambda primitive: 0)
    quota = Refused(Code.QUOTA, "the namespace has reached its quota")
    table.over = {PRIMITIVE: QuotaErrors(quota, None, None)}
    with pytest.raises(Refused, match="reached its quota"):
        check(table, TYPES[type_], op, args, body)


@pytest.mark.parametrize("op", [CatalogOp.TRANSACT, CatalogOp.PREPARE, CatalogOp.COMMIT])
@pytest.mark.parametrize("name", ["map", "sorted_map", "value"])
def test_the_check_of_a_revision_needs_no_space(name: str, op: int) -> None:
    (query,) = (at for at, one in OPERATIONS[TYPES[name]].queries.items() if one.name == "HAS_REVISION")
    part = Part(
        PRIMITIVE.revision, TYPES[name], query, PartKind.QUERY, [0] if name == "value" else [KEY, 0], b""
    )
    args, body = [] if op == CatalogOp.TRANSACT else [1, 1, 1, 0], encode_parts([part])
    asked = Command(bytes(16), 1, PRIMITIVE.slot, 1, 1, 0, CATALOG_ID, 0, Type.CATALOG, op, (), args, body)
    table = full_table()
    check_command(encode_command(asked), asked, table)


def test_a_quota_applies_in_each_slot_of_a_transaction_in_one_entry() -> None:
    (put,) = (at for at, one in OPERATIONS[TYPES["map"]].commands.items() if one.name == "PUT")
    steps = encode_parts([Part(PRIMITIVE.revision, TYPES["map"], put, PartKind.COMMAND, [KEY], b"\x01")])
    own_slot, op = PRIMITIVE.slot + 1, CatalogOp.COMMIT_ALL
    args = [PRIMITIVE.slot, 1, len(steps), own_slot, 1, len(steps)]
    asked = Command(bytes(16), 1, own_slot, 1, 1, 0, CATALOG_ID, 0, Type.CATALOG, op, (), args, 2 * steps)
    table = PartitionTable(lambda primitive: 0)
    check_command(encode_command(asked), asked, table)
    table.over = {PRIMITIVE: QuotaErrors(Refused(Code.QUOTA, "the quota is reached"), None, None)}
    with pytest.raises(Refused, match="quota is reached"):
        check_command(encode_command(asked), asked, table)


def test_each_call_of_a_transaction_is_checked_for_space_and_arguments() -> None:
    def transact(table: PartitionTable, *parts: Part, slot: int = PRIMITIVE.slot) -> None:
        asked = Command(
            bytes(16),
            1,
            slot,
            1,
            1,
            0,
            CATALOG_ID,
            0,
            Type.CATALOG,
            CatalogOp.TRANSACT,
            (),
            [],
            encode_parts(parts),
        )
        check_command(encode_command(asked), asked, table)

    remove = Part(PRIMITIVE.revision, TYPES["map"], map_machine.Op.REMOVE, PartKind.COMMAND, [KEY], b"")
    put = remove._replace(op=map_machine.Op.PUT, body=VALUE)
    keyed = put._replace(partition=Partition(PRIMITIVE.slot, 2))
    fence = keyed._replace(op=map_machine.Op.CHECK, args=[KEY, 1], body=b"")
    over = PartitionTable(lambda primitive: 0)
    over.over = {PRIMITIVE: QuotaErrors(Refused(Code.QUOTA, "the quota is reached"), None, None)}
    for table, code in ((full_table(), Code.DISK_FULL), (over, Code.QUOTA)):
        transact(table, remove, remove._replace(op=map_machine.QueryOp.GET, kind=PartKind.QUERY))
        with pytest.raises(Refused, match="step 2 of 2") as refused:
            transact(table, remove, put)
        assert refused.value.code == code
        transact(table, fence, slot=PRIMITIVE.slot + 1)
        with pytest.raises(Refused, match="step 2 of 2") as refused:
            transact(table, fence, keyed, slot=PRIMITIVE.slot + 1)
        assert refused.value.code == code
    with pytest.raises(Refused, match="to which the key hashes"):
        transact(PartitionTable(lambda primitive: 2), keyed)
    for wrong, text in [
        (put._replace(args=[b"no key"]), "key is"),
        (remove._replace(type=Type.CATALOG), "type is 1"),
        (remove._replace(op=map_machine.Op.LOCK, args=[KEY, True]), "LOCK cannot take part: it may wait"),
    ]:
        with pytest.raises(Refused, match=f"step 2 of 2: {text}"):
            transact(PartitionTable(lambda primitive: 0), put, wrong)


def test_a_full_namespace_lets_a_value_be_replaced_by_one_that_is_no_larger() -> None:
    """So the times to live of its entries can be changed."""
    stored = encode_answer(Code.OK, 7, entries.HEADER.pack(5, 5, 0) + VALUE)
    found: dict[bytes, bytes] = {KEY: stored}
    table = PartitionTable(
        lambda primitive: 0, ask=lambda query: found.get(query.args[0], encode_answer(Code.CONDITION, 7))
    )
    table.over = {PRIMITIVE: QuotaErrors(Refused(Code.QUOTA, "the namespace is full"), None, None)}
    op = map_machine.Op.PUT
    check(table, TYPES["map"], op, [KEY, 1000, map_machine.Flag.IF_REVISION, 5], VALUE)
    check(table, TYPES["map"], op, [KEY], VALUE)
    check(table, TYPES["set"], set_machine.Op.ADD, [KEY, 1000])
    for args, body in (([KEY], VALUE + b"larger"), ([encode_key("new")], VALUE)):
        with pytest.raises(Refused, match="the namespace is full"):
            check(table, TYPES["map"], op, args, body)
    table.over, table.full = {}, full_table().full
    with pytest.raises(Refused, match="is full"):  # The log and the history need space for it.
        check(table, TYPES["map"], op, [KEY], VALUE)


def test_a_full_disk_takes_no_new_names_but_those_of_types_that_hold_no_data() -> None:
    table = full_table()

    def create(name: str, type_: str) -> None:
        partitions = None if OPERATIONS[TYPES[type_]].partitioned else 0
        check(table, Type.CATALOG, CatalogOp.CREATE, ["", name, TYPES[type_], partitions, False])

    create("there", "map")
    create("new", "lock")
    create("new", "semaphore")
    for type_ in ("map", "kv", "counter", "work_queue"):
        with pytest.raises(Refused, match="is full"):
            create("new", type_)


def test_a_batch_is_refused_as_a_whole_only_if_all_its_commands_take_space() -> None:
    put, remove = [0, 1, *PUT], [0, 1, *REMOVE]

    def check_all(*commands: list[object]) -> None:
        bodies = [VALUE if args is put else b"" for args in commands]
        batch = CommandBatch(
            bytes(16),
            1,
            PRIMITIVE.slot,
            1,
            1,
            0,
            PRIMITIVE,
            0,
            TYPES["kv"],
            kv_machine.Op.TRANSACT,
            (),
            list(commands),
            bodies,
        )
        check_batch(encode_batch(batch), batch, full_table())

    check_all(remove, remove)
    for commands, code in (((put, put), Code.DISK_FULL), ((remove, put), Code.BAD_REQUEST)):
        with pytest.raises(Refused) as refused:
            check_all(*commands)
        assert refused.value.code == code


def test_only_the_numbers_of_refused_commands_are_taken_when_nothing_can_be_written() -> None:
    table = full_table()
    table.is_severe = True
    check(table, Type.SESSION, SessionOp.NOOP, [])
    with pytest.raises(Refused, match=r"free space there$"):
        check(table, TYPES["kv"], kv_machine.Op.COMPACT, [1])


BOUNDED = {
    **dict.fromkeys(("TRANSACT", "PREPARE", "COMMIT", "COMMIT_ALL"), "each call is checked alone"),
    "CAMPAIGN": "it ends with the session",
    "LOCK": "it ends with the session",
    **dict.fromkeys(
        ("ACKNOWLEDGE", "ACKNOWLEDGE_MANY", "RECEIVE_MANY"), "a reply goes to the sender's session"
    ),
    "SET_TTL": "the entry must exist",
    "FAIL": "the task must exist, and keeps one short error",
    "COMPLETE_WITH": "the task must exist, and its one result expires",
}
"""Why a command that is permitted without space, and has a name or a value, adds no lasting row."""


def test_no_command_adds_a_lasting_row_without_space() -> None:
    unexplained = [
        f"{NAMES[type_]} {operation.name}"
        for type_, described in OPERATIONS.items()
        for operation in described.commands.values()
        if operation.space == Space.NEEDED and not operation.replaces and operation.name not in BOUNDED
        if operation.body
        or not all(
            isinstance(one, (Number, Flags, Boolean)) for one in (*operation.arguments, *operation.each)
        )
    ]
    assert not unexplained, "declare replaces= in their descriptions"


@pytest.mark.parametrize("code", [Code.QUOTA, Code.DISK_FULL])
@pytest.mark.parametrize(
    ("type_", "op", "more", "body"),
    [("log", log_machine.Op.SAVE, [1, False], b""), ("group", group_machine.Op.JOIN, [1000], VALUE)],
)
def test_only_known_consumers_and_members_need_no_space(
    code: int, type_: str, op: int, more: list[object], body: bytes
) -> None:
    group = Group()
    client = group.client()
    id = group.create(client, "it", TYPES[type_])
    assert group.command(client, id, op, [KEY, *more], body, type=TYPES[type_]).code == Code.OK
    table = PartitionTable(
        lambda primitive: 0, ask=lambda query: group.applier.query(query._replace(slot=id.slot, primitive=id))
    )
    if code == Code.QUOTA:
        table.over = {PRIMITIVE: QuotaErrors(Refused(code, "the namespace is full"), None, None)}
    else:
        table.full = full_table().full
    check(table, TYPES[type_], op, [KEY, *more], body)
    for key, value in [(encode_key("new"), body), *([(KEY, body + b"+")] if body else [])]:
        with pytest.raises(Refused, match="is full") as refused:
            check(table, TYPES[type_], op, [key, *more], value)
        assert refused.value.code == code
    args = [[KEY, *more], [encode_key("new"), *more]]
    batch = CommandBatch(
        bytes(16), 1, PRIMITIVE.slot, 1, 1, 0, PRIMITIVE, 0, TYPES[type_], op, (), args, [body] * 2
    )
    with pytest.raises(Refused) as refused:
        check_batch(encode_batch(batch), batch, table)
    assert refused.value.code == Code.BAD_REQUEST  # The client then sends them one by one.
