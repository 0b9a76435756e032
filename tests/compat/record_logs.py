"""Records logs with release 1.3, which runs every feature level up to 16. To renew the fixture::

    .venv/bin/python -m tests.compat.record_logs

The fixture is a CBOR map from names to logs, compressed by xz. :func:`describe` has the fields of a log.
"""

from __future__ import annotations

import lzma
import pickle
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import cbor2

from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT
from quorate.primitives.wire.pages import encode_page
from quorate.primitives.wire.records import Query, Type, encode_query
from tests.compat.any_entries import Entries
from tests.compat.apply_entries import Replica
from tests.compat.log_writer import SLOT, Log, Writer
from tests.compat.logged_machine import NAME, TIMER_S, register_seats
from tests.compat.old_scenarios import SCENARIOS

ROOT: Final = Path(__file__).resolve().parents[2]
FIXTURE: Final = ROOT / "tests" / "fixtures" / "old_logs.cbor.xz"
LEVELS: Final = [*[(level,) for level in range(1, 16)], (4, 7, 12), (7, 16), (12, 13, 14, 15), (15, 16)]
"""The levels through which each random log passes."""
_LEVEL_OF_VERSIONS: Final = 15
_PROGRAM: Final = """
import pickle, sys
sys.path[:0] = sys.argv[1:]
import quorate.primitives
assert quorate.primitives.__file__.startswith(sys.argv[1]), quorate.primitives.__file__
from tests.compat import record_logs
name, args, is_eager = pickle.load(sys.stdin.buffer)
if is_eager:
    record_logs.read_pages_eagerly()
sys.stdout.buffer.write(pickle.dumps(getattr(record_logs, name)(*args)))
"""


def run_in(release: Path, function: Any, *args: Any, is_eager: bool = False) -> Any:
    """Calls a function of this module with the packages in ``release``."""
    call = pickle.dumps((function.__name__, args, is_eager))
    return pickle.loads(
        subprocess.check_output([sys.executable, "-P", "-c", _PROGRAM, release, ROOT], input=call)
    )


def read_pages_eagerly() -> None:
    """Makes the sources of release 1.3 list sessions as its wheel does; see ``replicated/lazy_pages.py``."""
    for name in ("replicated.permits", "types.election.machine", "types.group.machine"):
        module: Any = import_module(f"quorate.primitives.{name}")
        module.encode_page = lambda rows, *limits: encode_page(list(rows), *limits)


def write_random(seed: int, level: int, steps: int) -> list[tuple[list[int], list[bytes], list[Any]]]:
    """Returns the slots, the entries and the outcomes of each group."""
    register_seats()
    writer = Entries(seed, level)
    writer.run(steps)
    return [(log.slots, log.entries, log.outcomes) for log in writer.logs]


def apply_all(slots: list[int], entries: list[bytes]) -> list[Any]:
    register_seats()
    return list(map(Replica(slots).apply, entries))


def record_random(seed: int, levels: tuple[int, ...], steps: int) -> list[dict[str, Any]]:
    """Returns the log of each group that has entries."""
    register_seats(declares=levels[0] >= _LEVEL_OF_VERSIONS)
    writer = Entries(seed, levels[0])
    for level in levels:
        # See old_rules.py for what a replay cannot carry across an upgrade.
        writer.finish_all()
        writer.advance(TIMER_S * 1000 + 1)
        writer.level = level
        writer.run(steps // len(levels))
    return [describe(writer, log) for log in writer.logs if log.entries]


def record_fixture() -> dict[str, dict[str, Any]]:
    logs = {}
    for seed, levels in enumerate(LEVELS):
        for group, log in enumerate(record_random(seed, levels, 500), start=1):
            logs[f"group {group} at {', '.join(map(str, levels))}"] = log
    for name, (end, write) in SCENARIOS.items():
        for level in (end - 1, end):
            register_seats(declares=level >= _LEVEL_OF_VERSIONS)
            writer = Writer(level)
            write(writer, writer.register())
            logs[f"{name} at {level}"] = describe(writer, writer.log)
    return logs


def describe(writer: Writer, log: Log) -> dict[str, Any]:
    middle, rows = len(log.entries) // 2, {}
    for outcome in log.outcomes[:middle]:
        rows.update(outcome.changes)
    queries = list_queries(writer) if log is writer.log else []
    return {
        "slots": log.slots,
        "entries": log.entries,
        # The answers, deferred replies, ended sessions and revision of each entry.
        "outcomes": [outcome[:4] for outcome in log.outcomes],
        # The rows after the entries before `middle`.
        "middle": middle,
        "rows": {key: row for key, row in rows.items() if row is not None},
        # Queries after the last entry, with their answers.
        "contents": [(encode_query(query), log.applier.query(query, writer.now_ms)) for query in queries],
        "now_ms": writer.now_ms,
    }


def list_queries(writer: Writer) -> list[Query]:
    """Returns queries that show the names, and the contents of each primitive."""
    chance = writer if isinstance(writer, Entries) else Entries(0, writer.level)
    queries = [
        Query(GROUP_SLOT, 0, CATALOG_ID, 0, Type.CATALOG, CatalogOp.LIST, 0, 0, ["", "", "", 1000, 0], b"")
    ]
    for type_, primitives in writer.primitives.items():
        for primitive in primitives:
            if not writer.log.applier.has_partition(SLOT, primitive, 0):
                continue
            for op, operation in OPERATIONS[type_].queries.items():
                if operation.name == "ASK":
                    args, body = [NAME, 1, "booked"], encode_value([])
                elif operation.name == "PAGE" and operation.permits([b"", 1000, True], b""):
                    args, body = [b"", 1000, True], b""
                elif chance.is_usable(operation) and operation.name != "ROWS":
                    args, body = chance.choose_arguments(operation)
                else:
                    continue
                queries.append(Query(SLOT, writer.epoch, primitive, 0, type_, op, 0, 0, args, body))
    return queries


def load_fixture() -> dict[str, dict[str, Any]]:
    return cbor2.loads(lzma.decompress(FIXTURE.read_bytes()))


if __name__ == "__main__":
    from tests.compat.former import VERSIONS, take_former_release

    with TemporaryDirectory() as folder:
        recorded = run_in(take_former_release(Path(folder), VERSIONS["1.3"]), record_fixture)
    FIXTURE.write_bytes(lzma.compress(cbor2.dumps(recorded), preset=9 | lzma.PRESET_EXTREME))
    print(f"{FIXTURE}: {len(recorded)} logs, {FIXTURE.stat().st_size} bytes")
