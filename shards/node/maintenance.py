"""The background jobs of a node. :func:`list_jobs` lists them, and each is restarted if it fails."""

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
from quorate.shards.frontends.monitoring.measured import CertificateState
from quorate.shards.logs import log
from quorate.shards.node.access_recovery import register_recovery_tokens
from quorate.shards.node.cut_links import PartitionWatcher
from quorate.shards.node.loops import Loop
from quorate.shards.node.new_address import announce_address
from quorate.shards.node.parts import Parts
from quorate.shards.replica.interfaces.room import Room
from quorate.shards.replica.interfaces.surroundings import Shortage
from quorate.shards.replica.system.access import read_token_expiries
from quorate.shards.replica.system.quotas import read_quotas
from quorate.shards.runtime.peers.mux import Mux
from quorate.shards.runtime.process.audit_file import AuditFile
from quorate.shards.runtime.process.certificate import (
    CannotReplace,
    missing_hosts_warning,
    revocation_warning,
    usage_warning,
)
from quorate.shards.runtime.process.certificate_expiry import read_certificate_expiries
from quorate.shards.runtime.process.cluster_access import ClusterAccess
from quorate.shards.storage.store.space import RESERVE_BYTES_MAX, DiskSpace

if TYPE_CHECKING:
    from quorate.shards.node.namespace_use import GatewayUse

CERTIFICATE_POLL_S: Final = 1.0
"""How often the node checks its certificate files."""
REMIND_S: Final = 86_400.0
AUDIT_S: Final = 1.0
EXPIRY_S: Final = 1.0
QUOTAS_S: Final = 5.0
"""Seconds between checks for a configured quota. The checks stop once the cluster has any quota."""
SPACE_S: Final = 0.25
"""Seconds between checks of the disk's free space while space is low."""
SPACE_IDLE_S: Final = 1.0
"""Seconds between checks of the disk's free space while space is plentiful. The interval is longer so that an
idle node seldom wakes up."""
PROBE_MS: Final = 1000
"""The node writes to a disk that has been idle for this long. Otherwise an idle node would not notice that
its disk hangs."""
HAND_OVER_PATIENCE_S: Final = 5.0
"""How long a node with a full disk makes clients wait before it refuses their writes. The delay gives other
nodes time to take over its groups."""


def list_jobs(
    parts: Parts, gateways: Sequence[GatewayUse]
) -> Iterator[tuple[str, Callable[[], Awaitable[object]]]]:
    """Yields the node's jobs in the order in which they start, each with its name for the log."""
    resources, files, engine, gate = parts.resources, parts.resources.files, parts.engine, parts.gate
    config, platform, space = resources.config, resources.platform, resources.storage.space
    yield "ending the work of refused callers", gate.run
    yield (
        "looking for a new administrator",
        partial(register_recovery_tokens, config.data, parts.cluster, gate),
    )
    if files.credentials is not None:
        hosts = config.advertise[0], config.cluster[config.name][0]
        watch_files = partial(
            watch_certificates, files.credentials, hosts, (gate, parts.mux), parts.certificates
        )
        yield "reading the certificates", watch_files
    if space is not None:
        yield "measuring the disk's space", partial(watch_space, space, engine, parts.loop)
    yield "counting for quotas", partial(count_quotas, parts, gateways)
    partition_watcher = PartitionWatcher(
        engine, gate, parts.address, parts.dial_local, random=platform.random
    )
    yield "looking for cut links", partition_watcher.run
    if config.bootstrap_wait_s:
        yield "bootstrapping the cluster", partial(parts.peers.bootstrap_after, config.bootstrap_wait_s)
    if config.join:
        yield "announcing a new address", partial(announce_address, parts)
    yield "watching for expired tokens", partial(log_expired_tokens, parts.cluster)
    if files.audit is not None:
        yield "writing the audit log", partial(flush_audit_counts, files.audit)


async def watch_space(space: DiskSpace, engine: Engine, loop: Loop) -> None:
    """Tells the engine how much space is free, and asks it to probe an idle disk. The engine takes no new
    data while the disk is almost full."""
    shortage_since_s = trio.current_time()
    # Check a small disk more often, because writes use up its smaller reserve sooner.
    low_space_poll_s = SPACE_S * max(0.1, space.reserve / RESERVE_BYTES_MAX)
    while True:
        previous_shortage, now = engine.disk.shortage, trio.current_time()
        shortage = space.check(previous_shortage)
        if shortage and not previous_shortage:
            shortage_since_s = now
            log.error(
                f"the disk is full: {space.free >> 20} MiB are free, {space.reserve >> 20} MiB are needed; "
                "the node takes no new data until there is space again"
            )
        elif previous_shortage and not shortage:
            log.warning("the disk has space again, so the node takes new data")
        engine.disk.shortage = shortage
        engine.disk.room = Room(space.spare, space.reserve, space.table_bytes)
        space.is_wanted = engine.disk.wants_room
        engine.disk.is_full = bool(shortage) and (
            now - shortage_since_s >= HAND_OVER_PATIENCE_S
            or (shortage != Shortage.SEVERE and not engine.leaderships.has_successors)
        )
        if shortage != previous_shortage:
            loop.wake()
        if not shortage and engine.formed:
            engine.probe_disk(PROBE_MS)
        if space.should_create_ballast:
            try:
                await trio.to_thread.run_sync(space.create_ballast)
            except OSError as error:
                if error.errno != errno.ENOSPC:  # ENOSPC is retried when there is space.
                    log.warning("no space can be kept for a full disk", reason=error.strerror)
                    space.keeps = False
        is_low = engine.disk.shortage or space.free < 4 * space.reserve
        await trio.sleep(low_space_poll_s if is_low else SPACE_IDLE_S)


async def count_quotas(parts: Parts, gateways: Sequence[GatewayUse]) -> None:
    """Waits until any namespace has a quota, and then starts to count the usage of namespaces. The counting
    code is not imported before that."""
    engine, store = parts.engine, parts.resources.storage.store
    while True:
        await trio.sleep(QUOTAS_S)
        if read_quotas(parts.cluster.settings):
            break
    # The meter imports the whole client. On the event loop's thread, that import would block the node for 100
    # ms.
    await trio.to_thread.run_sync(import_module, "quorate.shards.node.quotas")
    from quorate.shards.node.namespace_use import NamespaceUse
    from quorate.shards.node.quotas import QuotaMeter

    use = NamespaceUse(engine.cluster_view, engine.groups, store, engine.watches.primitives, gateways)
    parts.description.set_usage_counter(use.measure)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(use.stored.run)
        nursery.start_soon(QuotaMeter(parts.address, parts.dial_local, parts.cluster, engine.quota_use).run)


async def log_expired_tokens(cluster: ClusterAccess) -> None:
    """Logs each token when it expires, if this node leads group 0. Each node decides by its own clock whether
    a token has expired. No node deletes an expired token, so a token that expired because of a wrong clock is
    valid again once the clock is fixed."""
    last_s = time.time()
    while True:
        await trio.sleep(EXPIRY_S)
        now_s = time.time()
        if cluster.leads_cluster:
            for token, expires_s in read_token_expiries(cluster.settings).items():
                if last_s < expires_s <= now_s:
                    log.info("a token has expired; `quorate token revoke` forgets it", token=token)
        last_s = now_s


async def flush_audit_counts(audit: AuditFile) -> None:
    """Periodically writes the counts of repeated refusals to the audit log."""
    while True:
        await trio.sleep(AUDIT_S)
        audit.tick()


def _reload_certificates(credentials: Credentials, ports: Sequence[Gate | Mux]) -> tuple[bool, str]:
    """Reloads the certificate files if they have changed. Returns a pair: whether new files are now in use,
    and the reason for refusing the files on disk (empty if they are accepted). A revocation takes effect even
    if the node's own new certificate is refused."""
    previously_revoked = credentials.revoked
    try:
        return credentials.refresh(), credentials.fault
    except (CertificateError, CannotReplace) as error:
        return False, str(error)
    finally:
        if credentials.revoked is not previously_revoked:
            for port in ports:
                port.drop_revoked()


async def watch_certificates(
    credentials: Credentials, hosts: Sequence[str], ports: Sequence[Gate | Mux], state: CertificateState
) -> None:
    """Reloads the certificates when their files change, and tells the ``ports`` to close connections whose
    certificates were revoked.

    Warns daily about certificates that are refused, are revoked, expire soon, lack client authentication, or
    do not name ``hosts``, the addresses that others use for this node. ``state`` always has the latest
    warnings.
    """
    remind_at, previous_fault = trio.current_time(), ""
    while True:
        is_new, fault = _reload_certificates(credentials, ports)
        if is_new:
            log.info("certificates reloaded")
        if is_new or fault != previous_fault:
            remind_at = trio.current_time()
        # Report a fault only when it is seen twice in a row, since a copy of the files may still be in
        # progress.
        is_settled, previous_fault = fault in ("", previous_fault), fault
        if is_settled and trio.current_time() >= remind_at:
            remind_at += REMIND_S
            _report_certificates(credentials.files, hosts, fault, state)
        await trio.sleep(CERTIFICATE_POLL_S)


def _report_certificates(files: Tls, hosts: Sequence[str], fault: str, state: CertificateState) -> None:
    """Updates the certificate warnings in ``state``, and logs them. If ``fault`` is not empty, the new files
    were refused. The previous files then stay in use, and ``state`` continues to describe them."""
    if not fault:
        try:
            expiries = read_certificate_expiries(files)
            flaws = revocation_warning(files), missing_hosts_warning(files, hosts), usage_warning(files)
            state.ends, state.flaws = expiries, [flaw for flaw in flaws if flaw is not None]
        except CertificateError as error:  # The files have just changed, or are pipes.
            fault = str(error)
    state.refusal = fault and f"new certificate files are not used, the former ones stay in use: {fault}"
    for warning in state.warnings:
        if warning == state.refusal:
            log.error(warning)
        else:
            log.warning(warning)
