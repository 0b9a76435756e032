"""Runs APScheduler's own tests of job stores against Quorate's.

python -m tests.integrations.apscheduler_suite [ARGUMENTS OF PYTEST]
"""

from __future__ import annotations

import sys
from typing import Final

from tests.integrations.suites import Suite

FIXTURES: Final = """

# These take the place of the fixtures above, which would reach for the servers of other stores.
@pytest.fixture
def jobstore():
    from uuid import uuid4

    from quorate.apscheduler import JobStore

    store = JobStore(map=uuid4().hex)
    store.start(None, "quorate")
    yield store
    store.shutdown()


@pytest.fixture
def persistent_jobstore(jobstore):
    return jobstore


# Tests without these fixtures are about one of the other stores.
for name in [name for name in globals() if name.startswith("test_")]:
    if not {"jobstore", "persistent_jobstore"} & set(globals()[name].__code__.co_varnames):
        del globals()[name]
"""

SUITE: Final = Suite(
    "apscheduler",
    tests=["tests/test_jobstores.py"],
    needs=["pytest-mock", "pytz"],
    plugins=["pytest_mock"],
    files={"tests/test_jobstores.py": FIXTURES},
)

if __name__ == "__main__":
    sys.exit(SUITE.run(lambda cluster: {}, sys.argv[1:]))
