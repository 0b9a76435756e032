"""A workload for a tree. It checks that every node's parent exists."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.router.client.openers import Openers

PATHS: Final = ("/a", "/a/b", "/a/b/c", "/a/d", "/e")


class TreeWorkload(Workload):
    """Creates, sets and removes nodes, singly or recursively. Each value is written once."""

    NAME = "tree"
    IS_RECORDED = True

    def __init__(self, name: str = "nodes") -> None:
        super().__init__(name)
        self._written: dict[int, str] = {}
        """The path to which each value was written."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        tree, random = client.tree(self.name), runtime.random
        path, limit_ms, kind = random.choice(PATHS), random.choice(LIMITS_MS), random.randrange(10)
        recursive = random.random() < 0.5
        if kind < 5:
            value = len(self._written) + 1
            self._written[value] = path
            if kind < 3:
                await attempt(runtime, limit_ms, lambda: tree.create(path, value, recursive=recursive))
            elif kind == 3:
                await attempt(runtime, limit_ms, lambda: tree.put(path, value, recursive=recursive))
            else:
                await attempt(runtime, limit_ms, lambda: tree.set(path, value))
        elif kind < 7:
            await attempt(runtime, limit_ms, lambda: tree.remove(path, recursive=recursive))
        else:
            self._check(path, await attempt(runtime, limit_ms, lambda: tree.get(path)))

    def _check(self, path: str, value: object) -> None:
        if value is not None and (not isinstance(value, int) or self._written.get(value) != path):
            raise HistoryViolation(f"{self.name}: {path} has the value {value!r}, which was never written")

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        tree = client.tree(self.name)
        nodes = {path: value async for path, value in tree.nodes()}
        for path, value in nodes.items():
            self._check(path, value)
            parent = path.rpartition("/")[0]
            if parent and parent not in nodes:
                raise HistoryViolation(f"{self.name}: {path} exists without {parent}")
        root_children = [f"/{name}" async for name in tree.children()]
        if (
            root_children != [path for path in nodes if path.count("/") == 1]
            or len(nodes) != await tree.size()
        ):
            raise HistoryViolation(
                f"{self.name}: has the nodes {list(nodes)}, and {root_children} at its top"
            )
