"""Starts the node of a pod. The node bootstraps a new cluster with other nodes, joins an existing cluster, or
restarts from its volume.

The first pods bootstrap the cluster; a config map then records that the cluster exists. From then on, a pod
with an empty volume joins. So a lost volume never leads to a second cluster.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from quorate.ops.cli.common import administer
from quorate.ops.cli.exits import Failure, notice
from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable
from quorate.ops.kubernetes.cluster_client import retry_until_done
from quorate.ops.kubernetes.founding import CHECK_S, PAUSE_S, Founding
from quorate.ops.kubernetes.leaving import cancel_removal
from quorate.ops.kubernetes.lineage import CLUSTER_KEY, FOUNDERS_KEY, may_serve, read_lineage
from quorate.ops.kubernetes.own_volume import OwnVolume
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.ops.nodes.host_processes import Plan, serve_health
from quorate.ops.nodes.hosts import parse_address
from quorate.ops.nodes.options import Options, merge, number_parser
from quorate.router.client.client import Client
from quorate.router.tls.certificates import Tls
from quorate.shards.logs import log
from quorate.shards.runtime.peers.bootstrap import NODES_MAX
from quorate.shards.storage.store.directory import find_extra_node_stores, may_be_last_copy
from quorate.shards.storage.store.set_aside import delete_store
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file

_OWN_NODE_TIMEOUT_S: Final = 60.0
"""Seconds for which a pod tries to reach its own node. DNS may still have the pod's previous address for 30
s."""
FOUNDED_KEY: Final = "founded"
"""The config map key that records that the cluster has been bootstrapped."""
RESTORE_KEY: Final = "restore"
"""The config map key under which the controller records which backup the cluster was restored from."""
_PREPARING: Final = {"cluster": "the node is being prepared; its log says more"}
UNUSABLE_VOLUME_ADVICE: Final = (
    "if `quorate status` in another pod shows a leader for every group, delete this pod's claim and the pod, "
    "and the node joins again; otherwise keep the volume, and see `quorate recover --help`"
)
"""The advice to print if a node cannot use its volume. Deleting the volume is safe if every group has a
leader, because each group then has a majority without this node."""


class Volume(NamedTuple):
    """What a node's data directory says about the node's membership in a cluster."""

    store_id: bytes = b""
    """Empty if there is no store yet."""
    founders: tuple[str, ...] = ()
    """The names of the cluster's initial members, if this node is one of them."""
    has_joined: bool = False
    """Whether the node joined its cluster, or was restored from a backup."""
    is_removed: bool = False
    """Whether the cluster has removed the node, so that the directory cannot be used any more."""

    @property
    def is_member(self) -> bool:
        """Whether the node is a member of a cluster."""
        return bool(self.founders) or self.has_joined


def read_volume(data: Path) -> Volume:
    """Reads a node's directory, which may not exist. Raises Failure."""
    from quorate.shards.storage.store.directory import StoreDirectory  # loads the store

    if StoreDirectory.is_being_restored(data):
        return Volume()  # The next restore starts over.
    try:
        store, founding, admission, removed = (
            read_small_file(data / name) for name in ("store", "founding", "admission", "removed")
        )
    except (SmallFileDamaged, ValueError, OSError) as error:
        raise Failure(
            f"cannot read {data}: {error}. The volume may be damaged: {UNUSABLE_VOLUME_ADVICE}"
        ) from None
    return Volume(
        b"" if store is None else bytes.fromhex(store["id"]),
        () if founding is None else tuple(sorted(founding["stores"])),
        admission is not None,
        removed is not None,
    )


class NodeStartup:
    """The startup steps of one pod's node: bootstrap a cluster, join it, or restart from the volume."""

    def __init__(self, api: Api, namespace: str, place: PodIdentity, options: Options, founders: int) -> None:
        """``options`` has the node's settings, including its directory, but not its name, initial members or
        join addresses."""
        self._api: Final = api
        self._founding: Final = Founding(api, namespace, place)
        self._place: Final = place
        self._options: Final = options
        self._founders: Final = founders
        self._data: Final = Path(options.data or "")
        self._client_port: Final = parse_address(options.listen or "", "listen").port
        self._peer_port: Final = parse_address(options.peer or "", "peer").port
        self._volume: Final = OwnVolume(api, namespace, place, self._data)
        self._tls: Final = Tls(options.tls_ca, options.tls_cert, options.tls_key) if options.tls_ca else None

    async def options(self, backup: Path | None) -> dict[str, Any]:
        """Returns the settings that connect the node to its cluster: either the initial members, or the
        members to join. If the volume is empty and there is no cluster yet, first restores ``backup`` onto
        the volume. Raises Failure for an unusable volume, and if the volume already has data that is not from
        ``backup``."""
        place = self._place
        node_settings: dict[str, Any] = {
            "name": place.name,
            "advertise": f"{place.host(place.ordinal)}:{self._client_port}",
        }
        volume = await trio.to_thread.run_sync(read_volume, self._data)
        extra_directories = await trio.to_thread.run_sync(find_extra_node_stores, self._data)
        if volume.is_removed and may_be_last_copy(self._data):
            raise Failure(
                f"the cluster has replaced {place.name}, but its volume may have the last copy of a group: "
                f"{UNUSABLE_VOLUME_ADVICE}"
            )
        # Do not start with an empty store here. The node would ask the cluster to replace the pod's lost
        # node, and also to give up the stores of the pod's other processes.
        if extra_directories and not volume.store_id:
            raise Failure(
                f"{self._data} has no store, but {extra_directories[0]} may have the last copy of a group: "
                f"{UNUSABLE_VOLUME_ADVICE}"
            )
        # Keep the data while the pod's other processes have stores, because they may still be handing over
        # their replicas. The pod restarts when they are done.
        if volume.is_removed and not extra_directories:
            # The pod left the cluster and was scaled up again later, so its previous data is useless.
            notice(f"{place.name} was removed from the cluster and is wanted again: it joins as a new node")
            foreign_files_dir = await trio.to_thread.run_sync(
                lambda: delete_store(self._data, for_new_node=True)
            )
            if foreign_files_dir is not None:
                notice(f"files that were not the node's are now in {foreign_files_dir}")
            volume = Volume()
        if volume.is_member:
            await self._check_volume(backup)
        if volume.founders:
            # The replicas setting applies only to a new cluster. If it was raised later, it must not keep
            # this pod from starting.
            if (self._options.replicas or 0) > len(volume.founders):
                notice(f"replicas = {self._options.replicas} changes nothing, since the cluster exists")
                node_settings["replicas"] = len(volume.founders)
            return {**node_settings, "cluster": self._peer_addresses(volume.founders)}
        if volume.has_joined:
            return node_settings
        # Answer health probes meanwhile: after some minutes, Kubernetes would kill a pod that is silent while
        # it waits for others or restores a backup.
        health = None if self._options.health is None else parse_address(self._options.health, "health")
        async with serve_health(health, [place.host(place.ordinal)], lambda: _PREPARING):
            return {**node_settings, **await self._bootstrap_or_join_options(volume, backup)}

    async def _check_volume(self, backup: Path | None) -> None:
        """Raises Failure if the volume's data is not the data that this pod should serve, for example because
        it belongs to another cluster."""
        from quorate.ops.kubernetes.restored import (
            accept_request,
            forget_backup,
            identify_request,
        )  # loads the store

        pod, record = self._place.name, await self._volume.find(self._founding.path)
        recorded = record.get("data") or {}
        await self._volume.refuse_copy(record)
        if not may_serve(await trio.to_thread.run_sync(read_lineage, self._data), recorded):
            command = self._founding.format_patch({CLUSTER_KEY: None, FOUNDERS_KEY: None})
            raise Failure(
                f"the volume of {pod} is left from another cluster. If you do not need its data, delete the "
                f"claim data-{pod} and the pod. To run that cluster instead, stop all pods, remove the "
                f"volumes of the present cluster, and run {command}"
            )
        if backup is None:
            await trio.to_thread.run_sync(forget_backup, self._data)
            return
        if FOUNDED_KEY in recorded and RESTORE_KEY in recorded:
            return  # The controller manages the cluster, and reports an ignored restore itself.
        request = identify_request(await self._volume.find(self._founding.set_path) if record else {})
        is_founded = FOUNDED_KEY in recorded or not record
        if not await trio.to_thread.run_sync(
            lambda: accept_request(self._data, backup, request, is_founded=is_founded)
        ):
            # The refusal must also hold at a restart during which the API server is down.
            await trio.to_thread.run_sync(forget_backup, self._data)
            raise Failure(
                f"cannot restore {backup}: the volume of {pod} already has data. Restore under another name. "
                "To continue with this data instead, remove `restore` from the values, and delete the pod"
            )
        notice(f"{pod} continues with the data on its volume, and does not restore {backup} again")

    async def _bootstrap_or_join_options(self, volume: Volume, backup: Path | None) -> dict[str, Any]:
        """Returns the settings for a node that has no cluster yet: the initial members, or the members to
        join. If it restores ``backup`` instead, returns an empty dict. Raises Failure."""
        place, founding = self._place, self._founding
        stateful_set, record = await founding.fetch(founding.set_path), await founding.fetch(founding.path)
        await self._volume.refuse_foreign()
        is_founded = FOUNDED_KEY in (record.get("data") or {})
        if is_founded or place.ordinal >= self._founders:
            count = max(stateful_set["spec"]["replicas"], self._founders)
            advice = (
                f"remove the cluster and all claims data-{place.stateful_set}-N, and delete the config map "
                f"{founding.name} to begin anew, perhaps with a backup"
            )
            if not place.other_ordinals(count):
                raise Failure(
                    f"the cluster has run before, but {place.name} is its only pod, and has an empty volume. "
                    f"If no other claim has the data, {advice}"
                )
            if is_founded:
                notice(f"the cluster exists, so {place.name} joins it. If all its volumes are lost, {advice}")
                await self._replace_lost(volume, count)
            join = ",".join(f"{place.host(one)}:{self._peer_port}" for one in place.other_ordinals(count))
            return {"join": join}
        await founding.refuse_leftover_claims(record, self._founders)
        if backup is not None:
            await trio.to_thread.run_sync(self._restore, backup, stateful_set)
            return {}
        await founding.refuse_new_name(record)
        return {"cluster": self._peer_addresses([place.pod(one) for one in range(self._founders)])}

    def _peer_addresses(self, names: Iterable[str]) -> dict[str, str]:
        ordinals = {name: int(name.rpartition("-")[2]) for name in names}
        return {name: f"{self._place.host(one)}:{self._peer_port}" for name, one in ordinals.items()}

    def _restore(self, backup: Path, stateful_set: Object) -> None:
        """Restores a backup into the node's directory. The new cluster uses the node's settings, and takes
        any unset settings from the backup."""
        from quorate.ops.backups.new_cluster import restore_node, warn_of_old_grants
        from quorate.ops.kubernetes.restored import choose_backup, identify_request
        from quorate.shards.node.offline.restoring import RestoreOptions

        if self._founders > 1:
            raise Failure("--restore needs --founders 1: the other nodes join the restored one")
        options = self._options
        replicas = (
            None if options.replicas is None else number_parser(NODES_MAX)(options.replicas, "replicas")
        )
        groups = None if options.groups == "auto" else options.parse_option("groups")
        overrides = RestoreOptions(groups, replicas, options.parse_option("ordering"))
        file = choose_backup(self._data, backup, identify_request(stateful_set))
        summary, restored = restore_node(file, self._data, self._place.name, overrides)
        notice(
            f"restored {summary.path}: cluster {summary.cluster}, {summary.groups} groups, "
            f"{summary.entries} entries; {restored.sessions} sessions ended"
        )
        warn_of_old_grants(summary, restored, self._data)

    # --- What Kubernetes and the cluster know ---------------------------------------------------------------

    async def record(self) -> None:
        """Records in the config map that the cluster exists. Also records the current namespace and claim on
        the volume. Call this once the node serves clients. Raises Failure if the volume is a copy."""
        last_reported = ""
        while True:
            try:
                record = await self._api.request("GET", self._founding.path)
                if FOUNDED_KEY not in (record.get("data") or {}):
                    await self._api.merge(self._founding.path, {"data": {FOUNDED_KEY: "true"}})
                await self._volume.record(record)
                return
            except (ApiError, Unreachable) as error:
                if str(error) != last_reported:
                    last_reported = str(error)
                    log.warning(
                        "cannot record that the cluster exists, and in which claim", reason=str(error)
                    )
            await trio.sleep(PAUSE_S)

    async def undo_scale_down(self) -> None:
        """Cancels this node's pending removal, if an unfinished scale-down left one. Call this once the node
        serves clients."""
        await cancel_removal(self._place, self._client_port, self._tls)

    async def wait_until_superseded(self) -> None:
        """Writes the identity of this node's cluster to the config map, and then keeps checking the config
        map. Returns only if the config map names a different cluster."""
        lineage = await trio.to_thread.run_sync(read_lineage, self._data)
        is_recorded = False
        while True:
            if CLUSTER_KEY not in lineage:
                lineage |= await self._ask_for_id()
            try:
                record = await self._api.request("GET", self._founding.path)
                recorded = record.get("data") or {}
                if not may_serve(lineage, recorded):
                    return
                # `helm upgrade --force` empties the map, and an empty volume could then bootstrap a cluster.
                desired = {**lineage, FOUNDED_KEY: "true"}
                if desired.keys() - recorded.keys() or not (
                    is_recorded or desired.items() <= recorded.items()
                ):
                    await self._founding.update(record, desired)
                is_recorded = True
                await self._founding.record_name(record)
            except (ApiError, Unreachable) as error:
                log.info("cannot check which cluster the pods serve", reason=str(error))
            await trio.sleep(CHECK_S if is_recorded else PAUSE_S)

    async def _ask_for_id(self) -> dict[str, str]:
        """Asks this pod's node for the cluster's id. Returns ``{CLUSTER_KEY: id}``, or an empty dict if the
        node does not answer."""
        volume = await trio.to_thread.run_sync(read_volume, self._data)
        answer: dict[str, str] = {}

        async def ask(client: Client) -> bool:
            shard_map = await client.shard_map()
            if any(node.store_id == volume.store_id for node in shard_map.nodes.values()):
                answer[CLUSTER_KEY] = shard_map.cluster_id.hex()
            return bool(answer)

        address = f"{self._place.host(self._place.ordinal)}:{self._client_port}"
        with trio.move_on_after(_OWN_NODE_TIMEOUT_S):
            await retry_until_done([address], self._tls, "cannot read the cluster's id yet", ask)
        return answer

    async def _replace_lost(self, volume: Volume, count: int) -> None:
        """Makes this node replace a lost node of the same name. If the cluster has a node of this name with
        another store, that store was on a lost volume."""
        place = self._place
        addresses = [f"{place.host(one)}:{self._client_port}" for one in place.other_ordinals(count)]

        async def replace(client: Client) -> bool:
            shard_map = await client.shard_map()
            previous = next((one for one in shard_map.nodes.values() if one.name == place.name), None)
            if previous is not None and previous.store_id != volume.store_id:
                await administer(client, "member-replace", previous.id, 0)
                notice(f"the volume of {place.name} is empty: it takes the place of the node that was there")
            return True

        await retry_until_done(
            addresses, self._tls, f"{place.name} cannot take its previous place yet", replace
        )


async def run(start: NodeStartup, options: Options, backup: Path | None) -> int:
    """Starts the node and runs it until a signal. Returns the exit code. Raises Failure."""
    plan = Plan(merge(Options(**await start.options(backup)), options))
    sys.stderr.flush()

    def stop(reason: str) -> None:
        notice(f"stopping: {reason}")
        signal.raise_signal(signal.SIGTERM)

    async def record() -> None:
        try:
            await start.record()
        except Failure as error:
            stop(str(error))

    async def on_serving() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(start.undo_scale_down)
            nursery.start_soon(record)
            # Keep checking that the volume belongs to the right cluster. The check at startup misses the
            # problem if two clusters start at once, or if the API server is down.
            await start.wait_until_superseded()
            stop("the volume is left from another cluster than the one that the other pods serve")

    return await plan.run(until_eof=False, served=on_serving)
