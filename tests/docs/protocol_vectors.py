"""The test vectors of the client protocol, as the code makes them.

.venv/bin/python -m tests.docs.protocol_vectors      # part of `make generated`
"""

from __future__ import annotations

import json
import unicodedata
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import (
    CatalogEntry,
    CatalogOp,
    create_arguments,
    encode_catalog_entry,
)
from quorate.primitives.types.map.machine import MapMachine, Op, QueryOp
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import (
    CATALOG_ID,
    GROUP_SLOT,
    SLOTS,
    GroupId,
    NodeId,
    PrimitiveId,
    Revision,
    SlotId,
)
from quorate.primitives.wire.records import (
    FOLLOWS_MOVES,
    Command,
    CommandBatch,
    EndSession,
    Kind,
    Query,
    Read,
    Register,
    SessionOp,
    Type,
    encode_answer,
    encode_batch,
    encode_batch_answer,
    encode_batch_ok,
    encode_command,
    encode_end_session,
    encode_query,
    encode_register,
)
from quorate.router.shardmap import GroupInfo, NodeInfo, ShardMap
from quorate.router.slots import partition_of_key, slot_of_name, slot_of_partition
from quorate.router.wire.connection import CAPABILITIES, Welcome, encode_hello, encode_refused, encode_welcome
from quorate.router.wire.frames import (
    HEADER_BYTES,
    KIND_NAMES,
    FrameKind,
    decode_control,
    encode_answers,
    encode_control,
    encode_requests,
)
from quorate.router.wire.watchframes import (
    WatchRequest,
    Watermark,
    encode_event,
    encode_events,
    encode_part,
    encode_watch,
    encode_watermarks,
)

FILE: Final = Path(__file__).parents[2] / "docs" / "reference" / "protocol-vectors.generated.json"
SALT: Final = bytes(range(16))
SESSION_ID: Final = bytes(range(16, 32))
CLUSTER_ID: Final = b"c" * 16
BOOT_ID: Final = b"b" * 16
GROUP: Final = 3
NUMBER: Final = 17
"""Of the session in the group: the revision of its registration."""
SLOT: Final = slot_of_name(SALT, "", "users")
USERS: Final = PrimitiveId(SLOT, Revision(18))
ALICE: Final = encode_key("alice")
KEYS: Final = ("alice", "Zoë", "", b"", b"\x00\xff", 0, 1, -1, 2**63 - 1, -(2**63))
VALUES: Final = (
    None,
    False,
    True,
    0,
    23,
    24,
    -1,
    -25,
    65536,
    2**63 - 1,
    -(2**63),
    0.0,
    -0.0,
    1.5,
    100000.0,
    0.1,
    1e300,
    float("inf"),
    float("nan"),
    "",
    "Zoë",
    b"",
    b"\x00\xff",
    [],
    [1, [2]],
    {},
    {"b": 1, "a": {"c": None}},
    datetime(2026, 2, 3, 4, 5, 6, tzinfo=UTC),
    datetime(2026, 2, 3, 4, 5, 6, 789000, tzinfo=UTC),
    datetime(2026, 2, 3, 4, 5, 6, tzinfo=timezone(timedelta(hours=-3, minutes=-30))),
)
NAMES: Final = (
    ("", "users"),
    ("shop", "users"),
    ("", "Zoë"),
    ("", unicodedata.normalize("NFD", "Zoë")),
    ("東京", "列車"),
)


def _command(
    sequence: int, primitive: PrimitiveId, type: int, op: int, args: list[Any], body: bytes
) -> Command:
    return Command(
        SESSION_ID, NUMBER, SLOT, 1, sequence, sequence - 1, primitive, 0, type, op, (), args, body
    )


CREATE: Final = _command(
    1, CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, *create_arguments("", "users", MapMachine.TYPE, 0, b"")
)
PUT: Final = _command(2, USERS, MapMachine.TYPE, Op.PUT, [ALICE], encode_value({"age": 3}))
GET: Final = Query(SLOT, 1, USERS, 0, MapMachine.TYPE, QueryOp.GET, Read.LINEARIZABLE, 0, [ALICE], b"")
NOOP: Final = _command(3, PrimitiveId(SlotId(0), Revision(0)), Type.SESSION, SessionOp.NOOP, [], b"")
CANCEL: Final = NOOP._replace(op=SessionOp.CANCEL)
WITHDRAW: Final = PUT._replace(sequence=3, type=Type.SESSION, op=SessionOp.WITHDRAW, args=[2], body=b"")
EXCEPTED: Final = PUT._replace(sequence=9, acknowledged=8, exceptions=(4, 6))
BATCH: Final = CommandBatch(
    *PUT._replace(sequence=3, acknowledged=2)[:-2],
    args=[[ALICE], [encode_key("bob")]],
    bodies=[encode_value({"age": 4}), encode_value({"age": 5})],
)
FOLLOWING: Final = Register(SESSION_ID, FOLLOWS_MOVES | 1, 10_000)
STALE: Final = GET._replace(read=Read.STALE, bound=500)

RECORDS: Final[dict[str, tuple[Any, bytes]]] = {
    "register": (Register(SESSION_ID, 1, 10_000), encode_register(Register(SESSION_ID, 1, 10_000))),
    "register_to_follow_slots": (FOLLOWING, encode_register(FOLLOWING)),
    "create": (CREATE, encode_command(CREATE)),
    "put": (PUT, encode_command(PUT)),
    "noop": (NOOP, encode_command(NOOP)),
    "cancel": (CANCEL, encode_command(CANCEL)),
    "withdraw": (WITHDRAW, encode_command(WITHDRAW)),
    "exceptions": (EXCEPTED, encode_command(EXCEPTED)),
    "batch": (BATCH, encode_batch(BATCH)),
    "get": (GET, encode_query(GET)),
    "stale_get": (STALE, encode_query(STALE)),
    "end_session": (EndSession(SESSION_ID, NUMBER), encode_end_session(EndSession(SESSION_ID, NUMBER))),
}
"""Every kind of record that clients send."""

FOUND: Final = encode_catalog_entry(CatalogEntry(USERS.revision, MapMachine.TYPE, 0, b""))
ENTRY: Final = bytes.fromhex("0000000000000013 0000000000000013 0000000000000000") + PUT.body
ANSWERS: Final = {
    "ok": encode_answer(Code.OK, 19),
    "registered": encode_answer(Code.OK, NUMBER),
    "created": encode_answer(Code.OK, 18, FOUND),
    "entry": encode_answer(Code.OK, 19, ENTRY),
    "not_there": encode_answer(Code.CONDITION, 19),
    "not_leader": encode_answer(Code.NOT_LEADER, 0, (2).to_bytes(4, "big")),
    "refused": encode_answer(Code.BAD_REQUEST, 0, b"not a key"),
    "batch_without_results": encode_batch_ok(2, 20),
    "batch": encode_batch_answer(
        [encode_answer(Code.OK, 20), encode_answer(Code.TOO_LARGE, 21, b"too large")]
    ),
}

MAP: Final = ShardMap(
    7,
    CLUSTER_ID,
    SALT,
    {
        NodeId(n): NodeInfo(NodeId(n), f"n{n}", f"10.0.0.{n}:7400", f"10.0.0.{n}:7500", bytes([n]) * 16)
        for n in (1, 2)
    },
    {GroupId(g): GroupInfo(GroupId(g), ((1, NodeId(1)), (2, NodeId(2)))) for g in (0, GROUP)},
    [GROUP] * SLOTS,
    [1] * SLOTS,
    {GroupId(0): NodeId(1), GroupId(GROUP): NodeId(2)},
)
EVENT: Final = encode_event(19, 0, 1, ALICE, PUT.body)
REMOVAL: Final = encode_event(22, 1, 2, ALICE, b"", PUT.body)

FRAMES: Final = {
    "hello": encode_hello("vector", CAPABILITIES._replace(features=())),
    "hello_with_features": encode_hello("vector"),
    "hello_with_token": encode_hello("vector", CAPABILITIES._replace(features=()), "quorate_abcd_23456"),
    "hello_without_versions": encode_control(FrameKind.HELLO, [2, "vector"]),
    "welcome": encode_welcome(Welcome(2, CLUSTER_ID, 1, BOOT_ID, 7, CAPABILITIES)),
    "refused": encode_refused("unavailable", "the cluster has not formed yet"),
    "ops_register": encode_requests([(1, GROUP, RECORDS["register"][1])]),
    "ops_create": encode_requests([(2, GROUP, RECORDS["create"][1])]),
    "ops_put": encode_requests([(3, GROUP, RECORDS["put"][1])]),
    "ops_several": encode_requests([(4, GROUP, RECORDS["get"][1]), (5, GROUP, RECORDS["noop"][1])]),
    "answer_registered": encode_answers([(1, ANSWERS["registered"])]),
    "answer_created": encode_answers([(2, ANSWERS["created"])]),
    "answer_put": encode_answers([(3, ANSWERS["ok"])]),
    "traces": encode_control(FrameKind.TRACES, [[3, bytes(range(24)) + b"\x01"]]),
    "map_request": encode_control(FrameKind.MAP_REQUEST, []),
    "map": encode_control(FrameKind.MAP, [], MAP.encode()),
    "keepalive": encode_control(FrameKind.KEEPALIVE, [1, SESSION_ID, [[GROUP, NUMBER]]]),
    "keepalive_with_slots": encode_control(
        FrameKind.KEEPALIVE, [3, SESSION_ID, [[GROUP, NUMBER, GROUP_SLOT, 7], [GROUP, 12, SLOT, 7]]]
    ),
    "keepalive_reply": encode_control(FrameKind.KEEPALIVE_REPLY, [1, [[GROUP, NUMBER, 1]], []]),
    "keepalive_gone": encode_control(FrameKind.KEEPALIVE_REPLY, [2, [], [[GROUP, NUMBER]]]),
    "keepalive_reply_with_slots": encode_control(
        FrameKind.KEEPALIVE_REPLY, [3, [[GROUP, NUMBER, 2, GROUP_SLOT]], [], [[GROUP, 12, SLOT]]]
    ),
    "status_request": encode_control(FrameKind.STATUS_REQUEST, [6, False]),
    "status": encode_control(FrameKind.STATUS, [6], encode_value({"ready": True})),
    "goodbye": encode_control(FrameKind.GOODBYE, ["the node is stopping"]),
    "leaders": encode_control(FrameKind.LEADERS, [[GROUP, 2]]),
    "watch": encode_watch(
        WatchRequest(1, GROUP, SLOT, 1, *USERS, 0, MapMachine.TYPE, -1, 1, encode_key("al"), 65536)
    ),
    "watching": encode_control(FrameKind.WATCHING, [1, GROUP, 18]),
    "events": encode_events(encode_part(1, EVENT + REMOVAL)),
    "marks": encode_watermarks(
        [Watermark(GROUP, 22), Watermark(GROUP, 22, 1), Watermark(GROUP, 22, 1, False)]
    ),
    "credit": encode_control(FrameKind.CREDIT, [1, len(EVENT + REMOVAL)]),
    "unwatch": encode_control(FrameKind.UNWATCH, [1]),
    "watch_ended": encode_control(FrameKind.WATCH_ENDED, [1, Code.UNAVAILABLE, "no replica here"]),
    "admin": encode_control(FrameKind.ADMIN, [7, "group-transfer", GROUP, 1]),
    "admin_reply": encode_control(FrameKind.ADMIN_REPLY, [7, Code.OK, ""], encode_value(True)),
}
"""Every kind of frame."""


def shown(item: Any) -> Any:
    """``item`` for JSON: what that lacks stands as an object with one key."""
    if isinstance(item, bytes):
        return {"hex": item.hex()}
    if isinstance(item, datetime):
        return {"datetime": item.isoformat()}
    if isinstance(item, float):
        return {"float": repr(item)}
    if isinstance(item, list | tuple) and not hasattr(item, "_fields"):
        return [shown(part) for part in item]
    if isinstance(item, dict):
        return {"map": [[key, shown(part)] for key, part in item.items()]}
    return item


def _record(fields: Any, data: bytes) -> dict[str, Any]:
    kinds = {number: name for name, number in vars(Kind).items() if not name.startswith("_")}
    vector: dict[str, Any] = {"kind": data[0], "record": kinds[data[0]]}
    for name, value in fields._asdict().items():
        vector[name] = list(value) if name == "primitive" else shown(value)
    return vector | {"bytes": data.hex()}


def _frame(data: bytes) -> dict[str, Any]:
    vector: dict[str, Any] = {"kind": data[4], "frame": KIND_NAMES[data[4]]}
    if data[4] not in (FrameKind.OPS, FrameKind.ANSWERS, FrameKind.EVENTS):
        envelope, blob = decode_control(data[HEADER_BYTES:])
        vector |= {"envelope": shown(envelope), "blob": blob.hex()}
    return vector | {"bytes": data.hex()}


def vectors() -> dict[str, Any]:
    """All of them, for JSON."""
    return {
        "about": (
            "Test vectors of the client protocol; docs/reference/protocol.md explains them. Bytes are in "
            'hexadecimal. In values, {"hex": ...} stands for bytes, {"float": ...} and {"datetime": ...} for '
            'what they say, and {"map": [[key, value], ...]} for a map in that order. Integers have up to 64 '
            "bits."
        ),
        "salt": SALT.hex(),
        "slots of names": [
            {"namespace": namespace, "name": name, "slot": slot_of_name(SALT, namespace, name)}
            for namespace, name in NAMES
        ],
        "slots of partitions": [
            {"primitive": list(USERS), "partition": at, "slot": slot_of_partition(SALT, USERS, at)}
            for at in (0, 1, 15)
        ],
        "keys": [
            {
                "key": shown(key),
                "bytes": encode_key(key).hex(),
                "partition of 16": partition_of_key(SALT, encode_key(key), 16),
            }
            for key in KEYS
        ],
        "values": [{"value": shown(value), "bytes": encode_value(value).hex()} for value in VALUES],
        "records": {name: _record(*record) for name, record in RECORDS.items()},
        "answers": {
            name: {
                "code": data[0],
                "revision": int.from_bytes(data[1:9], "big"),
                "result": data[9:].hex(),
                "bytes": data.hex(),
            }
            for name, data in ANSWERS.items()
        },
        "shard map": {
            "version": MAP.version,
            "salt": SALT.hex(),
            "nodes": [shown(list(node)) for node in MAP.nodes.values()],
            "groups": [[group.id, group.replicas] for group in MAP.groups.values()],
            "leaders": list(MAP.leaders.items()),
            "owner of every slot": GROUP,
            "epoch of every slot": 1,
        },
        "frames": {name: _frame(data) for name, data in FRAMES.items()},
    }


def text() -> str:
    """The file: an object or a vector a line."""
    parts = []
    for name, section in vectors().items():
        if isinstance(section, str):
            body = json.dumps(section, ensure_ascii=False)
        elif isinstance(section, list):
            rows = (json.dumps(row, ensure_ascii=False) for row in section)
            body = "[\n    " + ",\n    ".join(rows) + "\n  ]"
        else:
            rows = (
                f"{json.dumps(key)}: {json.dumps(row, ensure_ascii=False)}" for key, row in section.items()
            )
            body = "{\n    " + ",\n    ".join(rows) + "\n  }"
        parts.append(f"  {json.dumps(name)}: {body}")
    return "{\n" + ",\n".join(parts) + "\n}\n"


if __name__ == "__main__":
    FILE.write_text(text(), encoding="utf-8")
