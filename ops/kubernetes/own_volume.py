"""Keeps a pod from starting on a copy of its volume, and protects its claim from pruning.

A file on the volume records the namespace and claim in which the volume was last used. Two kinds of copies
would harm a cluster that still runs:

- A copy in another namespace has that cluster's addresses, and would take the place of the original node.
- A copy that was made while the node ran lacks votes and writes that the node acknowledged later.

Other copies are harmless. A pod may start on a volume that was moved while its node was stopped, or that was
restored together with its whole namespace. Detecting the second kind of copy, and protecting the claim, both
need access to the claim, which the chart grants only with ``protectClaims``.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import trio

from quorate.ops.cli.exits import Failure, notice
from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable, path_of
from quorate.ops.kubernetes.claims import no_prune_patch
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.shards.logs import log
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file, write_small_file

_QUERY_TIMEOUT_S: Final = 3.0
"""Seconds that a starting pod waits for the API server or for another pod. The wait is short, because a node
must be able to start even if neither answers."""


class OwnVolume:
    """The volume of this pod."""

    def __init__(self, api: Api, namespace: str, place: PodIdentity, data: Path, *, peer_port: int) -> None:
        self._api: Final = api
        self._namespace: Final = namespace
        self._pod: Final = place.name
        # List pods 0 and 1, so that one answers if the other restarts.
        ordinals = sorted({0, 1, place.ordinal})
        self._addresses: Final = [[place.host(ordinal), peer_port] for ordinal in ordinals]
        self._is_recorded = False
        self._file: Final = data / ".kubernetes"  # Every release ignores hidden files.
        self._claim_path: Final = path_of("v1", "persistentvolumeclaims", namespace, f"data-{place.name}")
        self._founding_map_name: Final = f"{place.stateful_set}-founding"

    async def record(self, founding: Object) -> None:
        """Writes the current namespace and claim to a file on the volume, and protects the claim from
        pruning. ``founding`` is the cluster's config map. Raises ApiError or Unreachable if a retry may
        succeed."""
        claim: Object = {}
        try:
            claim = await self._api.find(self._claim_path) or {}
            if claim and (changes := no_prune_patch(claim)):
                await self._api.merge(self._claim_path, changes)
        except ApiError as error:
            if error.is_temporary:
                raise
            log.info("the claim is not protected; see the chart's value protectClaims", reason=str(error))
        self._is_recorded = True
        await self._write_origin(_uid(claim), _uid(founding))

    async def record_stop(self) -> None:
        """Records that the node has stopped, so that the volume may be copied to a new claim."""
        if self._is_recorded:
            await self._write_origin("", "")

    async def _write_origin(self, claim_uid: str, founding_uid: str) -> None:
        origin = {
            "namespace": self._namespace,
            "addresses": self._addresses,
            "claim": claim_uid,
            "founding": founding_uid,
        }
        try:
            await trio.to_thread.run_sync(write_small_file, self._file, origin)
        except OSError as error:
            log.warning("cannot record where the volume serves", reason=str(error))

    async def find_founding(self) -> Object:
        """Returns the cluster's ``NAME-founding`` config map, or an empty dict if it cannot be read
        quickly."""
        return await self._find(path_of("v1", "configmaps", self._namespace, self._founding_map_name))

    async def refuse_copy(self, founding: Object) -> None:
        """Raises Failure if the volume is a copy that would harm a running cluster. An administrator can
        override this in the config map ``founding``."""
        try:
            origin = await trio.to_thread.run_sync(read_small_file, self._file)
        except (SmallFileDamaged, ValueError, OSError) as error:
            notice(f"cannot tell whether the volume is a copy: {error}")
            return
        if origin is None or (origin["namespace"] == self._namespace and not origin["claim"]):
            return
        claim = await self._find(self._claim_path) if founding else {}
        is_new_claim = origin["claim"] not in ("", _uid(claim))
        other_addresses = [
            address for address in origin.get("addresses", []) if address not in self._addresses
        ]
        if origin["namespace"] != self._namespace and await _can_connect_to_any(other_addresses):
            problem = (
                f"is from the namespace {origin['namespace']}, and would disturb the cluster that runs "
                "there: delete the claims here, and restore a backup with restore.claimName"
            )
        elif is_new_claim and _is_restored(claim) and origin["founding"] == _uid(founding):
            problem = (
                "was restored from a copy, which may lack acknowledged writes: if `quorate status` in "
                "another pod shows a leader for every group, delete this pod's claim and the pod"
            )
        else:
            return
        consent = _uid(claim) or self._namespace  # Consent covers only this copy, not a later one.
        if (founding.get("data") or {}).get(self._pod) != consent:
            patch = json.dumps({"data": {self._pod: consent}})
            raise Failure(
                f"the volume of {self._pod} {problem}. If it was only moved while its node was stopped, run "
                f"`kubectl -n {self._namespace} patch configmap {self._founding_map_name} -p '{patch}'`"
            )

    async def _find(self, path: str) -> Object:
        """Returns the object at an API path, or an empty dict if it is missing or cannot be read quickly."""
        try:
            with trio.fail_after(_QUERY_TIMEOUT_S):
                return await self._api.find(path) or {}
        except (ApiError, Unreachable, trio.TooSlowError) as error:
            notice(f"cannot read {path}: {str(error) or 'no answer'}")
            return {}


async def _can_connect_to_any(addresses: list[list[Any]]) -> bool:
    """Whether this pod can connect to any ``[host, port]``."""
    for host, port in addresses:
        with trio.move_on_after(_QUERY_TIMEOUT_S):
            try:
                async with await trio.open_tcp_stream(host, port):
                    return True
            except OSError as error:
                log.info("no node runs where this volume last served", host=host, reason=str(error))
    return False


def _uid(manifest: Object) -> str:
    return str(manifest.get("metadata", {}).get("uid", ""))


def _is_restored(claim: Object) -> bool:
    """Whether a claim was filled from a snapshot, from another claim, or by Velero."""
    spec, labels = claim.get("spec", {}), claim.get("metadata", {}).get("labels") or {}
    return bool(spec.get("dataSource") or spec.get("dataSourceRef") or "velero.io/restore-name" in labels)
