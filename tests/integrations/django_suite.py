"""Runs Django's own tests of caches and sessions on Quorate's cache.

python -m tests.integrations.django_suite [ARGUMENTS OF PYTEST]
"""

from __future__ import annotations

import sys
from typing import Final

from tests.integrations.suites import Suite

MODULE: Final = "tests/test_quorate.py"
TEXT: Final = """
import os

import django
from django.conf import settings
from django.db import connection
from django.test import TestCase, override_settings

CACHE = {"BACKEND": "quorate.django.Cache", "LOCATION": os.environ["QUORATE_URL"]}
settings.configure(
    CACHES={"default": CACHE},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3"}},
    INSTALLED_APPS=["django.contrib.sessions", "cache", "sessions_tests"],
    ALLOWED_HOSTS=["*"],
    SECRET_KEY="for tests",
    USE_TZ=False,
)
django.setup()
connection.creation.create_test_db(verbosity=0)

from cache import tests as caches
from sessions_tests.tests import CacheDBSessionTests, CacheDBSessionWithTimeZoneTests, CacheSessionTests


# As for Redis, the tests of eviction are left out.
@override_settings(CACHES=caches.caches_setting_for_tests(CACHE, exclude=caches.redis_excluded_caches))
class CacheTests(caches.BaseCacheTests, TestCase):
    pass
"""

SUITE: Final = Suite("django", tests=[MODULE, "-q"], files={MODULE: TEXT})

if __name__ == "__main__":
    sys.exit(SUITE.run(lambda cluster: {}, sys.argv[1:]))
