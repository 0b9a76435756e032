"""The dashboard's pages and questions over HTTP, and whom they refuse."""

from __future__ import annotations

import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

import quorate
from quorate.ops.nodes.new_tokens import new_token
from quorate.primitives.wire.ids import GroupId
from quorate.shards.engine.health.verdict import collect_findings
from quorate.shards.frontends.monitoring.dashboard import console
from quorate.shards.frontends.monitoring.dashboard.blocking import LastingClaimFilter, find_cycles
from quorate.shards.frontends.monitoring.dashboard.events import EventFeed
from quorate.shards.frontends.monitoring.dashboard.load import ClusterLoad, quantile
from quorate.shards.frontends.monitoring.dashboard.pages import Pages
from quorate.shards.replica.system.state import PlacedReplica, Setting, SlotMove
from quorate.shards.replica.telemetry.counts import Counts
from quorate.shards.replica.telemetry.journal import RecentEvents
from tests.helpers.dashboard_page import Page
from tests.helpers.devprocess import free_port
from tests.helpers.stepped_engines import Engines
from tests.helpers.waiting import guard_each_wait
from tests.unit.shards.frontends.monitoring.node_answers import NODE

EVIL = "<script>alert(1)</script>\u202e\"'&"


@asynccontextmanager
async def served(folder: Path) -> AsyncIterator[tuple[Page, quorate.Client]]:
    port = free_port(1)
    config = quorate.ReplicaConfig(
        name="n1", data=folder / "n1", listen=f"127.0.0.1:{port}", admin=f"127.0.0.1:{port + 200}", groups=2
    )
    with guard_each_wait():
        async with quorate.Replica(config) as replica, replica.client() as client:
            await replica.ready()
            yield Page(port + 200), client


@pytest.mark.cluster
async def test_pages_have_a_strict_policy_and_ask_only_their_own_node(tmp_path: Path) -> None:
    async with served(tmp_path) as (page, _):
        status, headers, text = await page.ask("/")
        assert status == 200
        assert "<title>Quorate</title>" in text
        policy = headers["content-security-policy"]
        assert "default-src 'none'" in policy
        assert "unsafe" not in policy
        assert headers["x-content-type-options"] == "nosniff"
        assert "<script>" not in text
        assert "style=" not in text
        for name in ("main.js", "look.css", "icon.svg"):
            status, headers, text = await page.ask(f"/assets/{name}")
            assert status == 200, name
            assert "http://" not in text.replace("http://www.w3.org/", ""), name
            assert "https://" not in text, name
        for name in ("..%2fpages.py", "none.js", "pages.py"):
            assert (await page.ask(f"/assets/{name}"))[0] == 404


@pytest.mark.cluster
async def test_the_stream_tells_of_nodes_groups_and_who_waits_for_whom(tmp_path: Path) -> None:
    async with served(tmp_path) as (page, client), client.lock(EVIL), trio.open_nursery() as nursery:
        nursery.start_soon(client.lock(EVIL).acquire)
        news = await page.news(until="contended")
        assert [node["name"] for node in news["nodes"]] == ["n1"]
        assert {row["leader"] for row in news["groups"]["rows"].values()} == {"n1"}
        (one,) = news["contended"]
        assert (one["type"], one["name"]) == ("lock", ["", EVIL])
        assert [claim["waits"] for claim in one["claims"]] == [False, True]
        assert {claim["session"] for claim in one["claims"]} == {client.session.id[:12]}
        nursery.cancel_scope.cancel()


@pytest.mark.cluster
async def test_a_disk_without_free_inodes_needs_attention(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = os.statvfs(tmp_path)
    monkeypatch.setattr(os, "statvfs", lambda _: os.statvfs_result((*disk[:5], 1 << 20, 7, 7, *disk[8:])))
    async with served(tmp_path) as (page, _):
        assert "its disk has only 7 free inodes" in str((await page.news(until="health"))["health"])


@pytest.mark.cluster
async def test_questions_tell_of_primitives_and_sessions(tmp_path: Path) -> None:
    async with served(tmp_path) as (page, client):
        await client.map("users", namespace="shop").put("alice", 1)
        async with client.semaphore("slots", permits=3), client.map("users").lock("bob"):
            names = await page.answer("/api/primitives?part=s")
            assert [one["name"] for one in names["names"]] == ["slots", "users"]
            slots = await page.answer("/api/primitive?name=slots")
            assert [(claim["waits"], claim["what"]) for claim in slots["claims"]] == [(False, "1 permit")]
            users = await page.answer("/api/primitive?name=users")
            assert [(claim["waits"], claim["key"]) for claim in users["claims"]] == [(False, "bob")]
            assert (await page.answer("/api/primitive?namespace=shop&name=users"))["size"] == 1
            assert not (await page.answer("/api/primitive?name=nothing"))["found"]
            (session,) = (await page.answer("/api/sessions"))["sessions"]
            assert session["id"] == client.session.id[:12]
            held = (await page.answer(f"/api/session?id={client.session.id[:12]}"))["held"]
            assert {(one["type"], *one["name"]) for one in held} == {
                ("semaphore", "", "slots"),
                ("map", "", "users"),
            }
            assert sum(length for length, _ in await page.answer("/api/slots")) == 16384
            with pytest.raises(ValueError, match="beyond 64 bits"):
                await client.admin("group", 1 << 70)
            assert (await client.admin("group", 1))["leader"] == 1
            assert (await page.ask(f"/api/group?group={1 << 70}"))[0] == 400
            assert (await page.answer("/api/group?group=1"))["leader"] == 1


@pytest.mark.cluster
async def test_a_queue_lists_its_newest_dead_letters_however_many_it_has(tmp_path: Path) -> None:
    async with served(tmp_path) as (page, client):
        queue, dead = client.work_queue("jobs"), []
        for more in (1, 99, 1, 99, 1, 700):
            await queue.submit_many(range(more))
            async with trio.open_nursery() as nursery:
                while (await queue.stats()).ready:
                    for task in await queue.take_many(100):
                        dead.append(task.id)
                        nursery.start_soon(task.fail, None)
            await queue.submit_many(range(1000), delay=3600)
            shown = (await page.answer("/api/queue?name=jobs"))["dead"]
            assert [task["id"] for task in shown] == sorted(dead, reverse=True)[:100]


@pytest.mark.cluster
async def test_changes_need_the_own_page_and_valid_arguments(tmp_path: Path) -> None:
    async with served(tmp_path) as (page, client):
        await client.lock("a").acquire()
        wanted = {"group": 1, "node": 1}
        assert await page.answer("/api/move-leader", wanted) == {"moved": False}
        refused = [
            {"origin": "http://evil.example"},
            {"origin": ""},
            {"sec-fetch-site": "cross-site"},
            {"x-forwarded-for": "10.0.0.9"},
            {"origin": "http://127.0.0.1:1"},
            {"origin": "null"},
        ]
        for headers in refused:
            status, _, text = await page.ask("/api/move-leader", wanted, headers)
            assert (status, "error" in json.loads(text)) == (403, True), headers
        assert (await page.ask("/api/move-leader", wanted, {"content-type": "text/plain"}))[0] == 415
        assert (await page.ask("/api/live", None, {"origin": "http://evil.example"}))[0] == 403
        for what, arguments in (
            ("move-leader", {"group": "1", "node": 1}),
            ("move-leader", {}),
            ("move-leader", []),
            ("move-slots", {"first": 5, "last": 4, "group": 1}),
            ("end-session", {"id": "xyz"}),
            ("move-leader", {"group": 999, "node": 1}),
            ("move-slots", {"first": 4, "last": 5, "group": 999}),
            ("group?group=999", None),
            (f"primitive?name={'n' * 2000}", None),
        ):
            status, _, text = await page.ask(f"/api/{what}", arguments)
            assert (status, bool(json.loads(text)["error"])) == (400, True), (what, arguments)
        assert (await page.ask("/api/dance", {}))[0] == 404
        assert (await page.ask("/api/move-leader"))[0] == 404  # A link cannot change anything.
        ended = await page.answer("/api/end-session", {"id": client.session.id[:12]})
        assert ended["groups"]


@pytest.mark.cluster
async def test_with_access_control_pages_need_a_token_and_changes_an_administrator(tmp_path: Path) -> None:
    async with served(tmp_path) as (page, client):
        await client.admin("role-set", "viewer", "read", None, "", "", True)
        tokens = {}
        for user, role in (("alice", "admin"), ("bob", "viewer"), ("eve", None)):
            await client.admin("user-set", user, [role] if role else [])
            tokens[user], kept = new_token(user)
            await client.admin("token-add", *kept)
        url = f"quorate://127.0.0.1:{page.port - 200}"
        async with quorate.connect(url, token=tokens["alice"]) as administrator:
            await administrator.admin("access-switch", True)
        change = {"group": 1, "node": 1}
        for user, read, changed in (
            ("", 401, 401),
            ("eve", 401, 403),
            ("bob", 200, 403),
            ("alice", 200, 200),
        ):
            shown = {"authorization": f"Bearer {tokens[user]}"} if user else {}
            for question in ("slots", "sessions", "primitives"):
                assert (await page.ask(f"/api/{question}", None, shown))[0] == read, user
            assert (await page.ask("/api/move-leader", change, shown))[0] == changed, user
        assert (await page.ask("/api/live"))[0] == 401
        assert (await page.ask("/api/slots", None, {"authorization": "Bearer quorate_a_b"}))[0] == 401
        assert (await page.ask("/"))[0] == 200


@pytest.mark.cluster
async def test_a_node_serves_a_limited_number_of_dashboards(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(console, "VIEWERS_MAX", 1)
    async with served(tmp_path) as (page, _):
        async with await trio.open_tcp_stream("127.0.0.1", page.port) as first:
            await first.send_all(b"GET /api/live HTTP/1.1\r\nhost: localhost\r\n\r\n")
            await first.receive_some()
            assert (await page.ask("/api/live"))[0] == 503
        while True:  # The first page is closed. Until the node has noticed, there is no room.
            with trio.move_on_after(1) as waiting:
                assert (await page.ask("/api/live"))[0] == 503
            if waiting.cancelled_caught:
                break


def claims(*sessions: str, key: str = "") -> dict[str, Any]:
    """A lock: its holder, then those that wait."""
    found = [{"session": session, "waits": at > 0, "key": key} for at, session in enumerate(sessions)]
    return {"claims": found}


def test_sessions_that_wait_for_each_other_are_found() -> None:
    assert find_cycles([claims("a", "b"), claims("b", "c"), claims("c", "d")]) == []
    assert find_cycles([claims("b", "a", "x"), claims("c", "b"), claims("a", "c")]) == [["a", "b", "c"]]
    assert find_cycles([claims("b", "a"), claims("a", "b"), claims("d", "c"), claims("c", "d")]) == [
        ["a", "b"],
        ["c", "d"],
    ]
    long = [claims(f"{at + 1:05}", f"{at:05}") for at in range(5000)]
    assert find_cycles(long) == []
    assert len(find_cycles([*long, claims("00000", "05000")])[0]) == 5001


def test_only_claims_that_last_can_be_a_deadlock() -> None:
    def lock(slot: int, *sessions: str, number: int = 1, type: str = "lock") -> dict[str, Any]:
        found = claims(*sessions)["claims"]
        return {
            "type": type,
            "slot": slot,
            "id": [slot, 1],
            "partition": 0,
            "claims": [{**claim, "number": number} for claim in found],
        }

    lasting = LastingClaimFilter()
    stuck = [lock(1, "a", "b"), lock(2, "b", "a")]
    for at in range(10):  # The same sessions hold other locks from moment to moment.
        busy = [lock(3, "c", "d", number=at), lock(4, "d", "c", number=at)]
        stand_by = [lock(5, "e", "f", type="election"), lock(6, "f", "e", type="election")]
        assert find_cycles(lasting.keep_lasting(1000 + at, [*stuck, *busy, *stand_by])) == []
    assert find_cycles(lasting.keep_lasting(1010, [*stuck, *busy, *stand_by])) == [["a", "b"]]
    assert find_cycles(lasting.keep_lasting(1011, [lock(1, "a", "b"), lock(2, "b", "a", number=2)])) == []


def test_the_load_of_nodes_is_added_up_second_by_second() -> None:
    load = ClusterLoad()
    calls = [0] * 15
    calls[2] = 100
    load.add(1000.5, [[1, 1000, calls, 0], [2, 1000, calls, 10]])
    load.add(1000.0, [[1, 1000, calls, 0]])
    assert load.rows(1004.0) == {
        998: [50, 0.75, 0.99, 0],
        999: [200, 0.75, 0.99, 5],
        1000: [50, 0.75, 0.99, 5],
    }
    assert quantile([0] * 15, 0.5) is None


def test_the_feed_says_once_what_several_nodes_say() -> None:
    feed = EventFeed()
    event = {"number": 1, "ms_ago": 1000, "kind": "disconnected", "peer": 3}
    feed.add(100, "n1", [event], {3: "n3"}, is_own=True)
    feed.add(101, "n2", [event, {"number": 2, "ms_ago": 0, "kind": "paused"}], {3: "n3"}, is_own=False)
    assert [one["text"] for one in feed.shown.values()] == ["n1, n2 lost n3"]


def test_a_node_that_has_left_keeps_its_name_in_the_feed() -> None:
    state = Engines().leader.cluster
    assert state is not None
    journal, feed = RecentEvents(Counts(), 0), EventFeed()
    journal.on_state_change(1, state)
    journal.add(2, "disconnected", peer=3)
    journal.on_state_change(3, state._replace(members={n: one for n, one in state.members.items() if n != 3}))
    feed.add(100, "n1", journal.describe(4, 0)["events"], {1: "n1", 2: "n2"}, is_own=True)
    assert [one["text"] for one in feed.shown.values()][-2:] == ["n1 lost n3", "n3 left the cluster"]


def test_a_full_disk_is_an_event_and_a_reason() -> None:
    journal = RecentEvents(Counts(), 0)
    for at_ms, is_full in ((10, False), (20, True), (30, True), (40, False)):
        journal.tick(at_ms, is_disk_full=is_full)
    feed = EventFeed()
    feed.add(100, "n1", journal.describe(50, 0)["events"], {}, is_own=True)
    assert [(one["weight"], one["text"]) for one in feed.shown.values()][1:] == [
        ("warning", "takes no new data: its disk is full"),
        ("good", "takes new data again: its disk has space"),
    ]
    node = {**NODE, "problems": [["disk", "it is full"]], "disk": {"free_bytes": 1, "size_bytes": 100}}
    assert [reason.text for reason in collect_findings("n1", [node])] == ["The disk of n1 is full."]


@pytest.mark.parametrize(("source", "target", "verb"), [(2, 1, "moved"), (1, 2, "did not move")])
def test_slots_count_as_moved_only_if_the_target_owns_them(source: int, target: int, verb: str) -> None:
    engines = Engines()
    engines.run(2000)
    state = engines.leader.cluster  # Group 1 owns all slots.
    assert state is not None
    journal, feed = RecentEvents(Counts(), 0), EventFeed()
    journal.on_state_change(
        1, state._replace(moves={1: SlotMove(1, GroupId(source), GroupId(target), (5, 6))})
    )
    journal.on_state_change(2, state)
    feed.add(100, "n1", journal.describe(3, 0)["events"], {}, is_own=True)
    assert f"2 slots {verb} from group {source} to group {target}" in list(feed.shown.values())[-1]["text"]


def test_drains_repairs_and_doublings_are_events() -> None:
    state = Engines(range(1, 5)).leader.cluster
    assert state is not None
    (new,) = set(state.members) - {replica.node for replica in state.placements[1]}
    repaired = (*[one for one in state.placements[1] if one.node != 3], PlacedReplica(99, new))
    journal, feed = RecentEvents(Counts(), 0), EventFeed()
    for settings in (
        {Setting.AUTO_GROUPS: 1},
        {Setting.AUTO_GROUPS: 2, Setting.SLOTS: "even"},
        {Setting.DRAINED: [1]},
        {Setting.SLOW: [2, 1]},
        {Setting.ABSENT: [3]},
    ):
        state = state._replace(settings=settings)
        journal.on_state_change(1, state)
    for _ in range(2):
        journal.tick(2, lacks_room=True)
    journal.on_state_change(2, state._replace(placements={**state.placements, 1: repaired}))
    feed.add(100, "n1", journal.describe(3, 0)["events"], {}, is_own=True)
    assert [one["text"] for one in feed.shown.values()][1:] == [
        "the groups began to double to 2",
        "n1 was drained",
        "the slots are now shared evenly among the groups",
        "n1 is no longer drained",
        "n2 was drained because it is slow",
        "n2 is no longer drained",
        "n3 stays down, so other nodes get its replicas",
        "has no room on its disk for a copy of data",
        "n3 no longer has a replica of group 1",
        "n4 began to get a replica of group 1",
    ]


def test_health_names_the_worst_first() -> None:
    node = {**NODE, "disk": {"free_bytes": 5, "size_bytes": 100}}
    groups = [{"group": 3, "leader": None, "behind": 0}, {"group": 4, "leader": "n1", "behind": 0}]
    found = collect_findings(
        "n1", [node, {**node, "name": "n2", "up": False, "disk": None}], groups=groups, leaderless=[3]
    )
    assert [reason.weight for reason in found] == ["bad", "warning", "warning"]
    assert found[0].text == "Group 3 has no leader."
    assert found[1].text == "n2 is not responding."
    assert "only 5 % free" in found[2].text


@pytest.mark.cluster
async def test_no_question_tells_or_confirms_the_hidden_digits_of_a_session_id(tmp_path: Path) -> None:
    reads = Pages(SimpleNamespace(client=None, ids=None), None)._reads
    async with served(tmp_path) as (page, client), client.lock("a"):
        id = client.session.id
        for question in reads:
            told = []
            for guess in (id[:12], id[:13], id[:12] + ("0" if id[12] != "0" else "1")):
                status, _, text = await page.ask(f"/api/{question}?name=a&group=1&id={guess}&ids={guess}")
                text = str(text).replace(f"'{guess}'", "") if status == 400 else str(text)
                assert id[:13] not in text, question
                told.append((status, text.count(id[:12])))
            assert told[1] == told[2], question
