"""Defines the messages of the etcd v3 API, and builds their classes with Google's ``protobuf``.

Names and numbers are those of etcd's ``rpc.proto``, ``kv.proto``, ``v3lock.proto`` and ``v3election.proto``,
and of gRPC's ``health.proto``. Unknown fields are skipped, as the format demands, so newer clients are
served.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.calls import Malformed as Malformed
from quorate.shards.frontends.grpc.wire.status import Status

Message = Any
"""A decoded message, whose attributes are its fields."""
Fields = dict[str, Any]
"""A message to encode: its fields by name. Fields that are missing or None are not sent."""

_SCHEMA_TEXT: Final = """
ResponseHeader: cluster_id uint 1, member_id uint 2, revision int 3, raft_term uint 4
KeyValue: key bytes 1, create_revision int 2, mod_revision int 3, version int 4, value bytes 5, lease int 6
Event: type EventType 1, kv KeyValue 2, prev_kv KeyValue 3

RangeRequest: key bytes 1, range_end bytes 2, limit int 3, revision int 4, sort_order SortOrder 5, \
sort_target SortTarget 6, serializable bool 7, keys_only bool 8, count_only bool 9, min_mod_revision int 10, \
max_mod_revision int 11, min_create_revision int 12, max_create_revision int 13
RangeResponse: header ResponseHeader 1, kvs KeyValue* 2, more bool 3, count int 4
PutRequest: key bytes 1, value bytes 2, lease int 3, prev_kv bool 4, ignore_value bool 5, ignore_lease bool 6
PutResponse: header ResponseHeader 1, prev_kv KeyValue 2
DeleteRangeRequest: key bytes 1, range_end bytes 2, prev_kv bool 3
DeleteRangeResponse: header ResponseHeader 1, deleted int 2, prev_kvs KeyValue* 3
RequestOp: request_range RangeRequest 1, request_put PutRequest 2, \
request_delete_range DeleteRangeRequest 3, request_txn TxnRequest 4
ResponseOp: response_range RangeResponse 1, response_put PutResponse 2, \
response_delete_range DeleteRangeResponse 3, response_txn TxnResponse 4
Compare: result CompareResult 1, target CompareTarget 2, key bytes 3, version int 4, \
create_revision int 5, mod_revision int 6, value bytes 7, lease int 8, range_end bytes 64
TxnRequest: compare Compare* 1, success RequestOp* 2, failure RequestOp* 3
TxnResponse: header ResponseHeader 1, succeeded bool 2, responses ResponseOp* 3
CompactionRequest: revision int 1, physical bool 2
CompactionResponse: header ResponseHeader 1

WatchRequest: create_request WatchCreateRequest 1, cancel_request WatchCancelRequest 2, \
progress_request WatchProgressRequest 3
WatchCreateRequest: key bytes 1, range_end bytes 2, start_revision int 3, progress_notify bool 4, \
filters FilterType* 5, prev_kv bool 6, watch_id int 7, fragment bool 8
WatchCancelRequest: watch_id int 1
WatchProgressRequest:
WatchResponse: header ResponseHeader 1, watch_id int 2, created bool 3, canceled bool 4, \
compact_revision int 5, cancel_reason text 6, fragment bool 7, events Event* 11

LeaseGrantRequest: TTL int 1, ID int 2
LeaseGrantResponse: header ResponseHeader 1, ID int 2, TTL int 3, error text 4
LeaseRevokeRequest: ID int 1
LeaseRevokeResponse: header ResponseHeader 1
LeaseKeepAliveRequest: ID int 1
LeaseKeepAliveResponse: header ResponseHeader 1, ID int 2, TTL int 3
LeaseTimeToLiveRequest: ID int 1, keys bool 2
LeaseTimeToLiveResponse: header ResponseHeader 1, ID int 2, TTL int 3, grantedTTL int 4, keys bytes* 5
LeaseLeasesRequest:
LeaseStatus: ID int 1
LeaseLeasesResponse: header ResponseHeader 1, leases LeaseStatus* 2

Member: ID uint 1, name text 2, peerURLs text* 3, clientURLs text* 4, isLearner bool 5
MemberListRequest: linearizable bool 1
MemberListResponse: header ResponseHeader 1, members Member* 2
AlarmRequest: action AlarmAction 1, memberID uint 2, alarm AlarmType 3
AlarmMember: memberID uint 1, alarm AlarmType 2
AlarmResponse: header ResponseHeader 1, alarms AlarmMember* 2
StatusRequest:
StatusResponse: header ResponseHeader 1, version text 2, dbSize int 3, leader uint 4, raftIndex uint 5, \
raftTerm uint 6, raftAppliedIndex uint 7, errors text* 8, dbSizeInUse int 9, isLearner bool 10
DefragmentRequest:
DefragmentResponse: header ResponseHeader 1
HashRequest:
HashResponse: header ResponseHeader 1, hash uint32 2
HashKVRequest: revision int 1
HashKVResponse: header ResponseHeader 1, hash uint32 2, compact_revision int 3
SnapshotRequest:
SnapshotResponse: header ResponseHeader 1, remaining_bytes uint 2, blob bytes 3
AuthStatusRequest:
AuthStatusResponse: header ResponseHeader 1, enabled bool 2, authRevision uint 3
AuthenticateRequest: name text 1, password text 2
AuthenticateResponse: header ResponseHeader 1, token text 2

LockRequest: name bytes 1, lease int 2
LockResponse: header ResponseHeader 1, key bytes 2
UnlockRequest: key bytes 1
UnlockResponse: header ResponseHeader 1
LeaderKey: name bytes 1, key bytes 2, rev int 3, lease int 4
CampaignRequest: name bytes 1, lease int 2, value bytes 3
CampaignResponse: header ResponseHeader 1, leader LeaderKey 2
LeaderRequest: name bytes 1
LeaderResponse: header ResponseHeader 1, kv KeyValue 2
ResignRequest: leader LeaderKey 1
ResignResponse: header ResponseHeader 1
ProclaimRequest: leader LeaderKey 1, value bytes 2
ProclaimResponse: header ResponseHeader 1

HealthCheckRequest: service text 1
HealthCheckResponse: status uint32 1
"""
"""The schema of the etcd API. Each line defines one message, and lists its fields as "name type number". An
asterisk marks a repeated field."""

ENUMERATIONS: Final = {
    "SortOrder": ("NONE", "ASCEND", "DESCEND"),
    "SortTarget": ("KEY", "VERSION", "CREATE", "MOD", "VALUE"),
    "CompareResult": ("EQUAL", "GREATER", "LESS", "NOT_EQUAL"),
    "CompareTarget": ("VERSION", "CREATE", "MOD", "VALUE", "LEASE"),
    "EventType": ("PUT", "DELETE"),
    "FilterType": ("NOPUT", "NODELETE"),
    "AlarmAction": ("GET", "ACTIVATE", "DEACTIVATE"),
    "AlarmType": ("NONE", "NOSPACE", "CORRUPT"),
}
"""The value names of each enum, in the order of their numbers, starting at 0."""
_SCALARS: Final = {
    "int": "TYPE_INT64",
    "uint": "TYPE_UINT64",
    "uint32": "TYPE_UINT32",
    "bool": "TYPE_BOOL",
    "bytes": "TYPE_BYTES",
    "text": "TYPE_STRING",
}
_PRE_ENCODED: Final = ("ResponseHeader", "KeyValue", "Event", "LeaseStatus")
"""The message types that :func:`encode` takes as already encoded bytes, so that they can be encoded once and
reused in many responses."""


class Field(NamedTuple):
    """A field of a message."""

    name: str
    kind: str
    """The name of the field's type."""
    number: int
    is_list: bool


def _read_fields(text: str) -> list[Field]:
    words = [part.split() for part in text.split(",") if part.strip()]
    return [Field(name, kind.rstrip("*"), int(number), kind.endswith("*")) for name, kind, number in words]


FIELDS: Final = {
    line.partition(":")[0]: _read_fields(line.partition(":")[2]) for line in _SCHEMA_TEXT.splitlines() if line
}
"""The fields of each message, by the message's name."""


def _add_field(message: Any, field: Field, encoded: tuple[str, ...]) -> None:
    label = "LABEL_REPEATED" if field.is_list else "LABEL_OPTIONAL"
    type_options: Fields = {}
    if field.kind in encoded:
        type_options = {"type": "TYPE_BYTES"}
        if not field.is_list:  # With explicit presence, even an empty message is sent.
            type_options["oneof_index"] = len(message.oneof_decl)
            message.oneof_decl.add(name=f"_{field.name}")
    elif field.kind in ENUMERATIONS:
        type_options = {"type": "TYPE_ENUM", "type_name": f".{field.kind}.Names"}
    elif field.kind in FIELDS:
        type_options = {"type": "TYPE_MESSAGE", "type_name": f".{field.kind}"}
    else:
        type_options = {"type": _SCALARS[field.kind]}
    message.field.add(name=field.name, number=field.number, label=label, **type_options)


def _build_classes(encoded: tuple[str, ...]) -> dict[str, Any]:
    """Builds the protobuf classes of all messages, by name. They get their own descriptor pool, because the
    program may already have etcd's messages in the default pool. Fields whose type is in ``encoded`` are
    declared as bytes."""
    file = descriptor_pb2.FileDescriptorProto(name="etcd.proto", syntax="proto3")
    for kind, names in ENUMERATIONS.items():
        values = [{"name": name, "number": number} for number, name in enumerate(names)]
        file.message_type.add(name=kind, enum_type=[{"name": "Names", "value": values}])
    for kind, fields in FIELDS.items():
        message = file.message_type.add(name=kind)
        for field in fields:
            _add_field(message, field, encoded)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {kind: message_factory.GetMessageClass(pool.FindMessageTypeByName(kind)) for kind in FIELDS}


CLASSES: Final = _build_classes(())
"""The protobuf class of each message, by the message's name."""
_ENCODING_CLASSES: Final = _build_classes(_PRE_ENCODED)


def encode(kind: str, fields: Fields) -> bytes:
    """Encodes a message of type ``kind``. Any headers, entries and events in ``fields`` must already be
    encoded as bytes."""
    data: bytes = _ENCODING_CLASSES[kind](**fields).SerializeToString()
    return data


def decode(kind: str, data: bytes) -> Message:
    """Decodes a message. Raises :class:`Malformed`."""
    try:
        return CLASSES[kind].FromString(data)
    except DecodeError as error:
        raise Malformed(str(error)) from None


def decode_request(kind: str, data: bytes) -> Message:
    """Decodes a client's message. Raises Failure."""
    try:
        return decode(kind, data)
    except Malformed as error:
        raise Failure(Status.INTERNAL, f"grpc: error unmarshalling request: {error}") from None
