"""The routines of ``schema.sql`` admit one writer, and free only what no process needs."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from quorate.bench.verify.postgres.relay import Relay
from quorate.bench.verify.postgres.server import url_of
from quorate.shards.storage.database.journal import Incompatible, JournalError, Report, run_blocking
from tests.helpers.waiting import wait_until
from tests.postgres.journals import CLUSTER, WAITING, Journals

ISOLATIONS = "serializable", "repeatable read", "read committed"


@pytest.fixture
def journals(server):
    with Journals(server) as made:
        yield made


def test_a_record_enters_only_behind_the_expected_one(journals):
    pen, other = journals.pen(), journals.pen()
    pen.append()
    head = pen.last
    for wrong in (head._replace(seq=1), head._replace(seq=3), head._replace(writer=other.id)):
        other.last = wrong
        with pytest.raises(JournalError, match="does not end with the record"):
            other.append()
    with pytest.raises(JournalError, match="has failed over"):
        run_blocking(pen.journal.append(head._replace(seq=3), pen.id, 2))
    assert pen.seqs() == [1, 2]


def test_of_two_writers_that_race_one_wins_and_the_other_leaves_nothing(journals):
    first, second, watcher = journals.pen(), journals.pen(), journals.session()
    with ThreadPoolExecutor(2) as pool:
        go_on = journals.stall(first, "AFTER")
        early = pool.submit(first.append)
        wait_until(lambda: watcher.execute(WAITING).rowcount)
        late = pool.submit(second.append)
        wait_until(lambda: late.done() or watcher.execute(WAITING).rowcount == 2)
        go_on()
        assert early.result() == 2
        with pytest.raises(JournalError):
            late.result()
    assert [record.writer for record in second.records()[1:]] == [first.id]


def test_a_writer_that_stalls_gets_no_number_that_was_used_and_deleted_meanwhile(journals):
    stalled, pen, watcher = journals.pen(), journals.pen(), journals.session()
    with ThreadPoolExecutor(1) as pool:
        go_on = journals.stall(stalled, "BEFORE")
        late = pool.submit(stalled.append)
        wait_until(lambda: watcher.execute(WAITING).rowcount)
        with suppress(JournalError):  # A deletion waits for the stalled writer in vain.
            for _ in range(3):
                pen.copy()
        go_on()
        with pytest.raises(JournalError, match="duplicate key"):
            late.result()


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("isolation", ISOLATIONS)
def test_writers_that_race_all_the_time_get_each_number_once(journals, isolation):
    journals.set_for_the_role(f"default_transaction_isolation = '{isolation}'")

    def write(number):
        pen, won = journals.pen(), []
        report = Report(pen.id, f"p{number}", "", "standby", "", 1, CLUSTER, 0, 0)
        assert pen.sql("SHOW transaction_isolation") == [[isolation.encode()]]
        for _ in range(500):
            try:
                pen.look(report)
                won.append((pen.append(), pen.id))
            except JournalError:
                continue  # Another writer has won.
            if len(won) == 10:
                break
        return won

    with ThreadPoolExecutor(3) as pool:
        won = sorted(one for ones in pool.map(write, range(3)) for one in ones)
    assert [seq for seq, _ in won] == list(range(2, 32))
    assert [(record.seq, record.writer) for record in journals.pen().records()[1:]] == won


def test_appends_delete_only_what_lies_before_the_last_two_whole_copies(journals):
    pen = journals.pen()
    first = pen.copy()
    assert pen.seqs() == [1, 2, 3]
    second = pen.copy()
    assert pen.seqs() == list(range(first, second + 2))
    for _ in range(3):  # Writers die before their copies are whole.
        last = pen.append()
        assert pen.seqs() == list(range(first, last + 1))
    whole = pen.copy()
    assert pen.seqs() == list(range(second, whole + 2))


@pytest.mark.parametrize(("count", "size"), [(450, 1), (6, 1 << 20)])
def test_an_append_deletes_a_bounded_part_and_leaves_no_gap(journals, count, size):
    pen = journals.pen()
    for _ in range(count):
        pen.append(bytes(size))
    needed = pen.copy()
    pen.copy()
    oldest = [pen.seqs()[0]]
    while oldest[-1] < needed:
        pen.append()
        oldest.append(pen.seqs()[0])
        assert oldest[-1] > oldest[-2]
    assert (len(oldest) > 2, pen.seqs()) == (True, list(range(needed, pen.last.seq + 1)))


def test_a_dump_keeps_its_records_while_the_journal_deletes_them_and_changes_no_table(journals):
    pen, watcher = journals.pen(), journals.session()
    tables = f"SELECT oid, relfilenode FROM pg_class WHERE relnamespace = '{journals.schema}'::regnamespace"
    dumped = f"SELECT seq FROM {journals.schema}.journal ORDER BY 1"
    pen.copy()
    before, dump = set(watcher.execute(tables)), journals.pin()
    seqs = dump.execute(dumped).fetchall()
    *_, former, last = (pen.copy() for _ in range(6))
    assert pen.seqs() == list(range(former, last + 2))
    assert dump.execute(dumped).fetchall() == seqs
    assert set(watcher.execute(tables)) == before


def test_vacuum_never_shortens_a_file(journals):
    """That would take the lock which cancels dumps on replicas."""
    pen, session = journals.pen(), journals.session()
    for number in range(20):
        pen.append(bytes(number * 10_000))
        pen.look(Report(bytes([number]) * 16, "p", "", "standby", "", 1, CLUSTER, 0, 0))
    sizes = f"""
        SELECT pg_relation_size(oid), pg_relation_size(reltoastrelid) FROM pg_class
        WHERE relnamespace = '{journals.schema}'::regnamespace AND relkind = 'r' ORDER BY relname"""
    before = session.execute(sizes).fetchall()
    for table in ("journal", "processes"):
        session.execute(f"DELETE FROM {journals.schema}.{table}")
        session.execute(f"VACUUM {journals.schema}.{table}")
    assert session.execute(sizes).fetchall() == before


@pytest.mark.parametrize("call", ["append", "look"])
def test_a_client_that_vanishes_before_its_last_message_keeps_no_row_locked(journals, call):
    def write(pen):
        if call == "append":
            return pen.append()
        return pen.look(Report(bytes(16), "p", "", "standby", "", 1, CLUSTER, 0, 0))

    lost, other, watcher = journals.pen(), journals.pen(), journals.session()
    lost.look()
    connection = lost.journal.connection
    wire = connection._primary.connection.pgconn

    def without_sync(sql, values):
        wire.enter_pipeline_mode()
        wire.send_query_params(sql, values, None, [1] * len(values))
        wire.send_flush_request()
        wire.flush()
        raise JournalError("the host has vanished")

    connection.run = without_sync
    with pytest.raises(JournalError):
        write(lost)
    waits = "SELECT backend_xid, backend_xmin FROM pg_stat_activity WHERE state = %s AND wait_event = %s"
    wait_until(lambda: watcher.execute(waits, ["active", "ClientRead"]).fetchall() == [(None, None)])
    other.look()
    write(other)


def test_a_renamed_schema_keeps_its_own_records(journals):
    former, name = journals.pen(), journals.schema
    former.append(b"former")
    journals.session().execute(f"ALTER SCHEMA {name} RENAME TO {name}_old")
    present = journals.pen()
    run_blocking(present.journal.create(present.last))
    journals.schema = f"{name}_old"
    renamed = journals.pen()
    assert renamed.look(Report(bytes(16), "p", "", "standby", "", 1, CLUSTER, 0, 0)).head.seq == 2
    renamed.append(b"later")
    assert [record.body for record in renamed.records()] == [b"first", b"former", b"later"]
    assert (present.seqs(), present.look().reports) == ([1], [])


def test_a_schema_that_was_renamed_with_capitals_is_not_taken_for_a_missing_one(journals):
    pen, session = journals.pen(), journals.session()
    session.execute(f'ALTER SCHEMA {journals.schema} RENAME TO "{journals.schema.upper()}"')
    with pytest.raises(Incompatible) as refusal:
        pen.look()
    session.execute(str(refusal.value).rpartition("run ")[2])
    assert pen.seqs() == [1]


def test_a_temporary_table_in_a_pooled_session_hides_no_table(journals):
    pen = journals.pen()
    pen.sql("CREATE TEMPORARY TABLE journal (); CREATE TEMPORARY TABLE processes ()")
    pen.append()
    assert (pen.look().head.seq, pen.seqs()) == (2, [1, 2])
    assert pen.sql("SHOW search_path") == [[b'"$user", public']]


def test_a_writer_that_wakes_after_its_records_were_deleted_is_refused(journals):
    frozen, pen = journals.pen(), journals.pen()
    frozen.append()
    pen.look()
    for _ in range(3):
        pen.copy()
    before = pen.seqs()
    assert frozen.last.seq + 1 < before[0]
    with pytest.raises(JournalError, match="does not end with the record"):
        frozen.append()
    assert pen.seqs() == before


def test_an_append_whose_answer_is_lost_fails_and_the_next_statement_shows_it(journals):
    with closing(Relay(journals.server.port)) as relay:
        pen = journals.pen(url_of(relay.port))
        pen.append()
        relay.lose_answers(then_end=True)
        with pytest.raises(JournalError):
            pen.append()
        wait_until(lambda: pen.seqs() == [1, 2, 3])


def test_statements_that_were_given_up_do_not_wait_for_a_locked_table(journals):
    holder, watcher = journals.session(), journals.session()
    holder.execute(f"BEGIN; LOCK {journals.schema}.journal")
    for _ in range(2):
        pen = journals.pen(patience_s=0.1)
        for call in (pen.append, pen.look, pen.records):
            with pytest.raises(JournalError):
                call()
    backends = "SELECT FROM pg_stat_activity WHERE application_name = 'quorate'"
    wait_until(lambda: not watcher.execute(backends).rowcount)
    holder.execute("ROLLBACK")
    assert journals.pen().append() == 2


def test_a_later_report_replaces_the_ports_of_the_first(journals):
    pen = journals.pen()
    for ports in ("{}", '{"warnings": ["the CA \'a\' ends"]}', "{}"):
        pen.look(Report(pen.id, "p", "p:1", "standby", "", 1, CLUSTER, 0, 0, ports=ports))
        assert [(row.address, row.ports) for row in pen.look().reports] == [("p:1", ports)]
