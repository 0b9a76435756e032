"""``quorate bench run`` with Quorate on PostgreSQL, and with PostgreSQL alone."""

import os
import subprocess
import tempfile
from pathlib import Path

import msgspec
import pytest

from quorate.bench.load.peers import postgres_subjects
from quorate.bench.load.peers.postgres_subjects import CALLERS_MAX, ON_POSTGRES, POSTGRES_WORKLOADS
from quorate.bench.load.runs.results import Load, Shape, read_run
from quorate.bench.verify.postgres.server import VARIABLE
from tests.helpers.devprocess import environment, quorate
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]
QUORATE_POSTGRES, POSTGRES = ON_POSTGRES


@pytest.fixture
def data():
    """A directory that PostgreSQL's user may enter, unlike those of pytest."""
    if reason := POSTGRES.why_unavailable():
        pytest.skip(reason)
    with tempfile.TemporaryDirectory() as name:
        os.chmod(name, 0o755)
        yield Path(name)


def bench(data, *options):
    file = data / "run.json"
    done = quorate(
        "bench",
        "run",
        *options,
        "--seconds",
        "1s",
        "--warm-up",
        "100ms",
        "--output",
        str(file),
        "--data",
        str(data),
        timeout=3 * GUARD_S,
    )
    assert done.returncode == 0, done.stderr
    assert list(data.iterdir()) == [file], "clusters leave nothing behind"
    return read_run(file)


def test_one_run_compares_both_with_a_single_node(data):
    subjects = "quorate-postgres,quorate-one,postgres"
    run = bench(data, "--subjects", subjects, "--workloads", "write", "--callers", "64")
    assert {one.shape for one in run.measurements} == {Shape(workload="write", callers=64, nodes=1)}
    assert [one.load.errors for one in run.measurements] == [0, 0, 0]
    assert [len(one.cost.resident_mb) for one in run.measurements] == [2, 1, 0]
    alone = run.measurements[-1]
    assert alone.cost.written_bytes > 128 * alone.load.operations, "PostgreSQL's first process writes nothing"


def test_watchers_and_the_kill_find_the_active_process(data):
    run = bench(data, "--subjects", "quorate-postgres", "--workloads", "fanout,recovery", "--groups", "2")
    fanout, recovery = run.measurements
    assert fanout.load.operations > 0
    assert recovery.cost is None, "a process was replaced"
    assert recovery.load.errors == 0
    assert min(recovery.load.extra["gap_s"], recovery.load.extra["serving_s"]) > 0


def test_each_call_of_postgresql_alone_is_a_durable_statement(data):
    cluster = POSTGRES.start(data / "cluster", 3, 16)
    try:
        assert cluster.server.data.is_relative_to(data.resolve())
        for setting in ("fsync", "synchronous_commit", "full_page_writes"):
            assert cluster.server.sql(f"SHOW {setting}") == "on"
        loads = {}
        for workload in sorted(POSTGRES_WORKLOADS):
            shape = Shape(workload=workload, callers=110 if workload == "write" else 4, keys=20)
            done = subprocess.run(
                POSTGRES.load(cluster, shape, 0.3, 0.0),
                capture_output=True,
                text=True,
                env=environment(),
                timeout=GUARD_S,
                check=False,
            )
            assert done.returncode == 0, done.stderr
            loads[workload] = msgspec.json.decode(done.stdout.splitlines()[-1], type=Load).operations
        assert cluster.server.sql("SELECT count FROM bench_counts") == str(loads["counter"])
        assert cluster.server.sql("SELECT count(*), min(length(value)) FROM bench_entries") == "20|128"
        with pytest.raises(RuntimeError, match="each needs a process"):
            POSTGRES.load(cluster, Shape(workload="write", callers=CALLERS_MAX + 1), 0.3, 0.0)
    finally:
        cluster.stop()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs PostgreSQL as another user")
def test_a_directory_that_postgresql_may_not_enter_is_named(data):
    data.chmod(0o700)
    with pytest.raises(RuntimeError, match=f"may not enter {data.resolve()}: name another --data"):
        QUORATE_POSTGRES.start(data / "cluster", 3, 2)


@pytest.mark.parametrize("subject", ON_POSTGRES, ids=lambda subject: subject.name)
def test_what_is_missing_is_named_with_the_remedy(subject, tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, str(tmp_path))
    assert f"has no initdb: set {VARIABLE}" in subject.why_unavailable()
    (tmp_path / "initdb").touch()
    monkeypatch.setattr(postgres_subjects, "find_spec", lambda name: None)
    assert "psycopg is not installed: install Quorate again" in subject.why_unavailable()
    monkeypatch.setattr(postgres_subjects, "programs", lambda: None)
    assert "apt-get install postgresql" in subject.why_unavailable()
