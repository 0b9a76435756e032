"""An engine for tests of a node's peers."""

from collections.abc import Callable

from quorate.primitives.wire.ids import NodeId
from quorate.router.shardmap import ShardMap
from quorate.shards.replica.system.levels import OWN_LEVELS, Levels
from quorate.shards.replica.system.placement import InitialCluster
from quorate.shards.replica.system.state import ClusterState
from quorate.shards.runtime.peers.handshake import PEER_VERSION, Hello, Purpose
from tests.helpers.frame_stream import Witness

HELLO = Hello(PEER_VERSION, Purpose.CARRY, "n1", "n2", bytes(16), bytes(16), bytes(16), OWN_LEVELS, 3)


class FakeEngine(Witness):
    """Records the calls."""

    def __init__(self) -> None:
        super().__init__()
        self.foundings: list[InitialCluster] = []
        self.shard_map: ShardMap | None = None
        self.cluster: ClusterState | None = None
        self.events: list[tuple[object, ...]] = []

    @property
    def formed(self) -> bool:
        return bool(self.foundings)

    def propose(self, record: bytes, answered: Callable[[int, bytes], object]) -> None:
        raise AssertionError("no node joins here")

    def form(self, founding: InitialCluster) -> None:
        self.foundings.append(founding)

    def peer_up(self, node: NodeId, boot_id: bytes, levels: Levels) -> None:
        self.events.append(("up", node, boot_id))

    def peer_down(self, node: NodeId) -> None:
        self.events.append(("down", node))

    def peer_sections(self, node: NodeId, payload: bytes) -> None:
        self.events.append(("sections", node, payload))
