"""A restored or recovered cluster cannot start while a cut-off program relies on a lock of the old one."""

from __future__ import annotations

import signal
from collections.abc import Callable
from pathlib import Path

import pytest

import quorate.blocking
from quorate.ops.cli.exits import Failure
from quorate.ops.commands.cluster.recover import recover
from quorate.ops.commands.cluster.snapshot import restore
from tests.helpers.devprocess import free_port
from tests.helpers.lock_wait import on_sleep
from tests.helpers.restored_nodes import run, serve

pytestmark = pytest.mark.cluster
HOLDS: dict[str, tuple[float, Callable[[quorate.blocking.Client], object], float]] = {
    "a long session": (70, lambda client: client.lock("l").acquire(), 70),
    "a short session": (1, lambda client: client.counter("c").add(1), 20),
    "leases of etcd": (5, lambda client: [client.etcd().grant(ttl) for ttl in (60, 3600)], 60),
    "a lease of a key space": (5, lambda client: client.kv("k").grant(ttl=45), 45),
}
"""A client's session timeout, what it does, and how long that must hold the commands up."""


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("hold", HOLDS)
def test_no_node_can_start_before_the_longest_lease_has_expired(
    hold: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    timeout_s, act, wanted_s = HOLDS[hold]
    port, old, new, backup = free_port(1), tmp_path / "old", tmp_path / "new", tmp_path / "backup"
    url = f"quorate://127.0.0.1:{port}"
    node = serve(old, port, "--cluster", f"n1=127.0.0.1:{port + 100}", "--groups", "1")
    try:
        with quorate.blocking.connect(url, session_timeout=timeout_s) as client:
            act(client)
            run("snapshot", "save", str(backup), url=url)
            node.end(signal.SIGKILL)
    finally:
        node.end()
    waits = []

    def sleep(seconds: float) -> None:
        waits.append(seconds)
        assert (new if new.exists() else old).joinpath("unfinished").exists()

    def interrupt(seconds: float) -> None:
        raise InterruptedError

    on_sleep(monkeypatch, interrupt)
    with pytest.raises(Failure, match="again"):
        recover(old, yes=True)
    on_sleep(monkeypatch, sleep)
    recover(old, yes=True)
    recover(old, yes=True, lock_wait=500)
    restore(backup, new, name="n1")
    assert waits == [wanted_s, 500, wanted_s]
