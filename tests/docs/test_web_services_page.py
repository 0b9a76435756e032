"""The service of ``docs/use/web-services.md`` passes the tests that the page shows."""

import subprocess
import sys

import pytest

from tests.helpers.devprocess import ROOT, environment
from tests.helpers.page_examples import FILES
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
PAGE = dict(FILES.findall((ROOT / "docs" / "use" / "web-services.md").read_text(encoding="utf-8")))
AT_IMPORT = """
import quorate.blocking

client = quorate.blocking.connect()

def test_the_client_has_the_cluster_of_the_fixture(quorate_cluster):
    with quorate_cluster.blocking_client() as other:
        client.value("v").set(1, timeout=60)
        assert other.value("v").get() == 1
        assert client.delete_namespace("") == 1
"""


@pytest.mark.parametrize(
    ("files", "passed"),
    [
        ({name: PAGE[name] for name in ("shop.py", "test_shop.py")}, 4),
        ({"conftest.py": PAGE["conftest.py"], "test_at_import.py": AT_IMPORT}, 1),
    ],
    ids=["lifespan", "import time"],
)
def test_the_pages_tests_pass(tmp_path, files, passed):
    for name, text in files.items():
        (tmp_path / name).write_text(text, encoding="utf-8")
    command = [sys.executable, "-m", "pytest", "-p", "no:trio", "-p", "no:asyncio"]
    done = subprocess.run(
        command,
        cwd=tmp_path,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=4 * GUARD_S,
        check=False,
    )
    assert f"{passed} passed" in done.stdout and not done.returncode, done.stdout + done.stderr
