"""What operators read about a cluster whose data is in a database, for states that are slow to bring
about."""

from types import SimpleNamespace

import msgspec
import pytest

from quorate.ops.commands.cluster.condition import format_title
from quorate.ops.commands.cluster.top_page import format_heading
from quorate.primitives.levels import LEVEL
from quorate.router.wire.status import Database
from quorate.shards.engine.admin.cluster_admin import ClusterAdministration, Refusal
from quorate.shards.frontends.monitoring.dashboard.overview import Overview
from quorate.shards.frontends.monitoring.database import DatabaseProcess, journal_bound
from quorate.shards.frontends.monitoring.health import format_standby_page, run_standby_checks
from quorate.shards.frontends.monitoring.metrics import DATABASE_FAMILIES, DatabaseMeasurement
from quorate.shards.frontends.monitoring.observer import PollResult
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.replica.system.known_cluster import KnownCluster
from quorate.shards.replica.telemetry.counts import DurationHistogram
from quorate.shards.storage.database import full_disk
from quorate.shards.storage.database.growth import VACUUM_MS, Growth
from quorate.shards.storage.database.journal import JournalState, Record, Report, find_takeover_obstacle
from quorate.shards.storage.database.ports import Ports
from quorate.shards.storage.database.precedence import TakeoverPriority
from quorate.shards.storage.database.roles import RoleSettings
from tests.helpers.devprocess import ROOT
from tests.helpers.planned_clusters import founded
from tests.unit.shards.frontends.monitoring.node_answers import answer

pytestmark = pytest.mark.interpreted
HEAD = Record(9, bytes(16), bytes(16), 1, 1)
MIB = 1 << 20


def report(name, role="standby", **fields):
    return Report(name.encode(), name, f"{name}:1", role, "1.0", LEVEL, bytes(16), 9, 9)._replace(**fields)


def described(*others, size=MIB, **fields):
    """What the process p0 says while these other processes are listed."""
    roles = SimpleNamespace(
        **{
            "id": b"p0",
            "settings": RoleSettings("p0", "p0:1"),
            "role": "active",
            "problem": "",
            "lost_writes": "",
            "takeovers": 1,
            "errors": 0,
            "overdue_ms": 0,
            "recent_commits_us": [],
            "growth": Growth(),
            "journal_state": JournalState(HEAD, 0, 1, False, size, [report("p0"), *others]),
            "follower": SimpleNamespace(is_whole=True, cache=SimpleNamespace(copy_bytes=10 * MIB)),
            **fields,
        }
    )
    return DatabaseProcess(roles, lambda: "db:5432/app", "quorate").describe()


def health(database, slow=(), **fields):
    """The reasons by their texts, for a cluster that was restored from three Raft nodes."""
    node = {"node": 4, "name": "database", "client": "p0:1", "level": LEVEL, "state": "active", "labels": {}}
    cluster = {
        "nodes": [{**node, "replicas": 1}],
        "level": LEVEL,
        "replicas": 3,
        "nodes_left": 3,
        "paused": False,
        "moves": [],
        "balancing": False,
        "slots_left": 0,
        "changing_groups": 0,
        **fields,
    }
    said = answer((0, "leader", 4))
    said["status"] |= {"database": database, "nodes": [node]}
    said["journal"]["slow"] = list(slow)
    sections = Overview("database").take(100, [node], {4}, PollResult({4: said}, cluster, replicas={0: [4]}))
    return {reason["text"]: reason for reason in sections["health"]}


def states(database):
    return [(one["name"], one["state"]) for one in database["processes"]]


def test_the_description_fits_its_declared_type():
    database = described(report("p1"))
    assert msgspec.convert(database, Database) == database


def test_an_active_process_with_a_standby_is_healthy_although_it_is_the_only_node():
    assert health(described(report("p1"))) == {}


def test_a_cluster_on_a_database_rebalances_only_if_slots_are_to_move():
    assert health(described(report("p1")), balancing=True) == {}
    assert list(health(described(report("p1")), slots_left=3)) == ["The cluster is rebalancing."]


@pytest.mark.parametrize(
    ("other", "state", "reason"),
    [
        (report("p1", silent_ms=12_000), "silent", "p1 has not reported for 12 s."),
        (report("p1", "active", silent_ms=12_000), "silent", "p1 has not reported for 12 s."),
        (report("p1", lag_ms=8000), "lagging", "p1 is 8 s behind the journal."),
        (report("p1", "loading", lag_ms=8000), "loading", "p1 is still loading its cache."),
        (report("p1", "active", silent_ms=2500), "deposed", None),
    ],
)
def test_only_a_standby_that_reports_and_has_caught_up_counts(other, state, reason):
    database = described(other)
    assert states(database) == [("p0", "active"), ("p1", state)]
    assert list(health(database)) == ["No standby could take over at once.", *filter(None, [reason])]
    status = {"database": database, "nodes": [], "health": [], "led": {"groups": 1, "leaderless": []}}
    assert "p0 is active, no standby ready" in format_title(status)


def test_a_standby_that_lacks_a_machine_of_the_active_process_does_not_count():
    has, lacks = (Ports({}, None, b"", machines=machines).encode() for machines in (("Tally 1",), ()))
    reports = [report("p0", "active", ports=has), report("p1", ports=lacks), report("p2", ports=has)]
    database = described(journal_state=JournalState(HEAD, 0, 1, False, MIB, reports))
    assert states(database) == [("p0", "active"), ("p1", "unfit"), ("p2", "standby")]
    assert list(health(database)) == ["p1 lacks the machine Tally 1."]


def knowing(name, machines, role="standby", **fields):
    return report(name, role, ports=Ports({}, None, b"", machines=tuple(machines)).encode(), **fields)


@pytest.mark.parametrize(("machines", "lacked"), [("", ["A"]), ("A", [])])
def test_a_new_standby_knows_what_it_lacks_before_its_next_report(machines, lacked):
    reports = [knowing("p0", "A", "active"), knowing("p1", "", "loading")]
    roles = SimpleNamespace(id=b"p1", role="standby", ports=knowing("p1", machines).ports)
    roles.journal_state = JournalState(HEAD, 0, 1, False, MIB, reports)
    assert DatabaseProcess(roles, str, "quorate").lacked_machines == lacked


def test_an_active_process_warns_that_it_lacks_a_machine_of_another():
    def warning(*reports):
        journal_state = JournalState(HEAD, 0, 1, False, MIB, reports)
        roles = SimpleNamespace(id=b"p0", role="active", journal_state=journal_state)
        return DatabaseProcess(roles, str, "quorate").warning

    assert "p0 lacks the machine A of p1" in warning(knowing("p0", "", "active"), knowing("p1", "A"))
    assert not warning(knowing("p0", "A", "active"), knowing("p1", ""))


@pytest.mark.parametrize(
    ("active", "own", "other", "gives_way"),
    [
        ("A", "", knowing("p2", "A"), True),
        ("A", "BC", knowing("p2", "A"), True),
        ("", "", knowing("p2", "A"), True),
        ("A", "A", knowing("p2", "BC"), False),
        ("A", "", knowing("p2", ""), False),
        ("A", "", knowing("p2", "A", "loading"), False),
        ("A", "", knowing("p2", "A", silent_ms=4000), False),
        ("A", "", knowing("p2", "A", lag_ms=8000), False),
    ],
)
def test_a_standby_gives_way_to_a_ready_one_with_better_machines(active, own, other, gives_way):
    standbys = [knowing("p1", own), other]
    roles = SimpleNamespace(id=b"p1", settings=RoleSettings("p1", "p1:1"))
    precedence = TakeoverPriority(roles)
    for reports in ([knowing("p0", active, "active"), *standbys], standbys):  # It stops, and is not listed.
        roles.journal_state = JournalState(HEAD, 0, 1, False, MIB, reports)
        precedence.check()
        assert roles.gives_way == gives_way


@pytest.mark.parametrize("text", ["", "src=x>", "[]", '{"key": 1}', '{"ports": 1}', '{"machines": 1}'])
def test_a_row_that_no_process_has_written_is_listed_without_ports(text):
    assert states(described(report("p1", ports=text))) == [("p0", "active"), ("p1", "standby")]


def test_a_full_disk_ends_the_active_process_only_if_a_standby_has_its_machines(monkeypatch):
    monkeypatch.setitem(full_disk.GRACE_S_BY_ROLE, "active", 0)
    has, lacks = (Ports({}, None, b"", machines=machines).encode() for machines in (("Tally 1",), ()))
    reports = [report("p0", "active", ports=has), report("p1", ports=lacks)]
    store = SimpleNamespace(space=SimpleNamespace(free=0, reserve=MIB))
    disk = full_disk.FullDiskMonitor(
        SimpleNamespace(
            id=b"p0",
            role="active",
            problem="",
            journal_state=JournalState(HEAD, 0, 1, False, MIB, reports),
            follower=SimpleNamespace(cache=SimpleNamespace(store=store)),
        )
    )
    disk.check()
    reports.append(report("p2", ports=has))
    with pytest.raises(StoreFailed, match="another process serves"):
        disk.check()


def test_a_process_that_was_started_again_hides_its_former_start_but_no_namesake():
    former, moved = report("p1", silent_ms=3000), report("p1", address="old:1", silent_ms=9000)
    assert states(described(former, moved, report("p1"))) == [("p0", "active"), ("p1", "standby")]
    assert described(report("p1"), report("p1", address="other:1"))["standbys"] == 2


def test_lost_writes_and_an_unusable_database_are_bad():
    found = health(described(report("p1"), problem="database db: gone", lost_writes="a client has seen more"))
    assert [(one["weight"], one["more"]) for one in found.values()] == [
        ("bad", "A client has seen more."),
        ("bad", "Database db: gone."),
    ]


def test_the_journal_may_take_twice_the_bound_that_the_manual_states():
    page = " ".join((ROOT / "docs" / "run" / "postgres.md").read_text(encoding="utf-8").split())
    assert f"{journal_bound(1) - journal_bound(0)} times the store plus {journal_bound(0) // MIB} MiB" in page
    growth, most = Growth(), 2 * journal_bound(10 * MIB, 50 * MIB)
    growth.note(0, MIB)
    growth.entered_bytes = 50 * MIB
    growth.note(VACUUM_MS, most)
    assert health(described(report("p1"), size=most, growth=growth)) == {}
    [text] = health(described(report("p1"), size=most + 1, growth=growth))
    assert "over twice its bound" in text
    growth.entered_bytes = 60 * MIB
    growth.note(2 * VACUUM_MS, most)  # The dump has ended, and its space is used again.
    assert growth.recent_bytes == 50 * MIB
    assert health(described(report("p1"), size=most + 1, growth=growth)) == {}


def test_a_process_that_loads_its_cache_knows_no_bound():
    follower = SimpleNamespace(is_whole=False, cache=SimpleNamespace(copy_bytes=0))
    assert described(role="loading", follower=follower)["journal_bound_bytes"] is None


def test_an_upgrade_is_proposed_only_when_all_running_processes_know_the_level():
    older = report("p1", level=LEVEL - 1)
    assert list(health(described(older), level=LEVEL - 1)) == ["p1 runs an older release."]
    [text] = health(described(report("p1")), level=LEVEL - 1)
    assert text.startswith("All processes run the new release")


def test_an_upgrade_is_refused_while_a_running_process_lacks_the_level():
    cluster = KnownCluster(founded(1, 1, 1)._replace(level=LEVEL - 1))

    def upgrade(other):
        admin = ClusterAdministration(1, cluster, {}, {}, {}, None, None, {}, lambda: described(other))
        return admin.run(0, "upgrade", [LEVEL])

    for role in ("standby", "loading"):
        with pytest.raises(Refusal, match=f"p1 runs a release that does not know level {LEVEL}"):
            upgrade(report("p1", role, level=LEVEL - 1))
    assert upgrade(report("p1")).records
    assert upgrade(report("p1", level=LEVEL - 1, silent_ms=9000)).records


def test_slow_commits_are_not_blamed_on_a_disk():
    slow = [{"ms_ago": 1000 * ago, "calls": 1, "total_ms": 900, "sync_ms": 890} for ago in range(3)]
    [text] = health(described(report("p1")), slow)
    assert text.startswith("The commits of p0 to the database are slow")


def test_top_says_when_no_process_answers():
    shown = {"nodes": [{"up": False}], "groups": [], "entries_s": None, "cluster": None, "database": None}
    assert format_heading(shown).startswith("no process answers")


def test_only_an_objection_that_names_the_command_calls_for_recover():
    journal_state = JournalState(HEAD, 0, 1, False, 0, [])
    [family] = (one for one in DATABASE_FAMILIES if one.name == "database_needs_recover")
    for changed, needs in (
        (journal_state._replace(is_copy=True), 1),
        (journal_state._replace(timeline=2), 1),
        (journal_state._replace(reports=[report("p1", seen=10)]), 1),
        (journal_state._replace(head=HEAD._replace(timeline=0)), 0),
    ):
        status = described(role="standby", problem=find_takeover_obstacle(changed, False))
        assert family.read(DatabaseMeasurement(status, DurationHistogram())) == needs


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"role": "loading", "journal_state": None}, "It is connecting to the database.\n\n"),
        ({"role": "loading"}, "Then it can take over.\np1 (p1:1) is active."),
        (
            {"role": "standby", "problem": "gone"},
            "gone\nAt its last contact with the database, p1 (p1:1) was",
        ),
        ({"role": "active", "problem": "gone"}, "It cannot serve at present: gone\n\n"),
    ],
)
def test_a_process_without_a_node_says_why_it_waits(fields, said):
    assert said in format_standby_page(described(report("p1", "active"), **fields))


@pytest.mark.parametrize(
    ("lag_ms", "overdue_ms", "problems"),
    [(100, 0, []), (6000, 0, ["it is far behind"]), (100, 6000, ["it is far behind"])],
)
def test_a_standby_is_ready_only_while_it_keeps_up(lag_ms, overdue_ms, problems):
    journal_state = JournalState(
        HEAD, 0, 1, False, MIB, [report("p0", lag_ms=lag_ms), report("p1", lag_ms=9000)]
    )
    roles = SimpleNamespace(
        id=b"p0", role="standby", problem="", journal_state=journal_state, overdue_ms=overdue_ms, ports=""
    )
    found = run_standby_checks(DatabaseProcess(roles, str, "quorate"))
    assert [check.problem for check in found if check.problem] == problems


def test_the_certificate_warnings_of_a_standby_are_shown_with_its_name():
    ports = Ports({}, None, b"", warnings=("p1.crt ends soon",)).encode()
    assert list(health(described(report("p1", ports=ports)))) == ["p1: p1.crt ends soon."]
