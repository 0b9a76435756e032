"""Starts ZooKeeper servers from Debian's package. They sync every write, which is their default."""

from __future__ import annotations

import os
import re
import socket
from pathlib import Path
from typing import Final

from quorate.bench.harness.launcher import find_program
from quorate.bench.harness.ports import find_free_ports
from quorate.bench.harness.servers import CountingServers, Servers, make_directory, node_names, said

JARS: Final = Path(os.environ.get("ZOOKEEPER_JARS", "/usr/share/java"))
"""The directory in which Debian installs ``zookeeper.jar``. That jar refers to the other jars that ZooKeeper
needs."""
CLASSPATH: Final = f"{JARS}/zookeeper.jar:{JARS}/slf4j-simple.jar"
HEAP: Final = "-Xmx1000m"
"""The Java heap limit, the same as in ZooKeeper's own scripts."""
MAIN_CLASS: Final = "org.apache.zookeeper.server.quorum.QuorumPeerMain"


def start_zookeeper(directory: Path, nodes: int) -> Servers:
    """Starts a cluster. Servers that are killed are restarted."""
    names = node_names(nodes)
    ports = find_free_ports(3 * nodes)
    client_ports = ports[:nodes]
    servers = CountingServers(directory, is_zookeeper_leader, fetch_zookeeper_syncs)
    for number, name in enumerate(names):
        data = make_directory(directory, name)
        (data / "snapshots").mkdir()
        (data / "snapshots" / "myid").write_text(f"{number + 1}\n")
        file = data / "zoo.cfg"
        file.write_text(
            configuration(data, client_ports[number], ports[nodes : 2 * nodes], ports[2 * nodes :])
        )
        servers.start(name, command(file))
    servers.addresses = [f"127.0.0.1:{port}" for port in client_ports]
    servers.wait(lambda: all(map(is_zookeeper_serving, servers.addresses)))
    servers.keep()
    return servers


def configuration(data: Path, client_port: int, quorum_ports: list[int], election_ports: list[int]) -> str:
    """The configuration file of a server."""
    lines = [
        f"dataDir={data}/snapshots",
        f"dataLogDir={data}/log",
        f"clientPort={client_port}",
        "clientPortAddress=127.0.0.1",
        "tickTime=2000",
        "initLimit=10",
        "syncLimit=5",
        "maxClientCnxns=0",
        "admin.enableServer=false",
        "4lw.commands.whitelist=srvr,mntr",
    ]
    if len(quorum_ports) > 1:
        lines += [
            f"server.{number + 1}=127.0.0.1:{ports[0]}:{ports[1]}"
            for number, ports in enumerate(zip(quorum_ports, election_ports, strict=True))
        ]
    return "\n".join(lines) + "\n"


def command(file: Path) -> list[str]:
    """The command line of one server."""
    return [
        find_program("java") or "java",
        HEAP,
        "-cp",
        CLASSPATH,
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-Dzookeeper.jmx.log4j.disable=true",
        MAIN_CLASS,
        str(file),
    ]


def is_zookeeper_serving(address: str) -> bool:
    """Whether a server has joined the cluster. Raises OSError."""
    return _fetch_mode(address) is not None


def is_zookeeper_leader(address: str) -> bool:
    """Whether a server leads. Raises OSError."""
    return _fetch_mode(address) in ("leader", "standalone")


def _fetch_mode(address: str) -> str | None:
    """Returns a server's mode: ``leader``, ``follower`` or ``standalone``, or None if it is not serving.
    Raises OSError."""
    match = re.search(r"^Mode: (\w+)$", _send_command(address, "srvr"), re.MULTILINE)
    return match[1] if match else None


def fetch_zookeeper_syncs(address: str) -> int:
    """Returns how often a server has synced its log since it started. Raises OSError."""
    match = re.search(r"^zk_cnt_fsynctime\s+(\d+)$", _send_command(address, "mntr"), re.MULTILINE)
    return int(match[1]) if match else 0


def _send_command(address: str, word: str) -> str:
    """Sends one of ZooKeeper's four-letter commands, and returns the reply. Raises OSError."""
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=5) as connection:
        connection.sendall(word.encode())
        return b"".join(iter(lambda: connection.recv(4096), b"")).decode()


def zookeeper_version() -> str:
    """Returns the versions of ZooKeeper and Java, such as ``ZooKeeper 3.8.0, java 17.0.15``. If either is not
    installed, its version number is left out."""
    names = " ".join(path.name for path in JARS.glob("zookeeper-[0-9]*.jar"))
    match = re.search(r"zookeeper-(\d[\d.]*\d)\.jar", names)
    java = re.search(r'version "([^"]+)"', said([find_program("java") or "java", "-version"]))
    return f"ZooKeeper{f' {match[1]}' if match else ''}, java{f' {java[1]}' if java else ''}"
