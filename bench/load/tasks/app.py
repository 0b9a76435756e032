"""The Celery application that is measured. Running this module as a program starts the worker. Its arguments
are the broker's URL and a file for the timings."""

from __future__ import annotations

import os
import struct
import sys
import time
from pathlib import Path
from typing import Any, Final

from celery import Celery

TRANSPORT: Final = "quorate.celery:Transport"
CONCURRENCY: Final = 2
TIMES_RECORD: Final = struct.Struct("dd")
"""The record that each task appends to the timings file. It holds the monotonic times at which the task was
sent and at which it ran."""


def make_app(url: str, times: Path) -> Any:
    """Returns a Celery application with one task, named ``record_times``, which records its own timing. Tasks
    have no result, and are acknowledged after they have run. RabbitMQ uses a quorum queue and confirms each
    publish, so that it gives the same guarantees as Quorate."""
    app = Celery("bench", broker=url, set_as_current=False, fixups=[])
    app.conf.update(task_acks_late=True, task_ignore_result=True, broker_connection_timeout=60)
    if url.startswith("quorate://"):
        app.conf.broker_transport = TRANSPORT
    elif url.startswith("amqp://"):
        app.conf.update(task_default_queue_type="quorum", broker_transport_options={"confirm_publish": True})

    def record_times(sent: float) -> None:
        file = os.open(times, os.O_WRONLY | os.O_APPEND)
        os.write(file, TIMES_RECORD.pack(sent, time.monotonic()))
        os.close(file)

    app.task(name="note", shared=False)(record_times)
    return app


if __name__ == "__main__":
    make_app(sys.argv[1], Path(sys.argv[2])).worker_main(
        [
            "--quiet",
            "worker",
            f"--concurrency={CONCURRENCY}",
            "--without-mingle",
            "--without-gossip",
            "--without-heartbeat",
        ]
    )
