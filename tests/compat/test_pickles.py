"""Pickles name public modules, and the pickles that any release has stored still load."""

from __future__ import annotations

import dataclasses
import json
import os
import pickle
import subprocess
import sys
from importlib import import_module
from typing import get_type_hints

import pytest

import quorate
import quorate.blocking
from quorate.ops.integrations.pickles import unpickle
from tests.compat.former import ON_DATABASE, RELEASES, take_former_release
from tests.compat.public_api import MODULES
from tests.helpers.waiting import GUARD_S

CLASSES = {name: kind for name in quorate.__all__ if isinstance(kind := getattr(quorate, name), type)}
OBJECTS = (
    "[quorate.Event('put', 'k', 1), quorate.Stale(2), quorate.EtcdPut(b'k', b'v'), quorate.Put('k', 1),"
    " quorate.QueueFull('full'), quorate.SessionLost('lost'), quorate.Tls(ca='ca.pem'),"
    " quorate.Position(bytes(16), (1, 2), (3,))]"
)
INTERNAL_PATHS = "d64f9b6c"
"""The first release with task queues. Its classes report the modules that define them."""
LATER = (ON_DATABASE, *RELEASES[RELEASES.index(INTERNAL_PATHS) + 1 :])


@pytest.fixture(scope="module")
def oldest(tmp_path_factory):
    return take_former_release(tmp_path_factory.mktemp("oldest"), INTERNAL_PATHS)


def run(folder, program, given=b""):
    return subprocess.run(
        [sys.executable, "-c", f"import pickle, quorate, sys\n{program}"],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(folder)},
        input=given,
        stdout=subprocess.PIPE,
        timeout=GUARD_S,
        check=True,
    ).stdout


def pickled_in(folder, expression):
    return run(folder, f"pickle.dump({expression}, sys.stdout.buffer)")


def test_pickles_pass_between_the_last_release_and_today(last_release):
    run(
        last_release,
        f"assert repr(pickle.load(sys.stdin.buffer)) == repr({OBJECTS})",
        pickle.dumps(eval(OBJECTS)),
    )
    assert repr(pickle.loads(pickled_in(last_release, OBJECTS))) == repr(eval(OBJECTS))


@pytest.mark.long("releases", but_first=True)
@pytest.mark.parametrize("release", [*reversed(LATER), INTERNAL_PATHS])
def test_the_pickled_classes_and_functions_of_a_release_are_those_of_today(release, tmp_path):
    program = (
        "import importlib, pathlib\n"
        "files = {f'quorate.{path.stem}' for path in pathlib.Path('quorate').glob('*.py')} | {'quorate'}\n"
        f"modules = [importlib.import_module(name) for name in {MODULES} if name in files]\n"
        "found = {(one.__name__, name): getattr(one, name) for one in modules for name in dir(one)}\n"
        "ours = {key: one for key, one in found.items() if key[1][0] != '_'\n"
        "        and hasattr(one, '__qualname__') and one.__module__.startswith('quorate')}\n"
        "pickle.dump(ours, sys.stdout.buffer)"
    )
    data = run(take_former_release(tmp_path, release), program)
    loaded = pickle.loads(data) if release == RELEASES[-1] else unpickle(data)
    assert ("quorate.blocking", "connect") in loaded
    assert loaded == {(module, name): getattr(import_module(module), name) for module, name in loaded}


@pytest.mark.parametrize("release", ["oldest", "last_release"])
def test_a_config_keeps_its_fields_although_others_have_come_and_gone(release, request):
    fields = "name='n1', data='d', listen='127.0.0.1:1', groups=4, slow_ms=7"
    removed = ", reseal=['Orders:1']" if release == "last_release" else ""
    data = pickled_in(request.getfixturevalue(release), f"quorate.ReplicaConfig({fields}{removed})")
    assert pickle.loads(data) == eval(f"quorate.ReplicaConfig({fields})")


@pytest.mark.cluster
def test_the_cache_reads_a_value_that_names_internal_modules(oldest, quorate_url, quorate_client):
    from quorate.django import Cache

    data = pickled_in(oldest, OBJECTS)
    assert b"quorate.primitives.queue" in data
    quorate_client.map("django cache").put(":1:objects", data)
    assert repr(Cache(quorate_url, {}).get("objects")) == repr(eval(OBJECTS))


@pytest.mark.cluster
def test_the_job_store_reads_a_job_that_names_internal_modules(oldest, quorate_url, quorate_client):
    from quorate.apscheduler import JobStore

    program = (
        "from apscheduler.schedulers.background import BackgroundScheduler\n"
        "options = {'next_run_time': None, 'misfire_grace_time': 1, 'coalesce': True, 'max_instances': 1}\n"
        f"job = BackgroundScheduler().add_job('builtins:repr', 'interval', [{OBJECTS}], **options)\n"
        "pickle.dump(job.__getstate__(), sys.stdout.buffer)"
    )
    jobs = quorate_client.map("apscheduler jobs", pinned=True)
    jobs.put("old", {"job": run(oldest, program), "next": None})
    store = JobStore(quorate_url)
    try:
        assert repr(store.lookup_job("old").args[0]) == repr(eval(OBJECTS))
    finally:
        store.shutdown()


@pytest.mark.cluster
def test_celery_raises_a_stored_error_that_names_an_internal_module(oldest, quorate_url):
    from celery import Celery

    program = (
        "import celery, json\n"
        "print(json.dumps(celery.Celery().backend.prepare_exception(quorate.QueueFull('full'), 'json')))"
    )
    stored = json.loads(run(oldest, program))
    assert stored["exc_module"] == "quorate.primitives.queue"
    with Celery(backend=quorate_url, set_as_current=False) as app:
        app.backend.set(
            app.backend.get_key_for_task("t"), json.dumps({"status": "FAILURE", "result": stored})
        )
        with pytest.raises(quorate.QueueFull, match="full"):
            app.AsyncResult("t").get(timeout=GUARD_S)


def test_a_missing_module_of_the_user_is_still_an_error():
    with pytest.raises(ModuleNotFoundError, match="gone"):
        unpickle(b"cgone.quorate.types\nEntry\n.")


def test_pickled_errors_keep_their_attributes():
    errors = [quorate.NotApplied("no", 3), quorate.Unavailable("away"), quorate.Unreadable("it", b"b", "why")]
    errors[1].add_note("a note")
    first, second, third = pickle.loads(pickle.dumps(errors))
    assert (first.index, second.__notes__, third.data) == (3, ["a note"], b"b")


def test_public_classes_report_the_module_that_users_import():
    assert {kind.__module__ for kind in CLASSES.values()} == {"quorate"}
    assert quorate.blocking.Map.__module__ == quorate.blocking.Replica.__module__ == "quorate.blocking"


def test_the_annotations_of_public_classes_can_still_be_resolved():
    for kind in CLASSES.values():
        assert get_type_hints(kind).keys() >= kind.__annotations__.keys()
        if dataclasses.is_dataclass(kind):
            assert not any(isinstance(field.type, str) for field in dataclasses.fields(kind)), kind
