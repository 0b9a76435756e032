"""The simulator's model of the journal answers as ``schema.sql`` does in a real PostgreSQL."""

from __future__ import annotations

from contextlib import closing
from random import Random

import pytest

from quorate.bench.verify.world.clock import Heap
from quorate.bench.verify.world.database.server import Server
from quorate.shards.storage.database.journal import JournalError, Record, Report, run_blocking
from tests.helpers.chance import SEED
from tests.helpers.databases import a_server
from tests.helpers.waiting import GUARD_S

CLUSTER = bytes(16)


def is_taken(append):
    try:
        append()
    except JournalError:
        return False
    return True


def without_times(look):
    return look.head, look.timeline, look.is_copy, sorted(report[:9] for report in look.reports)


@pytest.mark.long("laboratory")
def test_the_model_takes_keeps_and_frees_the_same_records_as_postgres():
    pytest.importorskip("psycopg")
    from quorate.shards.storage.database.connection import DatabaseConnection
    from quorate.shards.storage.database.postgres import PostgresJournal

    random, model, began, refused = Random(SEED), Server(Heap()), 1, 0
    with a_server() as server, closing(DatabaseConnection(server.url, GUARD_S)) as connection:
        real = PostgresJournal(connection, "model")
        first = Record(1, random.randbytes(16), CLUSTER, 1, 1, b"a")
        run_blocking(real.create(first))
        model.create(first)
        for _ in range(400):
            head, turns = model.head, random.random() < 0.2
            record = Record(
                head.seq + random.choice((*[1] * 20, 0, 2)),
                random.choice((*[head.writer] * 9, random.randbytes(16))),
                CLUSTER,
                began if not turns and random.random() < 0.2 else head.base,
                1,
                random.randbytes(random.choice((0, 9))),
                turns,
            )
            given = record, random.choice((*[head.writer] * 20, CLUSTER)), random.choice((*[1] * 20, 2))
            taken = is_taken(lambda given=given: model.append(*given))
            assert is_taken(lambda given=given: run_blocking(real.append(*given))) == taken
            refused += not taken
            began = record.seq if taken and turns else began
            for seq in (0, random.randint(head.base - 1, head.seq + 2)):
                assert run_blocking(real.read_since(seq)) == model.since(seq)
            number, gone = (bytes([random.randrange(4)]) * 16 for _ in range(2))
            told = Report(number, number.hex(), "a:1", "standby", "", 1, CLUSTER, head.seq, head.base), [gone]
            assert without_times(run_blocking(real.look(*told))) == without_times(model.look(*told))
    assert refused > 10
    assert model.since(0)[0].seq > 200
