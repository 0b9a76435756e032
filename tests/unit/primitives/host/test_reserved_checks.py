"""A prepared check of a revision holds until its transaction is finished."""

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.rows.layout import HostTable, host_prefix
from quorate.primitives.host.two_phase.prepared_row import decode_prepared, encode_prepared
from quorate.primitives.host.two_phase.reservations import KEPT_STEP_BYTES_MAX
from quorate.primitives.wire.codec import encode_value
from tests.helpers.local_group import SLOT
from tests.helpers.two_phase_stage import ONE, OTHER, K, Stage


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.parametrize("name", ["map", "sorted_map", "value"])
def test_a_check_reserves_its_key_and_no_other(name, exists):
    stage, key = Stage(name), () if name == "value" else (K,)
    write = stage.part(name, "PUT" if key else "SET", *key, body=ONE)
    revision = stage.send(write).revision if exists else 0
    assert stage.prepare(stage.part(name, "HAS_REVISION", *key, revision + 1)) is None
    assert stage.leftovers() == []
    finish = stage.prepare(stage.part(name, "HAS_REVISION", *key, revision))
    stage.group.reload()
    assert stage.send(write).code == Code.OUT_OF_ORDER
    if key:
        assert stage.send(stage.part(name, "CLEAR")).code == Code.OUT_OF_ORDER
        assert stage.send(stage.part(name, "PUT", OTHER, body=ONE)).code == Code.OK
    assert finish().code == Code.OK
    assert stage.send(write).code == Code.OK


@pytest.mark.parametrize("ending", ["ttl", "session"])
@pytest.mark.parametrize("name", ["map", "sorted_map"])
def test_a_checked_entry_ends_only_after_the_transaction(name, ending):
    stage, lifetime = Stage(name), (10, 0, 0) if ending == "ttl" else (0, 16, 0)
    revision = stage.send(stage.part(name, "PUT", K, *lifetime, body=ONE)).revision
    finish = stage.prepare(stage.part(name, "HAS_REVISION", K, revision))
    stage.group.expire(stage.bob)
    stage.group.advance(100)
    assert finish().code == Code.OK
    assert stage.leftovers() == []
    assert stage.send(stage.part(name, "HAS_REVISION", K, 0)).code == Code.OK


def test_readers_share_a_reservation():
    stage = Stage("map")
    check, write = stage.part("map", "HAS_REVISION", K, 0), stage.part("map", "PUT", K, body=ONE)
    finish = stage.prepare(check)
    stage.group.reload()
    assert stage.send(write).code == Code.OUT_OF_ORDER
    assert stage.catalog(CatalogOp.TRANSACT, [], [check], stage.bob).code == Code.OK
    assert finish().code == Code.OK
    assert stage.send(write).code == Code.OK


@pytest.mark.parametrize("size", [1, KEPT_STEP_BYTES_MAX])
def test_prepared_steps_take_effect_from_memory_and_from_their_row(size):
    stage, value = Stage("map"), encode_value(bytes(size))
    finish = stage.prepare(stage.part("map", "PUT", K, body=value))
    assert finish().code == Code.OK
    assert stage.send(stage.part("map", "GET", K)).result.endswith(value)


def test_steps_that_were_prepared_at_an_old_level_take_effect():
    stage = Stage("map")
    finish = stage.prepare(stage.part("map", "PUT", K, body=ONE))
    table = host_prefix(SLOT, HostTable.RESERVATION)
    ((key, row),) = [item for item in stage.group.state().items() if item[0].startswith(table)]
    stage.group.rows.put(key, encode_prepared(decode_prepared(row)._replace(level=14)))
    stage.group.reload()
    assert finish().code == Code.OK
    assert stage.send(stage.part("map", "GET", K)).result.endswith(ONE)


def test_an_entry_expires_only_after_its_last_reader():
    stage = Stage("map")
    revision = stage.send(stage.part("map", "PUT", K, 10, 0, 0, body=ONE)).revision
    finishes = [stage.prepare(stage.part("map", "HAS_REVISION", K, revision)) for _ in range(3)]
    for finish in finishes:
        stage.group.advance(100)
        stage.group.reload()
        assert finish().code == Code.OK
    stage.group.advance(100)
    assert stage.leftovers() == []
    assert stage.send(stage.part("map", "HAS_REVISION", K, 0)).code == Code.OK
