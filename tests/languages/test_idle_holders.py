"""Every kind of client keeps all that it holds while it makes no calls. They share one idle period.

Each holding lies in a group of its own, since one that keeps a lease would hide another's fault.
"""

from __future__ import annotations

import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import count

import pytest
from anyio.from_thread import start_blocking_portal

import quorate
import quorate.blocking
from quorate.router.slots import slot_of_name
from tests.helpers.devprocess import COMMAND, Dev, environment, free_port
from tests.helpers.holdings import HOLDINGS, IDLE_S
from tests.helpers.waiting import GUARD_S
from tests.languages.histories.programs import Program, Remote, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages"), needs_go, needs_java]
MODULE = "tests.helpers.room"
SESSION_S = 30
COMMANDS = {
    "lock": "lock run {}",
    "read lock": "read-write-lock read {}",
    "write lock": "read-write-lock write {}",
    "permit": "semaphore run {} --permits 1",
    "term": "election run {}",
    "membership": "client-group join {} id",
    "task": "work-queue run {}",
    "round": "barrier run {}",
}
"""All other commands end their session when their call returns."""


class Foreign:
    """An object of a Go or Java program, with Python's way to call it."""

    def __init__(self, remote):
        self._remote = remote

    def __getattr__(self, method):
        def call(*args, **options):
            known = {name: options[name] for name in ("kind", "session") if name in options}
            result = self._remote.begin(method, *args, *([[]] if method == "call" else []), **known).result()
            return Foreign(result) if isinstance(result, Remote) else result

        return call


class Scene:
    """A cluster's holdings, as the client ``other`` sees them."""

    def __init__(self, portal, other):
        self._portal, self._other = portal, other
        self._map = portal.call(other.shard_map)
        self._rows, self._waits = {}, {}

    def prepare(self, style, row):
        """Returns the name of a primitive that is ready for this row."""
        holding, group = HOLDINGS[row], 1 + list(HOLDINGS).index(row)
        names = (f"{style} {row} {at}".replace(" ", "-") for at in count())
        name = next(one for one in names if self._map.group(slot_of_name(self._map.salt, "", one)) == group)
        self._portal.call(holding.prepare, holding.open(self._other, name))
        self._rows[name] = holding
        return name

    def take(self, style, client, start, rows=HOLDINGS):
        for row in rows:
            holding, name = HOLDINGS[row], self.prepare(style, row)
            taking = start(holding.take, holding.open(client, name))
            if holding.waits:
                self._waits[name] = taking
            else:
                taking.result(GUARD_S)

    def lost(self):
        found = [f"{name}: {wait.exception()!r}" for name, wait in self._waits.items() if wait.done()]
        for name, holding in self._rows.items():
            if holding.look and not self._portal.call(holding.look, holding.open(self._other, name)):
                found.append(name)
        return found


def run_command(words, url):
    """Returns a process that says ``up`` once it holds."""
    command = [*COMMAND, *words, "--session-timeout", f"{SESSION_S}s", "--"]
    command += ["sh", "-c", "echo up; exec sleep 600"]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment(QUORATE_URL=url))


def test_every_client_keeps_what_it_holds_while_it_is_idle(tmp_path):
    programs = {language: interpreter(language, tmp_path) for language in ("go", "java")}
    port, groups = free_port(1), len(HOLDINGS)
    with ThreadPoolExecutor(5 * len(HOLDINGS)) as threads, ExitStack() as stack:
        enter = stack.enter_context
        dev = enter(Dev("--grpc", str(port), "--machine", MODULE, groups=groups))
        dev.wait_until_ready()
        portals = {loop: enter(start_blocking_portal(loop)) for loop in ("trio", "asyncio")}
        connect = partial(quorate.connect, dev.url, session_timeout=SESSION_S)
        portal = portals["trio"]
        scene = Scene(portal, enter(portal.wrap_async_context_manager(connect())))

        for loop, one in portals.items():
            scene.take(loop, enter(one.wrap_async_context_manager(connect())), one.start_task_soon)
        scene.take(
            "blocking", enter(quorate.blocking.connect(dev.url, session_timeout=SESSION_S)), threads.submit
        )
        for language, command in programs.items():
            for way, url in {"proxy": dev.url, "nodes": f"quorate+grpc://127.0.0.1:{port}"}.items():
                program = Program(command, url, launcher(tmp_path), SESSION_S)
                stack.callback(program.kill)
                scene.take(f"{language} {way}", Foreign(program.client), threads.submit)
        for row, words in COMMANDS.items():
            process = enter(run_command(words.format(scene.prepare("command", row)).split(), dev.url))
            stack.callback(process.terminate)
            assert process.stdout.readline() == "up\n"

        # An embedded node has one client, so there is no other for which it could wait.
        node = quorate.embedded(
            tmp_path / "data", groups=groups, machines=[MODULE], session_timeout=SESSION_S
        )
        client = enter(portal.wrap_async_context_manager(node))
        embedded = Scene(portal, client)
        embedded.take(
            "embedded",
            client,
            portal.start_task_soon,
            [row for row, one in HOLDINGS.items() if not one.waits],
        )

        time.sleep(IDLE_S + 10)
        lost = scene.lost() + embedded.lost()
        assert not lost, "\n".join(lost)
