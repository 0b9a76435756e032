"""What the operator does to the cluster, by the steps of the manual."""

from __future__ import annotations

import re
import shlex
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from random import Random
from typing import Any, Final

from quorate.primitives.levels import LEVEL
from quorate.shards.replica.system.hosts import host_of_node
from tests.helpers.devprocess import CODE, kill_and_wait
from tests.helpers.waiting import wait_until
from tests.scenarios.soak.hosts import COMMAND_S, GUEST, NAMES, PATIENCE_S, PROCESSES, USERS, Hosts, pids
from tests.scenarios.starving import starved

UPGRADE: Final = ("upgrade_host",) * len(NAMES) + ("raise_level", "deploy_lottery")
AFTER_UPGRADE: Final = ("hang_disk", "drain_host", "starve_host", "change_replicas", "miss_host")
"""Events that the first cycle leaves until after the upgrade, so that the upgrade ends early."""
REPEATED: Final = (
    *AFTER_UPGRADE,
    "kill_process",
    "kill_host",
    "replace_host",
    "add_groups",
    "remove_groups",
    "rotate_tokens",
    "renew_certificates",
    "replace_ca",
    "save_backup",
)
"""Methods of :class:`Operator`, like those of the upgrade."""
POLL_S: Final = 3.0
DOWN_S: Final = (1.0, 10.0)
"""Shorter and longer than a failover."""


def cycles(random: Random) -> Iterator[list[str]]:
    """Each cycle has every event once. The first has the steps of the upgrade among them."""
    for number in count():
        events = random.sample(REPEATED, len(REPEATED))
        if not number:
            late = [event for event in events if event in AFTER_UPGRADE]
            events = [event for event in events if event not in late]
            places = sorted(random.sample(range(len(events) + len(UPGRADE)), len(UPGRADE)))
            for place, step in zip(places, UPGRADE, strict=True):
                events.insert(place, step)
            events += late
        yield events


def _poll(holds: Callable[[], object], failure: str) -> None:
    """Waits for a condition whose check runs a command, and so should run seldom."""

    def check() -> object:
        time.sleep(POLL_S)
        return holds()

    wait_until(check, COMMAND_S, lambda: failure)


class Operator:
    """Each event returns a few words on what it did."""

    def __init__(self, hosts: Hosts, random: Random, saved: Callable[[int], object]) -> None:
        """``saved`` gets the number of rows in each backup."""
        self.hosts, self.random, self.saved = hosts, random, saved
        self.spared, *self.victims = random.sample(NAMES, len(NAMES))
        """A restart would hide a leak, so one host restarts only for its upgrade."""
        self.killed = 0
        """Processes that their hosts had to restart."""
        self.backups: Final = hosts.folder / "backups"
        self.backups.mkdir()
        self._numbers: Final = count(1)

    def upgrade_host(self) -> str:
        hosts = self.hosts
        waiting = [name for name in NAMES if hosts.code[name] != CODE]
        if len(waiting) == len(NAMES):
            hosts.run("snapshot", "save", hosts.folder / "before.backup", code=hosts.previous)
        name = self.random.choice(waiting)
        hosts.stop(name)
        hosts.code[name] = CODE
        hosts.start(name).wait_until_ready(PATIENCE_S)
        return name

    def raise_level(self) -> str:
        answer = self.hosts.run("cluster", "upgrade", "-w", "simple")
        assert answer == f"level {LEVEL}", answer
        return answer

    def deploy_lottery(self) -> str:
        hosts = self.hosts
        hosts.modules.append("lottery")
        for name in NAMES:
            hosts.wait_until_healthy()
            hosts.stop(name)
            hosts.start(name).wait_until_ready(PATIENCE_S)
        return ""

    def kill_process(self) -> str:
        host = self.hosts.running[self.random.choice(self.victims)]
        node, pid = self.random.choice(sorted(pids(host).items()))
        self.killed += 1
        kill_and_wait([pid])
        wait_until(lambda: pids(host)[node] != pid, state=lambda: f"{node} is not restarted")
        return node

    def kill_host(self) -> str:
        name = self.random.choice(self.victims)
        self.hosts.kill(name)
        time.sleep(self.random.uniform(*DOWN_S))
        self.hosts.start(name).wait_until_ready(PATIENCE_S)
        return name

    def replace_host(self) -> str:
        hosts, name = self.hosts, self.random.choice(self.victims)
        hosts.kill(name)
        shutil.rmtree(hosts.folder / name)
        time.sleep(self.random.uniform(*DOWN_S))
        printed = shlex.split(hosts.run("member", "replace", name))
        hosts.entry[name] = ["--join", printed[printed.index("--join") + 1]]
        hosts.start(name).wait_until_ready(PATIENCE_S)

        def members() -> list[str]:
            return [one["state"] for one in hosts.ask("member", "ls") if one["connected"]]

        # The host is ready before its further processes have joined.
        wait_until(lambda: members() == ["active"] * len(NAMES) * PROCESSES, PATIENCE_S, members)
        return name

    def _nodes(self, name: str) -> list[dict[str, Any]]:
        """The rows of a host in ``member ls``."""
        return [node for node in self.hosts.ask("member", "ls") if host_of_node(node["name"]) == name]

    def _leads(self, name: str) -> bool:
        leaders = [row["leader"] for row in self.hosts.ask("group", "ls") if row["group"]]
        return any(not leader or host_of_node(leader) == name for leader in leaders)

    def hang_disk(self) -> str:
        hosts, name = self.hosts, self.random.choice(self.victims)
        hosts.hang_switch(name).touch()
        try:
            _poll(
                lambda: re.search(f"disks? of {name}.* hang", hosts.attempt("status", "--replicas").stdout),
                f"status does not name the disk of {name}",
            )
            _poll(lambda: not self._leads(name), f"{name} leads with a hung disk")
            time.sleep(self.random.uniform(*DOWN_S))
        finally:
            hosts.hang_switch(name).unlink()
        return name

    def drain_host(self) -> str:
        name = self.random.choice(NAMES)
        self.hosts.run("member", "drain", name)
        time.sleep(self.random.uniform(*DOWN_S))
        _poll(lambda: not self._leads(name), f"{name} leads although it is drained")
        self.hosts.run("member", "undrain", name)
        return name

    def starve_host(self) -> str:
        hosts, name = self.hosts, self.random.choice(self.victims)
        for other in NAMES:  # The balancer drains one host at a time, and may have found one slow before.
            hosts.run("member", "undrain", other)
        with starved([*pids(hosts.running[name]).values()]):
            _poll(lambda: not self._leads(name), f"{name} leads although it is starved")
        hosts.run("member", "undrain", name)
        return name

    def change_replicas(self) -> str:
        for replicas in (len(NAMES) - 1, len(NAMES)):
            self.hosts.run("cluster", "replicas", replicas)
            kept = sum(node["replicas"] for node in self.hosts.ask("member", "ls"))
            assert kept >= replicas * len(self._groups()), kept
        return ""

    def miss_host(self) -> str:
        """A fourth host joins, stays down until the others have its replicas, returns, and is removed."""
        hosts = self.hosts

        def filled() -> int:
            return sum(node["replicas"] > 0 for node in self._nodes(GUEST))

        def start() -> None:
            hosts.start(GUEST).wait_until_ready(PATIENCE_S)
            _poll(lambda: filled() == PROCESSES, f"{GUEST} gets no replicas")
            hosts.wait_until_healthy()

        hosts.entry[GUEST] = ["--join", hosts.address(self.spared, "peer")]
        start()
        hosts.run("member", "copy-after", "10s")
        hosts.kill(GUEST)
        _poll(lambda: not filled(), f"the replicas of {GUEST} are not copied")
        hosts.run("member", "copy-after", "15m")
        start()
        hosts.run("member", "remove", GUEST)
        hosts.kill(GUEST)
        shutil.rmtree(hosts.folder / GUEST)
        return GUEST

    def _groups(self) -> list[int]:
        return [one["group"] for one in self.hosts.ask("group", "ls") if one["group"]]

    def add_groups(self) -> str:
        before = len(self._groups())
        self.hosts.run("group", "add", 2)
        after = self._groups()
        assert len(after) == before + 2, after
        return f"now {after}"

    def remove_groups(self) -> str:
        chosen = self.random.sample(self._groups(), 2)
        self.hosts.run("group", "remove", *chosen)
        after = self._groups()
        assert not {*chosen} & {*after}, after
        return f"now {after}"

    def rotate_tokens(self) -> str:
        hosts = self.hosts
        old = shutil.copy(hosts.token_file("python"), hosts.folder / "old.token")

        def works() -> bool:
            done = hosts.attempt("counter", "get", "any", "--token-file", old, url=hosts.url("python"))
            return not done.returncode

        assert works()
        for user in USERS:
            previous = hosts.tokens[user]
            hosts.create_token(user)
            hosts.run("token", "revoke", previous)
        wait_until(lambda: not works(), state=lambda: "a revoked token still works")
        return ""

    @contextmanager
    def _reloaded(self) -> Iterator[None]:
        """Waits after the block until every process has loaded its files again."""

        def reloads() -> list[int]:
            return [node.said().count("certificates reloaded") for node in self.hosts.running.values()]

        before = reloads()
        yield
        wait_until(
            lambda: all(now >= then + PROCESSES for now, then in zip(reloads(), before, strict=True)),
            state=lambda: f"the hosts have reloaded {reloads()} times, after {before}",
        )

    def renew_certificates(self) -> str:
        self.hosts.issue()
        with self._reloaded():
            self.hosts.install_certificates()
        return ""

    def replace_ca(self) -> str:
        hosts = self.hosts
        old, hosts.authority = hosts.authority, hosts.folder / f"ca-{next(self._numbers)}"
        hosts.run("cert", "ca", "--dir", hosts.authority)
        both = hosts.authority / "both.crt"
        both.write_text((old / "ca.crt").read_text() + (hosts.authority / "ca.crt").read_text())
        with self._reloaded():
            hosts.install(both, "ca.crt")
        self.renew_certificates()
        assert not hosts.attempt("member", "ls", url=hosts.url(certs=old)).returncode
        with self._reloaded():
            hosts.install(hosts.authority / "ca.crt")
        assert hosts.attempt("member", "ls", url=hosts.url(certs=old)).returncode, "the old CA still counts"
        return ""

    def save_backup(self) -> str:
        rows = self.hosts.ask("snapshot", "save", self.backups, "--keep", 2)["entries"]
        assert self.hosts.ask("snapshot", "verify", self.backups)["entries"] == rows
        self.saved(rows)
        return f"{rows} rows"
