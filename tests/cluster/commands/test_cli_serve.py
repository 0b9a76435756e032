"""``quorate serve``: every failed start prints one line and has the right exit code."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.devprocess import free_port, quorate
from tests.helpers.nodeprocess import refused
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


Start = Callable[..., NodeProcess]


@pytest.fixture
def start(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Start]:
    """Starts a node with the arguments of ``quorate serve``; the fixture stops all nodes after the test."""
    started: list[NodeProcess] = []
    errors = tmp_path_factory.mktemp("errors")

    def one(arguments: list[str], *, until_eof: bool = True) -> NodeProcess:
        started.append(NodeProcess(arguments, errors / f"{len(started)}.err", until_eof=until_eof))
        return started[-1]

    with ExitStack() as ends:
        yield one
        for node in started:
            ends.callback(node.end)


def alone(data: Path, port: int, name: str = "n1") -> list[str]:
    return [
        "--name",
        name,
        "--data",
        str(data),
        "--listen",
        f"127.0.0.1:{port}",
        "--cluster",
        f"{name}=127.0.0.1:{port + 100}",
        "--groups",
        "2",
    ]


def member(
    number: int, data: Path, port: int, *, names: tuple[int, ...] = (1, 2, 3), groups: int = 2
) -> list[str]:
    cluster = ",".join(f"n{one}=127.0.0.1:{port + 100 + one}" for one in names)
    return [
        "--name",
        f"n{number}",
        "--data",
        str(data / f"n{number}"),
        "--listen",
        f"127.0.0.1:{port + number}",
        "--cluster",
        cluster,
        "--groups",
        str(groups),
    ]


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 0), (signal.SIGHUP, 0), (signal.SIGINT, 130)])
def test_it_says_ready_and_ends_by_a_signal(
    start: Start, tmp_path: Path, number: signal.Signals, code: int
) -> None:
    port = free_port(1)
    node = start(alone(tmp_path, port), until_eof=False)
    assert node.wait_until_ready() == f"ready: 127.0.0.1:{port}\n"
    assert node.end(number) == code


@pytest.mark.long("scenarios")
def test_under_nohup_it_outlives_its_terminal(start: Start, tmp_path: Path) -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # As a process that is started then has it, too.
    try:
        node = start(alone(tmp_path, free_port(1)), until_eof=False)
    finally:
        signal.signal(signal.SIGHUP, before)
    node.wait_until_ready()
    node.process.send_signal(signal.SIGHUP)
    assert node.end(signal.SIGINT) == 130  # Of the hangup it would be 0.


def test_it_ends_with_its_standard_input_if_asked(start: Start, tmp_path: Path) -> None:
    node = start(alone(tmp_path, free_port(1)))
    node.wait_until_ready()
    assert node.process.stdin is not None
    node.process.stdin.close()
    assert node.process.wait(timeout=GUARD_S) == 0


def test_a_settings_file_replaces_the_flags(start: Start, tmp_path: Path) -> None:
    port = free_port(1)
    config = tmp_path / "n1.toml"
    config.write_text(
        f'name = "n1"\ndata = "{tmp_path / "data"}"\nlisten = "127.0.0.1:{port}"\ngroups = 2\n'
        f'[cluster]\nn1 = "127.0.0.1:{port + 100}"\n'
    )
    assert start(["--config", str(config)]).wait_until_ready() == f"ready: 127.0.0.1:{port}\n"


def test_an_unknown_key_is_named_with_the_nearest(start: Start, tmp_path: Path) -> None:
    config = tmp_path / "n1.toml"
    config.write_text('nmae = "n1"\n')
    words = f"quorate: {config}: unknown key 'nmae'; did you mean 'name'?\n"
    assert refused(start(["--config", str(config)])) == words


@pytest.mark.parametrize("which", ["client", "peer"])
def test_a_port_that_is_taken_is_named(start: Start, tmp_path: Path, which: str) -> None:
    port = free_port(1)
    taken = port if which == "client" else port + 100
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", taken))
        listener.listen()
        assert f"127.0.0.1:{taken}" in refused(start(alone(tmp_path, port)))


@pytest.mark.long("scenarios")
def test_a_directory_in_use_is_refused_and_its_node_goes_on(start: Start, tmp_path: Path) -> None:
    port = free_port(1)
    start(alone(tmp_path, port)).wait_until_ready()
    assert str(tmp_path) in refused(start(alone(tmp_path, free_port(1))))
    url = f"quorate://127.0.0.1:{port}"
    assert quorate("counter", "add", "c", url=url).stdout == "1\n"


@pytest.mark.long("scenarios")
def test_a_directory_of_another_node_is_refused(start: Start, tmp_path: Path) -> None:
    port = free_port(1)
    node = start(alone(tmp_path, port))
    node.wait_until_ready()
    node.end()
    words = refused(start(alone(tmp_path, port, name="n2")))
    assert "n1" in words
    assert "n2" in words


@pytest.mark.skipif(os.geteuid() == 0, reason="root may write anywhere")
def test_a_directory_that_cannot_be_made_is_named(start: Start, tmp_path: Path) -> None:
    tmp_path.chmod(0o500)
    assert str(tmp_path) in refused(start(alone(tmp_path / "data", free_port(1))))


def test_a_file_where_the_directory_should_be_is_named(start: Start, tmp_path: Path) -> None:
    (tmp_path / "data").write_text("")
    assert str(tmp_path / "data") in refused(start(alone(tmp_path / "data", free_port(1))))


def refused_of(first: NodeProcess, second: NodeProcess) -> str:
    """The message of the node that gives up; which of the two it is depends on the order of their starts."""
    wait_until(lambda: (first.process.poll(), second.process.poll()) != (None, None))
    return refused(second if first.process.poll() is None else first)


@pytest.mark.long("scenarios")
def test_nodes_with_different_cluster_lists_do_not_form_a_cluster(start: Start, tmp_path: Path) -> None:
    port = free_port(5)
    first = start(member(1, tmp_path, port))
    second = start(member(2, tmp_path, port, names=(1, 2, 4)))
    assert "--cluster" in refused_of(first, second)


@pytest.mark.long("scenarios")
def test_nodes_with_different_numbers_of_groups_do_not_form_a_cluster(start: Start, tmp_path: Path) -> None:
    port = free_port(5)
    first = start(member(1, tmp_path, port))
    second = start(member(2, tmp_path, port, groups=3))
    assert "--groups" in refused_of(first, second)
