"""Recognizes the uWSGI process that forks the workers.

uWSGI forks without taking the GIL, and without Python's fork hooks. So a worker inherits the traces of every
other thread of that process:

- If a thread holds the GIL or waits for it at the fork, the worker hangs.
- If a thread waits for a ``threading.Lock``, the worker may crash. Python lists such waiters on their own
  stacks, which the worker's new threads reuse. The idle threads of trio's pool wait like that.
"""

from __future__ import annotations

import os
import sys


def will_fork_unsafely() -> bool:
    """Whether this is the process from which uWSGI forks its workers."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "masterpid"):
        return False
    return uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())
