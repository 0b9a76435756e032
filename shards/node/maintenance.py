"""The background jobs of a node. :func:`jobs_of` lists them, and each is restarted if it fails."""

from __future__ import annotations

import errno
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Final

import trio

from quorate.router.tls.certificates import CertificateError, Credentials, Tls
from quorate.shards.engine.engine import Engine
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.frontends.monitoring.measured import CertificateNews
from quorate.shards.logs import log
from quorate.shards.node.access_recovery import take_tokens
from quorate.shards.node.cut_links import CutLinks
from quorate.shards.node.loops import Loop
from quorate.shards.node.new_address import announce_address
from quorate.shards.node.parts import Parts
from quorate.shards.replica.interfaces.room import Room
from quorate.shards.replica.interfaces.surroundings import Shortage
from quorate.shards.replica.system.access import expiries
from quorate.shards.replica.system.quotas import quotas
from quorate.shards.runtime.peers.mux import Mux
from quorate.shards.runtime.process.audit_file import AuditFile
from quorate.shards.runtime.process.certificate import (
    CannotReplace,
    naming_warning,
    revocation_warning,
    usage_warning,
)
from quorate.shards.runtime.process.certificate_expiry import certificate_ends
from quorate.shards.runtime.process.cluster_access import ClusterAccess
from quorate.shards.storage.store.space import RESERVE_BYTES_MAX, DiskSpace

if TYPE_CHECKING:
    from quorate.shards.node.namespace_use import GatewayUse

CERTIFICATES_S: Final = 1.0
"""How often the node checks its certificate files."""
REMIND_S: Final = 86_400.0
AUDIT_S: Final = 1.0
EXPIRY_S: Final = 1.0
QUOTAS_S: Final = 5.0
"""How often the node checks whether the cluster has a quota, until it has one."""
SPACE_S: Final = 0.25
"""How often the node checks the disk's free space while it is low."""
SPACE_REST_S: Final = 1.0
"""How often the node checks the free space while there is plenty. An idle node should seldom wake up."""
PROBE_MS: Final = 1000
"""The node writes to a disk that has been idle for this long. Otherwise an idle node would not notice that
its disk hangs."""
HAND_OVER_PATIENCE_S: Final = 5.0
"""How long a node with a full disk lets clients wait, while other nodes may take over its groups."""


def jobs_of(
    parts: Parts, gateways: Sequence[GatewayUse]
) -> Iterator[tuple[str, Callable[[], Awaitable[object]]]]:
    """Yields the node's jobs in the order in which they start, each with its name for the log."""
    resources, files, engine, gate = parts.resources, parts.resources.files, parts.engine, parts.gate
    config, platform, space = resources.config, resources.platform, resources.storage.space
    yield "ending the work of refused callers", gate.run
    yield "looking for a new administrator", partial(take_tokens, config.data, parts.cluster, gate)
    if files.credentials is not None:
        hosts = config.advertise[0], config.cluster[config.name][0]
        follow = partial(follow_files, files.credentials, hosts, (gate, parts.mux), parts.certificates)
        yield "reading the certificates", follow
    if space is not None:
        yield "measuring the disk's space", partial(watch_space, space, engine, parts.loop)
    yield "counting for quotas", partial(count_quotas, parts, gateways)
    cut_links = CutLinks(
        engine, gate, parts.address, parts.dial_local, clock=platform.clock, random=platform.random
    )
    yield "looking for cut links", cut_links.run
    if config.join:
        yield "announcing a new address", partial(announce_address, parts)
    yield "watching for expired tokens", partial(log_expired_tokens, parts.cluster)
    if files.audit is not None:
        yield "writing the audit log", partial(keep_audit, files.audit)


async def watch_space(space: DiskSpace, engine: Engine, loop: Loop) -> None:
    """Tells the engine how much space is free, and asks it to probe an idle disk. The engine takes no new
    data while the disk is almost full."""
    since = trio.current_time()
    # Check a small disk more often, because writes use up its smaller reserve sooner.
    near_s = SPACE_S * max(0.1, space.reserve / RESERVE_BYTES_MAX)
    while True:
        before, now = engine.disk.shortage, trio.current_time()
        shortage = space.check(before)
        if shortage and not before:
            since = now
            log.error(
                f"the disk is full: {space.free >> 20} MiB are free, {space.reserve >> 20} MiB are needed; "
                "the node takes no new data until there is space again"
            )
        elif before and not shortage:
            log.warning("the disk has space again, so the node takes new data")
        engine.disk.shortage = shortage
        engine.disk.room = Room(space.spare, space.reserve, space.table_bytes)
        space.is_wanted = engine.disk.wants_room
        engine.disk.is_full = bool(shortage) and (
            now - since >= HAND_OVER_PATIENCE_S
            or (shortage != Shortage.SEVERE and not engine.leaderships.has_successors)
        )
        if shortage != before:
            loop.wake()
        if not shortage and engine.formed:
            engine.probe_disk(PROBE_MS)
        if space.must_keep:
            try:
                await trio.to_thread.run_sync(space.keep)
            except OSError as error:
                if error.errno != errno.ENOSPC:  # ENOSPC is retried when there is space.
                    log.warning("no space can be kept for a full disk", reason=error.strerror)
                    space.keeps = False
        is_near = engine.disk.shortage or space.free < 4 * space.reserve
        await trio.sleep(near_s if is_near else SPACE_REST_S)


async def count_quotas(parts: Parts, gateways: Sequence[GatewayUse]) -> None:
    """Waits until a namespace has a quota, and then counts the usage of namespaces. The code for that is
    imported only then."""
    engine, store = parts.engine, parts.resources.storage.store
    while True:
        await trio.sleep(QUOTAS_S)
        if quotas(parts.cluster.settings):
            break
    # The meter imports the whole client. On the event loop's thread, that import would block the node for 100
    # ms.
    await trio.to_thread.run_sync(import_module, "quorate.shards.node.quotas")
    from quorate.shards.node.namespace_use import NamespaceUse
    from quorate.shards.node.quotas import QuotaMeter

    use = NamespaceUse(engine.cluster_view, engine.groups, store, engine.watches.primitives, gateways)
    parts.description.count_with(use.of)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(use.stored.run)
        nursery.start_soon(QuotaMeter(parts.address, parts.dial_local, parts.cluster, engine.quota_use).run)


async def log_expired_tokens(cluster: ClusterAccess) -> None:
    """Logs each token when it expires, on the node that leads group 0. Each node refuses an expired token by
    its own clock. No node deletes it: if the clock was wrong, the token is valid again once that is fixed."""
    last_s = time.time()
    while True:
        await trio.sleep(EXPIRY_S)
        now_s = time.time()
        if cluster.leads_cluster:
            for token, at in expiries(cluster.settings).items():
                if last_s < at <= now_s:
                    log.info("a token has expired; `quorate token revoke` forgets it", token=token)
        last_s = now_s


async def keep_audit(audit: AuditFile) -> None:
    """Periodically writes the counts of repeated refusals to the audit log."""
    while True:
        await trio.sleep(AUDIT_S)
        audit.tick()


def _refresh(credentials: Credentials, ports: Sequence[Gate | Mux]) -> tuple[bool, str]:
    """Reloads changed certificate files. Returns whether new files are now in use, and the reason if the
    files on disk are refused. A revocation takes effect even if the node's own new certificate is refused."""
    before = credentials.revoked
    try:
        return credentials.refresh(), credentials.fault
    except (CertificateError, CannotReplace) as error:
        return False, str(error)
    finally:
        if credentials.revoked is not before:
            for port in ports:
                port.drop_revoked()


async def follow_files(
    credentials: Credentials, hosts: Sequence[str], ports: Sequence[Gate | Mux], news: CertificateNews
) -> None:
    """Reloads the certificates when their files change, and tells the ``ports`` to close connections whose
    certificates were revoked.

    Warns daily about certificates that are refused, are revoked, expire soon, lack client authentication, or
    do not name ``hosts``, the addresses that others use for this node. ``news`` always has the latest
    warnings.
    """
    remind_at, previous = trio.current_time(), ""
    while True:
        is_new, fault = _refresh(credentials, ports)
        if is_new:
            log.info("certificates reloaded")
        if is_new or fault != previous:
            remind_at = trio.current_time()
        # Report a fault only when it is seen twice in a row, since some of the files may still be being
        # copied.
        is_settled, previous = fault in ("", previous), fault
        if is_settled and trio.current_time() >= remind_at:
            remind_at += REMIND_S
            _remind(credentials.files, hosts, fault, news)
        await trio.sleep(CERTIFICATES_S)


def _remind(files: Tls, hosts: Sequence[str], fault: str, news: CertificateNews) -> None:
    """Updates and logs the warnings. While new files have a ``fault``, ``news`` describes the previous files,
    which stay in use."""
    if not fault:
        try:
            ends = certificate_ends(files)
            flaws = revocation_warning(files), naming_warning(files, hosts), usage_warning(files)
            news.ends, news.flaws = ends, [flaw for flaw in flaws if flaw is not None]
        except CertificateError as error:  # The files have just changed, or are pipes.
            fault = str(error)
    news.refusal = fault and f"new certificate files are not used, the former ones stay in use: {fault}"
    for warning in news.warnings:
        if warning == news.refusal:
            log.error(warning)
        else:
            log.warning(warning)
