"""Beat's scheduler on a real cluster. Most tests tick it themselves, set its clock, and send to a broker in
memory."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from copy import copy
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path
from typing import Any, Final
from zoneinfo import ZoneInfo

import celery.beat
import pytest
from celery import Celery, signals
from celery.schedules import BaseSchedule, crontab

from quorate.celery import Scheduler
from quorate.ops.integrations.celery import beat
from quorate.ops.integrations.celery.schedules import find_skipped_runs, resume_entry
from quorate.ops.integrations.celery.timetable import LastRun, Periodic, Timetable
from quorate.testing import Cluster
from tests.helpers.devprocess import quorate
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

START: Final = datetime(2030, 1, 7, 12, 0, 30, tzinfo=UTC)
HOURLY: Final = {"report": {"task": "shop.report", "schedule": 3600}}


class Died(BaseException):
    """Ends a beat in the middle of a tick."""


class Shop:
    """Beats with a session each and a common clock."""

    def __init__(self, cluster: Cluster, url: str, stack: ExitStack) -> None:
        self.cluster, self.url, self.stack = cluster, url, stack
        self.now = START
        self.sent: list[dict[str, Any]] = []
        self.while_sending: list[Callable[[], object]] = []
        self.count = 0
        self.timetable: Timetable = Scheduler.timetable(self.app())
        stack.callback(self.timetable.client.close)

    def app(self, **settings: Any) -> Any:
        self.count += 1
        app = Celery("shop", broker="memory://", set_as_current=False)
        options = {"name": f"beat {self.count}", "session_timeout": 600}
        app.conf.update(beat_quorate_url=self.url, beat_quorate_options=options)
        app.conf.update(result_expires=None, **settings)
        app.now = lambda: self.now.astimezone(app.timezone)
        return app

    def beat(self, schedule: dict[str, Any], **settings: Any) -> Scheduler:
        app = self.app(beat_schedule=schedule, **settings)
        scheduler = Scheduler(app, max_interval=1e-9)  # Each tick asks each entry.
        self.stack.callback(Scheduler.timetable(app).client.close)
        self.stack.callback(scheduler.close)
        return scheduler

    def sender(self, schedule: dict[str, Any], **settings: Any) -> Scheduler:
        """Returns a beat once it has taken over."""
        scheduler = self.beat(schedule, **settings)
        self.tick(lambda: scheduler._mirror.is_listed, scheduler)
        return scheduler

    def tick(self, until: Callable[[], object], *beats: Scheduler) -> None:
        def holds() -> object:
            for scheduler in beats:
                scheduler.tick()
            return until()

        wait_until(holds, state=lambda: self.runs)

    def later(self, *beats: Scheduler, **time: float) -> None:
        self.now += timedelta(**time)
        self.tick(lambda: True, *beats)

    def cut_off(self, scheduler: Scheduler) -> None:
        self.cluster.end_session(Scheduler.timetable(scheduler.app).client)

    def publishing(self, headers: dict[str, Any], body: Any, **_: Any) -> None:
        if self.while_sending:
            self.while_sending.pop()()
        self.sent.append({**headers, "body": body})

    @property
    def runs(self) -> list[tuple[str, int]]:
        return [(message["task"], message["beat_run"]) for message in self.sent]


@pytest.fixture
def shop(quorate_cluster: Cluster, quorate_url: str) -> Iterator[Shop]:
    with ExitStack() as stack:
        made = Shop(quorate_cluster, quorate_url, stack)
        signals.before_task_publish.connect(made.publishing)
        stack.callback(signals.before_task_publish.disconnect, made.publishing)
        yield made


def raising(error: BaseException) -> Callable[[], None]:
    def fail() -> None:
        raise error

    return fail


def test_one_of_three_beats_sends_each_run(shop: Shop) -> None:
    beats = shop.sender(HOURLY), shop.beat(HOURLY), shop.beat(HOURLY)
    for _ in range(3):
        shop.later(*beats, hours=1)
    assert shop.runs == [("shop.report", 1), ("shop.report", 2), ("shop.report", 3)]
    last = shop.timetable.last_runs()["report"]
    assert (last.at, last.count, shop.timetable.missed()) == (shop.now, 3, [])


def test_an_interval_does_not_begin_again_with_the_next_sender(shop: Shop) -> None:
    first = shop.sender(HOURLY)
    shop.later(first, minutes=59)
    first.close()
    second = shop.sender(HOURLY)
    assert shop.runs == []
    shop.later(second, minutes=1)
    assert shop.runs == [("shop.report", 1)]


def test_a_beat_that_has_not_noticed_its_successor_sends_nothing(shop: Shop) -> None:
    frozen = shop.sender(HOURLY)
    assert frozen._grant.release()  # It does not notice that, so only the fence can stop it.
    successor = shop.sender(HOURLY)
    frozen._check_lock = lambda: None  # type: ignore[method-assign]
    shop.later(frozen, hours=1)
    assert shop.runs == []
    shop.later(successor, frozen)
    assert shop.runs == [("shop.report", 1)]


def test_a_run_whose_beat_died_is_listed_and_never_sent(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    first = shop.sender(HOURLY)
    shop.while_sending.append(raising(Died()))
    with pytest.raises(Died):
        shop.later(first, hours=1)
    shop.cut_off(first)
    second = shop.sender(HOURLY)
    (missed,) = shop.timetable.missed()
    assert (missed.entry, missed.number, missed.at, missed.reason) == ("report", 1, shop.now, "interrupted")
    assert "missed run 1 of 'report'" in caplog.text
    shop.later(second, hours=1)
    assert shop.runs == [("shop.report", 2)]
    shop.timetable.clear_missed()
    assert shop.timetable.missed() == []


def test_a_beat_that_froze_while_sending_takes_its_run_off_the_missed_ones(shop: Shop) -> None:
    first = shop.sender(HOURLY)

    def freeze() -> None:
        shop.cut_off(first)
        shop.sender(HOURLY)
        assert len(shop.timetable.missed()) == 1

    shop.while_sending.append(freeze)
    shop.later(first, hours=1)
    shop.tick(lambda: not shop.timetable.missed(), first)
    assert shop.runs == [("shop.report", 1)]


def test_a_run_that_cannot_be_sent_is_listed_with_the_error(shop: Shop) -> None:
    scheduler = shop.sender({"odd": {"task": "shop.odd", "schedule": 3600, "args": [object()]}, **HOURLY})
    shop.later(scheduler, hours=1)
    (missed,) = shop.timetable.missed()
    assert (missed.entry, missed.reason) == ("odd", "failed")
    assert "not JSON serializable" in str(missed.error)
    assert ("shop.report", 1) in shop.runs


@pytest.mark.parametrize(
    ("schedule", "first"), [(3600, START.replace(hour=13)), (crontab(0), START.replace(hour=13, second=0))]
)
def test_after_an_outage_one_run_is_sent_and_the_others_are_listed(
    shop: Shop, schedule: Any, first: datetime
) -> None:
    entries = {"report": {"task": "shop.report", "schedule": schedule}}
    shop.sender(entries).close()
    shop.now += timedelta(hours=50, minutes=10)
    shop.sender(entries)
    (missed,) = shop.timetable.missed()
    assert (missed.reason, missed.at, missed.runs) == ("skipped", first, 49)
    assert shop.runs == [("shop.report", 1)]


def test_an_entry_that_is_removed_and_put_within_one_tick_waits_for_its_time(shop: Shop) -> None:
    shop.timetable.put("report", "shop.report", cron="0 4 * * *")
    scheduler = shop.sender({})
    shop.later(scheduler, hours=2)
    shop.timetable.remove("report")
    shop.timetable.put("report", "shop.report", cron="0 13 * * *")
    shop.tick(shop.timetable.last_runs, scheduler)
    assert shop.runs == []
    shop.later(scheduler, days=1)
    assert shop.runs == [("shop.report", 1)]


def test_an_entry_that_returns_waits_for_its_time(shop: Shop) -> None:
    entries = {"night": {"task": "shop.night", "schedule": crontab(0, 4)}}
    shop.sender(entries).close()
    shop.sender({}).close()
    assert shop.timetable.last_runs() == {}
    shop.now += timedelta(weeks=2)
    shop.sender(entries)
    assert (shop.runs, shop.timetable.missed()) == ([], [])


@pytest.mark.parametrize("change", [datetime(2030, *day, 1, tzinfo=UTC) for day in ((3, 31), (10, 27))])
@pytest.mark.parametrize(
    "schedule", [1200, crontab("*/20"), crontab(30), crontab(30, 2), crontab(0, "0,4")], ids=repr
)
def test_over_a_change_of_clocks_an_outage_lists_what_a_running_beat_sends(
    shop: Shop, change: datetime, schedule: Any
) -> None:
    app = shop.app(timezone="Europe/Berlin")
    source = Scheduler.Entry("night", "shop.night", schedule=copy(schedule), app=app)
    runs = [LastRun(change - timedelta(days=1, hours=2), 0, "")]
    for minutes in range(0, 54 * 60, 10):
        shop.now = runs[0].at + timedelta(minutes=minutes)
        if resume_entry(source, runs[-1]).is_due().is_due:
            runs.append(LastRun(shop.now, 0, ""))
    assert not any(find_skipped_runs(source, *pair) for pair in pairwise(runs))
    missed = find_skipped_runs(source, runs[0], runs[-1])
    assert (missed.at, missed.runs) == (runs[1].at, len(runs) - 2)


def test_tools_that_patch_apply_entry_see_each_run(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    original = celery.beat.Scheduler.apply_entry

    def monitored(scheduler: Any, entry: Any, **options: Any) -> None:
        entry.options["headers"]["monitor"] = entry.name
        original(scheduler, entry, **options)

    monkeypatch.setattr(celery.beat.Scheduler, "apply_entry", monitored)
    shop.later(shop.sender(HOURLY), hours=1)
    assert [message["monitor"] for message in shop.sent] == ["report"]


def test_only_the_newest_missed_runs_are_kept(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(beat, "MISSED_RUNS_MAX", 2)
    scheduler = shop.sender(HOURLY)
    for hours in (2, 3, 4):
        shop.later(scheduler, hours=hours)
    assert [missed.runs for missed in shop.timetable.missed()] == [2, 3]


def test_a_crontab_follows_the_zone_of_the_app_through_a_takeover(shop: Shop) -> None:
    entries = {"night": {"task": "shop.night", "schedule": crontab(0, 22)}}
    shop.sender(entries, timezone="Asia/Tokyo").close()
    scheduler = shop.sender(entries, timezone="Asia/Tokyo")
    shop.later(scheduler, minutes=59)
    assert shop.runs == []
    shop.later(scheduler, minutes=1)
    assert shop.runs == [("shop.night", 1)]


def test_an_entry_can_have_a_zone_of_its_own(shop: Shop) -> None:
    zone = ZoneInfo("Asia/Kolkata")
    table = Periodic("shop.night", cron="0 22 * * *", timezone=zone.key).schedule(shop.app())
    assert table.now().tzinfo == zone
    table.nowfun = lambda: START.astimezone(zone)
    assert table.remaining_estimate(table.now()) == START.replace(hour=16, minute=30, second=0) - START


def test_programs_add_change_and_remove_entries_while_beat_runs(shop: Shop) -> None:
    scheduler = shop.sender({})
    shop.timetable.put("mail", "shop.mail", every=timedelta(hours=1), args=(1,), kwargs={"to": "ann"})
    shop.tick(lambda: "mail" in shop.timetable.last_runs(), scheduler)
    shop.later(scheduler, hours=1)
    assert shop.sent[0]["body"][:2] == ([1], {"to": "ann"})
    shop.later(scheduler, minutes=30)
    shop.timetable.put("mail", "shop.letter", cron="*/5 * * * *")
    shop.tick(lambda: len(shop.sent) == 2, scheduler)
    assert shop.timetable.entries() == {"mail": Periodic("shop.letter", cron="*/5 * * * *")}
    assert shop.timetable.remove("mail")
    shop.timetable.put("later", "shop.later", every=86_400)
    shop.tick(lambda: "later" in shop.timetable.last_runs(), scheduler)
    shop.later(scheduler, hours=1)
    assert shop.runs == [("shop.mail", 1), ("shop.letter", 2)]
    assert shop.timetable.missed() == []
    assert not shop.timetable.remove("mail")


@pytest.mark.parametrize("call", ["clear", "delete"])
def test_beat_follows_the_entries_after_all_were_removed(shop: Shop, call: str) -> None:
    shop.timetable.put("old", "shop.old", every=3600)
    scheduler = shop.sender({})
    getattr(shop.timetable.stored_entries, call)()
    shop.timetable.put("new", "shop.new", every=3600)
    shop.tick(lambda: "new" in shop.timetable.last_runs(), scheduler)
    shop.later(scheduler, hours=1)
    assert shop.runs == [("shop.new", 1)]


def test_bad_entries_are_reported_and_do_not_stop_the_others(
    shop: Shop, caplog: pytest.LogCaptureFixture
) -> None:
    stored = {"text": "hi", "cron": {"task": "t", "cron": "61 * * * *"}, "far": {"task": "t", "every": 1e30}}
    shop.timetable.stored_entries.put_many(dict[Any, Any](stored))
    configured = {"abstract": {"task": "t", "schedule": BaseSchedule()}}
    shop.later(shop.sender({**configured, **HOURLY}), hours=1)
    assert shop.runs == [("shop.report", 1)]
    for name in (*stored, *configured):
        assert f"the entry {name!r}" in caplog.text


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({}, "give one of them"),
        ({"every": 0}, "every is 0; give a number of seconds above 0"),
        ({"every": 3e11}, "give at most"),
        ({"cron": "0 4 * *"}, "cron is '0 4 * *'"),
        ({"cron": "0 4 * * *", "timezone": "Mars"}, "timezone is 'Mars'; give a name like"),
        ({"every": 1, "timezone": "UTC"}, "leave it out"),
        ({"every": 1, "args": "ann"}, "give a list"),
    ],
)
def test_an_invalid_entry_is_refused_with_the_remedy(shop: Shop, fields: dict[str, Any], text: str) -> None:
    with pytest.raises(ValueError) as raised:
        shop.timetable.put("bad", "shop.bad", **fields)
    assert text in str(raised.value)


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({}, "set beat_quorate_url"),
        ({"beat_quorate_url": "n1:7400"}, "beat_quorate_url is 'n1:7400'; give a URL"),
        ({"beat_quorate_options": {"timeot": 3}}, "no option 'timeot'; choose from session_timeout"),
        ({"beat_quorate_name": 7}, "beat_quorate_name is 7"),
    ],
)
def test_invalid_settings_are_refused_with_the_remedy(
    settings: dict[str, Any], text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("QUORATE_URL", raising=False)
    app = Celery("shop", broker="memory://", set_as_current=False)
    app.conf.update(settings)
    with pytest.raises(ValueError, match=text):
        Scheduler(app, lazy=True)


def test_an_invalid_entry_of_the_settings_stops_beat_at_its_start(shop: Shop) -> None:
    with pytest.raises(ValueError, match=r"the entry 'typo' of beat_schedule is invalid .*shedule"):
        shop.beat({"typo": {"task": "t", "shedule": 1}, **HOURLY})


def test_a_schedule_refuses_the_beat_of_another_app_until_its_record_is_removed(shop: Shop) -> None:
    first, other = shop.sender(HOURLY), shop.beat(HOURLY)
    other.app.main = "blog"
    with pytest.raises(ValueError, match="belongs to the app 'shop', not 'blog'") as refusal:
        other.tick()
    assert shop.timetable.lock.waiting() == 0
    first.close()
    _, *words = shlex.split(str(refusal.value).split("`")[1])
    assert quorate(*words, url=shop.cluster.url).returncode == 0
    shop.tick(lambda: other._mirror.is_listed, other)
    shop.later(other, hours=1)
    assert shop.runs == [("shop.report", 1)]


@pytest.mark.parametrize(
    ("app", "settings"), [("blog", {"beat_quorate_name": "blog beat"}), ("__main__", {})]
)
def test_a_beat_with_its_own_schedule_or_in_a_script_is_accepted(
    shop: Shop, app: str, settings: dict[str, str]
) -> None:
    shop.sender(HOURLY).close()
    other = shop.beat(HOURLY, **settings)
    other.app.main = app
    shop.tick(lambda: other._mirror.is_listed, other)


def test_beat_goes_on_after_the_loss_of_its_session_and_of_a_node(shop: Shop) -> None:
    scheduler = shop.sender(HOURLY)
    shop.cut_off(scheduler)
    shop.cluster.nodes[0].kill()
    shop.now += timedelta(hours=1)
    shop.tick(lambda: shop.sent, scheduler)
    assert shop.runs == [("shop.report", 1)]


def test_the_command_sends_and_gives_up_the_lock_on_sigterm(shop: Shop, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(f"""
from celery import Celery
app = Celery("shop", broker="memory://")
app.config_from_object({{  # As in a Django project.
    "CELERY_BEAT_QUORATE_URL": {shop.url!r}, "CELERY_BEAT_QUORATE_OPTIONS": {{"session_timeout": 3600}},
}}, namespace="CELERY")
""")
    shop.timetable.put("mail", "shop.mail", every=0.2)
    command = [sys.executable, "-m", "celery", "-A", "shop", "beat", "-S", "quorate"]
    variables = {name: value for name, value in os.environ.items() if not name.startswith("CELERY_")}
    with subprocess.Popen(command, cwd=tmp_path, env=variables) as process:
        try:
            wait_until(lambda: any(last.count > 1 for last in shop.timetable.last_runs().values()))
            process.terminate()
            assert process.wait(GUARD_S) == 0
        finally:
            process.kill()
    wait_until(lambda: shop.timetable.lock.holder() is None)


def test_an_argument_that_cannot_be_stored_gets_no_advice_for_handles(shop: Shop) -> None:
    with pytest.raises(TypeError, match="tuple") as raised:
        shop.timetable.put("bad", "shop.bad", every=1, args=[(1, 2)])
    assert "type=" not in str(raised.value)
