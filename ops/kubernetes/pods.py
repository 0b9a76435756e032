"""The nodes of a cluster in Kubernetes: the pods of a stateful set, by their numbers."""

from __future__ import annotations

import re
from typing import Final

from quorate.ops.cli.exits import UsageError

_POD: Final = re.compile(r"(?P<set>.+)-(?P<ordinal>0|[1-9]\d*)")


class Place:
    """The place of a node in its stateful set. The node has the name of its pod."""

    def __init__(self, pod: str, hosts: str) -> None:
        """``hosts``: the host name of each pod, with ``{pod}`` for its name or ``{ordinal}`` for its number.
        Raises UsageError."""
        found = _POD.fullmatch(pod)
        if found is None:
            raise UsageError(f"--pod {pod}: expected the name of a stateful set's pod, such as quorate-0")
        if "{pod}" not in hosts and "{ordinal}" not in hosts:
            raise UsageError(f"--hosts {hosts}: expected {{pod}} in it, as in {{pod}}.quorate-nodes")
        self.name: Final = pod
        self.stateful_set: Final = found["set"]
        self.ordinal: Final = int(found["ordinal"])
        self._hosts: Final = hosts

    def pod(self, ordinal: int) -> str:
        """The name of another pod."""
        return f"{self.stateful_set}-{ordinal}"

    def host(self, ordinal: int) -> str:
        return self._hosts.replace("{pod}", self.pod(ordinal)).replace("{ordinal}", str(ordinal))

    def others(self, count: int) -> list[int]:
        """The numbers of the first ``count`` pods, without this one."""
        return [ordinal for ordinal in range(count) if ordinal != self.ordinal]
