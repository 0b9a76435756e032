"""Runs the tests of this folder with the oldest supported release of each tool, Celery 5.6 and Django 6.1.

    python -m tests.integrations.releases [ARGUMENTS FOR PYTEST]

``make test`` and ``make test-long`` run them with the releases in the lock file. Those are the newest, except
that django-celery-beat holds Django back.
"""

from __future__ import annotations

import subprocess
import sys

from tests.etcd.installing import INSTALLED
from tests.helpers.devprocess import ROOT
from tests.integrations.suites import install

RELEASES = {
    "oldest": ("celery==5.5.0", "kombu==5.5.2", "apscheduler==3.11.0", "django==5.2.8", "redis==5.2.1"),
    "celery-5.6": ("celery~=5.6.0", "kombu~=5.6.0", "redis==6.4.0"),
    "newest-django": ("django~=6.1.0",),
}


def main() -> int:
    codes = []
    for name, needs in RELEASES.items():
        print(f"with {', '.join(needs)}", flush=True)
        command = [str(install(INSTALLED / f"tools-{name}", needs)), "-P", "-m", "pytest"]
        codes.append(subprocess.call([*command, *(sys.argv[1:] or ["tests/integrations"])], cwd=ROOT))
    return int(any(codes))


if __name__ == "__main__":
    sys.exit(main())
