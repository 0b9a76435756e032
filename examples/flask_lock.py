"""A Flask application in which one request at a time, on all workers and hosts, makes a report.

    make dev                                     # in another terminal
    .venv/bin/pip install flask gunicorn
    .venv/bin/gunicorn --chdir examples flask_lock:app --workers 4 --preload
    curl -X POST http://127.0.0.1:8000/report & curl -X POST http://127.0.0.1:8000/report

The second request is told that the report is being made. Works with and without ``--preload``: each worker
process gets a session of its own. If a worker dies, its lock is free after the session timeout.
"""

from __future__ import annotations

import os
import time
from typing import Any

from flask import Flask, request

import quorate.blocking

URL = os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400")
SESSION_S = 3.0

with quorate.blocking.connect(URL) as check:  # Closed, with its thread, before gunicorn forks.
    check.reach(timeout=10)  # With a wrong URL, the application does not start, and says why.
# It connects with its first call. In an outage, its calls raise TimeoutError instead of hanging the worker.
client = quorate.blocking.connect(URL, session_timeout=SESSION_S, call_timeout=5)
lock = client.lock("report")
progress = client.value("report progress")
app = Flask(__name__)


@app.post("/report")
def make_report() -> tuple[dict[str, Any], int]:
    """Makes the report, unless another request is making it."""
    pages = request.args.get("pages", 20, type=int)
    grant = lock.try_acquire()
    if grant is None:
        return {"error": "the report is being made", "progress": progress.get()}, 409
    with grant:
        for page in range(1, pages + 1):
            if grant.lost:  # Nothing interrupts a thread, so a long block has to look.
                break  # Leaving the block raises SessionLost.
            progress.set({"worker": os.getpid(), "page": page, "pages": pages})
            time.sleep(0.1)  # the work
    return {"worker": os.getpid(), "pages": pages}, 200


@app.errorhandler(TimeoutError)
@app.errorhandler(quorate.SessionLost)
def report_outage(error: Exception) -> tuple[dict[str, str], int]:
    """Answers 503 if the cluster cannot be reached."""
    return {"error": str(error)}, 503
