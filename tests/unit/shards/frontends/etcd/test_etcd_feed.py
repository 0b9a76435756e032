"""The watches of etcd's clients get every event once and in order, from a key space in memory."""

from __future__ import annotations

from random import Random

import pytest
import trio
from trio.testing import MockClock

from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.frontends.etcd import client_limits
from quorate.shards.frontends.etcd.watching import backlog, feed, watches
from quorate.shards.frontends.etcd.watching.slices import SLICE_STEPS
from quorate.shards.frontends.etcd.watching.spans import SpanIndex
from quorate.shards.frontends.etcd.wire.refusals import TOO_MANY_REQUESTS
from tests.unit.shards.frontends.etcd.etcd_stage import PROGRESS_S, settle, staged

LARGE = bytes(1_200_000)


def keys(count: int, prefix: bytes = b"k") -> list[bytes]:
    return [b"%b%05d" % (prefix, number) for number in range(count)]


def test_the_index_finds_exactly_the_spans_that_contain_a_key() -> None:
    random, spans = Random(1), SpanIndex()
    present = []
    for number in range(600):
        first, last = sorted(random.sample(range(60), 2))
        start = b"%02d" % first
        end = random.choice((start + b"\x00", b"%02d" % last))
        present.append((spans.add(start, end, number), number))
        if random.random() < 0.45:
            spans.remove(*present.pop(random.randrange(len(present))))
        key = b"%02d" % random.randrange(60)
        found = [one for span in spans.find_containing(key) for one in span.subscribers]
        assert sorted(found) == [one for span, one in present if span.start <= key < span.end]


@pytest.mark.parametrize("seed", range(6))
async def test_each_watch_gets_its_events_once_and_in_order_or_is_truly_compacted(
    seed: int, monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    monkeypatch.setattr(backlog, "UNREAD_BYTES_MAX", 100)
    monkeypatch.setattr(backlog, "BACKLOG_BYTES_MAX", 2000)
    monkeypatch.setattr(feed, "RECENT_BYTES_MAX", 3000)
    monkeypatch.setattr("quorate.shards.frontends.etcd.watching.slices.SLICE_STEPS", 4)
    random, names = Random(seed), keys(12)
    async with staged() as stage:
        space, clients = stage.space, [stage.client() for _ in range(3)]
        changes: list[tuple[int, bytes]] = []
        asked = {}
        for number in range(1, 400):
            client, chance = random.choice(clients), random.random()
            start, end = sorted(random.sample(names, 2))
            if chance < 0.15:
                revision = random.choice((0, random.randint(1, space.revision + 2)))
                end = random.choice((end, start + b"\x00"))
                asked[number] = client, start, end, revision
                client.watch(start, end, start_revision=revision, watch_id=number)
            elif chance < 0.6:
                some = random.sample(names, random.randint(1, 4))
                revision = space.put_all(some)
                changes += [(revision, key) for key in some]
            elif chance < 0.65:
                some = [key for key in names if start <= key < end and key in space.entries]
                revision = space.delete_range(start, end)
                changes += [(revision, key) for key in some]
            elif chance < 0.72:
                client.read(goes_on=random.random() < 0.3)
            elif chance < 0.74:
                space.break_watches()
            elif chance < 0.75 and seed % 2:
                space.compact()
            elif chance < 0.85:
                client.ask(progress_request={})
            await trio.sleep(random.choice((0, 0, 0, 0.001, 0.3)))
        for client in clients:
            client.read()
        await trio.sleep(60)
        seen = {client: (client.answers, client.events()) for client in clients}
        for number, (client, start, end, revision) in asked.items():
            answers, events = seen[client]
            mine = [at for at, one in enumerate(answers) if one.watch_id == number]
            created, last = answers[mine[0]], answers[mine[-1]]
            first = revision or created.header.revision + 1
            expected = [one for one in changes if one[0] >= first and start <= one[1] < end]
            got = events.get(number, [])
            assert created.created and got == expected[: len(got) if last.canceled else None]
            if last.canceled:
                assert seed % 2 and first < last.compact_revision <= space.oldest + 1
            sent = 0
            for answer in answers[mine[0] : mine[-1] if last.canceled else None]:
                if answer.watch_id == -1:  # A notice of progress tells exactly what the watch has.
                    assert sent == sum(one[0] <= answer.header.revision for one in expected)
                elif answer.watch_id == number:
                    sent += len(answer.events)


async def test_a_compaction_ends_no_watch_whose_events_wait_for_its_client(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        space, client = stage.space, stage.client()
        for key in keys(10):
            client.watch(key)
        await settle()
        client.is_paused = True
        revisions = [space.put(key, LARGE) for key in keys(10)]
        await settle()
        space.compact()
        client.ask(cancel_request={"watch_id": 9})
        client.ask(progress_request={})
        await settle()
        assert client.unsent_max < 2 * len(LARGE)
        client.read()
        await settle()
        assert client.events() == {at: [one] for at, one in enumerate(zip(revisions, keys(10), strict=True))}
        *_, cancelled, progress = client.answers
        assert (cancelled.watch_id, cancelled.canceled, cancelled.compact_revision) == (9, True, 0)
        assert (progress.watch_id, progress.header.revision) == (-1, space.revision)


async def test_a_client_that_does_not_read_piles_up_little_and_delays_no_other(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    monkeypatch.setattr(backlog, "BACKLOG_BYTES_MAX", 2 * len(LARGE))
    async with staged() as stage:
        stalled, other = stage.client(), stage.client()
        for client in (stalled, other):
            client.watch(b"k", b"l")
        await settle()
        stalled.is_paused = True
        for key in keys(12):
            stage.space.put(key, LARGE)
            await settle()
        for _ in range(3 * backlog.NOTICES_MAX + 3 * watches.REQUESTS_MAX):
            stalled.watch(b"b", b"a")
        await settle()
        assert len(other.events()[0]) == 12
        assert stage.feed.usage.backlog_bytes < 4 * len(LARGE) and stalled.unsent_max < 2 * len(LARGE)
        assert stalled._asked.statistics().current_buffer_used
        stalled.read()
        await settle()
        assert stalled.events() == other.events()


async def test_fragments_are_sent_as_the_client_reads_them(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        space, client = stage.space, stage.client()
        space.put_all(keys(8), LARGE)
        client.watch(b"k", b"l", fragment=True, prev_kv=True, start_revision=space.delete_range(b"k", b"l"))
        for _ in range(9):
            client.read(goes_on=False)
            await settle()
        answers = client.answers[1:]
        assert [one.fragment for one in answers] == [True] * 7 + [False]
        assert [one.events[0].prev_kv.value for one in answers] == [LARGE] * 8
        assert client.unsent_max < 2 * len(LARGE)


async def test_a_removed_range_is_read_only_for_its_watches_and_ends_no_other(
    autojump_clock: MockClock,
) -> None:
    async with staged() as stage:
        space, client = stage.space, stage.client()
        space.put_all(keys(100) + keys(100, b"m"))
        client.watch(b"k00010", b"k00012")
        client.watch(b"other")
        await settle()
        removed = space.delete_range(b"k", b"l")
        space.delete_range(b"m", b"n")
        await settle()
        assert space.entries_read == 2
        last = space.delete_range(b"k", b"l")
        space.compact()
        put = space.put(b"other")
        await settle()
        assert client.events() == {0: [(removed, b"k00010"), (removed, b"k00011")], 1: [(put, b"other")]}
        assert client.ended() == [(0, last + 1, "")]


async def test_watches_are_created_without_a_leader_and_go_on_when_there_is_one(
    autojump_clock: MockClock,
) -> None:
    async with staged() as stage:
        space, client = stage.space, stage.client()
        first = space.put(b"k")
        space.has_leader = False
        client.watch(b"k")
        client.watch(b"k", start_revision=first)
        await trio.sleep(300)
        assert [one.created for one in client.answers] == [True, True]
        space.has_leader = True
        second = space.put(b"k")
        await settle()
        assert client.events() == {0: [(second, b"k")], 1: [(first, b"k"), (second, b"k")]}
        assert not client.ended()


async def test_watches_that_come_together_share_their_reads(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        space, client = stage.space, stage.client()
        revisions = [space.put(key) for key in keys(1500)]
        for key, revision in zip(keys(1500)[::-1], revisions[::-1], strict=True):
            client.watch(key, start_revision=revision)
        await settle()
        assert len(client.events()) == 1500
        assert space.states < 10 and space.watches < 20


async def test_a_revision_is_handed_to_many_watches_in_slices(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        clients = [stage.client() for _ in range(30)]
        for client in clients * 100:
            client.watch(b"k")
        await settle()
        stage.space.put(b"k")
        longest = await stage.longest_turn(lambda: sum(len(client.messages) for client in clients))
        assert 0 < longest <= SLICE_STEPS
        assert all(len(client.messages) == 200 for client in clients)


async def test_only_idle_watches_that_have_begun_get_notices_of_progress(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        space, client = stage.space, stage.client()
        client.watch(b"busy", progress_notify=True)
        client.watch(b"idle", progress_notify=True)
        client.watch(b"idle")
        client.watch(b"later", progress_notify=True, start_revision=50)
        await settle()
        revision = space.put(b"busy")
        client.ask(progress_request={})
        await trio.sleep(PROGRESS_S)
        notices = [one for one in client.answers if not one.created and not one.events]
        assert [(one.watch_id, one.header.revision) for one in notices] == [(1, revision)]


async def test_a_feed_that_has_stopped_begins_again_for_the_next_watch(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        space, first = stage.space, stage.client()
        first.watch(b"k")
        await settle()
        first.scope.cancel()
        await trio.sleep(2 * feed.IDLE_S)
        old = space.put(b"k")
        await settle()
        assert not stage.feed.internal_watches
        space.put(b"other")
        second = stage.client()
        second.watch(b"k", start_revision=old)
        await settle()
        new = space.put(b"k")
        await settle()
        assert second.events() == {0: [(old, b"k"), (new, b"k")]}


async def test_watches_past_a_limit_are_refused_until_others_end(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock
) -> None:
    monkeypatch.setattr(watches, "WATCHES_MAX", 2)
    others = (client_limits.WATCHES_MAX - 5) * client_limits.KEY_BYTES  # They leave room for four.
    async with staged() as stage:
        stage.feed.usage.add_watch(others)
        first, second = stage.client(), stage.client()
        for key in keys(3):
            first.watch(key)
        await settle()
        second.watch(bytes(2 * client_limits.KEY_BYTES))
        second.watch(b"k", start_revision=-1)
        await settle()
        assert first.ended() == [(-1, 0, TOO_MANY_REQUESTS)]
        assert second.ended() == [(-1, 0, TOO_MANY_REQUESTS), (-1, 0, Refusal.COMPACTED)]
        first.scope.cancel()
        await settle()
        second.watch(bytes(2 * client_limits.KEY_BYTES))
        await settle()
        assert second.answers[-1].watch_id == 0
        stage.feed.usage.remove_watch(others)


async def test_a_reached_quota_refuses_new_watches_but_not_resumed_ones(autojump_clock: MockClock) -> None:
    async with staged() as stage:
        stage.settings = {"limits-": {"watches": 5}, "reached-": {"watches": 5}}
        client = stage.client()
        client.watch(b"k")
        client.watch(b"k", start_revision=2)
        await settle()
        stage.settings = {"limits-": {"watches": 6}, "reached-": {"watches": 5}}
        client.watch(b"k")
        await settle()
        assert [one.cancel_reason for one in client.answers] == [TOO_MANY_REQUESTS, "", ""]
