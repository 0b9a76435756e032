"""Flower's view of the queues."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from urllib.error import HTTPError, URLError
from urllib.request import ProxyHandler, build_opener

import pytest

from quorate.ops.integrations.celery import flower, patches
from quorate.testing import Cluster
from tests.etcd.installing import INSTALLED
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.integrations.suites import install
from tests.integrations.systems import Quorate


@pytest.mark.cluster
@pytest.mark.long("scenarios")
def test_flower_lists_the_queues_with_their_lengths(
    quorate_cluster: Cluster, quorate_url: str, tmp_path: Path
) -> None:
    python, port = install(INSTALLED / "flower", ["flower==2.2.0"]), free_port(1)
    settings = {"broker_url": quorate_url, "broker_transport_options": {"prefix": "shop/"}}
    program = f"import celery, quorate.celery\napp = celery.Celery()\napp.conf.update({settings})"
    (tmp_path / "shop.py").write_text(program)
    direct = build_opener(ProxyHandler({}))

    def page(path: str) -> str:
        try:
            with direct.open(f"http://127.0.0.1:{port}{path}", timeout=GUARD_S) as answer:
                return str(answer.read().decode())
        except HTTPError:
            raise
        except URLError:  # Flower does not listen yet.
            return ""

    with ExitStack() as stack:
        echo = Quorate(tmp_path, stack, quorate_cluster, quorate_url).app(**settings).tasks["echo"]
        for countdown in (None, None, 3600):
            echo.apply_async([1], countdown=countdown)
        command = [python, "-m", "celery", "-A", "shop", "flower", "--address=127.0.0.1", f"--port={port}"]
        variables = {**os.environ, "FLOWER_UNAUTHENTICATED_API": "true"}
        stack.callback(stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=variables)).kill)
        wait_until(lambda: page("/healthcheck"))
        assert '<tr id="celery">' in page("/broker")
        counts = {"name": "celery", "messages": 3, "messages_ready": 2, "messages_unacknowledged": 0}
        assert json.loads(page("/api/queues/length")) == {"active_queues": [counts]}


class Factory:
    def __new__(cls, url: str, **_: object) -> str:  # type: ignore[misc]
        return url


def test_flower_keeps_its_own_classes_for_other_brokers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, patches.FLOWER_MODULE, SimpleNamespace(Broker=Factory))
    patches.patch_flower.__wrapped__(flower.Broker)
    assert Factory("redis://host", http_api=None) == "redis://host"
    assert isinstance(Factory("quorate://host", http_api=None), flower.Broker)


@pytest.mark.parametrize("names", [{}, {"Broker": len}, {"Broker": type("Broker", (), {})}])
def test_a_flower_with_other_internals_is_left_alone(
    monkeypatch: pytest.MonkeyPatch, names: dict[str, object]
) -> None:
    monkeypatch.setitem(sys.modules, patches.FLOWER_MODULE, module := SimpleNamespace(**names))
    patches.patch_flower.__wrapped__(flower.Broker)
    assert vars(module) == names
    assert "__new__" not in getattr(names.get("Broker"), "__dict__", {})
