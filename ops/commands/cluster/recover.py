"""``quorate recover``: repairs a cluster that has lost a quorum for good, or writes in its database."""

from __future__ import annotations

import os
import shutil
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Annotated, Final

from quorate.ops.cli.arguments import Flag
from quorate.ops.cli.exits import DONE, FAILED, Failure, notice
from quorate.ops.cli.output import Column, write_rows
from quorate.ops.cli.program import Parameter
from quorate.ops.cli.values import show_bytes
from quorate.ops.nodes.computer import directory_of, further_numbers, is_kept
from quorate.ops.nodes.database import DatabaseUrl, Schema, directory_or_database
from quorate.primitives.errors import MachineMissing
from quorate.router.lineage import successor_id
from quorate.shards.offline.recovering import Remains, Survivor
from quorate.shards.peers.membership import decode_admission, encode_admission
from quorate.shards.ports.store import StoreDamaged, StoreFailed
from quorate.shards.process.config import StartError, load_machines
from quorate.shards.store.directory import DirectoryRefused, StoreDirectory, node_of
from quorate.shards.store.rocks import RocksStore
from quorate.shards.system.computers import computer_of

_PAUSE_S: Final = 0.01
_ROOM_BYTES: Final = 32 << 20
"""What the store may need besides copies. It cannot end its work on a full disk."""
_COLUMNS: Final = (
    "group", Column("slots"), Column("replica"), Column("term"), Column("last", title="last entry"),
    Column("node", title="on"),
)


def recover(
    directory: Annotated[Path | None, Parameter(metavar="DIR")] = None, /, *,
    also: Annotated[Sequence[Path], Parameter(metavar="DIR", read=Path, repeats=True)] = (),
    database: DatabaseUrl | None = None, database_schema: Schema | None = None,
    machine: Annotated[Sequence[str], Parameter(metavar="MODULE", read=str, repeats=True)] = (),
    yes: Flag = False,
) -> int:
    """Make a surviving node the whole cluster, after the majority was lost for good.

    Stop all nodes first. The command lists what has survived, and asks before it changes anything. What only
    the lost nodes had is gone. Never start them again: clients could still reach them. Other nodes then join
    as new ones, with empty directories.

    With --database: accept that a database has lost writes, after a restore or a failover. Processes that
    wait for this may keep running.

    Revisions and fencing tokens go on above all former ones. Programs that were connected lose their
    sessions and go on.

    Parameters
    ----------
    directory
        The node's data directory. It becomes that of the whole cluster, and takes over what the other
        processes of its computer have.
    also
        The data directory of another survivor, or a copy of it. The node takes over what it lacks itself. May
        be repeated. Name all that there are: a node has no replica of some groups, and lags in others.
    database
        Instead of a directory: the URL of a PostgreSQL database. Default without DIR: QUORATE_DATABASE.
    database_schema
        The cluster's schema in it. Default: quorate.
    machine
        Module with state machines of your own, as for `quorate serve`. May be repeated.
    yes
        Do not ask.
    """
    place = directory_or_database(directory, database, database_schema, also=also)
    if machine:
        sys.path.insert(0, os.getcwd())  # Machines are found where `python` would find them.
    try:
        load_machines(machine)
        if isinstance(place, Path):
            return _recover_directory(place, also, yes=yes)
        return _recover_database(*place, yes=yes)
    except StartError as error:
        raise Failure(str(error)) from None
    except MachineMissing as error:
        raise Failure(f"{error}; run `quorate recover` again, with the nodes' --machine") from None


def _recover_directory(directory: Path, also: Sequence[Path], *, yes: bool) -> int:
    try:
        with ExitStack() as opened:
            own, store = opened.enter_context(_opened(directory))
            if computer_of(own.name) != own.name:
                raise Failure(
                    f"{own.name} is a further process: name the --data of {computer_of(own.name)}. If that "
                    f"is damaged, recover another computer with --also {directory}, or restore a backup"
                )
            further = _further(directory)
            paths = {path.resolve(): path for path in (*further, *also, *_further(*also))}
            others = {str(other): opened.enter_context(_opened(other)) for other in paths.values()}
            incarnation = _recover(own, store, others, yes=yes)
            for path in further if incarnation is not None else ():
                others[str(paths[path.resolve()])][0].mark_removed(f"{own.name} was made the whole cluster")
    except (DirectoryRefused, StoreDamaged, StoreFailed) as error:
        raise Failure(str(error)) from None
    if incarnation is None:
        notice("nothing was changed")
        return FAILED
    notice(
        f"{own.name} is the whole cluster now, in incarnation {incarnation}: start it as before, and "
        "add nodes with `quorate serve --join`"
    )
    return DONE


def _further(*directories: Path) -> list[Path]:
    """The directories that ``serve --processes`` has made in these. Raises Failure if one is away."""
    for link in (path for data in directories for path in data.glob("+*") if not path.exists()):
        raise Failure(
            f"{link} is a link to {link.readlink()}, which is missing: mount that disk, or remove the link "
            "to give up its groups"
        )
    found = [directory_of(data, number) for data in directories for number in further_numbers(data)]
    return [path for path in found if is_kept(path)]


def _recover_database(url: str, schema: str, *, yes: bool) -> int:
    from quorate.ops.backups import databases

    incarnation = databases.recover(url, schema, lambda: yes or _confirmed("Go on without the later writes?"))
    if incarnation is None:
        notice("nothing was changed")
        return FAILED
    notice(f"the cluster is in incarnation {incarnation} now; its processes go on, or can be started")
    return DONE


def _check_room(directory: StoreDirectory, others: Iterable[StoreDirectory]) -> None:
    """Raises Failure unless the disk has room for everything that may be copied."""
    copied = sum(file.stat().st_size for other in others for file in other.database.iterdir())
    needed, free = copied + _ROOM_BYTES, shutil.disk_usage(directory.path).free
    if free < needed:
        raise Failure(
            f"the disk of {directory.path} has {show_bytes(free)} of free space, but the recovery may need "
            f"{show_bytes(needed)}: free some, or enlarge the disk"
        )


@contextmanager
def _opened(path: Path) -> Iterator[tuple[StoreDirectory, RocksStore]]:
    with ExitStack() as opened:
        try:
            directory = opened.enter_context(closing(StoreDirectory.open(path, node_of(path), recovers=True)))
            store = opened.enter_context(closing(RocksStore.open(directory)))
        except StoreDamaged:
            raise Failure(
                f"the store in {path} is damaged; its file `damaged` has the reason. Recover from the other "
                "directories, also those of further processes: see docs/operations.md#when-a-quorum-is-lost"
            ) from None
        yield directory, store


def _recover(
    directory: StoreDirectory, store: RocksStore, others: Mapping[str, tuple[StoreDirectory, RocksStore]], *,
    yes: bool,
) -> int | None:
    """Returns the cluster's new incarnation, or None if the user refuses."""
    stores = {path: other for path, (_, other) in others.items()}
    survivor = Survivor(store, directory.store_id, partial(time.sleep, _PAUSE_S), stores)
    if survivor.earlier and not directory.is_unfinished:
        raise Failure(
            f"{directory.name} is the whole cluster already, and {survivor.earlier[0]} is from before that: "
            f"start {directory.name}, and delete the other directory"
        )
    _describe(survivor, {"": directory.name} | {path: other.name for path, (other, _) in others.items()})
    question = f"Make {directory.name} the whole cluster, and give up the others for good?"
    if not yes and not _confirmed(question):
        return None
    _check_room(directory, [other for other, _ in others.values()])
    now_s = int(time.time())
    cluster_id = successor_id(survivor.state.shard_map.cluster_id, now_s * 1000)
    directory.mark_unfinished()
    incarnation = survivor.recover(cluster_id, now_s)
    store.sync()
    if directory.admission is not None:
        known = decode_admission(directory.admission)
        directory.record_admission(encode_admission(known._replace(cluster_id=cluster_id)))
    directory.mark_finished()
    return incarnation


def _describe(survivor: Survivor, survivors: Mapping[str, str]) -> None:
    """``survivors``: the names of the nodes whose stores are here, by the names of the stores."""
    remains = survivor.remains()
    write_rows("table", _COLUMNS, [_row(one, survivors) for one in remains])
    nodes = [node.name for node in survivor.state.shard_map.nodes.values()]
    others = ", ".join(name for name in nodes if name not in survivors.values())
    lost = [str(one.group) for one in remains if one.is_lost]
    if lost:
        slots = sum(one.slots for one in remains if one.is_lost)
        notice(f"everything in group {', '.join(lost)} is lost: {slots} of 16384 slots begin again, empty")
    notice(f"also lost are entries that only these nodes have: {others or 'none'}")
    if others:
        notice("if the directory of one of them has survived, stop here, and name it too: --also DIR")


def _row(one: Remains, survivors: Mapping[str, str]) -> dict[str, object]:
    replica = "none" if one.is_lost else "voter" if one.voter else "learner"
    term, last, node = (None, None, None) if one.is_lost else (one.term, one.last, survivors[one.source])
    return {
        "group": one.group, "slots": one.slots, "replica": replica, "term": term, "last": last, "node": node
    }


def _confirmed(question: str) -> bool:
    """Asks at the terminal, or reads the answer from standard input."""
    sys.stderr.write(f"{question} Type yes: ")
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() == "yes"
