"""Reads and writes what Kubernetes knows of a cluster's past, so that a pod never starts a second cluster.

The config map ``NAME-founding`` is the main record. The chart keeps it when its release is uninstalled. Two
more records count if that config map is empty:

- A node annotates its claim once it serves. That covers a config map that was deleted or replaced.
- A node writes the cluster's name to a config map of its Helm release. That covers a renamed cluster.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final

import trio

from quorate.ops.cli.exits import Failure, notice
from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable, path_of
from quorate.ops.kubernetes.claims import CLAIMS_MIN, has_served
from quorate.ops.kubernetes.pods import PodIdentity

PAUSE_S: Final = 2.0
CHECK_S: Final = 15.0
"""Seconds between a running pod's checks of the record."""
_NAME_RECORD_ANNOTATION: Final = "quorate.internal/name-record"
"""With this annotation of ``NAME-founding``, the chart names the config map of its release."""
_SERVED_KEY: Final = "served"


class Founding:
    """The records of the cluster to which a pod belongs."""

    def __init__(self, api: Api, namespace: str, place: PodIdentity) -> None:
        self._api: Final = api
        self._namespace: Final = namespace
        self._place: Final = place
        self.name: Final = f"{place.stateful_set}-founding"
        self.path: Final = self._map_path(self.name)
        self.set_path: Final = path_of("apps/v1", "statefulsets", namespace, place.stateful_set)

    def claim_path(self, ordinal: int) -> str:
        return path_of("v1", "persistentvolumeclaims", self._namespace, f"data-{self._place.pod(ordinal)}")

    def _map_path(self, name: str) -> str:
        return path_of("v1", "configmaps", self._namespace, name)

    def format_patch(self, data: Mapping[str, str | None], name: str = "") -> str:
        """Returns the command that changes ``data`` in the record, or in the config map ``name``."""
        patch = json.dumps({"data": data})
        return f"`kubectl -n {self._namespace} patch configmap {name or self.name} -p '{patch}'`"

    async def fetch(
        self, path: str, *, may_be_missing: bool = False, may_be_forbidden: bool = False
    ) -> Object:
        """Reads an object, and retries until the API server answers. Returns an empty dict in the cases that
        the flags allow. Raises Failure for any other refusal."""
        while True:
            try:
                return (
                    (await self._api.find(path) or {})
                    if may_be_missing
                    else await self._api.request("GET", path)
                )
            except ApiError as error:
                if may_be_forbidden and error.status == HTTPStatus.FORBIDDEN:
                    return {}
                if not error.is_temporary:
                    raise Failure(f"the API server refuses what a new node needs to know: {error}") from None
                notice(f"the API server is busy: {error}; trying again")
            except Unreachable as error:
                notice(f"{error}; trying again")
            await trio.sleep(PAUSE_S)

    async def update(self, record: Object, data: Mapping[str, str]) -> None:
        """Adds ``data`` to the record. Raises Unreachable, and ApiError also if the record has changed since
        ``record`` was read."""
        version_check = {"resourceVersion": record["metadata"]["resourceVersion"]}
        await self._api.merge(self.path, {"metadata": version_check, "data": data})

    async def refuse_leftover_claims(self, record: Object, founders: int) -> None:
        """Raises Failure if a claim shows that the cluster has run before. Call it before a bootstrap."""
        for ordinal in range(CLAIMS_MIN):
            claim = await self.fetch(self.claim_path(ordinal), may_be_missing=True)
            # Release 1.3 did not annotate its claims. The initial members see their own data, but the claim
            # of a later pod may have the only copy.
            if claim and (has_served(claim) or (ordinal >= founders and _is_of_earlier_set(claim, record))):
                prefix = f"data-{self._place.stateful_set}-"
                raise Failure(
                    f"the volume of {self._place.name} is empty, but the claim {prefix}{ordinal} is left "
                    "from an earlier cluster, so the pod starts no new one. Start as many pods as that "
                    "cluster had, or see docs/run/kubernetes.md#recover-from-a-lost-quorum. To start an "
                    f"empty cluster, delete all claims {prefix}N and the pods"
                )

    async def refuse_new_name(self, record: Object) -> None:
        """Raises Failure if the release's cluster has run under another name. Call it before a bootstrap."""
        if name := _find_name_record(record):
            data = (await self.fetch(self._map_path(name))).get("data") or {}
            if (previous := data.get(_SERVED_KEY)) not in (None, self._place.stateful_set):
                raise Failure(
                    f"the cluster is named {previous}, and it would begin empty as "
                    f"{self._place.stateful_set}: set fullnameOverride={previous}. To start an empty "
                    f"cluster, run {self.format_patch({_SERVED_KEY: None}, name)}"
                )

    async def record_name(self, record: Object) -> None:
        """Records under which name the release's cluster runs. Raises ApiError and Unreachable."""
        if name := _find_name_record(record):
            path, desired = self._map_path(name), {_SERVED_KEY: self._place.stateful_set}
            if not desired.items() <= ((await self._api.request("GET", path)).get("data") or {}).items():
                await self._api.merge(path, {"data": desired})


def _is_of_earlier_set(claim: Object, record: Object) -> bool:
    """Whether a stateful set, which gives claims the labels of its pods, created the claim before the record
    existed."""
    metadata = claim["metadata"]
    is_older: bool = metadata["creationTimestamp"] < record["metadata"]["creationTimestamp"]
    return is_older and "app.kubernetes.io/instance" in (metadata.get("labels") or {})


def _find_name_record(record: Object) -> str:
    """Returns the name of the release's config map. The controller's clusters have none."""
    return str((record["metadata"].get("annotations") or {}).get(_NAME_RECORD_ANNOTATION, ""))
