"""The soak's own judgements notice planted faults."""

from __future__ import annotations

import mmap
import os
from itertools import islice
from random import Random
from tempfile import TemporaryFile

import pytest

from quorate import blocking
from quorate.primitives.registry import TYPES
from tests.helpers.chance import SEED
from tests.scenarios.soak.contents import READERS, contents, differences
from tests.scenarios.soak.events import REPEATED, UPGRADE, cycles
from tests.scenarios.soak.findings import Findings
from tests.scenarios.soak.levelling import Measurements
from tests.scenarios.soak.run import PROGRESS, omitted, stalled

RUN_S = 7200


def problems_of(unit, value_at, until_s=RUN_S):
    measured = Measurements()
    for at_s in range(0, until_s, 5):
        measured.add("n1", unit, at_s, value_at(at_s))
    return [*measured.problems(RUN_S, ["n1"])]


@pytest.mark.parametrize(
    ("unit", "value_at"),
    [
        ("MiB of memory", lambda at_s: 300 + at_s / 60),
        ("MiB of memory", lambda at_s: 300 + max(0, at_s - 5400) / 20),
        ("descriptors", lambda at_s: 100 + at_s // 120),
        ("MiB on disk", lambda at_s: 200 + at_s % 600 / 6 + at_s / 10),
        ("rows", lambda at_s: 20_000 + 3 * at_s),
    ],
    ids=["a MiB a minute", "a late leak", "a socket in two minutes", "behind compactions", "leftover rows"],
)
def test_a_leak_does_not_level_off(unit, value_at):
    [problem] = problems_of(unit, value_at)
    assert "n1 does not level off" in problem


@pytest.mark.parametrize(
    ("unit", "value_at"),
    [
        ("MiB of memory", lambda at_s: 150 + min(at_s, 3000) / 15),
        ("descriptors", lambda at_s: 500 if 7000 < at_s < 7100 else 100),
        ("MiB on disk", lambda at_s: 200 + at_s % 700 / 4),
    ],
    ids=["warm-up", "a burst", "compactions"],
)
def test_what_is_bounded_levels_off(unit, value_at):
    assert problems_of(unit, value_at) == []


def test_what_was_not_measured_does_not_pass():
    assert problems_of("rows", lambda _: 1, until_s=5000) == ["n1: a quarter has no sample of rows"]
    assert problems_of("rows", lambda _: 1, until_s=0) == ["n1 was never measured"]


@pytest.mark.skipif(not os.path.isdir("/proc/self/fd"), reason="needs Linux")
def test_the_samples_see_memory_descriptors_and_files(tmp_path):
    measured = Measurements()

    def sample(*quarters):
        for quarter in quarters:
            measured.add_processes("n1", quarter, [os.getpid()])
            measured.add_directory("n1", quarter, tmp_path)

    sample(1, 2)
    leaked = [os.open(os.devnull, os.O_RDONLY) for _ in range(20)]
    (tmp_path / "store").mkdir()
    leaked += [os.open(tmp_path / "store" / f"{number}.sst", os.O_CREAT) for number in range(3)]
    (tmp_path / "store" / "0.sst").unlink()
    with (tmp_path / "store" / "log").open("wb") as file:
        file.truncate(32 << 20)
    # New pages, since the allocator may reuse resident ones that an earlier test has freed.
    with mmap.mmap(-1, 64 << 20, mmap.MAP_PRIVATE) as pages:
        pages[:: mmap.PAGESIZE] = b"x" * (len(pages) // mmap.PAGESIZE)
        sample(3)
    for descriptor in leaked:
        os.close(descriptor)
    growth = {unit: figures[3] - figures[2] for (_, unit), figures in measured.quarters(4).items()}
    assert growth["MiB of memory"] > 32
    assert growth["descriptors"] > 10
    assert growth["open tables"] == 2
    assert growth["MiB on disk"] == 32


@pytest.mark.skipif(not os.path.isdir("/proc/self/fd"), reason="needs Linux")
def test_the_pages_of_a_mapped_file_do_not_count_as_memory():
    measured = Measurements()
    with TemporaryFile() as file:
        file.truncate(64 << 20)
        measured.add_processes("n1", 2, [os.getpid()])
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as pages:
            assert not any(pages[:: mmap.PAGESIZE])
            measured.add_processes("n1", 3, [os.getpid()])
    *_, before, after = measured.quarters(4)["n1", "MiB of memory"]
    assert after - before < 32


def test_the_first_cycle_has_every_event_and_upgrades_in_order():
    first, second = islice(cycles(Random(SEED)), 2)
    assert omitted(first) == []
    assert [one for one in first if one in UPGRADE] == [*UPGRADE]
    assert sorted(second) == sorted(REPEATED)
    for at, event in enumerate(first):
        assert omitted(first[:at] + first[at + 1 :]) == [event]


def test_one_kind_of_client_without_progress_is_named():
    assert stalled({"Go": 7, "Java": 7}, {"Go": 7 + PROGRESS, "Java": 8}) == ["Java"]


def test_a_lost_write_is_a_problem_and_keeps_its_history(tmp_path):
    history, findings = tmp_path / "lost.jsonl", Findings()
    history.write_text(
        '{"format": "quorate-history", "version": 1}\n'
        '{"type":"invoke","process":"a","time_us":1,"kind":"map","name":"m","op":"put","args":["k",5]}\n'
        '{"type":"ok","process":"a","time_us":2,"result":17}\n'
        '{"type":"invoke","process":"a","time_us":3,"kind":"map","name":"m","op":"get","args":["k"]}\n'
        '{"type":"ok","process":"a","time_us":4,"result":null}\n'
    )
    findings.judge(history)
    assert "is violation" in findings.problems[0]
    assert history.exists()


def test_the_comparison_knows_every_type():
    assert READERS.keys() == {type.name for type in TYPES}


def test_an_empty_cluster_proves_no_restore():
    assert any(differences({}, {}))


@pytest.mark.cluster
def test_the_comparison_names_each_planted_difference(node):
    with blocking.connect(node.url) as client:
        users, jobs = client.map("users", namespace="shop", partitions=2), client.queue("jobs")
        users.put_many({"ann": 1, "bob": 2})
        jobs.offer_many([1, 2])
        client.etcd().put("key", "value")
        client.together("order").counter("stock").add(3)
        client.value("gone").set(1)
        for fault, named in [
            (lambda: users.remove("bob"), "map 'users' in 'shop' was"),
            (lambda: users.put("ann", 1), "map 'users' in 'shop' was"),  # Only the revision differs.
            (lambda: jobs.offer(jobs.poll()), "queue 'jobs' in '' was [1, 2], and is [2, 1]"),
            (lambda: client.etcd().put("key", "other"), "etcd 'etcd' in '' was"),
            (lambda: client.together("order").counter("stock").add(1), "stock' in '' was 3, and is 4"),
            (client.value("gone").delete, "value 'gone' in '' is missing"),
            (lambda: client.list("new").append(1), "list 'new' in '' has appeared"),
        ]:
            saved = contents(client)
            assert [*differences(saved, contents(client))] == []
            fault()
            [found] = differences(saved, contents(client))
            assert named in found
