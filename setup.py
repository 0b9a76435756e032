"""Builds the package. With ``QUORATE_COMPILE=1`` in the environment mypyc compiles its synchronous core. That
takes a C compiler and Python's headers, and makes it twice as fast; nothing else differs.

``ops/deploy/compiler.py`` runs the compiler.
"""

from __future__ import annotations

import ast
import os
import runpy
import sys
from pathlib import Path

from setuptools import find_packages, setup

FOLDERS = ("raftgroup", "primitives", "router", "shards", "bench", "ops")
"""Each is installed as a package in ``quorate``, with all packages in it."""
FOREIGN = {"trio", "rocksdict", "threading"}
PACKAGES = ("raftgroup", "primitives", "router", "shards")
INTERPRETED = {
    "quorate/primitives/handles/callers.py": "it reads the stack, where compiled functions have no frames",
    "quorate/primitives/runtime": "it reads the stack, and handles private objects of event loops",
    "quorate/primitives/compiling.py": "only interpreted code uses it",
    "quorate/primitives/process_local.py": "only interpreted code uses it",
    "quorate/primitives/replicated/interruption.py": "it wraps public methods, which keep their signatures",
    "quorate/primitives/wire/durations.py": "it words its own errors for values of other types",
    "quorate/primitives/types/machine/base.py": "users derive from its classes",
    "quorate/primitives/types/machine/constants.py": "it inspects users' classes",
    "quorate/primitives/types/machine/failures.py": "its pages need lazy generator expressions",
    "quorate/primitives/types/machine/loading.py": "a node runs it once",
    "quorate/primitives/types/machine/project.py": "a node runs it once",
    "quorate/primitives/types/machine/tables.py": "users pass it values of any type",
    "quorate/primitives/types/machine/annotations.py": "it inspects users' classes",
    "quorate/primitives/types/machine/attributes.py": "it inspects users' classes",
    "quorate/primitives/types/machine/field_notes.py": "it inspects users' classes",
    "quorate/primitives/types/machine/unset_fields.py": "it inspects users' classes",
    "quorate/primitives/types/machine/handle_calls.py": "it inspects users' classes",
    "quorate/primitives/types/machine/kept_fields.py": "it inspects users' classes",
    "quorate/primitives/types/machine/parameters.py": "it inspects users' classes",
    "quorate/primitives/types/machine/state.py": "users pass it values of any type",
    "quorate/primitives/types/machine/values.py": "it inspects users' classes",
    "quorate/primitives/types/machine/versions.py": "it inspects users' classes",
    "quorate/primitives/handles/copies.py": "users pass it values of any type",
    "quorate/primitives/types/work_queue/handle_limits.py": "users pass it values of any type",
    "quorate/primitives/handles/steps.py": "the command line derives from its class",
    "quorate/primitives/wire/typed_codec.py": "it inspects users' classes, and msgspec does the work",
    "quorate/primitives/wire/unknown_fields.py": "it inspects users' classes",
    "quorate/primitives/wire/plain_codec.py": "an interpreted class derives from its class",
    "quorate/primitives/handles/values.py": "it is for type checkers",
    "quorate/primitives/types/kv/handle_entry.py": "mypyc cannot build a generic dataclass",
    "quorate/primitives/public.py": "it runs once for each class",
    "quorate/router/clocks.py": "it only chooses the system's functions",
    "quorate/router/blocking": "its time goes into threads, not into computing",
    "quorate/router/client/openers.py": "interpreted clients derive from it",
    "quorate/router/client/openers_generated.py": "interpreted clients derive from it",
    "quorate/router/client/together.py": "its class derives from an interpreted one",
    "quorate/router/languages": "msgspec reads its annotations",
    "quorate/router/tls/__init__.py": "its errors derive from OSError",
    "quorate/shards/requirements.py": "it checks the system on which it runs",
    "quorate/shards/node/classes.py": "a node runs it once",
    "quorate/shards/frontends/api": "its time goes into protobuf and the handles",
    "quorate/shards/storage/migrations": "a node runs them once",
    "quorate/shards/storage/database/steps.py": "msgspec reads its annotations",
    "quorate/shards/node/embedded/blocking_embedding.py": "its class derives from an interpreted one",
    "quorate/shards/runtime/process/interpreter.py": "a command runs it once",
    "quorate/shards/storage/store/cursors.py": "weak references to its objects are needed",
}
"""Synchronous modules that are not compiled, or folders of them, and why."""


def packages() -> list[str]:
    """The names of all packages. It needs no links in ``quorate/``, which some archives lack."""
    patterns = [pattern for folder in FOLDERS for pattern in (folder, f"{folder}.*")]
    inner = find_packages(include=patterns, exclude=["ops.generators"])  # They run only in a checkout.
    return ["quorate", *sorted(f"quorate.{name}" for name in inner)]


def is_synchronous(path: Path) -> bool:
    """Whether the module has neither tasks, threads nor a foreign event loop or database in it."""
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, (ast.AsyncFunctionDef, ast.Await)):
            return False
        if isinstance(node, ast.Import) and not FOREIGN.isdisjoint(name.name for name in node.names):
            return False
    return True


def is_interpreted(path: Path) -> bool:
    """Whether ``INTERPRETED`` names the module or a folder that it is in."""
    return not INTERPRETED.keys().isdisjoint(place.as_posix() for place in (path, *path.parents))


def compiled_modules() -> list[str]:
    """Paths of the modules that mypyc takes, in order."""
    found = (path for package in PACKAGES for path in sorted(Path("quorate", package).rglob("*.py")))
    return [str(path) for path in found if not is_interpreted(path) and is_synchronous(path)]


def main() -> None:
    """Called by the build."""
    if os.environ.get("QUORATE_COMPILE") != "1" or "dist_info" in sys.argv:
        # pip asks for the wheel's metadata first, and would have mypyc translate everything twice.
        setup(packages=packages())
        return
    if not Path("quorate", PACKAGES[0]).is_dir():
        sys.exit("compiling needs the symbolic links in quorate/; use a git clone, or the release's archive")
    translate = runpy.run_path("ops/deploy/compiler.py")["translate"]
    setup(packages=packages(), **translate(compiled_modules()))


if __name__ == "__main__":
    main()
