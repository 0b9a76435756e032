"""Serves, recovers and inspects the data directories of fixtures."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from quorate.bench.harness.launcher import run
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.raftgroup.types import Index
from quorate.shards.storage.store.directory import StoreDirectory, read_node_name
from quorate.shards.storage.store.rocks import RocksStore, StoreSettings
from tests.helpers.devprocess import CODE, COMMAND, free_port


def _provide_module(data: Path, module: str) -> list[str]:
    """Returns the options with which a command loads the module, if it runs in the directory's parent."""
    if not module:
        return []
    data.with_name("tills.py").write_text(module)
    return ["--machine", "tills"]


@contextmanager
def serving(
    data: Path,
    code: Path = CODE,
    module: str = "",
    ending: signal.Signals = signal.SIGKILL,
    *,
    name: str = "n1",
    flags: Sequence[str] = ("--groups", "2"),
) -> Iterator[str]:
    """Runs a node with the state machines of the text ``module``, yields its URL, and ends it."""
    port = free_port(1)
    ports = "--listen", f"127.0.0.1:{port}", "--peer", f"127.0.0.1:{port + 100}"
    options = ["--name", name, "--data", str(data), *ports, *flags, *_provide_module(data, module)]
    if not (data / "store").exists() and "--join" not in flags:
        options += ["--cluster", f"{name}={ports[-1]}"]
    node = NodeProcess(options, data.with_name(f"{name}.log"), folder=data.parent, code=code)
    try:
        node.wait_until_ready()
        yield f"quorate://127.0.0.1:{port}"
    finally:
        node.end(ending)


def get_peer_address(url: str) -> str:
    """Returns where other nodes reach a node of :func:`serving`."""
    return f"127.0.0.1:{int(url.rpartition(':')[2]) + 100}"


def recover(first: Path, *others: Path, module: str = "") -> None:
    """Makes ``first`` the directory of a whole cluster, with the data of all directories."""
    also = [word for other in others for word in ("--also", str(other))]
    options = [*also, *_provide_module(first, module), "--yes", "--lock-wait", "0"]
    run([*COMMAND, "recover", str(first), *options], cwd=first.parent)


def read_rows_and_unapplied_entries(data: Path) -> tuple[bytes, bytes]:
    """Returns all rows of a stopped node, and the log entries that they do not include yet."""
    rows, entries = bytearray(), bytearray()
    with (
        closing(StoreDirectory.open(data, read_node_name(data))) as directory,
        closing(RocksStore.open(directory, StoreSettings())) as store,
    ):
        for replica in store.replicas():
            group = replica.identity.group
            for key, row in store.state(group, replica.epoch).scan(b"", None):
                rows += key + row
            log = store.log(group)
            for index in range(replica.applied + 1, log.last_index() + 1):
                entries += log.entries(Index(index), Index(index + 1), 0)[0].data
    return bytes(rows), bytes(entries)
