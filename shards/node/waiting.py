"""What a node still needs before it can serve, in words for the operator."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.shards.engine.engine import Engine
from quorate.shards.runtime.peers.peers import Peers

_NAMES_SHOWN: Final = 5


def waits_for(engine: Engine, peers: Peers) -> str:
    """What the node waits for, as in "nodes n2 and n3"; empty if it is ready."""
    if engine.ready:
        return "its replicas to catch up" if engine.catching_up() else ""
    absent = _listed(peers.absent)
    if engine.shard_map is None:
        return absent or "the cluster to form"
    led = [driver.replica.leader for driver in engine.groups.values() if driver.replica.is_voter]
    missing = sum(not leader for leader in led)
    if not missing:
        return "the cluster to take in this node"
    text = f"leaders of {missing} of its {len(led)} groups"
    return f"{text}, without a connection to {absent}" if absent else text


def _listed(names: Sequence[str]) -> str:
    if not names:
        return ""
    more = len(names) - _NAMES_SHOWN
    shown = ", ".join(names[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
    return f"node{'s' if len(names) > 1 else ''} {shown}"
