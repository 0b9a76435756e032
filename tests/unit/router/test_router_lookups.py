"""Which requests a client sends to the catalog before a write."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code, PermissionDenied, ProtocolError, QuotaExceeded
from quorate.primitives.host.partitions.catalog import CatalogEntry, CatalogOp, encode_catalog_entry
from quorate.primitives.types.counter.machine import Op
from quorate.primitives.wire.records import Kind, Read, Type, decode_command, decode_query, encode_answer
from tests.helpers.router_driver import MAP, Driver, counter, number
from tests.helpers.router_model import ModelCluster

LOOKUP, CREATE, PREVIEW = CatalogOp.LOOKUP, CatalogOp.CREATE, "preview"


def add(driver, name):
    driver.wait(driver.command(counter(name), Op.ADD, [1]))


def new_client(codes, result=b""):
    """Returns a client of a cluster with the counter "old", and the list of its catalog operations.
    ``codes`` maps operations to the codes that answer them, with ``result`` or a message."""
    cluster = ModelCluster()
    add(Driver(cluster), "old")
    serve, asked = cluster.operation, []

    def operation(connection, request, group, record):
        decode = {Kind.QUERY: decode_query, Kind.COMMAND: decode_command}.get(record[0])
        if decode and (call := decode(record)).type == Type.CATALOG:
            asked.append(PREVIEW if getattr(call, "read", None) == Read.SEQUENTIAL else call.op)
            if call.op in codes:
                connection.answer(
                    request, encode_answer(codes[call.op], 0, result or b"operation %d" % call.op)
                )
                return
        serve(connection, request, group, record)

    cluster.operation = operation
    return Driver(cluster, seed=2), asked


def test_writes_look_their_names_up_until_one_is_missing() -> None:
    driver, asked = new_client({})
    add(driver, "old")
    assert asked == [PREVIEW, LOOKUP]
    add(driver, "new")
    add(driver, "newer")
    assert asked == [PREVIEW, LOOKUP, LOOKUP, CREATE, CREATE]
    assert [number(driver, counter(name)) for name in ("old", "new", "newer")] == [2, 1, 1]


@pytest.mark.parametrize(
    ("code", "error"),
    [(Code.DENIED, PermissionDenied), (Code.BAD_REQUEST, ProtocolError)],
    ids=["no right", "a name that the node rejects"],
)
def test_a_write_whose_lookup_is_refused_gets_the_refusal_of_create(code, error) -> None:
    driver, asked = new_client({LOOKUP: code, CREATE: code})
    with pytest.raises(error, match=f"operation {LOOKUP}"):
        number(driver, counter("old"))
    with pytest.raises(error, match=f"operation {CREATE}"):
        add(driver, "old")
    assert asked == [LOOKUP, PREVIEW, LOOKUP, CREATE]


def test_a_quota_of_names_refuses_only_a_new_name() -> None:
    driver, _ = new_client({CREATE: Code.QUOTA})
    add(driver, "old")
    with pytest.raises(QuotaExceeded):
        add(driver, "new")


def test_a_write_does_not_go_to_a_primitive_that_is_being_deleted() -> None:
    driver, asked = new_client(
        {LOOKUP: Code.OK}, encode_catalog_entry(CatalogEntry(1, MAP, 4, b"", deleting=True))
    )
    add(driver, "reused")
    assert asked == [PREVIEW, LOOKUP, CREATE]
    assert number(driver, counter("reused")) == 1
