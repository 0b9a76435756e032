"""Names and host names of a cluster's nodes in Kubernetes, which are the numbered pods of a stateful set."""

from __future__ import annotations

import re
from typing import Final

from quorate.ops.cli.exits import UsageError

_POD: Final = re.compile(r"(?P<set>.+)-(?P<ordinal>0|[1-9]\d*)")


class PodIdentity:
    """A pod's name, stateful set and ordinal. The node has the name of its pod."""

    def __init__(self, pod: str, hosts: str) -> None:
        """``hosts`` is a template for each pod's host name, with ``{pod}`` for its name or ``{ordinal}`` for
        its number. Raises UsageError."""
        name_match = _POD.fullmatch(pod)
        if name_match is None:
            raise UsageError(f"--pod {pod}: expected the name of a stateful set's pod, such as quorate-0")
        if "{pod}" not in hosts and "{ordinal}" not in hosts:
            raise UsageError(f"--hosts {hosts}: expected {{pod}} in it, as in {{pod}}.quorate-nodes")
        self.name: Final = pod
        self.stateful_set: Final = name_match["set"]
        self.ordinal: Final = int(name_match["ordinal"])
        self._hosts: Final = hosts

    def pod(self, ordinal: int) -> str:
        """The name of the pod with this ordinal in the same stateful set."""
        return f"{self.stateful_set}-{ordinal}"

    def host(self, ordinal: int) -> str:
        return self._hosts.replace("{pod}", self.pod(ordinal)).replace("{ordinal}", str(ordinal))

    def other_ordinals(self, count: int) -> list[int]:
        """Returns the ordinals of the first ``count`` pods, except this pod's ordinal."""
        return [ordinal for ordinal in range(count) if ordinal != self.ordinal]
