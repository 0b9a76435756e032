"""A cluster of etcd or of Quorate on loopback, whose members can be frozen and killed."""

from __future__ import annotations

import signal
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from quorate.bench.harness.etcd import command, etcd_leads, is_etcd_serving
from quorate.bench.harness.launcher import COMMAND, child_environment, run
from quorate.bench.harness.ports import find_free_ports
from quorate.bench.harness.servers import Servers, ask, make_directory, node_names

USER: Final = "root"


class System(ABC):
    """A cluster of servers. Each member is identified by the address of its etcd API."""

    def __init__(self, directory: Path, members: int, program: Path | None) -> None:
        """Starts the members, and waits until they serve. Raises RuntimeError."""
        directory.mkdir(parents=True)
        self._directory: Final = directory
        self._program: Final = program
        self._names: Final = node_names(members)
        ports = find_free_ports(3 * members)
        self._clients: Final = ports[:members]
        self._peers: Final = ports[members : 2 * members]
        self._native_ports: Final = ports[2 * members :]
        """The ports for Quorate's own clients."""
        self.addresses: Final = [f"127.0.0.1:{port}" for port in self._clients]
        self._servers: Final = Servers(directory)
        for number, name in enumerate(self._names):
            words = self._command(number, make_directory(directory, name))
            self._servers.start(name, words, self._environment())
        self.wait()

    @abstractmethod
    def _command(self, number: int, data: Path) -> Sequence[str]:
        """The command line of a member."""

    @abstractmethod
    def require_logins(self) -> str:
        """Makes :data:`USER` an administrator, and switches access control on. Returns the password."""

    def _environment(self) -> dict[str, str]:
        """Returns the environment for the servers. It omits the user's Quorate settings. If ``program`` was
        given, the environment also omits ``PYTHONPATH``, so that the program cannot import this
        installation's packages."""
        dropped = ("QUORATE_",) if self._program is None else ("QUORATE_", "PYTHONPATH")
        return {name: value for name, value in child_environment().items() if not name.startswith(dropped)}

    def wait(self) -> None:
        """Waits until all members serve. Raises RuntimeError."""
        self._servers.wait(lambda: all(map(is_etcd_serving, self.addresses)) and bool(self.leaders()))

    def leaders(self) -> list[str]:
        """Returns the addresses of the members that claim to be the leader. Raises OSError if any member does
        not answer."""
        return list(filter(etcd_leads, self.addresses))

    def send_signal(self, address: str, number: signal.Signals) -> None:
        """Sends a signal to a member."""
        self._servers.send_signal(self._names[self.addresses.index(address)], number)

    def restart(self, address: str) -> None:
        """Restarts a member that was killed."""
        self._servers.restart(self._names[self.addresses.index(address)])

    def stop(self) -> None:
        """Kills all members: their data are not needed again."""
        for address in self.addresses:
            self.send_signal(address, signal.SIGKILL)
        self._servers.stop()


class Etcd(System):
    """An etcd cluster. ``program`` is the path of the etcd server."""

    def _command(self, number: int, data: Path) -> Sequence[str]:
        _, *options = command(self._names, self._clients, self._peers, number, data)
        return [str(self._program), *options, "--bcrypt-cost", "4"]

    def require_logins(self) -> str:
        password, url = "a password", f"http://{self.addresses[0]}/v3/auth"
        ask(f"{url}/user/add", {"name": USER, "password": password})
        ask(f"{url}/user/grant", {"user": USER, "role": "root"})
        ask(f"{url}/enable", {})
        return password


class Quorate(System):
    """A Quorate cluster. ``program`` is the path of another installation's ``quorate`` command, or None to
    use this installation."""

    def _quorate(self) -> Sequence[str]:
        return COMMAND if self._program is None else [str(self._program)]

    def _command(self, number: int, data: Path) -> Sequence[str]:
        members = (f"{name}=127.0.0.1:{port}" for name, port in zip(self._names, self._peers, strict=True))
        return [
            *self._quorate(),
            "serve",
            "--name",
            self._names[number],
            "--data",
            str(data),
            "--groups",
            "1",
            "--listen",
            f"127.0.0.1:{self._native_ports[number]}",
            "--etcd",
            self.addresses[number],
            "--cluster",
            ",".join(members),
            "--log-level",
            "warning",
        ]

    def require_logins(self) -> str:
        file = self._directory / "token"
        self._run("user", "set", USER, "admin")
        self._run("token", "create", USER, "--file", str(file))
        self._run("access", "on", QUORATE_TOKEN_FILE=str(file))
        return file.read_text().strip()

    def _run(self, *words: str, **variables: str) -> None:
        settings = {
            **self._environment(),
            "QUORATE_URL": f"quorate://127.0.0.1:{self._native_ports[0]}",
            **variables,
        }
        run([*self._quorate(), *words], f"`quorate {' '.join(words)}`", env=settings)
