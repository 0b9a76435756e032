"""Django's cache and management commands on a real cluster."""

from __future__ import annotations

import asyncio
import math
import os
import pickle
import select
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest
from django.core.cache.backends.base import CacheKeyWarning

import quorate.blocking
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.django import Cache
from quorate.ops.integrations.clients import shared_client
from quorate.testing import Cluster
from tests.helpers.devprocess import free_port
from tests.helpers.relay import Relay
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture
def cache(quorate_url: str) -> Iterator[Cache]:
    with shared_client(quorate_url, {}):
        yield Cache(quorate_url, {})


def test_values_come_back_as_they_were_set(cache: Cache) -> None:
    values = {str(at): value for at, value in enumerate([None, True, 0, 2**63, 1.5, b"a", "a", (1, {2})])}
    assert cache.set_many(values) == []
    found = cache.get_many([*values, "missing"])
    assert {key: repr(value) for key, value in found.items()} == {k: repr(v) for k, v in values.items()}
    assert (cache.get("0", "default"), cache.get("missing", "default")) == (None, "default")
    assert (cache.delete("0"), cache.delete("0"), "0" in cache, "1" in cache) == (True, False, False, True)
    assert cache.incr_version("1") == 2
    assert (cache.get("1"), cache.get("1", version=2)) == (None, True)


@pytest.mark.parametrize(
    "location",
    [
        ["quorate://a:1/shop", "quorate://b:2/shop"],
        ("quorate://a:1,b:2/shop",),
        ["quorate://a:1/shop", "b:2"],
        "quorate://a:1/shop,quorate://b:2/shop",
        "quorate://a:1/shop; quorate://b:2/shop;",
        "quorate://a:1;b:2/shop",
        "a:1, b:2/shop",
    ],
)
def test_each_of_djangos_forms_of_a_location_names_one_cluster(location: Any) -> None:
    assert Cache(location, {})._get_large().client is shared_client("quorate://a:1,b:2/shop", {})


@pytest.mark.parametrize(
    ("location", "text"),
    [
        (["quorate://a/shop", "quorate://b/blog"], "blog' and .*shop'; give all its URLs the same"),
        ("quorate://a;quorates://b", "give all its URLs the same scheme"),
        (["quorate://a", None], "None]; give a quorate:// URL, or a list"),
        (7400, "is 7400; give a quorate:// URL"),
        (["redis://a:6379"], "must begin with quorate://"),
    ],
)
def test_an_invalid_location_is_refused_with_the_remedy(location: Any, text: str) -> None:
    with pytest.raises(ValueError, match=text):
        Cache(location, {})


def test_keys_beyond_the_limit_of_a_map_stay_apart(cache: Cache) -> None:
    with pytest.warns(CacheKeyWarning):
        cache.set_many({"k" * 2000 + end: end for end in "ab"})
        assert cache.get("k" * 2000 + "a") == "a"


def test_one_of_many_adds_wins_and_no_increment_is_lost(cache: Cache) -> None:
    with ThreadPoolExecutor(8) as threads:
        assert sum(threads.map(lambda _: cache.add("visits", 0), range(8))) == 1
        assert sorted(threads.map(lambda _: cache.incr("visits"), range(40))) == list(range(1, 41))
        list(threads.map(lambda _: asyncio.run(cache.adecr("visits", 2)), range(16)))
    assert cache.get("visits") == 8


def test_incr_and_touch_create_no_entry(cache: Cache) -> None:
    with pytest.raises(ValueError, match="Key 'visits' not found"):
        cache.incr("visits")
    assert not cache.touch("visits")
    assert "visits" not in cache


def test_timeouts_have_djangos_meaning(cache: Cache, quorate_client: quorate.blocking.Client) -> None:
    def ttl() -> float:
        return quorate_client.map("django cache").ttl(":1:key") or 0

    cache.set("key", 1)
    assert cache.incr("key") == 2
    assert 0 < ttl() <= 300
    assert cache.touch("key", None)
    assert ttl() == math.inf
    assert not cache.add("key", 5, 0)
    assert cache.touch("key", 0.05)
    wait_until(lambda: cache.add("key", 3, None))
    cache.set("key", 4, 0)
    assert cache.add("key", 5, -1)
    assert "key" not in cache


@pytest.mark.parametrize("value", [1, "pickled"])
def test_touch_without_a_timeout_ends_the_expiry(
    cache: Cache, quorate_client: quorate.blocking.Client, value: object
) -> None:
    cache.set("key", value, 600)
    assert cache.touch("key", None)
    assert quorate_client.map("django cache").ttl(":1:key") == math.inf


def test_a_timeout_beyond_what_the_cluster_counts_means_for_ever(cache: Cache) -> None:
    cache.set("set", 1, sys.maxsize)
    assert cache.add("added", 2, math.inf)
    assert cache.touch("set", sys.maxsize)
    assert cache.get_many(["set", "added"]) == {"set": 1, "added": 2}


PAGE: Final = "x" * (1 << 20)
each_form = pytest.mark.parametrize("value", ["text", 7, PAGE], ids=["pickle", "integer", "parts"])


def stand_still(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Lets time pass on the wall clock and not in the cluster, as an outage does."""
    before = time.time
    monkeypatch.setattr(time, "time", lambda: before() + seconds)


@each_form
def test_a_timeout_counts_by_the_wall_clock(
    cache: Cache, value: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache.set("set", value, 600)
    cache.add("added", value, 600)
    cache.set_many({"many": value}, 600)
    for key, first, second in (("shortened", None, 600), ("extended", 600, 7200), ("kept", 600, None)):
        cache.set(key, value, first)
        assert cache.touch(key, second)
    cache.set("replaced", value, 600)
    cache.set("replaced", value, None)
    over, alive = ["set", "added", "many", "shortened"], ["extended", "kept", "replaced"]
    if value == 7:
        assert (cache.incr("set"), cache.decr("set")) == (8, 7)
    assert list(cache.get_many(over + alive)) == over + alive
    stand_still(monkeypatch, 3600)
    assert cache.get_many(over + alive) == dict.fromkeys(alive, value)
    for key in over:
        assert (cache.get(key), key in cache, cache.touch(key)) == (None, False, False)
        with pytest.raises(ValueError, match="not found"):
            cache.incr(key)
    with ThreadPoolExecutor(4) as threads:
        assert sum(threads.map(lambda _: cache.add("added", value, 600), range(4))) == 1
    assert cache.get("added") == value


def test_entries_are_read_with_any_stamp_or_none(
    cache: Cache, quorate_client: quorate.blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    entries: Any = quorate_client.map("django cache")
    cache.set_many({"text": "a", "count": 1, "renewed": 1}, 600)
    assert (pickle.loads(entries.get(":1:text")), entries.increment(":1:count")) == ("a", 2)
    entries.put(":1:plain", pickle.dumps("b"), ttl=7200)
    entries.put(":1:added", entries.get(":1:text")[:-1] + b"A", ttl=7200)
    assert entries.set_ttl(":1:renewed", 7200)
    assert cache.get("added") == "a"
    stand_still(monkeypatch, 3600)
    assert cache.get_many(["count", "renewed", "added", "plain"]) == {"renewed": 1, "plain": "b"}


@pytest.mark.parametrize(
    "remove",
    [
        lambda cache: cache.set("page", 1),
        lambda cache: cache.set_many({"page": 1}),
        lambda cache: cache.delete("page"),
        lambda cache: cache.delete_many(["page", "other"]),
        lambda cache: cache.clear(),
    ],
    ids=["set", "set_many", "delete", "delete_many", "clear"],
)
def test_the_parts_of_a_large_entry_go_with_it(
    cache: Cache, quorate_client: quorate.blocking.Client, remove: Any
) -> None:
    assert cache.add("page", PAGE)
    assert not cache.add("page", PAGE + "y")
    assert cache.get("page") == PAGE
    remove(cache)
    assert cache.get("page", 1) == 1
    assert quorate_client.sorted_map("django cache/parts").size() == 0


def test_touch_moves_the_end_of_all_parts(cache: Cache, quorate_client: quorate.blocking.Client) -> None:
    parts = quorate_client.sorted_map("django cache/parts")
    cache.set("page", PAGE, 600)
    assert all(600 > (parts.ttl(key) or 0) - 11 > 0 for key in parts.keys())  # noqa: SIM118
    assert cache.touch("page", None)
    assert {parts.ttl(key) for key in parts.keys()} == {math.inf}  # noqa: SIM118


def test_a_value_that_is_too_large_drops_its_entry(cache: Cache, caplog: pytest.LogCaptureFixture) -> None:
    cache.set_many({"set": 1, "many": 2})
    huge = bytes(65 << 20)
    cache.set("set", huge)
    assert not cache.add("added", huge)
    assert cache.set_many({"many": huge, "small": 3}) == ["many"]
    assert cache.get_many(["set", "added", "many", "small"]) == {"small": 3}
    assert "at most 64 MiB are stored. Keep it in a file" in caplog.text


@pytest.mark.long("faults")
def test_an_outage_can_be_a_miss(cache: Cache, quorate_url: str, quorate_cluster: Cluster) -> None:
    lenient = Cache(quorate_url, {"OPTIONS": {"outage_is_miss": True, "call_timeout": 3600}})
    cache.set("key", 1)
    quorate_cluster.kill()
    try:
        assert (lenient.get("key", 0), lenient.get_many(["key"]), "key" in lenient) == (0, {}, False)
        assert not (lenient.add("new", 1) or lenient.touch("key") or lenient.delete("key"))
        assert (lenient.set_many({"key": 2}), lenient.get_or_set("key", 3)) == (["key"], 3)
        with pytest.raises(ValueError, match="not found"):
            lenient.incr("key")
    finally:
        quorate_cluster.heal().wait()
    wait_until(lambda: lenient.get("key") == 1)


def test_clear_empties_only_its_own_cache(cache: Cache, quorate_url: str) -> None:
    others = [Cache(quorate_url, {"KEY_PREFIX": "pages"}), Cache(quorate_url, {"OPTIONS": {"map": "users"}})]
    for one in (cache, *others):
        one.set("key", 1)
    cache.clear()
    assert [one.get("key") for one in (cache, *others)] == [None, 1, 1]


@pytest.mark.parametrize(
    ("options", "text"),
    [({"MAX_ENTRIES": 9}, "no option 'MAX_ENTRIES'; choose from"), ({"call_timeout": "5"}, "is '5'; give")],
)
def test_invalid_options_are_refused_with_the_remedy(quorate_url: str, options: Any, text: str) -> None:
    with pytest.raises(ValueError, match=text):
        Cache(quorate_url, {"OPTIONS": options})


NIGHTLY: Final = """
import sys
from django.core.cache import cache
from quorate.django import LockedCommand

class Command(LockedCommand):
    def handle(self, **options):
        print(self.grant.token, cache.get_or_set("first", self.grant.token), flush=True)
        sys.stdin.readline()
"""


@pytest.mark.long("scenarios")
def test_a_locked_command_runs_in_one_process_at_a_time(
    quorate_url: str, quorate_client: quorate.blocking.Client, tmp_path: Path
) -> None:
    commands = tmp_path / "shop" / "management" / "commands"
    commands.mkdir(parents=True)
    (commands / "nightly.py").write_text(NIGHTLY)
    (tmp_path / "settings.py").write_text(
        f"INSTALLED_APPS = ['shop']\nQUORATE_URL = {quorate_url!r}\nQUORATE_OPTIONS = {{}}\n"
        "CACHES = {'default': {'BACKEND': 'quorate.django.Cache', 'LOCATION': QUORATE_URL}}\n"
    )

    def nightly(*arguments: str) -> subprocess.Popen[str]:
        pipe, variables = subprocess.PIPE, {**os.environ, "DJANGO_SETTINGS_MODULE": "settings"}
        command = [sys.executable, "-m", "django", "nightly", *arguments]
        return subprocess.Popen(
            command, cwd=tmp_path, env=variables, stdin=pipe, stdout=pipe, stderr=pipe, text=True
        )

    lock = quorate_client.lock("django command nightly")
    grant = lock.acquire()
    with nightly() as refused, nightly("--lock-wait", "600") as patient:
        try:
            assert "wait with --lock-wait" in refused.communicate("\n")[1]
            assert refused.returncode == 75
            wait_until(lock.waiting)
        finally:
            grant.release()
        output, errors = patient.communicate("\n")
    token, cached = map(int, output.split())
    assert cached == token > grant.token
    assert patient.returncode == 0, errors


ENDLESS: Final = """
import sys, threading, time
import django
from django.conf import settings
from quorate.django import LockedCommand

url, kind = sys.argv[1:]
settings.configure(QUORATE_URL=url, QUORATE_OPTIONS={"session_timeout": 1})
django.setup()

class Command(LockedCommand):
    lock_name = "nightly"

    def handle(self, **options):
        print("began", flush=True)
        while True:
            try:
                time.sleep(600)
            except Exception:
                pass
            except BaseException:
                print("interrupted", flush=True)
                if kind != "stubborn":
                    raise

def run():
    Command().run_from_argv(["manage.py", "nightly", "--skip-checks"])

threading.Thread(target=run).start() if kind == "in a thread" else run()
"""


@pytest.mark.long("faults")
@pytest.mark.parametrize(
    ("kind", "fault"),
    [
        ("plain", "cut"),
        ("stubborn", "cut"),
        ("in a thread", "cut"),
        ("plain", "deletion"),
        ("stubborn", "deletion"),
    ],
)
def test_a_locked_command_ends_before_its_lock_passes_on(tmp_path: Path, kind: str, fault: str) -> None:
    port, relayed = free_port(1), free_port(1)
    flags = f"--name n1 --groups 1 --listen 127.0.0.1:{port} --advertise 127.0.0.1:{relayed}"
    with ExitStack() as stack:
        node = NodeProcess([*flags.split(), "--data", str(tmp_path / "n1")], tmp_path / "n1.log")
        stack.callback(node.end)
        node.wait_until_ready()
        relay = stack.enter_context(Relay(relayed, port))
        threading.Thread(target=relay.serve_forever).start()
        stack.callback(relay.shutdown)
        client = stack.enter_context(quorate.blocking.connect(f"quorate://127.0.0.1:{port}"))
        url = f"quorate://127.0.0.1:{relayed}"
        pipe = subprocess.PIPE
        command = stack.enter_context(
            subprocess.Popen([sys.executable, "-c", ENDLESS, url, kind], stdout=pipe, stderr=pipe, text=True)
        )
        stack.callback(command.kill)
        assert command.stdout.readline() == "began\n"
        if fault == "cut":
            relay.is_cut = True
        else:
            client.lock("nightly").delete(timeout=GUARD_S)
        with client.lock("nightly").acquire(timeout=GUARD_S):
            if kind == "plain":  # Its process may still be on its way out.
                assert select.select([command.stdout], [], [], 0)[0]
            else:
                assert command.poll() is not None
        output, errors = command.communicate(timeout=GUARD_S)
    assert output == ("" if kind == "in a thread" else "interrupted\n")
    assert (command.returncode, "lost the lock 'nightly'" in errors) == (1, True)
