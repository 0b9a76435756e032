"""The client's connections to nodes, and the route to each group.

One reachable address is enough: any node sends the shard map. The client connects to a group's leader when it
first uses that group. Until then, any connected node forwards requests.

A client's connection delivers its frames in order. Probes and keepalives queue up after its *uploads*, the
requests of 8 KiB or more that the node has not read yet. Resending the uploads through another node would
fill the same network links, so the client waits longer instead:

- While TCP acknowledges more of an upload, the node does not count as silent, and later calls do not count as
  overdue (``core.py``). Only Linux reports this progress.
- Without such progress, a node may be silent 1 s longer for each MB of uploads, including cancelled uploads.
- If the node is responsive, a call's timeout grows by 4 s for each unanswered MB on the connection. It grows
  by another 33 s for each MB that goes to the call's own group (``groups.py``).
- The allowances of 1 s and 33 s double each time that a call is resent, up to a factor of 64.
- The time spent receiving a large answer does not count towards the timeouts of that connection's calls.
- Keepalives that would queue up after large calls or answers also go through another node. An unconfirmed
  lease then does not make the client reroute its calls.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final

from quorate.primitives.errors import (
    ClusterMismatch,
    PermissionDenied,
    ProtocolError,
    QuorateError,
    UpgradeNeeded,
)
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.limits import LARGE_BYTES
from quorate.router.session.calls import Call, CallKind
from quorate.router.session.settings import Backoff, Random, SessionSettings
from quorate.router.shardmap import ShardMap
from quorate.router.wire.connection import Connection, Role, State

BULK_BYTES_PER_MS: Final = 1000
"""The assumed upload rate for a request's first try, if the client cannot observe progress. Timeouts grow by
the time that large requests take at this rate."""
_DOUBLINGS_MAX: Final = 6
QUICK_DIAL_MS: Final = 200
TAKEOVER_MS: Final = 4000
"""How long the client expects a standby to take over at another address, after it has lost a cluster's only
node."""


def timeout_weight(call: Call) -> int:
    """Returns the size in bytes by which a large call extends timeouts: its real size, doubled for each
    resend up to a limit. Retries thus become rarer, and cannot keep a slow link saturated."""
    return call.size << min(max(call.sends - 1, 0), _DOUBLINGS_MAX)


def replica_nodes(shard_map: ShardMap | None, group: GroupId) -> list[NodeId]:
    """Returns the nodes that have a replica of ``group``; an empty list if the shard map lacks the group."""
    info = None if shard_map is None else shard_map.groups.get(group)
    return [] if info is None else [node for _, node in info.replicas]


class NodeLink:
    """The client's state for one connection to a node, from the decision to dial until the connection
    ends."""

    __slots__ = (
        "address",
        "awaits_reply",
        "connection",
        "delivered_bytes",
        "download_ms",
        "has_no_room",
        "heard_ms",
        "inflight_bytes",
        "is_denied",
        "is_foreign",
        "is_probed",
        "is_refused",
        "is_silent",
        "is_up",
        "last_request_before_map",
        "leaving",
        "maps_due",
        "node_id",
        "opening_ms",
        "probed_ms",
        "prompt_count",
        "protocol",
        "reason",
        "requests",
        "streams",
        "unread_waits",
        "uploads",
    )

    def __init__(self, connection: int, address: str, now_ms: int) -> None:
        self.connection: Final = connection
        self.address: Final = address
        self.protocol: Final = Connection(Role.CLIENT)
        self.node_id: NodeId | None = None
        self.opening_ms: int | None = None
        """How long it took to open the connection; None until it is open."""
        self.is_up = False
        """Whether the node has accepted the session."""
        self.leaving = False
        """Whether the node said that it is stopping."""
        self.reason = ""
        """Why the connection failed, in plain words, once that is known."""
        self.is_denied = False
        """Whether the node denied access."""
        self.is_foreign = False
        """Whether the node belongs to another cluster than the first one that the client reached."""
        self.is_refused = False
        """Whether the connection failed with a definite error, such as a refused connection or an unknown
        host name, so that the next try will most likely fail the same way. It is False for a timeout, and for
        a node that is still starting."""
        self.heard_ms = now_ms
        """The time from which the node's silence is measured. It is reset when the node sends something, and
        when an idle connection gets a new request."""
        self.awaits_reply = False
        """Whether the node owes a prompt reply to a frame other than a call, such as a keepalive. Any
        received data resets it."""
        self.is_probed = False
        """Whether a liveness probe was sent since the node last sent anything."""
        self.probed_ms = 0
        """When the last probe was sent."""
        self.is_silent = False
        """Whether the node's answers are so overdue that the client uses other nodes instead. The node may
        have frozen."""
        self.requests: dict[int, Call] = {}
        """Calls sent and not answered, by request id."""
        self.inflight_bytes = 0
        """The total size of the calls in ``requests``. A call that waits for a grant stops counting once the
        node has read it."""
        self.unread_waits: Final[dict[int, int]] = {}
        """The calls that wait for a grant and that the node may not have read yet. Maps each request id to
        the call's size."""
        self.uploads: Final[deque[tuple[int, int]]] = deque()
        """The id and :func:`timeout_weight` of each large request that the node may not have read yet. These
        requests delay probes and keepalives, even if their calls have since gone to another node."""
        self.delivered_bytes = 0
        """The total number of bytes that TCP had acknowledged on this connection when an upload last made
        progress."""
        self.download_ms = 0
        """The time spent receiving large frames since the last tick. Other answers were delayed by that
        time."""
        self.last_request_before_map = 0
        """The id of the last request sent before the latest MAP_REQUEST. Once that map arrives, the node has
        read all requests up to this id."""
        self.prompt_count = 0
        """The number of calls in ``requests`` that the node should answer promptly. A wait for a lock, for
        example, does not count."""
        self.maps_due = 0
        """The number of shard map requests that the node has not answered yet. It answers them in order."""
        self.streams = 0
        """The number of watch streams that the client has opened on this connection."""
        self.has_no_room = False
        """Whether the node has refused a stream because it serves too many, and no stream has ended since."""

    @property
    def owes_answer(self) -> bool:
        return self.prompt_count > 0 or self.awaits_reply or self.is_probed

    @property
    def is_healthy(self) -> bool:
        """Whether new requests may go to this node: it has neither announced its shutdown nor stopped
        answering."""
        return not self.leaving and not self.is_silent

    def expect_reply(self, now_ms: int) -> None:
        """Starts timing how long the node takes to respond, unless it already owes an answer. Call it before
        sending a request that the node should answer promptly."""
        if not self.prompt_count and not self.is_probed and not self.awaits_reply:
            self.heard_ms = now_ms

    def upload_allowance_ms(self) -> int:
        """How much longer the node may be silent because large requests are on their way to it."""
        return sum([size for _, size in self.uploads]) // BULK_BYTES_PER_MS

    @property
    def is_downloading(self) -> bool:
        """Whether a large frame has begun to arrive."""
        return self.protocol.buffered_bytes >= LARGE_BYTES

    def mark_read_up_to(self, request: int) -> None:
        """Records that the node has read all requests up to this id, so that they no longer count as uploads
        in progress."""
        while self.uploads and self.uploads[0][0] <= request:
            self.uploads.popleft()

    def on_map_received(self) -> None:
        """Records that the node has answered the latest MAP_REQUEST, and so has read all earlier requests."""
        self.mark_read_up_to(self.last_request_before_map)
        for request in [one for one in self.unread_waits if one <= self.last_request_before_map]:
            self.inflight_bytes -= self.unread_waits.pop(request)

    def counts_command(self, call: Call) -> bool:
        """Whether ``call``, which is in ``requests``, is a command that counts in ``inflight_bytes``."""
        return call.kind == CallKind.COMMAND and (
            not call.may_await_grant or call.request in self.unread_waits
        )

    def track(self, call: Call, request: int) -> None:
        """Records that the call is sent on this connection under the id ``request``, and awaits an answer."""
        call.link = self
        call.request = request
        self.requests[request] = call
        self.inflight_bytes += call.size
        self.prompt_count += not call.deferred
        if call.deferred and call.may_await_grant:
            self.unread_waits[request] = call.size
        if call.size >= LARGE_BYTES:
            self.uploads.append((request, timeout_weight(call)))

    def untrack(self, request: int) -> Call | None:
        """Stops tracking the request with the id ``request``, and returns its call; None if no call waits for
        that request any more."""
        call = self.requests.get(request)  # Compiled code calls pop() through Python.
        if call is not None:
            del self.requests[request]
            is_wait = call.deferred and call.may_await_grant
            self.inflight_bytes -= self.unread_waits.pop(request, 0) if is_wait else call.size
            self.prompt_count -= not call.deferred
            call.link = None
        return call


def _describe_state(link: NodeLink) -> str:
    """Returns a phrase for error messages that says why a connection is not usable: what it still waits for,
    or why it failed."""
    if link.reason:
        return link.reason
    if link.protocol.state is State.START:
        return "no answer yet"
    if link.protocol.state is State.GREETED:
        return "connected, but it sends no greeting: the node hangs, or this is not its client port"
    if link.protocol.state is State.CLOSED:
        return "the node accepts no clients now"
    return "the connection was lost"


def _format_reason(error: QuorateError, address: str) -> str:
    """Returns the text of ``error``, to be shown next to ``address``. If the text begins with that address,
    the word "it" replaces the address."""
    text = str(error)
    return f"it {text.removeprefix(address).lstrip()}" if text.startswith(address) else text


class _Endpoint:
    """An address, and when to dial it next."""

    __slots__ = (
        "address",
        "backoff",
        "error",
        "has_served",
        "is_denied",
        "is_foreign",
        "is_refused",
        "link",
        "reason",
        "retry_ms",
    )

    def __init__(self, address: str, backoff: Backoff) -> None:
        self.address: Final = address
        self.backoff: Final = backoff
        self.retry_ms = 0
        self.link: NodeLink | None = None
        self.error: QuorateError | None = None
        """The error of the last try to connect, if a retry cannot change it; otherwise None."""
        self.reason = ""
        """Why the last try failed or the last connection ended."""
        self.is_denied = self.is_foreign = self.is_refused = False
        """How the last connection to this address failed; see the fields of the same names in
        :class:`NodeLink`."""
        self.has_served = False
        """Whether a node has ever accepted the session at this address."""


class Routes:
    """All connections, and what the client knows about the leaders of groups."""

    __slots__ = (
        "_avoided",
        "_dialed_ms",
        "_endpoints",
        "_lost_ms",
        "_names_members",
        "_next_connection",
        "_random",
        "_settings",
        "awaits_standby",
        "conflict",
        "leaders",
        "links",
        "nodes",
        "seeds",
        "shard_map",
        "was_up",
    )

    def __init__(self, seeds: Sequence[str], random: Random, settings: SessionSettings) -> None:
        self._settings: Final = settings
        self._random: Final = random
        self._endpoints: dict[str, _Endpoint] = {}
        self._next_connection = 1
        self._dialed_ms: int | None = None
        self._lost_ms: int | None = None
        """When the client last lost a node."""
        self.awaits_standby = False
        """Whether a standby may still take over at another address. This is true if the cluster's only node
        was lost recently: less than ``TAKEOVER_MS`` before the latest connection failure."""
        self._avoided: dict[tuple[GroupId, int], int] = {}
        self.links: dict[int, NodeLink] = {}
        """Every connection that exists or is being dialed, by its number."""
        self.nodes: dict[NodeId, NodeLink] = {}
        """The connection to each connected node."""
        self.leaders: dict[GroupId, NodeId] = {}
        self.shard_map: ShardMap | None = None
        self.was_up = False
        """Whether any node has ever accepted the session."""
        self.conflict: ClusterMismatch | None = None
        """The error with which all calls fail if the new client has found two clusters at its addresses."""
        self._names_members = False
        """Whether the user's addresses name some node as it names itself, and so are not all aliases."""
        self.seeds: Final = list(dict.fromkeys(seeds))
        """The addresses that the user gave."""
        for address in self.seeds:
            self._endpoint(address)

    def add_addresses(self, addresses: Sequence[str]) -> None:
        """Adds addresses to dial. The next shard map removes those that belong to no node."""
        for address in addresses:
            self._endpoint(address)

    def _endpoint(self, address: str) -> _Endpoint:
        endpoint = self._endpoints.get(address)
        if endpoint is None:
            settings = self._settings
            backoff = Backoff(self._random, settings.dial_backoff_first_ms, settings.dial_backoff_max_ms)
            endpoint = self._endpoints[address] = _Endpoint(address, backoff)
        return endpoint

    @property
    def fatal_error(self) -> QuorateError | None:
        """The error to report if the client can never connect, or else None. It is set if the client has
        never connected, and every given address has failed permanently, for example because it speaks another
        protocol. ``PermissionDenied`` and ``UpgradeNeeded`` take precedence, since they concern the whole
        cluster. Calls that began before the last address failed get that error too."""
        if self.conflict is not None:
            return self.conflict
        if self.was_up or all(self._endpoints[address].is_foreign for address in self.seeds):
            return None  # For addresses of another cluster, see `mismatch`.
        errors = [error for address in self.seeds if (error := self._endpoints[address].error) is not None]
        if len(errors) < len(self.seeds):
            return None
        for error in errors:
            if isinstance(error, (PermissionDenied, UpgradeNeeded)):
                return error
        return errors[0] if len(errors) == 1 else ProtocolError("; ".join(map(str, errors)))

    @property
    def is_refused(self) -> bool:
        """Whether waiting for a connection is pointless: no node is connected, every known address has failed
        with a definite error such as a refused connection, and no standby is about to take over."""
        if self.nodes or self.awaits_standby:
            return False
        return all(endpoint.is_refused for endpoint in self._endpoints.values())

    @property
    def mismatch(self) -> ClusterMismatch | None:
        """The error with which all calls fail if another cluster has replaced the client's cluster, or else
        None. It is set if every address that the user gave belongs to another cluster, and all other known
        addresses refuse connections. One foreign address among several is not enough, since a pod of another
        cluster may have inherited that address. A new client cannot tell which one is foreign; see
        ``conflict``."""
        if self.conflict is not None:
            return self.conflict
        if not self.is_refused or not all(self._endpoints[address].is_foreign for address in self.seeds):
            return None
        return ClusterMismatch(
            f"another cluster has replaced the one that this client used at {', '.join(self.seeds)}, as when"
            " `quorate dev` starts again without --data: open a new client, or restart the program"
        )

    @property
    def failures(self) -> dict[str, str]:
        """Maps each known address to the reason why it is not connected; empty while any node is
        connected."""
        if self.nodes:
            return {}
        return {
            endpoint.address: endpoint.reason
            or (_describe_state(endpoint.link) if endpoint.link else "not tried yet")
            for endpoint in self._endpoints.values()
        }

    @property
    def is_single_node(self) -> bool:
        """Whether the cluster has a single node, as a cluster that stores its data in a database does. That
        node may come back at another address."""
        return self.shard_map is not None and len(self.shard_map.nodes) == 1

    def find_denial_by_all(self, nodes: Sequence[NodeId]) -> str:
        """If all ``nodes`` have denied this client access and none is being dialed again, returns the last
        node's reason. Otherwise returns an empty string."""
        shard_map, denial = self.shard_map, ""
        for node in nodes:
            info = None if shard_map is None else shard_map.nodes.get(node)
            endpoint = None if info is None else self._endpoints.get(info.client_address)
            if endpoint is None or endpoint.link is not None or not endpoint.is_denied:
                return ""
            denial = endpoint.reason
        return denial

    def is_node(self, address: str) -> bool:
        """Whether an address that the client has dialed is known to be the client port of a node."""
        return self._is_member(address) or self._endpoints[address].has_served

    def _is_member(self, address: str) -> bool:
        shard_map = self.shard_map
        return shard_map is not None and any(
            node.client_address == address for node in shard_map.nodes.values()
        )

    def may_have_successor(self, address: str) -> bool:
        """Whether a restored or recovered cluster at ``address`` may have replaced the client's cluster. At
        a stale address it is more likely a rehearsal, while the client's cluster is only out of reach. The
        shard map lists neither aliases nor the standbys of a single node, so these are never stale."""
        if self.shard_map is None or self.is_single_node or not self._names_members:
            return True
        return self._is_member(address)

    # --- Links --------------------------------------------------------------------------------------

    @property
    def _has_healthy_node(self) -> bool:
        """Whether a node is connected that has neither announced its shutdown nor stopped answering."""
        return any(link.is_healthy for link in self.nodes.values())

    def dial(self, now_ms: int) -> Iterator[NodeLink]:
        """Yields the connection to open now, if any. The client tries one address after the other until it
        has a node that is neither stopping nor silent."""
        if self._has_healthy_node:
            return
        if self._dialed_ms is not None and now_ms < self._dialed_ms + self._settings.dial_stagger_ms:
            return
        due_endpoints = [
            candidate
            for candidate in self._endpoints.values()
            if candidate.link is None and candidate.retry_ms <= now_ms
        ]
        if due_endpoints:
            fewest_tries = min(endpoint.backoff.tries for endpoint in due_endpoints)
            candidates = [endpoint for endpoint in due_endpoints if endpoint.backoff.tries == fewest_tries]
            yield self._open(candidates[self._random.randrange(0, len(candidates))], now_ms)

    def dial_node(self, now_ms: int, node: NodeId) -> NodeLink | None:
        """Returns the connection to open to ``node``. None if one exists, or if the address is still in
        backoff."""
        shard_map = self.shard_map
        if shard_map is None or node in self.nodes or node not in shard_map.nodes:
            return None
        endpoint = self._endpoint(shard_map.nodes[node].client_address)
        if endpoint.link is not None or endpoint.retry_ms > now_ms:
            return None
        return self._open(endpoint, now_ms)

    def dial_seed(self, now_ms: int, address: str) -> tuple[NodeLink, bool]:
        """Returns the connection to an address that the user gave, and whether it has yet to be opened."""
        endpoint = self._endpoints[address]
        return (self._open(endpoint, now_ms), True) if endpoint.link is None else (endpoint.link, False)

    def _open(self, endpoint: _Endpoint, now_ms: int) -> NodeLink:
        self._dialed_ms = now_ms
        link = endpoint.link = self.links[self._next_connection] = NodeLink(
            self._next_connection, endpoint.address, now_ms
        )
        self._next_connection += 1
        return link

    def on_welcome(self, link: NodeLink) -> bool:
        """Begins to use ``link``, whose node has accepted the client's handshake. Returns False if the client
        already has another connection to that node, so that ``link`` can be closed."""
        node, endpoint = link.node_id, self._endpoints[link.address]
        assert node is not None
        endpoint.error, endpoint.has_served = None, True
        endpoint.reason, endpoint.is_refused, endpoint.is_foreign = "", False, False
        endpoint.backoff.reset()
        if node in self.nodes:
            # The node is already connected through another address, such as "localhost". Do not use this
            # address for a while.
            return False
        link.is_up = self.was_up = True
        self.nodes[node] = link
        return True

    def on_closed(self, now_ms: int, link: NodeLink, error: QuorateError | None = None) -> None:
        """Records that a connection was lost or could not be opened, and schedules the next try of its
        address. ``error`` is set if the failure is permanent, as with an incompatible protocol."""
        self.links.pop(link.connection, None)
        if link.node_id is not None and self.nodes.get(link.node_id) is link:
            del self.nodes[link.node_id]
            self._note_node_lost(now_ms)
        link.is_up = False
        since_loss_ms = 1 << 60 if self._lost_ms is None else now_ms - self._lost_ms
        self.awaits_standby = self.is_single_node and since_loss_ms < TAKEOVER_MS and len(self._endpoints) > 1
        endpoint = self._endpoints[link.address]
        if endpoint.link is link:
            endpoint.link = None
            endpoint.error = error
            endpoint.reason = _describe_state(link) if error is None else _format_reason(error, link.address)
            endpoint.is_denied, endpoint.is_foreign = link.is_denied, link.is_foreign
            endpoint.is_refused = link.is_refused or error is not None
            wait_ms = endpoint.backoff.next_ms()
            # While the client's leases are still valid, redial quickly, to notice soon when the outage is
            # over.
            is_urgent = since_loss_ms < self._settings.timeout_ms and not error and not self._has_healthy_node
            is_quick = is_urgent and self.is_single_node
            longest_ms = QUICK_DIAL_MS if is_quick else self._settings.keepalive_urgent_ms
            if is_urgent and wait_ms > longest_ms:
                wait_ms = self._random.randrange(longest_ms // 2, longest_ms + 1)
            endpoint.retry_ms = now_ms + wait_ms
            if is_quick or any(not other.backoff.tries for other in self._endpoints.values()):
                self._dialed_ms = None  # Try new addresses at once.

    def _note_node_lost(self, now_ms: int) -> None:
        """Records the loss of a node. If it was the cluster's only node, redials all addresses now, since a
        standby may take over at once."""
        self._lost_ms = now_ms
        if self.is_single_node:
            for endpoint in self._endpoints.values():
                endpoint.retry_ms = min(endpoint.retry_ms, now_ms)

    def retry_ms(self, now_ms: int) -> int | None:
        """Returns the earliest time at which :meth:`dial` may open a connection; None if there is nothing to
        dial."""
        if self._has_healthy_node:
            return None
        next_ms = min(
            (endpoint.retry_ms for endpoint in self._endpoints.values() if endpoint.link is None),
            default=None,
        )
        if next_ms is None:
            return None
        staggered_ms = 0 if self._dialed_ms is None else self._dialed_ms + self._settings.dial_stagger_ms
        return max(next_ms, staggered_ms, now_ms)

    # --- Routes -------------------------------------------------------------------------------------

    def adopt_map(self, shard_map: ShardMap) -> None:
        """Adopts a shard map. From a map that is older than the client's, only the leaders are taken. From
        now on the client may dial every node in the adopted map. It needs these addresses, because the
        addresses that the user gave may disappear for good."""
        if self.shard_map is None or shard_map.version >= self.shard_map.version:
            self.shard_map = shard_map
            current_addresses = {
                self._endpoint(node.client_address).address for node in shard_map.nodes.values()
            }
            self._names_members = self._names_members or not current_addresses.isdisjoint(self.seeds)
            current_addresses.update(self.seeds)
            for address in [address for address in self._endpoints if address not in current_addresses]:
                if self._endpoints[address].link is None:  # Its node has left the cluster.
                    del self._endpoints[address]
        self.leaders.update(shard_map.leaders)

    def forget_cluster(self) -> None:
        """Forgets the shard map and the leaders, because a restored or recovered cluster has replaced the one
        that they describe."""
        self.shard_map = None
        self.leaders.clear()
        self._avoided.clear()

    def on_link_silent(self, now_ms: int, link: NodeLink) -> None:
        """Forgets that a silent node leads any group. Other nodes will report the leader, or elect a new
        one."""
        self._note_node_lost(now_ms)
        for group in [group for group, node in self.leaders.items() if node == link.node_id]:
            del self.leaders[group]

    def avoid(self, now_ms: int, group: GroupId, link: NodeLink) -> None:
        """Makes the client prefer other nodes for ``group`` for a while, because the node at ``link`` could
        not serve that group."""
        self._avoided[group, link.connection] = now_ms + self._settings.avoid_ms
        if len(self._avoided) > 1000:
            self._avoided = {key: until for key, until in self._avoided.items() if until > now_ms}
        if link.node_id is not None and self.leaders.get(group) == link.node_id:
            del self.leaders[group]

    def _is_avoided(self, now_ms: int, group: GroupId, link: NodeLink) -> bool:
        return bool(self._avoided) and self._avoided.get((group, link.connection), 0) > now_ms

    def pick(self, now_ms: int, group: GroupId, current_link: NodeLink | None) -> NodeLink | None:
        """Chooses the connection for a group. It prefers the leader's connection, then ``current_link``, then
        a node with a replica, then any node. Returns None if no connected node answers. The choice is stable,
        because a change makes the client send all unanswered calls again."""
        leader = self.leaders.get(group)
        if leader is not None:
            link = self.nodes.get(leader)
            if link is not None and link.is_healthy and not self._is_avoided(now_ms, group, link):
                return link
        usable = current_link is not None and current_link.is_up and current_link.is_healthy
        if current_link is not None and usable and not self._is_avoided(now_ms, group, current_link):
            return current_link
        return self._pick_fallback(now_ms, group, current_link)

    def _pick_fallback(self, now_ms: int, group: GroupId, current_link: NodeLink | None) -> NodeLink | None:
        """Chooses a connection for a group when neither its leader's connection nor ``current_link`` is a
        good choice; None if no connected node answers.

        It prefers nodes that have not recently failed to serve the group, and then nodes with a replica.
        Among nodes that have failed, it prefers a node that has since been reported as the leader. After
        that, it prefers the node with the oldest failure.
        """
        members, leader = replica_nodes(self.shard_map, group), self.leaders.get(group)
        best_links: list[NodeLink] = []
        best_rank = (True, True, True, 1 << 64)
        for node, link in self.nodes.items():
            if link.is_silent:
                continue
            until_ms = self._avoided.get((group, link.connection), 0)
            if until_ms <= now_ms:
                until_ms = 0
            rank = (link.leaving or until_ms > 0, node not in members, node != leader, until_ms)
            if rank < best_rank:
                best_links, best_rank = [link], rank
            elif rank == best_rank:
                best_links.append(link)
        if current_link is not None and current_link in best_links:
            return current_link
        return best_links[self._random.randrange(0, len(best_links))] if best_links else None

    def node_to_dial(self, group: GroupId) -> NodeId | None:
        """Returns the node to connect to for a better route to the group: its leader or, if that is unknown,
        a random node with a replica. Returns None if such a node is connected already, or none is known."""
        leader = self.leaders.get(group)
        if leader is not None:
            return None if leader in self.nodes else leader
        nodes = replica_nodes(self.shard_map, group)
        if not nodes or any(node in self.nodes for node in nodes):
            return None
        return nodes[self._random.randrange(0, len(nodes))]
