"""Processes share the results of a slow function. Only one of them computes each result.

    make dev                                     # in another terminal
    .venv/bin/python examples/shared_cache.py march & .venv/bin/python examples/shared_cache.py march

A result expires after a minute. Then one process computes it again, while the others wait for it.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable
from functools import wraps

import quorate.blocking

URL = os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400")
client = quorate.blocking.connect(URL, call_timeout=5)  # Connects with its first call.


def shared(ttl: float) -> Callable[[Callable[[str], str]], Callable[[str], str]]:
    """Has all processes share the results of the decorated function, for ``ttl`` seconds."""

    def decorate(function: Callable[[str], str]) -> Callable[[str], str]:
        results = client.map(f"results of {function.__name__}")

        @wraps(function)
        def find(argument: str) -> str:
            result: str | None = results.get(argument)
            if result is None:
                with results.lock(argument):
                    result = results.get(argument)  # Another process may have had the lock before.
                    if result is None:
                        result = function(argument)
                        results.put(argument, result, ttl=ttl)
            return result

        return find

    return decorate


@shared(ttl=60)
def make_report(month: str) -> str:
    print(f"pid {os.getpid()} makes the report for {month}", flush=True)
    time.sleep(1)  # the work
    return f"the report for {month}, by pid {os.getpid()}"


if __name__ == "__main__":
    print(make_report(*sys.argv[1:] or sys.exit(f"usage: {sys.argv[0]} MONTH")))
