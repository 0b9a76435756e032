"""Runs kombu's own integration tests on the Quorate transport: ``python -m tests.integrations.kombu_suite``.

kombu keeps the tests for all transports in base classes. This suite derives from each of them. Further
arguments go to pytest.
"""

from __future__ import annotations

import socket
import sys

from tests.integrations.suites import Suite

MODULE = "t/integration/test_quorate.py"
TEXT = """
import os
from uuid import uuid4

import kombu
import pytest

import quorate.celery

from . import common

URL, DEAD = os.environ["QUORATE_URL"].rstrip("/"), os.environ["DEAD_URL"]


@pytest.fixture
def connection():
    return kombu.Connection(f"{URL}/{uuid4().hex}")


@pytest.fixture
def invalid_connection():
    return kombu.Connection(DEAD)


@pytest.fixture
def failover_connection():
    return kombu.Connection(f"{DEAD};{URL.partition(',')[0]}/{uuid4().hex}")


for name, base in vars(common).items():
    if name.startswith("Bas") and isinstance(base, type):
        globals()[f"test_{name}"] = type(f"test_{name}", (base,), {})
del base
"""

SUITE = Suite(
    "kombu",
    tests=[MODULE, "--noconftest", "-q"],
    files={MODULE: TEXT},
    failing={
        "test_BaseFailover.test_failover_switches_to_alternate_url": (
            "it expects kombu to split the first URL into host and port; the transport reads the URL itself,"
            " because kombu refuses one with several hosts"
        )
    },
)


def main() -> int:
    """Returns the exit code."""
    with socket.socket() as reserved:  # It does not listen, so the port refuses connections.
        reserved.bind(("127.0.0.1", 0))
        dead = f"quorate://127.0.0.1:{reserved.getsockname()[1]}"
        return SUITE.run(lambda _: {"DEAD_URL": dead}, sys.argv[1:])


if __name__ == "__main__":
    sys.exit(main())
