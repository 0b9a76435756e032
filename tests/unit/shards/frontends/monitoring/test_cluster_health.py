"""Whether the cluster is healthy, as ``quorate status`` and the dashboard tell it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import pytest

from quorate.ops.cli.exits import UNAVAILABLE, Failure
from quorate.ops.commands.cluster.condition import HealthCheck, format_title
from quorate.ops.commands.cluster.status import check_leaders, check_replicas
from quorate.primitives.errors import Unavailable
from quorate.router.links.tlslink import NEEDS_TLS
from quorate.router.tls import CLOSED_EARLY, NO_TLS_TEXT
from quorate.router.tls.certificates import _ALERTS, REVOKED
from quorate.shards.engine.health.verdict import collect_findings
from quorate.shards.engine.health.wording import Reason
from quorate.shards.frontends.monitoring.dashboard.overview import Overview
from quorate.shards.frontends.monitoring.observer import PollResult
from tests.unit.shards.frontends.monitoring.node_answers import NODE, answer

NODES = [
    {"node": node, "name": f"n{node}", "client": f"n{node}:1", "connected": node < 3} for node in range(1, 6)
]


def overview(answers: Mapping[int, Any], replicas: Mapping[int, Sequence[int]]) -> Overview:
    found = Overview("n1")
    found.take(0, NODES, {1, 2}, PollResult(answers, replicas=replicas))
    return found


def test_a_group_that_only_other_nodes_have_counts_as_leaderless() -> None:
    """Group 7 has a majority on lost nodes, and group 8 all its replicas."""
    answers = {1: answer((0, "leader", 1)), 2: answer((0, "follower", 1), (7, "candidate", None))}
    found = overview(answers, {0: (1, 2, 3, 4, 5), 7: (2, 3, 4), 8: (3, 4, 5)})
    assert found.led == {0: True, 7: False, 8: False}
    bad = [reason["text"] for reason in found.sections["health"] if reason["weight"] == "bad"]
    assert "2 groups (7, 8) have no leader." in bad


@pytest.mark.parametrize(("name", "is_named"), [("n2.3", False), ("rack.3", True)])
def test_a_node_whose_name_was_taken_is_never_to_be_started_again(name: str, is_named: bool) -> None:
    """Group 0 has no leader that could tell which nodes are lost."""
    found = Overview("n1")
    nodes = [*NODES[:2], {**NODES[2], "name": name}, NODES[3]]
    found.take(0, nodes, {1, 2}, PollResult({1: answer((0, "follower", None))}, replicas={0: (1, 3, 4)}))
    (away,) = [one["text"] for one in found.sections["health"] if "not responding" in one["text"]]
    assert (name in away, "n4" in away) == (is_named, True)


def test_a_leader_that_is_slow_to_answer_still_leads() -> None:
    found = overview({1: answer((3, "follower", 2))}, {3: (1, 2), 4: (2, 3)})
    assert found.led == {3: True, 4: True}


@pytest.mark.parametrize("asked", [1, 3])
def test_a_cut_link_is_named_at_every_node_and_no_node_may_stop_or_be_replaced(asked: int) -> None:
    connected = {1: {1, 3}, 2: {2, 3}, 3: {1, 2, 3}}
    answers = {node: answer((1, "leader" if node == 3 else "follower", 3)) for node in connected[asked]}
    for node, one in answers.items():
        one["status"]["nodes"] = [{"node": peer, "connected": peer in connected[node]} for peer in connected]
    found = Overview(f"n{asked}")
    found.take(0, NODES[:3], connected[asked], PollResult(answers, replicas={1: (1, 2, 3)}))
    assert found.incomplete == [1]
    (reason,) = [one for one in found.sections["health"] if one["weight"] == "warning"]
    assert {"n1", "n2", "both", "up"} <= set(reason["text"].split())
    assert "replace" not in reason["more"]


def test_another_node_may_stop_only_while_every_replica_is_up_and_has_caught_up() -> None:
    """Group 2 has a replica that is behind, group 3 one on a silent node, and group 4 one that is missing."""
    ahead, behind = answer((1, "leader", 1), (2, "leader", 1)), answer((1, "follower", 1), (2, "follower", 1))
    ahead["status"]["groups"][1].update(commit=5000, applied=5000)
    found = overview({1: ahead, 2: behind}, {1: (1, 2), 2: (1, 2), 3: (1, 3), 4: (1, 2)})
    assert found.incomplete == [2, 3, 4]
    check_replicas({"led": {"incomplete": []}})
    with pytest.raises(Failure, match="behind in group 2, 3") as failure:
        check_replicas({"led": {"incomplete": [2, 3]}})
    assert failure.value.code == UNAVAILABLE


def test_nodes_of_an_older_release_are_named() -> None:
    nodes = [{**node, "level": {1: 17, 2: 16, 3: None}.get(node["node"])} for node in NODES[:3]]
    found = Overview("n1")
    answers = {1: answer((0, "leader", 1)), 2: answer((0, "follower", 1))}
    found.take(0, nodes, {1, 2}, PollResult(answers, replicas={0: (1, 2, 3)}))
    health = {reason["text"]: reason["weight"] for reason in found.sections["health"]}
    assert health == {"n2 runs an older release.": "info", "n3 is not responding.": "warning"}


def test_after_an_upgrade_of_all_nodes_the_last_step_is_named() -> None:
    cluster = {
        "nodes": [],
        "moves": [],
        "paused": False,
        "balancing": False,
        "slots_left": 0,
        "changing_groups": 0,
        "replicas": 0,
    }
    for levels, level, is_named in (((5, 5), 4, True), ((5, 5), 5, False), ((5, 4), 4, False)):
        nodes = [{**node, "level": known} for node, known in zip(NODES, levels, strict=False)]
        found = Overview("n1")
        answers = {1: answer((0, "leader", 1)), 2: answer((0, "follower", 1))}
        found.take(0, nodes, {1, 2}, PollResult(answers, {**cluster, "level": level}, replicas={0: (1, 2)}))
        texts = [reason["more"] for reason in found.sections["health"]]
        assert any(text.startswith("`quorate cluster upgrade` switches") for text in texts) == is_named


def test_status_fails_if_any_group_of_the_cluster_has_no_leader() -> None:
    """Whichever node answers."""
    status = {"ready": True, "nodes": NODES, "health": [], "led": {"groups": 9, "leaderless": [7, 8]}}
    with pytest.raises(Failure, match="no leader in group 7, 8") as failure:
        check_leaders(status)
    assert failure.value.code == UNAVAILABLE
    assert format_title(status).endswith("2 of 5 nodes up, 7 of 9 groups with a leader.")
    check_leaders({**status, "led": {"groups": 9, "leaderless": []}})


def test_status_says_why_it_fails_if_only_the_node_that_answers_knows_no_leader() -> None:
    with pytest.raises(Failure, match="node 2 is not ready") as failure:
        check_leaders({"node": 2, "ready": False, "led": {"groups": 9, "leaderless": []}})
    assert failure.value.code == UNAVAILABLE


def test_a_status_that_fails_does_not_call_the_cluster_healthy() -> None:
    unready = answer((0, "follower", 2))
    unready["status"]["ready"] = False
    found = Overview("n1")
    found.take(
        0, NODES[:2], {1, 2}, PollResult({1: unready, 2: answer((0, "leader", 2))}, replicas={0: (1, 2)})
    )
    assert [one["text"] for one in found.sections["health"]] == ["The node that answers is not ready."]


@pytest.mark.parametrize(
    ("told", "weight", "may_stop"),
    [
        ({"misplaced": {"hosts": [1]}}, "warning", False),
        ({"misplaced": {"copies": [1]}}, "warning", False),
        ({"misplaced": {"zones": [1]}}, "warning", True),
        ({"changing": [1]}, "info", False),
    ],
)
def test_a_group_that_is_not_in_place_is_named(told, weight, may_stop) -> None:
    leader = answer((1, "leader", 2))
    leader["status"].update(told)
    found = Overview("n1")
    found.take(
        0, NODES[:2], {1, 2}, PollResult({1: answer((1, "follower", 2)), 2: leader}, replicas={1: (1, 2)})
    )
    [reason] = found.sections["health"]
    assert (reason["weight"], reason["text"][:8], not found.incomplete) == (weight, "Group 1:", may_stop)


@pytest.mark.parametrize(
    ("reached", "said"),
    [
        (5, ["n2 is not catching up: group 1."]),
        (9, ["Group 1: a replica is catching up or moving, led by n1."]),
        (10, []),
    ],
)
def test_a_replica_must_reach_what_was_committed_a_while_ago(reached, said) -> None:
    found = Overview("n1")
    for now_s, commit, applied in ((0, 10, 5), (3, 20, reached)):
        leader, follower = answer((1, "leader", 1)), answer((1, "follower", 1))
        leader["status"]["groups"][0].update(commit=commit, applied=commit)
        follower["status"]["groups"][0].update(commit=applied, applied=applied)
        found.take(now_s, NODES[:2], {1, 2}, PollResult({1: leader, 2: follower}, replicas={1: (1, 2)}))
    assert found.incomplete == found.progress.unproven_groups == [1] * len(said)
    assert [one["text"] for one in found.sections["health"]] == said


def test_a_replica_that_receives_a_snapshot_is_late_but_not_stuck() -> None:
    found = Overview("n1")
    for now_s, parts, is_stuck in ((0, 1, False), (5, 90, False), (10, 180, False), (15, 180, True)):
        leader, follower = answer((1, "leader", 1)), answer((1, "follower", 1))
        leader["status"]["groups"][0].update(commit=500, applied=500)
        follower["status"]["groups"][0]["snapshots"] = [{"from": 1, "index": 500, "parts": parts}]
        follower["status"]["copies"] = [
            {"group": 1, "move": None, "bytes": 600 << 20, "copied": parts << 20, "waits": False}
        ]
        found.take(now_s, NODES[:2], {1, 2}, PollResult({1: leader, 2: follower}, replicas={1: (1, 2)}))
        said = {one["text"]: one["more"] for one in found.sections["health"]}
        assert said["n2 is receiving the data of group 1."] == f"Copied: {parts} of 600 MiB."
        assert ("n2 is not catching up: group 1." in said) == is_stuck
        assert found.incomplete == [1] * (now_s > 0)


def test_no_node_may_stop_while_another_has_a_full_disk() -> None:
    full = {**answer((1, "follower", 1)), "problems": [["disk", "it is full"]]}
    assert overview({1: answer((1, "leader", 1)), 2: full}, {1: (1, 2)}).incomplete == [1]


def test_no_replacement_is_advised_for_a_node_that_a_group_needs_for_its_majority() -> None:
    for leader, word in ((1, "member replace n3"), (None, "old data")):
        found = overview({node: answer((1, "follower", leader)) for node in (1, 2)}, {1: (1, 3, 4)})
        [advice] = [one["more"] for one in found.sections["health"] if "not responding" in one["text"]]
        assert (word in advice, "replace " in advice) == (True, bool(leader))


@pytest.mark.parametrize("is_connected", [True, False])
@pytest.mark.parametrize(
    ("told", "expected"),
    [("2.1", "2.1"), ("", None), ([7], None), ("1\x1b[2J\n", "1?[2J?"), ("9" * 10_000, "9" * 39 + "…")],
    ids=["plain", "empty", "no text", "control characters", "long"],
)
async def test_the_version_of_a_peer_is_one_short_line_also_behind_a_broken_link(
    told: Any, expected: str | None, is_connected: bool
) -> None:
    class Connected:
        async def admin(self, operation, *arguments):
            if operation != "observe":
                raise Unavailable("no answer")
            found = answer()
            return {**found, "release": told, "journal": {**found["journal"], "boot": "b", "last": 0}}

        async def shard_map(self):
            raise Unavailable("no answer")

    async def ask_directly(nodes):
        return {2: {**answer()["status"], "node": 2, "nodes": [{**NODES[1], "release": told}]}}

    nodes = [NODES[0], {**NODES[1], "connected": is_connected}]
    status = {"node": 1, "ready": True, "cluster": "c", "nodes": nodes}
    condition = HealthCheck(Connected(), ask_directly)
    await condition.ask(status, 1)
    assert condition.with_versions(status)["nodes"][1]["release"] == expected


def shown(reasons_: Sequence[Reason]) -> list[tuple[str, str]]:
    return [(reason.weight, f"{reason.text} {reason.more}".rstrip()) for reason in reasons_]


@pytest.mark.parametrize(("zone", "count"), [(None, 0), ("east", 0), ("west", 1)])
def test_a_preferred_zone_without_nodes_is_named(zone, count) -> None:
    cluster = {
        "paused": False,
        "moves": [],
        "balancing": False,
        "slots_left": 0,
        "changing_groups": 0,
        "replicas": 1,
        "nodes": [{**NODE, "labels": {"zone": "east"}}],
        "leader_zone": zone,
    }
    found = shown(collect_findings("n1", [NODE], cluster=cluster))
    assert [text[:27] for _, text in found] == ["No node is in the zone west"] * count


@pytest.mark.parametrize(("zones", "named"), [("ab", []), ("  ", []), ("a ", ["n2 has no zone"])])
def test_a_computer_without_a_zone_is_named_if_others_have_one(zones, named) -> None:
    nodes = [
        {**NODE, "name": name, "labels": {"zone": zone} if zone.strip() else {}}
        for name, zone in zip(("n1", "n2", "n1+2"), zones + " ", strict=True)
    ]
    cluster = {
        "paused": False,
        "moves": [],
        "balancing": False,
        "slots_left": 0,
        "changing_groups": 0,
        "replicas": 1,
        "nodes": nodes,
    }
    assert [text[:14] for _, text in shown(collect_findings("n1", [NODE], cluster=cluster))] == named


def test_a_silent_node_is_named_with_the_cause_that_another_one_knows() -> None:
    why = "cannot reach n2 at 10.0.0.2:7500: its certificate has expired"
    nodes = [{**NODE, "unreachable": {"n2": why}}, {**NODE, "name": "n2", "up": False}]
    [(weight, text)] = shown(collect_findings("n1", nodes))
    assert weight == "warning"
    assert text.startswith(
        "n2 is not responding. Cannot reach n2 at 10.0.0.2:7500: its certificate has expired. "
    )


def test_two_nodes_that_cannot_reach_each_other_are_named() -> None:
    nodes = [
        NODE,
        {**NODE, "name": "n2", "unreachable": {"n3": "cannot reach n3: no answer"}},
        {**NODE, "name": "n3", "unreachable": {"n2": "no answer"}},
    ]
    text = "n2 and n3 are both up but cannot reach each other. Cannot reach n3: no answer."
    text += " Repair the network between them, and stop no node until then."
    assert shown(collect_findings("n1", nodes)) == [("warning", text)]


@pytest.mark.parametrize("why", [REVOKED, NO_TLS_TEXT, NEEDS_TLS, *_ALERTS.values(), CLOSED_EARLY])
def test_a_node_that_refuses_tls_needs_neither_a_repaired_network_nor_a_replacement(why: str) -> None:
    other = {**NODE, "name": "n2", "unreachable": {"n1": f"cannot reach n1: {why}"}}
    cut = [{**NODE, "unreachable": {"n2": "no answer"}}, other]
    away = [{**NODE, "unreachable": {"n2": f"cannot reach n2: {why}"}}, {**NODE, "name": "n2", "up": False}]
    for nodes in (cut, away):
        [(_, text)] = shown(collect_findings("n1", nodes))
        assert ("Correct the certificates" in text) == (why != CLOSED_EARLY)
        assert ("Repair the network" in text or "member replace" in text) == (why == CLOSED_EARLY)


def test_warnings_of_a_node_are_passed_on() -> None:
    nodes = [{**NODE, "warnings": ["its audit log cannot be written"]}]
    assert shown(collect_findings("n1", nodes)) == [("warning", "n1: its audit log cannot be written.")]


def test_a_failed_backup_needs_attention() -> None:
    error = "quorate: cannot save /b: no space left on device"
    backup = {"node": "n2", "error": error, "saved": 1e9, "ended": 2e9}
    [(weight, text)] = shown(collect_findings("n1", [NODE], settings={"backup": backup}))
    assert weight == "warning"
    assert "failed on n2: cannot save /b: no space left on device. " in text
    assert "2001-09-09 01:46 UTC" in text
    assert not collect_findings("n1", [NODE], settings={"backup": {**backup, "error": None}})


def test_an_old_failure_does_not_count_once_no_node_saves_backups() -> None:
    backup = {"node": "n1", "error": "no space left on device", "saved": None, "ended": 2e9}
    one = answer((0, "leader", 1))
    one["status"]["backup"] = backup
    for is_scheduled in (True, False):
        found = overview({1: {**one, "saves_backups": is_scheduled}}, {}).sections["health"]
        assert any("backup" in reason["text"] for reason in found) == is_scheduled


def test_a_namespace_that_reached_its_quota_is_named() -> None:
    found = shown(collect_findings("n1", [NODE], settings={"full": {"shop": ["waiting_calls"]}}))
    assert [text.split(". ")[0] for _, text in found] == [
        "The namespace 'shop' has reached its quota of waiting calls"
    ]


def test_a_cluster_with_a_lost_node_is_not_healthy_until_another_takes_its_place() -> None:
    members = [
        {**NODE, "name": f"n{node}", "state": state, "replicas": 16, "connected": state != "lost"}
        for node, state in enumerate(("active", "lost", "active"), start=1)
    ]
    cluster: dict[str, Any] = {
        "paused": False,
        "moves": [],
        "balancing": False,
        "slots_left": 0,
        "changing_groups": 0,
        "replicas": 3,
        "nodes": members,
    }
    [(weight, text)] = shown(collect_findings("n1", [NODE], cluster=cluster))
    assert (weight, text.split(".")[0]) == ("warning", "n2 is lost, and no node has taken its place")
    renamed = [members[0], {**members[1], "name": "n2.2", "node": 2}, {**members[2], "name": "n2"}]
    [(weight, text)] = shown(collect_findings("n1", [NODE], cluster={**cluster, "nodes": renamed}))
    assert (weight, "`quorate member add`" in text) == ("warning", True)
    joined: list[dict[str, Any]] = [*members, {**NODE, "name": "n4", "state": "active", "replicas": 0}]
    assert not collect_findings("n1", [NODE], cluster={**cluster, "nodes": joined})
    stuck = shown(collect_findings("n1", [NODE], leaderless=[3], cluster={**cluster, "nodes": joined}))
    assert [text.split(",")[0] for weight, text in stuck if weight == "warning"] == ["n2 is marked as lost"]


def test_a_recovered_cluster_of_one_node_asks_for_others() -> None:
    cluster: dict[str, Any] = {
        "paused": False,
        "moves": [],
        "balancing": False,
        "slots_left": 0,
        "changing_groups": 0,
        "replicas": 3,
    }
    cluster["nodes"] = [{**NODE, "replicas": 16, "connected": True}]
    for left, expected in ((2, [("warning", "Each group has only 1 of 3 copies")]), (0, [])):
        found = shown(collect_findings("n1", [NODE], cluster={**cluster, "nodes_left": left}))
        assert [(weight, text.split(".")[0]) for weight, text in found] == expected


def slow_call(second: int, node: str, **parts: float) -> dict[str, Any]:
    return {
        "at": second + 0.5,
        "node": node,
        "calls": 4,
        "operation": "map put",
        "group": 1,
        "total_ms": sum(parts.values()),
        **parts,
    }


def test_a_node_that_answers_slowly_is_named_with_the_cause() -> None:
    slow = [slow_call(second, "n1", queue_ms=1, sync_ms=800, replication_ms=2) for second in range(3)]
    slow += [slow_call(second, "n2", queue_ms=1, sync_ms=2, replication_ms=900) for second in range(4)]
    assert [text.split(". ")[0] for _, text in shown(collect_findings("n1", [NODE], slow=slow))] == [
        "The disk of n1 is slow: 12 slow calls in the last minute",
        "Groups led by n2 are waiting for their followers: 16 slow calls in the last minute",
    ]


def test_neither_a_pause_nor_long_operations_nor_a_low_limit_make_a_node_slow() -> None:
    slow = [slow_call(1, "n1", sync_ms=800) for _ in range(9)]
    slow += [slow_call(second, "n1", wait_ms=1, read_ms=900) for second in range(9)]
    slow += [slow_call(second, "n2", sync_ms=200) for second in range(9)]  # Of a node with --slow-ms 100.
    assert not collect_findings("n1", [NODE], slow=slow)


@pytest.mark.parametrize(("election_s", "count"), [(0.5, 2), (6, 0)])
def test_round_trips_that_fit_the_election_timeout_are_not_slow(election_s, count) -> None:
    cluster = {
        "paused": False,
        "moves": [],
        "balancing": False,
        "slots_left": 0,
        "changing_groups": 0,
        "replicas": 1,
        "nodes": [NODE],
        "election_s": election_s,
    }
    slow = [slow_call(second, "n1", wait_ms=1200, read_ms=1) for second in range(3)]
    slow += [slow_call(second, "n2", sync_ms=1, replication_ms=1200) for second in range(3)]
    found = shown(collect_findings("n1", [NODE], cluster=cluster, slow=slow))
    assert ["are waiting for" in text for _, text in found] == [True] * count


def test_a_node_that_was_slow_is_healthy_again_after_a_minute() -> None:
    one = answer((0, "leader", 1))
    for second in range(4):
        line = {"ms_ago": 1000 * second, "kind": "slow", **slow_call(0, "", sync_ms=900)}
        del line["at"], line["node"]  # The overview knows whose answer it is.
        one["journal"]["slow"].append(line)
    found = Overview("n1")
    for now_s, is_slow in ((100, True), (150, True), (161, False)):
        health = found.take(now_s, NODES, {1}, PollResult({1: one}))["health"]
        assert any("The disk of n1 is slow" in reason["text"] for reason in health) == is_slow
        one = answer((0, "leader", 1))


def test_a_replica_that_lacks_few_entries_is_behind_if_another_one_has_cut_them() -> None:
    ahead, behind = answer((1, "leader", 1)), answer((1, "follower", 1))
    ahead["status"]["groups"][0].update(commit=400, applied=400, first=390)
    for applied, incomplete in ((40, [1]), (389, [])):
        behind["status"]["groups"][0].update(commit=applied, applied=applied)
        assert overview({1: ahead, 2: behind}, {1: (1, 2)}).incomplete == incomplete


async def test_a_node_whose_link_is_full_of_a_snapshot_is_still_named_as_catching_up() -> None:
    """It does not answer through the sender, so the command asks it directly."""

    class Sender:
        async def admin(self, operation, *arguments):
            if (operation, *arguments[:1]) != ("observe", 1):
                raise Unavailable("no answer")
            found = answer((9, "leader", 1))
            return {**found, "journal": {**found["journal"], "boot": "b", "last": 0}}

        async def shard_map(self):
            raise Unavailable("no answer")

    async def ask_directly(nodes):
        status = answer((9, "follower", 1))["status"]
        status["groups"][0]["snapshots"] = [{"from": 1, "index": 7, "parts": 2}]
        return {2: status}

    status = {"node": 1, "ready": True, "cluster": "c", "nodes": NODES[:2]}
    found = await HealthCheck(Sender(), ask_directly).ask(status, 1)
    assert [reason["text"] for reason in found["health"]] == ["n2: catching up in group 9."]


def cluster_of(*states: str, **more: Any) -> dict[str, Any]:
    nodes = [
        {**NODE, "node": at, "name": f"n{at}", "state": state, "replicas": 4 * (state != "spare")}
        | {"votes": state != "spare", "connected": True}
        for at, state in enumerate(states, start=1)
    ]
    calm = {"paused": False, "moves": [], "balancing": False, "slots_left": 0, "changing_groups": 0}
    return {**calm, "replicas": 3, "nodes": nodes, **more}


@pytest.mark.parametrize("left", [0, 1])
@pytest.mark.parametrize(
    ("first", "text"), [("active", "Each group will have only 1 of 3 copies."), ("leaving", "No node stays")]
)
def test_removals_that_leave_one_node_or_none_need_attention(first: str, text: str, left: int) -> None:
    worst = collect_findings("n1", [NODE], cluster=cluster_of(first, "leaving", "leaving", nodes_left=left))[
        0
    ]
    assert (worst.weight, worst.text[: len(text)]) == ("warning", text)


@pytest.mark.parametrize(("emptied", "count"), [([1, 2], 1), ([1], 0), ([1, 3], 0)])
def test_removals_of_all_groups_need_attention(emptied: list[int], count: int) -> None:
    """Group 3 is gone already."""
    groups = [{"group": group, "behind": 0} for group in range(3)]
    found = collect_findings(
        "n1", [NODE], groups=groups, cluster=cluster_of("active", groups=2, emptied_groups=emptied)
    )
    assert [one.text[:14] for one in found] == ["No group stays"] * count


@pytest.mark.parametrize(
    ("placed", "answers", "weight"),
    [((1, 2, 3), True, "warning"), ((1, 3, 4), True, "bad"), ((1, 2, 3), False, "bad")],
)
def test_half_of_the_nodes_down_blocks_calls_only_without_a_majority(placed, answers, weight) -> None:
    """A leader without a majority may not have stepped down yet."""
    found, cluster = Overview("n1"), cluster_of(*["active"] * 4, level=1) if answers else None
    told = {1: answer((0, "leader", 1), (1, "leader", 1)), 2: answer((0, "follower", 1))}
    found.take(0, NODES[:4], {1, 2}, PollResult(told, cluster, replicas={0: (1, 2, 3, 4), 1: placed}))
    assert found.health[0].weight == weight


@pytest.mark.parametrize(
    ("state", "text"), [("spare", "No group depends on it."), ("active", "fewer copies")]
)
def test_only_a_silent_node_with_replicas_costs_copies(state: str, text: str) -> None:
    cluster = cluster_of("active", "active", "active", state)
    nodes = [{**node, "up": node["name"] != "n4"} for node in cluster["nodes"]]
    [reason] = collect_findings("n1", nodes, cluster=cluster)
    assert text in reason.more
