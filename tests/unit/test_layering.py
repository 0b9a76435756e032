"""Who may import whom: every import of the packages is read, and any arrow that the architecture does not
draw fails. The checks work on a mapping of paths to sources, so that they are shown to fail, too."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from fnmatch import fnmatch
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

import pytest

ROOT: Final = Path(__file__).resolve().parents[2]

BELOW: Final[dict[str, frozenset[str]]] = {
    "quorate": frozenset({"ops", "bench", "shards", "router", "raftgroup", "primitives"}),
    "ops": frozenset({"bench", "shards", "router", "raftgroup", "primitives"}),
    "bench": frozenset({"shards", "router", "raftgroup", "primitives"}),
    "shards": frozenset({"router", "raftgroup", "primitives"}),
    "router": frozenset({"primitives"}),
    "raftgroup": frozenset(),
    "primitives": frozenset(),
}
"""The packages that each one may import, besides itself."""
GENERATORS: Final = "ops/generators/"
"""They describe the public names, so they may import ``quorate``. No other source may import them."""
COMMANDS: Final = "ops/commands/"
"""Only other commands and the generators may import them. The command line loads them by name."""

ROOMS: Final = {
    "bench": ("harness", "verify", "load", "*.py"),
    "shards": ("logs.py", "requirements.py", "replica", "storage", "engine", "runtime", "frontends", "node"),
    "shards/replica": ("interfaces", "system", "telemetry", "messages", "group"),
    "shards/storage": ("store", "database", "migrations"),
    "shards/engine": (
        "context.py",
        "copying",
        "snapshots",
        "access",
        "watches",
        "health",
        "balancing",
        "jobs",
        "admin",
        "*.py",
    ),
    "shards/runtime": ("process", "peers"),
    "shards/frontends": ("gate", "native.py", "standby_relay.py", "monitoring", "grpc", "etcd", "api"),
}
"""Everything in these folders, in order. Each entry may import those before it."""

CONFINED: Final = {
    "cbor2": ("primitives/wire/codec.py",),
    "rocksdict": ("shards/storage/store/rocks.py",),
    "psycopg": (
        "shards/storage/database/connection.py",
        "shards/storage/database/primary.py",
        "shards/storage/database/url.py",
    ),
}
"""Libraries that only these files may import."""
APART: Final = frozenset({"bench/load/peers/pipeline.py", "bench/load/peers/postgres_load.py"})
"""What is measured beside us and shares no code of ours: it may import the same libraries."""

WORLD: Final = frozenset(
    {
        "trio",
        "asyncio",
        "socket",
        "select",
        "selectors",
        "threading",
        "time",
        "logging",
        "structlog",
        "random",
        "secrets",
    }
)
"""What reaches the clock, the network, threads, logs or chance."""
PURE: Final[dict[str, frozenset[str]]] = {
    "raftgroup/*": WORLD | {"anyio", "os", "datetime"},
    "shards/replica/*": WORLD | {"anyio"},
    "shards/engine/*": WORLD | {"anyio"},
    **{
        f"shards/storage/database/{name}.py": WORLD | {"anyio"}
        for name in ("journal", "steps", "shipping", "writer", "follower", "roles")
    },
    "router/session/*": WORLD | {"anyio"},
    "shards/frontends/grpc/wire/*": WORLD | {"anyio"},
    "primitives/*": WORLD,
}
"""Files that do no input or output, and what they may therefore not import. ``random`` may be named where
only type checkers see it: sources of randomness are injected."""

CLIENT_SIDE: Final = ("primitives/handles/*", "primitives/transactions/*", "primitives/types/*/handle*.py")
REPLICATED: Final = (
    "primitives/replicated/*",
    "primitives/host/*",
    "primitives/types/*/machine*.py",
    "primitives/types/machine/[!h_]*",
)
SHARED: Final = ("primitives/wire/*", "primitives/types/*/wire.py", "primitives/types*/__init__.py")
"""The three sides of ``primitives``."""
ABOVE: Final = {
    "primitives/handles/": ("primitives/types/", "primitives/transactions/", "primitives/registry.py"),
    "primitives/types/": ("primitives/transactions/",),
}
"""The parts of the client that each of these folders may not import."""


class Import(NamedTuple):
    """One import statement's target: a dotted name, and for ``from m import n`` also ``m.n``."""

    path: str
    line: int
    module: str
    typing_only: bool

    @property
    def top(self) -> str:
        """The package: of ours by the name of its folder, ``router`` for ``quorate.router.slots``."""
        outer, _, inner = self.module.partition(".")
        package = inner.partition(".")[0]
        return package if outer == "quorate" and package in BELOW else outer


def is_typing_guard(test: ast.expr) -> bool:
    return ast.unparse(test) in ("TYPE_CHECKING", "typing.TYPE_CHECKING")


def targets(path: str, node: ast.Import | ast.ImportFrom) -> Iterator[str]:
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
        return
    base = node.module or ""
    if node.level:
        package = ["quorate", *path.removeprefix("quorate/").split("/")[: -node.level]]
        base = ".".join([*package, *([base] if base else [])])
    yield base
    yield from (f"{base}.{alias.name}" for alias in node.names)


def walk(path: str, node: ast.AST, typing_only: bool) -> Iterator[Import]:
    if isinstance(node, ast.Import | ast.ImportFrom):
        for module in targets(path, node):
            yield Import(path, node.lineno, module, typing_only)
        return
    guarded = isinstance(node, ast.If) and is_typing_guard(node.test)
    for child in ast.iter_child_nodes(node):
        inside = guarded and isinstance(node, ast.If) and child in node.body
        yield from walk(path, child, typing_only or inside)


@cache
def imports_of(path: str, source: str) -> list[Import]:
    """Every import of a file, which several checks want to know."""
    return list(walk(path, ast.parse(source, path), False))


def imports(tree: Mapping[str, str]) -> list[Import]:
    """Every import in ``tree`` (paths relative to the root, to sources), wherever in a file it stands."""
    return [found for path, source in tree.items() for found in imports_of(path, source)]


def wrong_arrows(tree: Mapping[str, str]) -> list[str]:
    """Imports of ours that point up or sideways, or lack ``quorate.``, without which they work in a checkout
    only; examples may import only what users import."""
    wrong = []
    for found in imports(tree):
        package = found.path.partition("/")[0]
        allowed = BELOW.get(package, frozenset({"quorate"})) | {package}
        if found.path.startswith(GENERATORS):
            allowed |= {"quorate"}
        elif found.module.startswith("quorate.ops.generators"):
            allowed = frozenset()
        installed = found.module.partition(".")[0] == "quorate"
        if found.top in BELOW and not (installed and found.top in allowed):
            wrong.append(f"{found.path}:{found.line}: {package} imports {found.module}")
    return sorted(set(wrong))


def imports_of_commands(tree: Mapping[str, str]) -> list[str]:
    """Imports of a command by code that commands call. Work that both need belongs below the commands."""
    return sorted(
        {
            f"{found.path}:{found.line}: imports a command"
            for found in imports(tree)
            if found.module.split(".")[:3] == ["quorate", "ops", "commands"]
            and not found.path.startswith((COMMANDS, GENERATORS))
        }
    )


def rank(path: str, folder: str) -> int | None:
    """The place of a file's room in the order of ``folder``; None if the order lacks it."""
    room = path.removeprefix(f"{folder}/").partition("/")[0]
    return next((at for at, pattern in enumerate(ROOMS[folder]) if fnmatch(room, pattern)), None)


def wrong_doors(tree: Mapping[str, str]) -> list[str]:
    """Files outside the rooms of their folder, and imports of rooms that come later."""
    wrong = set()
    arrows = [(found, file_of(found.module, tree) or "") for found in imports(tree)]
    for folder in ROOMS:
        inside = {path for path in tree if path.startswith(f"{folder}/")} - {f"{folder}/__init__.py"}
        ranks = {path: rank(path, folder) for path in inside}
        wrong |= {path for path in inside if ranks[path] is None}
        for found, target in arrows:
            own, other = ranks.get(found.path), ranks.get(target)
            if own is not None and other is not None and other > own:
                wrong.add(f"{found.path}:{found.line}: imports {ROOMS[folder][other]}")
    return sorted(wrong)


def strays(tree: Mapping[str, str]) -> list[str]:
    """Imports of a confined library outside its file."""
    return sorted(
        {
            f"{found.path}:{found.line}: {found.top} belongs to {', '.join(CONFINED[found.top])}"
            for found in imports(tree)
            if found.top in CONFINED and found.path not in CONFINED[found.top] and found.path not in APART
        }
    )


def impurities(tree: Mapping[str, str]) -> list[str]:
    """Imports by which a file that must do no input or output could do some."""
    wrong = []
    for found in imports(tree):
        for pattern, forbidden in PURE.items():
            is_forbidden = found.top in forbidden or found.module == "quorate.shards.logs"
            if not fnmatch(found.path, pattern) or not is_forbidden:
                continue
            if found.top == "random" and found.typing_only:
                continue
            wrong.append(f"{found.path}:{found.line}: imports {found.top}")
    return sorted(set(wrong))


def file_of(module: str, tree: Mapping[str, str]) -> str | None:
    stem = module.replace(".", "/")
    stem = stem if stem in ("quorate", "quorate/__main__") else stem.removeprefix("quorate/")
    return next((path for path in (f"{stem}.py", f"{stem}/__init__.py") if path in tree), None)


def is_among(path: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch(path, pattern) for pattern in patterns)


def crossings(tree: Mapping[str, str]) -> list[str]:
    """Imports that bring client code into a replica, or either side into what both share; and files of a type
    whose names do not say where they run."""
    wrong = {
        f"{path}: name it handle*.py, machine*.py or wire.py"
        for path in tree
        if path.startswith("primitives/types/") and not is_among(path, CLIENT_SIDE + REPLICATED + SHARED)
    }
    for found in imports(tree):
        for side, forbidden in ((REPLICATED, CLIENT_SIDE), (SHARED, CLIENT_SIDE + REPLICATED)):
            if not is_among(found.path, side):
                continue
            if found.top == "anyio" or is_among(file_of(found.module, tree) or "", forbidden):
                wrong.add(f"{found.path}:{found.line}: imports {found.module}")
    return sorted(wrong)


def upward_imports_of_handles(tree: Mapping[str, str]) -> list[str]:
    """Imports by which the shared code of handles depends on a type, or handles depend on transactions."""
    return [
        f"{found.path}:{found.line}: imports {found.module}"
        for found in imports(tree)
        for folder, forbidden in ABOVE.items()
        if found.path.startswith(folder) and (file_of(found.module, tree) or "").startswith(forbidden)
    ]


def circle(tree: Mapping[str, str]) -> list[str] | None:
    """Some circle of files that import one another, its first file repeated at the end; or None."""
    edges: dict[str, set[str]] = {path: set() for path in tree}
    for found in imports(tree):
        target = file_of(found.module, tree)
        if target is not None and target != found.path:
            edges[found.path].add(target)
    done: set[str] = set()

    def visit(path: str, trail: list[str]) -> list[str] | None:
        if path in trail:
            return [*trail[trail.index(path) :], path]
        if path in done:
            return None
        for target in sorted(edges[path]):
            if (found := visit(target, [*trail, path])) is not None:
                return found
        done.add(path)
        return None

    return next((found for path in sorted(tree) if (found := visit(path, [])) is not None), None)


@pytest.fixture(scope="module")
def project() -> dict[str, str]:
    """Sources of the packages and the examples, by path."""
    folders = [*BELOW, "examples"]
    return {
        path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8")
        for folder in folders
        for path in sorted((ROOT / folder).rglob("*.py"))
    }


def test_arrows_point_down_only(project: dict[str, str]) -> None:
    assert wrong_arrows(project) == []


def test_only_commands_and_generators_import_commands(project: dict[str, str]) -> None:
    assert imports_of_commands(project) == []


@pytest.mark.parametrize(
    "source",
    [
        "def f():\n    from quorate.ops.commands.cluster.snapshot import restore",
        "from quorate.ops import commands",
        "from ..commands.cluster import snapshot",
    ],
)
def test_an_import_of_a_command_is_found(source: str) -> None:
    tree = dict.fromkeys(("ops/kubernetes/a.py", "ops/commands/a.py", "ops/generators/a.py"), source)
    assert [line.partition(":")[0] for line in imports_of_commands(tree)] == ["ops/kubernetes/a.py"]


def test_rooms_of_a_node_import_only_those_before_them(project: dict[str, str]) -> None:
    assert wrong_doors(project) == []


def test_replicated_code_imports_neither_handles_nor_anyio(project: dict[str, str]) -> None:
    assert crossings(project) == []


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("primitives/types/a/machine.py", "import anyio"),
        ("primitives/types/a/machine_rows.py", "from . import handle"),
        ("primitives/host/a.py", "from quorate.primitives.handles.many import PartitionScan"),
        ("primitives/wire/a.py", "import quorate.primitives.replicated.line"),
        ("primitives/types/a/rows.py", ""),
    ],
)
def test_a_crossing_between_the_sides_is_found(path: str, source: str) -> None:
    others = ("primitives/types/a/handle.py", "primitives/handles/many.py", "primitives/replicated/line.py")
    assert len(crossings({**dict.fromkeys(others, ""), path: source})) == 1


def test_handles_import_no_type_and_types_import_no_transactions(project: dict[str, str]) -> None:
    assert upward_imports_of_handles(project) == []
    planted = {
        "primitives/handles/a.py": "import quorate.primitives.types.b.handle",
        "primitives/types/b/handle.py": "import quorate.primitives.transactions.c",
        "primitives/transactions/c.py": "import quorate.primitives.handles.a",
    }
    assert len(upward_imports_of_handles(planted)) == 2


def test_levels_have_their_numbers_in_one_table(project: dict[str, str]) -> None:
    bare = re.compile(r"^_?LEVEL_OF_\w+: Final|(\b|_)level ?([<>=]=?|: int =) ?[1-9]", re.MULTILINE)
    assert bare.search("if context.level >= 17:")
    allowed = ("primitives/levels.py", "shards/storage/migrations/")
    assert [
        path for path, source in project.items() if bare.search(source) and not path.startswith(allowed)
    ] == []


def test_confined_libraries_stay_in_their_file(project: dict[str, str]) -> None:
    assert strays(project) == []


def test_cores_do_no_input_or_output(project: dict[str, str]) -> None:
    assert impurities(project) == []


def test_files_import_one_another_in_no_circle(project: dict[str, str]) -> None:
    assert circle(project) is None


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("router/a.py", "import quorate.shards.node.node"),
        ("router/a.py", "from quorate.raftgroup import types"),
        ("raftgroup/a.py", "def f():\n    from quorate.primitives.wire.ids import NodeId"),
        ("primitives/a.py", "if TYPE_CHECKING:\n    import quorate.router.slots"),
        ("ops/a.py", "from quorate import connect"),
        ("ops/a.py", "from quorate.ops.generators import model"),
        ("shards/a.py", "from router.slots import slot_of_name"),
        ("examples/a.py", "from quorate.router.client.client import connect"),
    ],
)
def test_an_arrow_up_or_sideways_is_found(path: str, source: str) -> None:
    assert len({line.split(": ")[0] for line in wrong_arrows({path: source})}) == 1


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("ops/a.py", "import quorate.primitives.wire.ids"),
        ("shards/a.py", "from quorate.router.slots import slot_of_name"),
        ("raftgroup/a.py", "from .types import Term"),
        ("examples/a.py", "import quorate"),
    ],
)
def test_an_arrow_down_is_let_pass(path: str, source: str) -> None:
    assert wrong_arrows({path: source}) == []


def test_a_wrong_door_and_a_loose_file_are_found() -> None:
    tree = {
        "shards/replica/group/a.py": "from quorate.shards.engine import b",
        "shards/engine/b.py": "import quorate.shards.replica.group.a",
        "shards/engine/jobs/c.py": "import quorate.shards.engine.b",
        "shards/loose.py": "",
    }
    assert wrong_doors(tree) == [
        "shards/engine/jobs/c.py:1: imports *.py",
        "shards/loose.py",
        "shards/replica/group/a.py:1: imports engine",
    ]


def test_a_stray_library_is_found() -> None:
    assert strays({"primitives/values.py": "import cbor2", "primitives/wire/codec.py": "import cbor2"}) == [
        "primitives/values.py:1: cbor2 belongs to primitives/wire/codec.py"
    ]
    assert len(strays({"shards/node/node.py": "def f():\n    from rocksdict import Rdict"})) == 1


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("raftgroup/a.py", "import trio"),
        ("raftgroup/a.py", "from time import monotonic"),
        ("shards/engine/engine.py", "import logging"),
        ("shards/replica/group/group_driver.py", "import random"),
        ("router/session/leasing/leases.py", "if TYPE_CHECKING:\n    pass\nelse:\n    import random"),
        ("primitives/a.py", "def f():\n    import socket"),
    ],
)
def test_input_and_output_in_a_core_is_found(path: str, source: str) -> None:
    assert len(impurities({path: source})) == 1


def test_the_type_of_an_injected_source_of_randomness_may_be_named() -> None:
    source = "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from random import Random"
    assert impurities({"shards/engine/engine.py": source}) == []


def test_a_circle_of_files_is_found() -> None:
    tree = {
        "shards/a.py": "from quorate.shards.b import x",
        "shards/b.py": "def f():\n    from quorate.shards import c",
        "shards/c.py": "import quorate.shards.a",
        "shards/d.py": "import quorate.shards.a",
    }
    assert circle(tree) == ["shards/a.py", "shards/b.py", "shards/c.py", "shards/a.py"]
    assert circle({**tree, "shards/c.py": ""}) is None
