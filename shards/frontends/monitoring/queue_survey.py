"""Collects the statistics of many queues page by page, and keeps the queues that most need an operator's
attention."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from typing import Final, TypeVar

import trio

from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId
from quorate.router.wire.answers import ConsumerStats, QueuePage, QueueStats, WorkQueueStats
from quorate.shards.engine.admin.queues import list_queues
from quorate.shards.engine.engine import Engine

T = TypeVar("T")

MEASURED_MAX: Final = 500
"""The maximum number of work queues in a node's metrics. The same limit applies separately to plain queues
and to consumers."""
SURVEY_S: Final = 4.0
"""The timeout of one survey. It fits into the ten seconds that Prometheus allows for a scrape."""
CPU_SHARE: Final = 0.1
"""Scrapes reuse the last survey if new surveys would take more than this fraction of the node's CPU time."""


class Survey:
    """The statistics of the work queues, queues and consumers with the largest backlogs. The argument
    ``most`` limits how many of each kind are kept."""

    def __init__(self, most: int = MEASURED_MAX) -> None:
        self._rows_max: Final = most
        self.work_queues: Final[list[WorkQueueStats]] = []
        self.queues: Final[list[QueueStats]] = []
        self.consumers: Final[list[ConsumerStats]] = []
        self.left_out: Final = Counter(dict.fromkeys(("work_queue", "queue", "consumer"), 0))
        self.unread_groups = 0

    def add(self, page: QueuePage) -> None:
        """Adds a page's rows. Call :meth:`trim` after the last page."""
        self.work_queues.extend(page["work_queues"])
        self.queues.extend(page["queues"])
        self.consumers.extend(page["consumers"])
        truncated_logs = {(one["namespace"], one["name"]) for one in page["consumers"] if one["has_more"]}
        self.left_out["consumer"] += len(truncated_logs)
        if max(len(self.work_queues), len(self.queues), len(self.consumers)) > 2 * self._rows_max:
            self.trim()

    def trim(self) -> None:
        """Sorts the rows, the most urgent first, and drops the surplus."""
        self._trim("work_queue", self.work_queues, _rate_urgency)
        self._trim("queue", self.queues, lambda one: (one["size"],))
        self._trim("consumer", self.consumers, lambda one: (one["lag"],))

    def _trim(self, kind: str, rows: list[T], urgency: Callable[[T], tuple[float, ...]]) -> None:
        rows.sort(key=urgency, reverse=True)
        self.left_out[kind] += len(rows[self._rows_max :])
        del rows[self._rows_max :]


def _rate_urgency(queue: WorkQueueStats) -> tuple[float, ...]:
    """Returns the sort key for a work queue's urgency. A queue with dead letters ranks as if its oldest task
    had waited for one hour. So the queues that trigger either alert, long waits or dead letters, stay in the
    metrics."""
    waited_s = max(queue["oldest_s"] or 0, 3600 if queue["dead"] else 0)
    return waited_s, queue["ready"], queue["dead"], queue["assigned"] + queue["delayed"], queue["submitted"]


class NodeSurveys:
    """Surveys the groups that a node leads, for its metrics."""

    def __init__(self, engine: Engine) -> None:
        self._engine: Final = engine
        self._lock: Final = trio.Lock()
        self._last_survey = Survey()
        self._next_survey_s = 0.0
        self._empty_at: dict[GroupId, int] = {}
        """For each group in which the last survey found no queues: the group's applied index during that
        survey. The group is skipped until that index changes."""

    async def take(self) -> Survey:
        """Returns a survey of this node's queues. It runs a new survey, unless that would take too much CPU
        time; then it returns the previous survey. The node's other tasks run between the pages."""
        async with self._lock:
            if trio.current_time() >= self._next_survey_s:
                began_s, cpu_s = trio.current_time(), time.thread_time()
                self._last_survey = await self._run_survey(began_s + SURVEY_S)
                self._next_survey_s = began_s + (time.thread_time() - cpu_s) / CPU_SHARE
            return self._last_survey

    async def _run_survey(self, deadline_s: float) -> Survey:
        engine, survey, empty_at = self._engine, Survey(), dict[GroupId, int]()
        for group, driver in list(engine.groups.items()):
            applied, is_empty = driver.applying.applied, True
            start = None if group == SYSTEM_GROUP or self._empty_at.get(group) == applied else b""
            while start is not None and engine.groups.get(group) is driver and driver.leads:
                if trio.current_time() > deadline_s:
                    survey.unread_groups += 1
                    break
                page = list_queues(driver, engine.read_clock_ms(), start)
                is_empty = is_empty and not (page["work_queues"] or page["queues"] or page["consumers"])
                survey.add(page)
                start = page["following"]
                await trio.lowlevel.checkpoint()
            if start is None and is_empty:
                empty_at[group] = applied
        self._empty_at = empty_at
        survey.trim()
        return survey
