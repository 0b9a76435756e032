"""A newcomer's first steps, on ``quorate dev``: the README's example, and the command line."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.helpers.devprocess import ROOT, Dev, environment, quorate
from tests.helpers.page_examples import from_page
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def dev() -> Iterator[Dev]:
    with Dev(nodes=3) as running:
        running.wait_until_ready()
        yield running


def test_the_readmes_example_prints_its_value_and_its_token(dev: Dev) -> None:
    (example,) = from_page(ROOT / "README.md")
    text = example.text.replace("127.0.0.1:7400", f"127.0.0.1:{dev.port}")
    assert text != example.text
    command = [sys.executable, "-W", "error", "-c", text]
    value, grant = subprocess.check_output(
        command, env=environment(), text=True, timeout=GUARD_S
    ).splitlines()
    assert value == "{'age': 3}"
    assert int(grant.rpartition("fencing token ")[2]) > 0


def test_a_command_reads_what_another_wrote(dev: Dev) -> None:
    assert quorate("map", "get", "ages", "bob", url=dev.url).returncode == 3
    assert quorate("map", "put", "ages", "bob", "30", url=dev.url).returncode == 0
    assert json.loads(quorate("map", "get", "ages", "bob", "-w", "json", url=dev.url).stdout)["value"] == 30


def test_a_command_under_a_lock_passes_on_its_output_and_exit_code(dev: Dev) -> None:
    done = quorate("lock", "run", "backup", "--", "sh", "-c", "echo saved; exit 9", url=dev.url)
    assert (done.returncode, done.stdout) == (9, "saved\n")


def test_the_status_names_every_node(dev: Dev) -> None:
    done = quorate("status", "-w", "json", url=dev.url)
    assert {node["name"] for node in json.loads(done.stdout)["nodes"]} == set(dev.pids)
