"""Programs in Go and Java fence their writes, and change settings."""

from __future__ import annotations

import pytest

from tests.helpers.waiting import GUARD_S
from tests.languages.histories.programs import Failed, Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]


@pytest.fixture(params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)])
def client(request, quorate_url, tmp_path):
    program = Program(interpreter(request.param, tmp_path), quorate_url, launcher(tmp_path), int(GUARD_S))
    yield program.client
    program.kill()


def test_a_fenced_write_takes_effect_only_while_its_grant_is_held(client):
    stock = client("map", "stock")
    grant = stock("lock", "k")("acquire")

    def write(value):
        client("transact", grant("step")("check").number, stock("step")("put", "k", value).number)

    write("held")
    grant("release")
    with pytest.raises(Failed):
        write("released")
    assert stock("get", "k") == "held"


def test_a_queue_gets_more_capacity(client, quorate_client):
    queue = quorate_client.queue("jobs", capacity=1)
    queue.offer(1)
    client("queue", "jobs")("configure", 2)
    queue.offer(2)
    assert queue.size() == 2
