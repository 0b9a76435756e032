"""Three hosts on loopback with everything on, and the command line of their administrator."""

from __future__ import annotations

import inspect
import json
import re
import shutil
import time
from contextlib import suppress
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any, Final

from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.verify.workloads.machine import Tally
from tests.compat.former import RELEASES, take_former_release
from tests.helpers.devprocess import CODE, free_port, kill_and_wait, quorate
from tests.helpers.hanging_disks import hanging_while
from tests.helpers.waiting import GUARD_S, wait_until

PREVIOUS: Final = RELEASES[-1]
"""The release that bootstraps the cluster."""
NAMES: Final = ("n1", "n2", "n3")
GUEST: Final = "n4"
"""A host that is a member only during one event."""
_ALL: Final = (*NAMES, GUEST)
PROCESSES: Final = 2
USERS: Final = {
    "python": (),
    "go": ("--namespace", "languages"),
    "java": ("--namespace", "languages"),
    "etcd": ("--namespace", "etcd", "--type", "etcd"),
    "celery": ("--namespace", "celery"),
}
"""The users of the programs, each with what narrows its right to write."""
ADMIN: Final = "root"
"""It logs in with its certificate, and the others with tokens."""
SESSION_S: Final = 30
"""No event interrupts a client for so long, even on a busy host."""
PATIENCE_S: Final = 3 * GUARD_S
"""The guard against hangs, for steps that move data."""
COMMAND_S: Final = 10 * GUARD_S
"""The same for commands. A busy host copies the lock holder's large values at a few rows a second."""


def children(pid: int) -> list[int]:
    found = []
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(FileNotFoundError, ProcessLookupError):  # The thread has just ended.
            found += map(int, file.read_text().split())
    return found


def family(pid: int) -> list[int]:
    """A process and all its descendants."""
    return [pid, *(one for child in children(pid) for one in family(child))]


def pids(host: NodeProcess) -> dict[str, int]:
    """The latest process of each of a host's nodes."""
    return {node: int(pid) for node, pid in re.findall(r'"node": "(\S+)", "pid": (\d+)', host.said())}


class Hosts:
    def __init__(self, folder: Path) -> None:
        self.folder: Final = folder
        self.certs: Final = folder / "certs"
        """The files that hosts and clients read. The CA's key is elsewhere."""
        self.authority = folder / "ca"
        self.previous: Final = take_former_release(folder / "previous", PREVIOUS)
        self.code: Final = dict.fromkeys(NAMES, self.previous) | {GUEST: CODE}
        self._variables: Final = {name: hanging_while(self.hang_switch(name)) for name in _ALL}
        self.running: Final[dict[str, NodeProcess]] = {}
        self.modules: Final = ["tally", "orders"]
        """The modules of state machines that the hosts load."""
        self.tokens: Final[dict[str, str]] = {}
        """The id of each user's token."""
        self._ports: Final = {kind: free_port(len(_ALL) * PROCESSES) for kind in ("listen", "etcd", "grpc")}
        self._ports["peer"] = self._ports["listen"] + 100
        members = ",".join(f"{name}={self.address(name, 'peer')}" for name in NAMES)
        self.entry: Final = {name: ["--cluster", members, "--groups", "6"] for name in NAMES}
        """The flags by which each host finds its cluster."""

    def address(self, name: str, kind: str, process: int = 0) -> str:
        return f"127.0.0.1:{self._ports[kind] + PROCESSES * _ALL.index(name) + process}"

    def url(
        self, user: str = ADMIN, namespace: str = "", *, grpc: bool = False, certs: Path | None = None
    ) -> str:
        certs = certs or self.certs
        addresses = ",".join(self.address(name, "grpc" if grpc else "listen") for name in NAMES)
        files = f"ca={self.certs}/ca.crt&cert={certs}/{user}.crt&key={certs}/{user}.key"
        return f"quorates{'+grpc' * grpc}://{addresses}/{namespace}?{files}"

    def hang_switch(self, name: str) -> Path:
        """A host's syncs hang while this file exists."""
        return self.folder / f"hang-{name}"

    def token_file(self, user: str) -> Path:
        return self.folder / f"{user}.token"

    # --- Commands -------------------------------------------------------------------------------------

    def attempt(self, *words: object, url: str = "", code: Path = CODE) -> CompletedProcess[str]:
        is_offline = words[0] == "cert" or words[1] in ("verify", "restore")
        limit = () if is_offline else ("--timeout", f"{COMMAND_S:g}s")
        done = quorate(*map(str, words), *limit, url=url or self.url(), code=code, timeout=2 * COMMAND_S)
        with (self.folder / "commands.log").open("a") as log:
            now = time.strftime("%H:%M:%S", time.gmtime())
            print(now, *words, f"exits with {done.returncode}\n{done.stdout}{done.stderr}", file=log)
        return done

    def run(self, *words: object, code: Path = CODE) -> str:
        """Runs a command that must succeed, and returns its output."""
        done = self.attempt(*words, code=code)
        assert not done.returncode, f"quorate {' '.join(map(str, words))}: {done.stderr}"
        return done.stdout.strip()

    def ask(self, *words: object) -> Any:
        return json.loads(self.run(*words, "-w", "json"))

    def wait_until_healthy(self) -> None:
        def is_healthy() -> bool:
            time.sleep(1)
            return not self.attempt("status", "--replicas").returncode

        wait_until(is_healthy, PATIENCE_S, lambda: "status --replicas keeps failing; see commands.log")

    # --- Certificates and users -----------------------------------------------------------------------

    def install(self, file: Path, name: str = "") -> None:
        """Copies a file over the one that hosts and clients read."""
        Path(shutil.copy(file, self.certs / "next")).replace(self.certs / (name or file.name))

    def issue(self) -> None:
        """Makes new certificates for all hosts and users in the CA's directory."""
        for name in _ALL:
            self.run("cert", "node", name, "--host", "127.0.0.1", "--dir", self.authority, "--force")
        for user in (ADMIN, *USERS):
            self.run("cert", "client", user, "--dir", self.authority, "--force")

    def install_certificates(self) -> None:
        for name in (*_ALL, ADMIN, *USERS):
            self.install(self.authority / f"{name}.key")
            self.install(self.authority / f"{name}.crt")

    def create_token(self, user: str) -> None:
        new = self.folder / "next.token"
        self.tokens[user] = self.run("token", "create", user, "--file", new)
        new.replace(self.token_file(user))

    # --- Processes ------------------------------------------------------------------------------------

    def bootstrap(self) -> None:
        # The previous release's archive has no workloads.
        imports = "from quorate import StateMachine, StateTable, command, query\n"
        (self.folder / "tally.py").write_text(imports + inspect.getsource(Tally))
        for module in ("orders.py", "lottery.py"):
            shutil.copy(Path(__file__).with_name(module), self.folder)
        self.certs.mkdir()
        self.run("cert", "ca", "--dir", self.authority)
        self.install(self.authority / "ca.crt")
        self.issue()
        self.install_certificates()
        for node in [self.start(name) for name in NAMES]:
            node.wait_until_ready(PATIENCE_S)
        self.run("cluster", "timing", "--election", "2s")
        self.run("user", "set", ADMIN, "admin")
        for user, narrowed in USERS.items():
            self.run("role", "set", user, "write", *narrowed)
            self.run("user", "set", user, user)
            self.create_token(user)
        self.run("access", "on")
        self.wait_until_healthy()

    def start(self, name: str, data: str = "") -> NodeProcess:
        flags = {
            "name": name,
            "data": self.folder / (data or name),
            **{kind: self.address(name, kind) for kind in ("listen", "peer", "grpc")},
            "etcd": f"{self.address(name, 'etcd')}/etcd",
            "etcd-compact-after": "3m",
            "processes": PROCESSES,
            "tls-ca": self.certs / "ca.crt",
            "tls-cert": self.certs / f"{name}.crt",
            "tls-key": self.certs / f"{name}.key",
            "audit": self.folder / f"{name}.audit",
            "backup": f"{self.folder / 'scheduled'} every 3m keep 2",
            "cache-mib": 24,  # So that the caches are full early, and cannot pass for a leak.
        }
        words = [word for flag, value in flags.items() for word in (f"--{flag}", str(value))]
        words += [f"--machine={module}" for module in self.modules]
        self.running[name] = NodeProcess(
            [*words, *self.entry[name]],
            self.folder / f"{data or name}.log",
            code=self.code[name],
            folder=self.folder,
            log_level="info",
            variables=self._variables[name],
        )
        return self.running[name]

    def stop(self, name: str) -> None:
        code = self.running[name].end()
        del self.running[name]
        assert code == 0, f"{name} exits with code {code} after TERM"

    def kill(self, name: str) -> None:
        node = self.running.pop(name)
        if node.process.poll() is None:
            kill_and_wait(family(node.process.pid))
        node.end()

    def close(self) -> None:
        for name in [*self.running]:
            self.kill(name)
