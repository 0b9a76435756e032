"""The Celery app of the soak test. Its processes write what they do into a ledger outside the cluster."""

from __future__ import annotations

import json
import os
import time
from typing import Any, Final

from celery import Celery, signals
from celery.schedules import crontab

import quorate.celery  # noqa: F401

SESSION_TIMEOUT_S: Final = 4.0
INTERVALS_S: Final = {"often": 1.0, "seldom": 7.0}
SENDING_S: Final = 0.15
"""A beat takes this long for each run, so that many faults hit it between noting and sending."""

app: Final = Celery("soak", broker=os.environ["QUORATE_URL"], backend=os.environ["QUORATE_URL"])
app.conf.update(
    broker_transport_options={"session_timeout": SESSION_TIMEOUT_S},
    result_backend_transport_options={"session_timeout": SESSION_TIMEOUT_S},
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_prefetch_multiplier=2,
    beat_schedule={
        name: {"task": "work", "schedule": schedule, "args": [0.2], "options": {"headers": {"entry": name}}}
        for name, schedule in {**INTERVALS_S, "each minute": crontab()}.items()
    },
)


def record(what: str, **fields: Any) -> None:
    """Appends a line in one write, so that a kill leaves all of it or nothing."""
    line = json.dumps({"what": what, "at": time.time(), "process": os.getpgrp(), **fields}) + "\n"
    with open(os.environ["SOAK_LEDGER"], "ab", buffering=0) as ledger:
        ledger.write(line.encode())


def work(seconds: float) -> str:
    task_id: str = app.current_task.request.id
    record("began", id=task_id)
    time.sleep(seconds)
    record("ended", id=task_id)
    return task_id


def sending(headers: dict[str, Any], **_: Any) -> None:
    if "beat_run" in headers:
        record("sending", id=headers["id"], entry=headers["entry"], number=headers["beat_run"])
        time.sleep(SENDING_S)


app.task(name="work", shared=False)(work)
signals.before_task_publish.connect(sending)
