"""The functions of ``schema.sql`` admit one writer, and free only what no process needs."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from quorate.bench.postgres.relay import Relay
from quorate.bench.postgres.server import url_of
from quorate.shards.database.journal import JournalError, Report, finish
from tests.helpers.chance import SEED
from tests.helpers.waiting import wait_until
from tests.postgres.journals import CLUSTER, Journals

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
        finish(pen.journal.append(head._replace(seq=3), pen.id, 2))
    assert pen.seqs() == [1, 2]


@pytest.mark.parametrize("is_pinned", [False, True], ids=["free", "pinned"])
@pytest.mark.parametrize("second_turns", [False, True], ids=["appends", "turns"])
@pytest.mark.parametrize("first_turns", [False, True], ids=["appends", "turns"])
def test_of_two_writers_that_race_one_wins_and_the_other_leaves_nothing(
    journals, first_turns, second_turns, is_pinned
):
    first, second, watcher = journals.pen(), journals.pen(), journals.session()
    base = first.copy()
    second.look()
    if is_pinned:
        journals.pin()
    first.sql("BEGIN")
    seq = first.append(b"first", turns=first_turns)
    with ThreadPoolExecutor(1) as pool:
        late = pool.submit(second.append, b"second", turns=second_turns)
        wait_until(lambda: late.done() or watcher.execute("SELECT FROM pg_locks WHERE NOT granted").rowcount)
        first.sql("COMMIT")
        with pytest.raises(JournalError):
            late.result()
    first.append(b"next")
    records = [record for record in first.records() if record.seq >= base]
    assert [record.seq for record in records] == list(range(base, seq + 2))
    assert {record.writer for record in records} == {first.id}


@pytest.mark.parametrize("copies", [0, 1, 2, 3])
def test_a_writer_with_an_old_snapshot_is_refused_whatever_was_truncated_since(journals, copies):
    pen, stale = journals.pen(), journals.pen()
    pen.copy()
    stale.look()
    stale.sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    for _ in range(copies):
        pen.copy()
    pen.append()
    before = journals.parts()
    with pytest.raises(JournalError):
        stale.append(turns=True)
    assert journals.parts() == before


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("isolation", ISOLATIONS)
def test_writers_that_race_all_the_time_get_each_number_once(journals, isolation):
    journals.set_for_the_role(f"default_transaction_isolation = '{isolation}'")

    def write(number):
        pen, chance, won = journals.pen(), random.Random(f"{SEED} {number}"), []
        report = Report(pen.id, f"p{number}", "", "standby", "", 1, CLUSTER, 0, 0)
        assert pen.sql("SHOW transaction_isolation") == [[isolation.encode()]]
        for _ in range(500):
            try:
                pen.look(report)
                won.append((pen.append(turns=not chance.randrange(5)), pen.id))
            except JournalError:
                continue  # Another writer has won.
            if len(won) == 10:
                break
        return won

    with ThreadPoolExecutor(3) as pool:
        won = sorted(one for ones in pool.map(write, range(3)) for one in ones)
    assert [seq for seq, _ in won] == list(range(2, 32))
    assert [(record.seq, record.writer) for record in journals.pen().records()[1:]] == won


def test_a_turn_frees_only_what_lies_before_the_last_whole_copy(journals):
    pen = journals.pen()
    first = pen.copy()
    assert pen.seqs() == [1, 2, 3]
    second = pen.copy()
    assert pen.seqs() == list(range(first, second + 2))
    for _ in range(3):  # Writers die before their copies are whole.
        last = pen.append(turns=True)
        assert pen.seqs() == list(range(second, last + 1))
    whole = pen.copy()
    last = pen.append(turns=True)
    assert pen.seqs() == [whole, whole + 1, last]


def test_a_part_stays_while_it_has_the_first_record_of_the_last_copy(journals):
    pen = journals.pen()
    base = pen.append()
    pen.append(turns=True, base=base)
    last = pen.append(turns=True)
    assert pen.seqs() == list(range(1, last + 1))


def test_a_dump_keeps_its_records_while_the_journal_turns_in_two_further_parts(journals):
    pen = journals.pen()
    pen.copy()
    pen.copy()
    before, dump = journals.parts(), journals.pin()
    dumped = f"SELECT seq FROM {journals.schema}.journal WHERE body IS NOT NULL ORDER BY 1"
    seqs = dump.execute(dumped).fetchall()
    *_, former, last = (pen.copy() for _ in range(6))
    assert journals.parts() == {**before, 2: [former, former + 1], 3: [last, last + 1]}
    assert dump.execute(dumped).fetchall() == seqs

    dump.execute("ROLLBACK")
    *_, former, last = (pen.copy() for _ in range(2))
    assert journals.parts() == {0: [former, former + 1], 1: [last, last + 1]}


def test_what_a_dump_has_kept_from_a_turn_is_freed_without_another_turn(journals):
    pen = journals.pen()
    pen.copy()
    dump = journals.pin()
    *_, former, last = (pen.copy() for _ in range(2))
    dump.execute("ROLLBACK")
    wait_until(lambda: pen.append() and pen.seqs()[0] == former)
    assert pen.seqs() == list(range(former, pen.last.seq + 1))

    dump = journals.pin()  # Each turn meets a dump.
    pen.copy()
    dump.execute("ROLLBACK")
    wait_until(lambda: pen.append() and sorted(journals.parts()) == [0, 1, 3, 4])
    assert pen.seqs() == list(range(last, pen.last.seq + 1))


def test_no_part_is_dropped_under_a_dump_that_has_not_taken_its_locks_yet(journals):
    pen, dump = journals.pen(), journals.pin()
    pen.copy()
    pen.copy()
    dump.execute("ROLLBACK")
    starting = journals.session("pg_dump")
    *_, former, last = (pen.copy() for _ in range(2))
    assert journals.parts() == {0: [former, former + 1], 1: [last, last + 1], 2: [], 3: []}
    starting.close()
    wait_until(lambda: pen.copy() and sorted(journals.parts()) == [0, 1])


def test_a_turn_that_gets_no_new_part_goes_on_in_the_present_one(journals):
    pen, vacuum = journals.pen(), journals.session()
    vacuum.execute(f"BEGIN; LOCK {journals.schema}.journal IN SHARE UPDATE EXCLUSIVE MODE")
    pen.copy()
    assert journals.parts() == {0: [1, 2, 3], 1: []}


def test_a_writer_that_wakes_after_its_part_was_truncated_is_refused(journals):
    frozen, pen = journals.pen(), journals.pen()
    frozen.append()
    pen.look()
    for _ in range(3):
        pen.copy()
    before = journals.parts()
    assert frozen.last.seq + 1 < pen.seqs()[0]
    for turns in (False, True):
        with pytest.raises(JournalError, match="does not end with the record"):
            frozen.append(turns=turns)
    assert journals.parts() == before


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
