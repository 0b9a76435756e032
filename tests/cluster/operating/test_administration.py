"""Administration of a real cluster: groups, sessions and moved leaders."""

from __future__ import annotations

import pytest
import trio

import quorate
from quorate.testing import Cluster
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import EXPIRY_S, GUARD_S, guard_each_wait

pytestmark = pytest.mark.cluster


async def test_any_node_answers_for_all_groups() -> None:
    with steady_cluster() as running, guard_each_wait():
        async with quorate.connect(running.nodes[1].url) as client:
            for number in range(20):
                await client.counter(f"c{number}").increment()
            groups = await client.admin("groups")
            assert [one["group"] for one in groups] == [0, 1, 2, 3, 4]
            for one in groups:
                assert one["role"] == "leader"
                assert len(one["replicas"]) == 3
                assert all(0 < replica["match"] <= one["last"] for replica in one["replicas"])
                assert one["first"] == 1
                assert one["commit"] <= one["last"]
            assert sum(one["primitives"] for one in groups) == 20
            assert any(one["sessions"] for one in groups)

            leads = groups[1]["leader"]
            to = leads % 3 + 1
            assert await client.admin("group-transfer", 1, to)
            with trio.fail_after(GUARD_S):
                while (await client.admin("groups"))[1].get("leader") != to:
                    await trio.sleep(0.05)
            assert not await client.admin("group-transfer", 1, to)
            mistakes = (["group-transfer", 1, 9], ["group", 77], ["dance"], ["group"], ["session", b"", 1])
            for mistake in mistakes:
                with pytest.raises(quorate.ProtocolError):
                    await client.admin(*mistake)

            await client.map("wide", partitions=4).put("k", 1)
            info = await client.admin("primitive-info", "wide")
            assert (info["type"], info["pinned"], len(info["partitions"])) == ("map", False, 4)
            assert await client.admin("primitive-info", "nothing") is None


async def test_an_ended_session_expires_after_its_timeout(quorate_cluster: Cluster, quorate_url: str) -> None:
    with guard_each_wait():
        async with (
            quorate.connect(quorate_url, session_timeout=3600) as holder,
            quorate.connect(quorate_url, session_timeout=EXPIRY_S) as brief,
            quorate.connect(quorate_url, session_timeout=GUARD_S) as client,
        ):
            grant = await holder.lock("guard").acquire()
            found = await client.admin("session", holder.session.id)
            assert [one["holdings"] for one in found if one["holdings"]] == [1]
            group = found[0]["group"]
            page = await client.admin("sessions", group, 0)
            assert holder.session.id in [one["id"] for one in page["sessions"]]
            assert page["behind"] is None
            assert await client.admin("session-end", holder.session.id) == [one["group"] for one in found]
            assert all(one["ending"] for one in await client.admin("session", holder.session.id))
            assert grant.state != "lost"

            grant = await brief.lock("brief").acquire()
            began = trio.current_time()
            assert await client.admin("session-end", brief.session.id)
            await client.lock("brief").acquire()
            assert trio.current_time() - began > EXPIRY_S - 0.1
            assert grant.state == "lost"
            with pytest.raises(quorate.SessionLost):
                async with grant:
                    await trio.sleep_forever()
            # The session that was ended first has the longer timeout.
            assert await client.lock("guard").try_acquire() is None
            assert await client.admin("session-end", "00" * 16) == []
            # Who was ended may begin anew.
            assert await brief.counter("c").increment() == 1
