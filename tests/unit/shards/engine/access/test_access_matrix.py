"""Every operation that clients may send, refused without the right for it and served with it.

The operations come from the descriptions by which nodes check requests, and against which the protocol's page
is checked. A new one fails here until the tables below say which right it needs. A new type needs no
row: its commands are tested with the right to write, and its queries with the right to read.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, Final

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, decode_listing_page
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.wire.codec import decode_value
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, GroupId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import (
    CommandBatch,
    Query,
    Read,
    Register,
    SessionOp,
    Type,
    encode_batch,
    encode_command,
    encode_query,
    encode_register,
)
from quorate.primitives.wire.transaction_records import Part, Partition, PartKind, encode_parts
from quorate.router.wire.connection import TRANSITIONS, Role, State
from quorate.router.wire.frames import HEADER_BYTES, KIND_NAMES, FrameKind, decode_control
from quorate.router.wire.watchframes import FROM_NOW, WatchRequest, encode_watch
from quorate.shards.engine.access.alarms import ALARM, ETCD
from quorate.shards.replica.system.access import ANY_TYPE, Grant, Right
from quorate.shards.replica.system.records import role_record, user_record
from tests.fuzz.asking import GROUP, ID
from tests.unit.shards.engine.access.users_stage import (
    ADMIN,
    FAR,
    READ,
    TAKING,
    WITH_RIGHT,
    WITHOUT,
    WRITE,
    WRONG,
    Users,
    operations,
)

pytestmark = pytest.mark.interpreted


COMMANDS: Final = {
    "map": (
        "PUT REMOVE COMPARE_AND_SET INCREMENT CLEAR PUT_MANY LOCK UNLOCK SET_TTL ADD_ONCE CHECK "
        "PUT_FOR COMPARE_AND_SET_FOR INCREMENT_FOR ADD_ONCE_FOR PUT_MANY_FOR"
    ),
    "counter": "SET ADD COMPARE_AND_SET",
    "lock": "ACQUIRE TRY_ACQUIRE RELEASE ACQUIRE_DELAYED CHECK FORFEIT",
    "value": "SET COMPARE_AND_SET UNSET",
    "set": "ADD REMOVE ADD_ALL DISCARD_ALL RETAIN CLEAR",
    "queue": "OFFER OFFER_MANY POLL TAKE CLEAR CONFIGURE AWAIT FETCH DECLINE ADVANCE",
    "election": "CAMPAIGN RESIGN ATTEND ANOINT PROMOTE DEMOTE EVICT CHECK",
    "list": "INSERT APPEND SET REMOVE CLEAR",
    "work_queue": (
        "SUBMIT TAKE COMPLETE FAIL RELEASE EXTEND RETRY REMOVE CLEAR SUBMIT_EXPIRING TAKE_MANY COMPLETE_MANY"
        " CLEAR_WAITING SET_LIMITS CONFIGURE LOAD SUBMIT_KEYED SUBMIT_WITH TAKE_DETAILED COMPLETE_WITH"
        " POSTPONE CHANGE_LIMITS LIMIT_LANE PAUSE ATTEND LOAD_WITH LOAD_OUTCOME ADVANCE"
    ),
    "semaphore": "ACQUIRE TRY_ACQUIRE RELEASE RESIZE CHECK CONFIGURE",
    "read_write_lock": "READ WRITE RELEASE DOWNGRADE CHECK",
    "counter_map": "SET ADD COMPARE_AND_SET REMOVE DISCARD ADD_MANY REMOVE_ZEROS CLEAR",
    "multimap": "PUT REMOVE REPLACE CLEAR",
    "group": (
        "JOIN LEAVE UPDATE FORGET SEND SEND_ANY RECEIVE ACKNOWLEDGE PUT_BACK RECEIVE_MANY ACKNOWLEDGE_MANY"
    ),
    "sorted_map": (
        "PUT REMOVE COMPARE_AND_SET INCREMENT CLEAR PUT_MANY LOCK UNLOCK SET_TTL ADD_ONCE CHECK"
        " "
        "PUT_FOR COMPARE_AND_SET_FOR INCREMENT_FOR ADD_ONCE_FOR PUT_MANY_FOR POP APPEND NUMBER ADVANCE"
    ),
    "sorted_set": "ADD REMOVE ADD_ALL DISCARD_ALL RETAIN CLEAR POP APPEND NUMBER ADVANCE",
    "latch": "COUNT_DOWN WAIT RESET CONFIGURE",
    "barrier": "WAIT ABORT RESET ENTER LEAVE QUIT CONFIGURE",
    "id_generator": "TAKE ADVANCE",
    "rate_limit": "ACQUIRE TRY_ACQUIRE RESET LOAD",
    "log": "APPEND TRIM RETAIN SAVE FORGET LOAD SKIP LIMIT ADVANCE",
    "machine": "CALL LOAD UPGRADE RETRY DROP",
    "tree": "CREATE SET REMOVE CLEAR ADVANCE",
    "kv": "TRANSACT COMPACT KEEP GRANT RENEW REVOKE",
    "etcd": "TRANSACT COMPACT GRANT REVOKE RENEW HOLD TRANSACT_LARGE ALARM ADVANCE",
}
"""They need the right to write, but ALARM and a machine's LOAD, RETRY and DROP need that to administer."""
QUERIES: Final = {
    "map": "GET CONTAINS SIZE PAGE GET_MANY HOLDER WAITING TTL HAS_REVISION UNCHANGED ROWS",
    "counter": "GET HAS_NUMBER",
    "lock": "HOLDER WAITING",
    "value": "GET PAGE HAS_REVISION ROWS",
    "set": "CONTAINS SIZE PAGE ROWS",
    "queue": "PEEK SIZE PAGE",
    "election": "LEADER LEADERSHIP",
    "list": "GET SIZE PAGE FIND",
    "work_queue": (
        "STATS PAGE PAGE GET LIMITS ERRORS STATUS PAGE PAGE DETAILED_GET OUTCOME LANES LANE_LIMITS ROWS"
    ),
    "semaphore": "STATE PAGE",
    "read_write_lock": "PAGE",
    "counter_map": "GET GET_MANY UNCHANGED SIZE TOTAL PAGE RANKS",
    "multimap": "VALUES COUNT CONTAINS SIZE PAGE KEYS",
    "group": "GET PAGE",
    "sorted_map": "GET CONTAINS SIZE PAGE GET_MANY HOLDER WAITING TTL HAS_REVISION UNCHANGED ROWS RANGE"
    " HAS_RANGE",
    "sorted_set": "CONTAINS SIZE PAGE ROWS RANGE",
    "latch": "COUNT",
    "barrier": "STATE",
    "id_generator": "LAST",
    "rate_limit": "SIZE ROWS",
    "log": "INFO PAGE READ POSITION CONSUMERS COUNT SINCE",
    "machine": "ASK VERSION FAILED ROWS",
    "tree": "GET SIZE PAGE CHILDREN RANGE ROWS",
    "kv": "GET SIZE PAGE LEASE LEASES LEASE_KEYS OLDEST RANGE",
    "etcd": (
        "RANGE COUNT LEASE LEASE_KEYS LEASES STATE ALARMS AT READ RANGE_KEPT COUNT_KEPT AT_KEPT READ_LARGE"
    ),
}
"""They need the right to read, but a machine's ROWS and FAILED need that to administer."""
OF_NAMES: Final = {
    "CREATE": WRITE,
    "DELETE": ADMIN,
    "LOOKUP": READ,
    "LOOKUP_ID": READ,
    "NAME": READ,
    "LIST": READ,
    "IS_ABSENT": READ,
    "LIST_MARKS": READ,
    "ASK_NEW": READ,
    "RAISE_MARK": WRITE,
}
WITH_CALLS: Final = {
    "TRANSACT": (CatalogOp.TRANSACT, []),
    "PREPARE": (CatalogOp.PREPARE, [1, 0, 1, 0]),
    "COMMIT": (CatalogOp.COMMIT, [1, 0, 1, 0]),
}
"""They need the rights of their calls, as COMMIT_ALL does. FINISH only ends what PREPARE has checked."""
OF_SESSIONS: Final = {"NOOP", "WITHDRAW", "CANCEL", "JOIN", "ATTEND", "LET_GO"}
"""They concern the client's own session only, and need no right. Only ATTEND needs that to write."""
FRAMES: Final = {
    "OPS",
    "MAP_REQUEST",
    "KEEPALIVE",
    "STATUS_REQUEST",
    "WATCH",
    "CREDIT",
    "UNWATCH",
    "ADMIN",
    "TRACES",
}
"""Those that clients may send. MAP_REQUEST, KEEPALIVE and TRACES are for every user, CREDIT and UNWATCH for
watches that have begun."""
ADMINISTRATION: Final = {
    **dict.fromkeys(
        ("cluster", "plan", "replicas", "group", "quotas", "observe", "name", "namespaces", "queues"), READ
    ),
    **dict.fromkeys(
        (
            "report",
            "upgrade",
            "pause",
            "rebalance",
            "member-drain",
            "member-undrain",
            "member-remove",
            "member-replace",
            "spare-after",
            "copy-after",
            "replicas-set",
            "group-add",
            "group-remove",
            "group-split",
            "slot-move",
            "group-transfer",
            "sessions",
            "session",
            "session-holds",
            "session-end",
            "backup",
            "backup-cursors",
            "access",
            "access-switch",
            "user-set",
            "user-remove",
            "role-set",
            "role-remove",
            "token-add",
            "token-revoke",
            "clients",
            "contended",
            "held",
            "claims",
            "running",
            "use",
            "quota-set",
            "limits-set",
            "busiest",
            "timing",
            "leader-zone",
            "view",
        ),
        ADMIN,
    ),
}
"""The right that each operation needs for everything."""


@pytest.fixture(scope="module")
def stage() -> Users:
    return Users()


@pytest.fixture
def users(stage: Users) -> Users:
    """The tests take hours of simulated time, and the sessions must keep their locks from being removed."""
    stage.enter("owner")
    for group in (FAR, GROUP):
        stage.turn_to(group)
        register = encode_register(Register(ID, 1, 3_600_000))
        [answer] = stage.ask([register])
        if answer.code == Code.OVERLOADED:  # The node has first checked what the session holds.
            [answer] = stage.ask([register])
        assert answer.code == Code.OK
    return stage


def test_the_tables_name_every_operation() -> None:
    """If this fails, an operation is new: add it to the table with the right that it needs."""
    for type_, described in OPERATIONS.items():
        commands = " ".join(operation.name for operation in described.commands.values())
        queries = " ".join(operation.name for operation in described.queries.values())
        if type_ == Type.SESSION:
            assert (set(commands.split()), queries) == (OF_SESSIONS, "")
        elif type_ == Type.CATALOG:
            assert {*commands.split(), *queries.split()} == {*OF_NAMES, *WITH_CALLS, "COMMIT_ALL", "FINISH"}
        elif NAMES[type_] in COMMANDS:
            assert (COMMANDS[NAMES[type_]], QUERIES[NAMES[type_]]) == (commands, queries)
    assert COMMANDS.keys() == QUERIES.keys() <= set(NAMES.values())
    allowed = TRANSITIONS[State.OPEN, Role.CLIENT]
    assert {KIND_NAMES[kind] for kind in allowed} == FRAMES


@pytest.mark.parametrize(
    ("user", "code"),
    [("nobody", Code.UNKNOWN_PRIMITIVE), ("reader", Code.DENIED), ("writer", Code.BAD_REQUEST)],
)
def test_only_a_writer_learns_of_a_deletion_by_attending(users: Users, user: str, code: int) -> None:
    users.enter(user)
    primitive = next(iter(users.primitives.values()))
    assert users.code(Type.SESSION, primitive, SessionOp.ATTEND, is_query=False) == code


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("user", WITHOUT)
def test_what_a_user_may_not_read_is_answered_like_nothing(users: Users, user: str) -> None:
    users.enter(user)
    nothing = PrimitiveId(users.slot, Revision(1 << 40))
    for type_, op, is_query, _ in operations():
        for primitive in (users.primitives[type_], nothing):
            code = users.code(type_, primitive, op, is_query=is_query)
            assert code == Code.UNKNOWN_PRIMITIVE, (type_, op, primitive)


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize("right", [READ, WRITE, ADMIN])
def test_every_operation_is_served_with_its_right_and_refused_with_a_lower_one(
    users: Users, right: int
) -> None:
    users.enter(WITH_RIGHT[right])
    for type_, op, is_query, needed in operations():
        code = users.code(type_, users.primitives[type_], op, is_query=is_query)
        assert code == (Code.BAD_REQUEST if needed <= right else Code.DENIED), (type_, op)


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize("user", [*WITHOUT, *WITH_RIGHT.values()])
@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("form", WITH_CALLS)
def test_each_call_of_a_transaction_needs_its_own_right(
    users: Users, user: str, group: GroupId, form: str
) -> None:
    right = {name: right for right, name in WITH_RIGHT.items()}.get(user, Right.NONE)
    users.enter(user)
    users.turn_to(group)
    for type_, op, is_query, needed in operations():
        primitive = (users.primitives if group == GROUP else users.far)[type_]
        kind = PartKind.QUERY if is_query else PartKind.COMMAND
        last = Part(primitive.revision, type_, op, kind, WRONG, b"")
        body = encode_parts([last._replace(kind=PartKind.QUERY, op=1), last])
        asked = users.next(CATALOG_ID, Type.CATALOG, *WITH_CALLS[form], body, slot=primitive.slot)
        [answer] = users.ask([encode_command(asked)])
        refusal = Code.DENIED if right else Code.UNKNOWN_PRIMITIVE
        assert answer.code == (Code.BAD_REQUEST if needed <= right else refusal), (type_, op)
    users.turn_to(GROUP)


@pytest.mark.parametrize("user", [*WITHOUT, *WITH_RIGHT.values()])
@pytest.mark.parametrize("form", WITH_CALLS)
def test_a_transaction_on_a_partition_needs_the_right_for_the_name_in_another_slot(
    users: Users, user: str, form: str
) -> None:
    right = {name: right for right, name in WITH_RIGHT.items()}.get(user, Right.NONE)
    users.enter(user)
    far, slot = users.far[MapMachine.TYPE], users.primitives[MapMachine.TYPE].slot
    for kind, needed in ((PartKind.QUERY, READ), (PartKind.COMMAND, WRITE)):
        body = encode_parts(
            [Part(far.revision, MapMachine.TYPE, 1, kind, WRONG, b"", Partition(far.slot, 3))]
        )
        asked = users.next(CATALOG_ID, Type.CATALOG, *WITH_CALLS[form], body, slot=slot)
        [answer] = users.ask([encode_command(asked)])
        refusal = Code.DENIED if right else Code.UNKNOWN_PRIMITIVE
        assert answer.code == (Code.BAD_REQUEST if needed <= right else refusal)


@pytest.mark.parametrize("user", [*WITHOUT, *WITH_RIGHT.values()])
def test_a_transaction_in_one_entry_needs_the_right_for_the_calls_in_each_slot(
    users: Users, user: str
) -> None:
    right = {name: right for right, name in WITH_RIGHT.items()}.get(user, Right.NONE)
    users.enter(user)
    primitives = users.primitives[MapMachine.TYPE], users.primitives[ETCD]
    for kind, needed in ((PartKind.QUERY, READ), (PartKind.COMMAND, WRITE)):
        bodies = [
            encode_parts([Part(primitives[0].revision, MapMachine.TYPE, 1, PartKind.QUERY, WRONG, b"")]),
            encode_parts([Part(primitives[1].revision, ETCD, 1, kind, WRONG, b"")]),
        ]
        args = [n for one, body in zip(primitives, bodies, strict=True) for n in (one.slot, 1, len(body))]
        call = CATALOG_ID, Type.CATALOG, CatalogOp.COMMIT_ALL, args, b"".join(bodies)
        [answer] = users.ask([encode_command(users.next(*call, slot=primitives[0].slot))])
        refusal = Code.DENIED if right else Code.UNKNOWN_PRIMITIVE
        assert answer.code == (Code.BAD_REQUEST if needed <= right else refusal)


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize("form", ["command", "batch", "transaction"])
@pytest.mark.parametrize("group", [FAR, GROUP])
def test_only_administrators_change_alarms_and_the_audit_log_has_it(
    users: Users, form: str, group: GroupId, monkeypatch: pytest.MonkeyPatch
) -> None:
    noted: list[tuple[str, ...]] = []
    audit = SimpleNamespace(note=lambda caller, *line: noted.append((caller.user, *line[:3])))
    monkeypatch.setattr(users.node.engine._serving.access, "_audit", audit)
    users.turn_to(group)
    space = (users.primitives if group == GROUP else users.far)[ETCD]
    outcome = "unknown" if form == "batch" else "done"
    for user, is_raised in (("writer", True), ("owner", True), ("writer", False), ("root", False)):
        args = [7, 2, is_raised]
        command = users.next(space, ETCD, ALARM, args)
        record = encode_command(command)
        if form == "batch":
            record = encode_batch(CommandBatch(*command[:-2], [args], [b""]))
        elif form == "transaction":
            body = encode_parts([Part(space.revision, ETCD, ALARM, PartKind.COMMAND, args, b"")])
            whole = users.next(CATALOG_ID, Type.CATALOG, CatalogOp.TRANSACT, [], body, slot=space.slot)
            record = encode_command(whole)
        users.enter(user)
        noted.clear()
        answer = users.hear([record], 200)[0]
        if user == "writer":
            assert answer.code == Code.DENIED and [line[-1] for line in noted] == ["refused"]
        else:
            users.last[space.slot] += 1
            operation = "alarm-raise" if is_raised else "alarm-disarm"
            assert noted == [(user, operation, "memberID:7 alarm:CORRUPT in the namespace ''", outcome)]
    users.turn_to(GROUP)


def test_a_type_that_does_not_fit_the_id_gives_no_access(users: Users) -> None:
    """The operations on names must not pass by the id of a primitive that the user may write."""
    users.enter("writer")
    some = next(iter(users.primitives.values()))
    type_ = next(iter(users.primitives))
    assert users.code(type_, some, 1, is_query=False) == Code.BAD_REQUEST
    name, users.slot = users.name(f"of {type_}")
    delete = ["", name, type_]
    assert users.code(Type.CATALOG, some, CatalogOp.DELETE, is_query=False, args=delete) == Code.DENIED


@pytest.mark.parametrize("user", [*WITHOUT, *WITH_RIGHT.values()])
def test_operations_on_names_need_the_right_for_the_name(users: Users, user: str) -> None:
    users.enter(user)
    rights = {name: right for right, name in WITH_RIGHT.items()}
    type_, primitive = next(iter(users.primitives.items()))
    name, users.slot = users.name(f"of {type_}")
    arguments: dict[str, list[Any]] = {
        "CREATE": ["", name, type_, 0],
        "DELETE": ["", name, type_, 0],
        "LOOKUP": ["", name],
        "LOOKUP_ID": [primitive.revision],
        "NAME": [primitive.revision],
        "LIST": ["", "", "", 100, 0],
        "IS_ABSENT": ["", name, type_],
        "LIST_MARKS": ["", "", b""],
        "ASK_NEW": ["", name, "Tally", 1, "total"],
        "RAISE_MARK": ["", name, type_, 1],
    }
    described = OPERATIONS[Type.CATALOG]
    for is_query, known in ((False, described.commands), (True, described.queries)):
        for op, operation in known.items():
            if operation.name not in OF_NAMES:
                continue
            code = users.code(Type.CATALOG, CATALOG_ID, op, is_query=is_query, args=arguments[operation.name])
            if rights.get(user, 0) >= OF_NAMES[operation.name]:
                served = Code.CONDITION if operation.is_condition else Code.OK
                assert code in (served, Code.BAD_REQUEST), operation.name
            else:
                is_id = operation.name in ("LOOKUP_ID", "NAME")  # It is answered like one that means nothing.
                assert code == (Code.CONDITION if is_id else Code.DENIED), operation.name


def test_a_listing_has_only_what_the_user_may_read(users: Users) -> None:
    type_ = next(iter(users.primitives))
    shown, _ = users.name(f"of {type_}")
    users.log(role_record("some", [Grant(READ, "", ANY_TYPE, shown, False)]), user_record("some", ["some"]))
    query = Query(
        SlotId(GROUP_SLOT),
        0,
        CATALOG_ID,
        0,
        Type.CATALOG,
        CatalogOp.LIST,
        Read.LINEARIZABLE,
        0,
        ["", "", "", 1000, 0],
        b"",
    )
    seen = {}
    for user in ("some", "root"):
        users.enter(user)
        [answer] = users.ask([encode_query(query)])
        seen[user] = [one.name for one in decode_listing_page(answer.result)[0]]
    assert seen["some"] == [shown]
    assert len(seen["root"]) == len(users.primitives)


@pytest.mark.parametrize("user", [*WITHOUT, "reader"])
def test_watches_of_every_type_need_the_right_to_read(users: Users, user: str) -> None:
    users.enter(user)
    for type_, primitive in users.primitives.items():
        users.received.clear()
        slot, revision = primitive
        request = WatchRequest(type_, GROUP, slot, 1, slot, revision, 0, type_, FROM_NOW, 0, b"", 99)
        users.frame(FrameKind.WATCH, encode_watch(request)[HEADER_BYTES:])
        users.run(100)
        [frame, *_] = users.received
        if user == "reader":
            assert frame[4] == FrameKind.WATCHING
        else:
            assert frame[4] == FrameKind.WATCH_ENDED
            assert decode_control(frame[HEADER_BYTES:])[0][1:] == [Code.UNKNOWN_PRIMITIVE, ""]


@pytest.mark.parametrize("user", [*WITHOUT, "owner", "monitor", "root"])
def test_operating_the_cluster_needs_rights_for_everything(users: Users, user: str) -> None:
    admin = users.node.engine._serving._admin
    known = {
        *admin._group_admin.operations,
        *admin._cluster_admin.operations,
        *admin._observation.group_handlers,
        *admin._observation.node_handlers,
        "backup-cursors",
        *admin._observation.local_handlers,
    }
    assert known == ADMINISTRATION.keys()
    right = {"monitor": READ, "root": ADMIN}.get(user, Right.NONE)
    users.enter(user)
    for operation, needed in ADMINISTRATION.items():
        code, text = users.administer(FrameKind.ADMIN, operation, None)
        assert (code != Code.DENIED) is (right >= needed), (operation, text)
    code, _ = users.administer(FrameKind.STATUS_REQUEST, False)
    assert (code != Code.DENIED) is (right >= READ)


def test_a_client_without_a_user_is_cut_off(users: Users) -> None:
    for user in ("", "stranger"):
        users.enter(user)
        users.run(10)
        assert [frame[4] for frame in users.received] == [FrameKind.REFUSED]


def test_the_ids_of_what_a_session_holds_are_told(users: Users) -> None:
    users.enter("root")
    held: list[tuple[int, Any]] = []
    admin = users.node.engine._serving._admin
    admin.ask("session-holds", [GROUP, ID], lambda code, value: held.append((code, decode_value(value))))
    users.run(100)
    taken = [primitive.to_bytes() for type_, primitive in users.primitives.items() if NAMES[type_] in TAKING]
    assert held == [(Code.OK, sorted(taken))]


def test_ids_are_looked_up_on_another_node_if_their_names_are_there(users: Users) -> None:
    counter = next(type_ for type_, name in NAMES.items() if name == "counter")
    nothing = PrimitiveId(users.far[counter].slot, Revision(1 << 40))
    users.turn_to(FAR)
    for user, code in (("elsewhere", Code.UNKNOWN_PRIMITIVE), ("reader", Code.BAD_REQUEST)):
        users.node.engine._serving.access._subjects._known.clear()
        users.enter(user)
        for primitive, expected in ((users.far[counter], code), (nothing, Code.UNKNOWN_PRIMITIVE)):
            for _ in range(2):
                assert users.code(counter, primitive, 1, is_query=True) == expected
    users.turn_to(GROUP)
