"""Programs in Go and Java whose objects a test uses from Python.

A program reads lines of JSON with ``id``, ``on`` (an object; 0 is the client), ``method``, ``args`` and
``limit`` (nanoseconds; 0 is none). It runs them concurrently, and answers each with its ``id`` and a
``result`` or an ``error``. It keeps handles, grants, steps and streams, and names them by ``object``.

A stream is a listing or a watch. It has the methods ``next`` and ``close``, and its limit counts for each
wait. With ``first``, a request reads the first item of its stream, and closes it. A watch begins ``after``
a position. ``form`` chooses between Java's ``blocking`` and ``async`` methods. ``kind``, ``session`` and
``delay`` (seconds) are the options of these names, and ``start`` is ``from``. There are three more methods:

- ``cancel`` gives up the request with that id: by its context, an interrupt, or its future.
- ``settle`` returns when all other requests wait inside the client.
- ``census`` counts gRPC's open ``streams``, and by name the client's ``threads`` or goroutines. Those that
  are idle in a pool count as ``pooled``.
"""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import threading
from concurrent.futures import Future
from itertools import count
from pathlib import Path

import pytest

from tests.helpers.devprocess import COMMAND, ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.jvm import java

CLIENTS = ROOT / "router" / "languages"
TIMEOUT_S = 2
"""Of sessions."""
needs_go = pytest.mark.skipif(not shutil.which("go"), reason="needs Go")


class Failed(Exception):
    """An error of the client, or ``Killed``."""

    def __init__(self, kind, retry, message="", index=0):
        self.kind, self.retry, self.message, self.index = kind, retry, message, index


class Remote:
    """An object in a program. Call it with the name that a method has in Python."""

    def __init__(self, program, object, token=None, id=None, **_):
        self.program, self.number, self.token, self.id = program, object, token, id

    def __call__(self, method, *args, **how):
        return self.begin(method, *args, **how).result(3 * GUARD_S)

    def begin(self, method, *args, limit=0.0, **how):
        """Returns a future, which has the request's ``id``."""
        return self.program.ask(
            on=self.number, method=method.replace("_", ""), args=args, limit=int(limit * 1e9), **how
        )


def go(main, folder, client=CLIENTS / "go", more=()):
    """Builds the program in the file ``main`` and the files ``more``, and returns its command."""
    binary = folder / main.stem
    subprocess.run(["go", "build", "-o", binary, main, *more], cwd=client, check=True)
    return [binary]


def interpreter(language, folder, clients=CLIENTS):
    """``clients`` has the folders ``go`` and ``java`` of some release."""
    here = Path(__file__).parent
    if language == "go":
        more = [here / "new_types.go"] if clients == CLIENTS else []
        return go(here / "interpreter.go", folder, clients / "go", more)
    return java(here / "Interpreter.java", project=clients / "java")


def launcher(folder):
    """Makes a command ``quorate`` that notes its process id in ``folder``, under that of its parent."""
    path = folder / "quorate"
    note = 'echo $$ > "$0.new$$" && mv "$0.new$$" "$0.$PPID"'  # A reader must never find the file empty.
    path.write_text(f'#!/bin/sh\n{note}\nexec {shlex.join(COMMAND)} "$@"\n')
    path.chmod(0o700)
    return path


class Program:
    def __init__(self, command, url, quorate, timeout_s=TIMEOUT_S):
        self.process = subprocess.Popen(
            [*command, str(timeout_s)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=environment(QUORATE_URL=url, QUORATE_PROGRAM=str(quorate), QUORATE_PROXY=""),
        )
        self.client = Remote(self, 0)
        self.is_killed = False
        self._quorate, self._ids, self._open, self._lock = quorate, count(1), {}, threading.Lock()
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    @property
    def proxy_pid(self):
        return int(self._quorate.with_suffix(f".{self.process.pid}").read_text())

    def ask(self, **request):
        with self._lock:
            if self.is_killed:
                raise Failed("Killed", "safe")
            id = next(self._ids)
            answer = self._open[id] = Future()
            answer.id = id
            print(json.dumps({"id": id, **request}), file=self.process.stdin, flush=True)
        return answer

    def _object(self, fields):
        fields = {name.lower(): value for name, value in fields.items()}
        if fields.keys() == {"key", "value"}:
            return [fields["key"], fields["value"]]
        return Remote(self, **fields) if "object" in fields else fields

    def _read(self):
        for line in self.process.stdout:
            answer = json.loads(line, object_hook=self._object)
            if "error" in answer:
                self._open.pop(answer["id"]).set_exception(Failed(*answer["error"]))
            else:
                self._open.pop(answer["id"]).set_result(answer["result"])
        with self._lock:
            for answer in self._open.values():
                answer.set_exception(Failed("Killed" if self.is_killed else "Crashed", "ambiguous"))

    def kill(self):
        """Its proxy ends by itself, once the session has run out."""
        with self._lock:
            self.is_killed = True
        with self.process:
            self.process.kill()
            self._reader.join()
