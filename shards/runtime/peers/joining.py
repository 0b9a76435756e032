"""How a new node joins a cluster: it asks members in turn until one of them gets group 0 to admit it.

:func:`ask_to_join` runs on the new node, and ``Peers.admit`` runs on the member. The exchange is
idempotent: a store that the cluster knows gets the same ids again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from random import Random
from typing import Final

import trio

from quorate.primitives.backoff import RetryDelays
from quorate.primitives.errors import ProtocolError
from quorate.primitives.levels import LEVEL_MIN
from quorate.router.links.dialing import NO_ANSWER, format_os_error
from quorate.router.links.link import LinkLost, SocketLink
from quorate.router.links.network import Network
from quorate.router.links.tlslink import dial_secured
from quorate.router.tls.certificates import Credentials
from quorate.shards.logs import log
from quorate.shards.replica.messages.wire import PeerFrameKind, encode_peer_frame
from quorate.shards.runtime.peers.handshake import (
    FOUNDING_BYTES_MAX,
    HANDSHAKE_TIMEOUT_S,
    Hello,
    Refusal,
    RefusalCode,
    decode_hello,
    decode_refused,
    describe_old_release,
    encode_hello,
    explain_refusal,
    is_from_unrelated_cluster,
    is_too_old,
)
from quorate.shards.runtime.peers.link import FrameReader
from quorate.shards.runtime.peers.membership import (
    Admission,
    JoinRequest,
    decode_admission,
    encode_join_request,
    find_mixed_release_refusal,
)
from quorate.shards.runtime.process.config import Address, NodeRemoved, StartError, format_host_port

CONNECT_TIMEOUT_S: Final = 2.0
PAUSE_S_MAX: Final = 1.0
RETRY_S: Final = 0.1
WelcomeCallback = Callable[[Hello, Address], object]


async def ask_to_join(
    network: Network,
    members: Sequence[Address],
    hello: Hello,
    request: JoinRequest,
    random: Random,
    *,
    insist: bool,
    credentials: Credentials | None = None,
    met: WelcomeCallback = lambda theirs, address: None,
    own_peers: Collection[Address] = (),
) -> Admission | None:
    """Asks the ``members`` in turn to admit this node, and returns the admission. With ``insist``, it retries
    until a member admits or refuses the node; without ``insist``, it returns None if no member does either.
    Raises :class:`StartError` if the cluster refuses the node, and :class:`NodeRemoved` if the cluster has
    removed the node. ``met`` is called with the WELCOME of each member that answers, even if that member
    knows no leader.

    ``own_peers`` are the addresses of the cluster that has admitted this node earlier. An unrelated cluster
    at one of them does not stop this node, since it may come from a member that has lost its disk."""
    pauses = RetryDelays(RETRY_S, PAUSE_S_MAX)
    logged_reasons: set[str] = set()
    while True:
        for address in members:
            reply = await _ask_member(network, address, hello, request, credentials=credentials, met=met)
            if isinstance(reply, Admission):
                return reply
            text = f"{format_host_port(address)}: {reply.text}"
            if reply.code == RefusalCode.REMOVED:
                raise NodeRemoved(reply.text)
            is_ignored = (reply.code == RefusalCode.PEER_TOO_OLD and bool(hello.node)) or (
                address in own_peers and is_from_unrelated_cluster(reply)
            )
            if reply.code != RefusalCode.DISCONNECT and not is_ignored:
                raise StartError(f"this node cannot join: {reply.text}")
            if insist and text not in logged_reasons:
                logged_reasons.add(text)
                log.warning("cannot join yet", reason=text)
        if not insist:
            return None
        await trio.sleep(pauses.next_s() * random.uniform(0.5, 1.0))


async def _ask_member(
    network: Network,
    address: Address,
    hello: Hello,
    request: JoinRequest,
    *,
    credentials: Credentials | None,
    met: WelcomeCallback,
) -> Admission | Refusal:
    """Asks one member to admit this node. Returns the admission or the member's refusal. If the member does
    not answer, returns a refusal that says why."""
    reply: Admission | Refusal = Refusal(RefusalCode.DISCONNECT, NO_ANSWER)
    connection = None
    with trio.move_on_after(CONNECT_TIMEOUT_S + (HANDSHAKE_TIMEOUT_S if credentials else 0)):
        try:
            connection = await dial_secured(partial(network.dial, *address), network, credentials, address[0])
        except OSError as error:
            reply = Refusal(RefusalCode.DISCONNECT, format_os_error(error))
    if connection is None:
        return reply
    link = SocketLink(*connection)
    try:
        with trio.move_on_after(HANDSHAKE_TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(link.run)
                reply = await _exchange_join_frames(
                    link,
                    f"the node at {format_host_port(address)}",
                    hello,
                    request,
                    lambda theirs: met(theirs, address),
                )
                nursery.cancel_scope.cancel()
    finally:
        link.close()
    return reply


async def _exchange_join_frames(
    link: SocketLink, member: str, hello: Hello, request: JoinRequest, on_welcome: Callable[[Hello], object]
) -> Admission | Refusal:
    frames = FrameReader(link)
    levels = None
    try:
        link.send(encode_hello(PeerFrameKind.HELLO, hello))
        kind, payload = await frames.next()
        if kind == PeerFrameKind.WELCOME:
            theirs = decode_hello(payload)
            levels = theirs.levels
            if is_too_old(theirs):
                return Refusal(RefusalCode.PEER_TOO_OLD, describe_old_release(theirs.name))
            on_welcome(theirs)
            if (objection := find_mixed_release_refusal(hello, [theirs])) is not None:
                # That member would admit this node, and does not say which level its cluster has.
                advice = f"Below feature level {LEVEL_MIN}, first run `quorate cluster upgrade` with 1.3"
                return objection._replace(text=f"{objection.text}. {advice}")
            frames.set_size_limit(FOUNDING_BYTES_MAX)
            link.send(encode_peer_frame(PeerFrameKind.JOIN, encode_join_request(request)))
            kind, payload = await frames.next()
            if kind == PeerFrameKind.ADMITTED:
                return decode_admission(payload)
        if kind != PeerFrameKind.REFUSED:
            raise ProtocolError(f"a frame of kind {kind} as the reply to a node that wants to join")
        return explain_refusal(decode_refused(payload), member, levels)
    except LinkLost as error:
        return Refusal(RefusalCode.DISCONNECT, str(error))
    except ProtocolError as error:
        text = f"this is no port for nodes: give the address of --peer, not that of --listen ({error})"
        return Refusal(RefusalCode.DISCONNECT, text)
