"""Keeps a pod from starting on a copy of its volume, or on another application's volume. Protects the pod's
claim from pruning.

A file on the volume records the namespace and the claim in which the volume was last used. In any other
claim, the volume may be a copy that lacks votes and writes which the node has acknowledged since. The pod
cannot tell a copy from a moved volume, so it asks for an administrator's consent.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import trio

from quorate.ops.cli.exits import Failure, notice
from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable
from quorate.ops.kubernetes.claims import CLAIMS_MIN, SERVED_ANNOTATION, has_served, no_prune_patch
from quorate.ops.kubernetes.founding import Founding
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.shards.logs import log
from quorate.shards.storage.store.small_file import SmallFileDamaged, read_small_file, write_small_file

_QUERY_TIMEOUT_S: Final = 3.0
"""Seconds that a pod with data waits for the API server. The wait is short, because a node must be able to
restart while the API server is down."""
_APPLICATION_LABEL: Final = "app.kubernetes.io/name"


class OwnVolume:
    """The volume of this pod."""

    def __init__(self, api: Api, namespace: str, place: PodIdentity, data: Path) -> None:
        self._api: Final = api
        self._namespace: Final = namespace
        self._pod: Final = place.name
        # The pod's role lists claims by name, so it may lack those that `kubectl scale` has added.
        self._may_lack_rights: Final = place.ordinal >= CLAIMS_MIN
        self._founding: Final = Founding(api, namespace, place)
        self._data: Final = data
        self._file: Final = data / ".kubernetes"  # Every release ignores hidden files.
        self._claim_path: Final = self._founding.claim_path(place.ordinal)

    async def record(self, record: Object) -> None:
        """Writes the current namespace and claim to a file on the volume. Marks the claim as used, and
        protects it from pruning. Raises ApiError and Unreachable. Also raises Failure for a copy, on which
        the node may have started while the API server was down."""
        claim = await self._api.find(self._claim_path) or {}
        await self._check_origin(record, claim)
        if claim and ((changes := no_prune_patch(claim)) or not has_served(claim)):
            annotations = changes.get("metadata", {}).get("annotations", {}) | {SERVED_ANNOTATION: "true"}
            await self._api.merge(self._claim_path, {"metadata": {"annotations": annotations}})
        await self._write_origin({"namespace": self._namespace, "claim": _uid(claim)})

    async def _write_origin(self, origin: Object) -> None:
        try:
            await trio.to_thread.run_sync(write_small_file, self._file, origin)
        except OSError as error:
            log.warning("cannot record where the volume serves", reason=str(error))

    async def refuse_foreign(self) -> None:
        """Raises Failure if the claim is another application's. Call it before the first write. A claim
        without Quorate's label passes only if it is blank, with neither labels nor files."""
        claim = await self._founding.fetch(
            self._claim_path, may_be_missing=True, may_be_forbidden=self._may_lack_rights
        )
        labels = claim.get("metadata", {}).get("labels") or {}
        if not claim or labels.get(_APPLICATION_LABEL) == "quorate" or has_served(claim):
            return
        if labels or await trio.to_thread.run_sync(self._has_other_files):
            raise Failure(
                f"the claim data-{self._pod} may belong to another application: give the cluster another "
                f"name, or label the claim {_APPLICATION_LABEL}=quorate to use it"
            )

    def _has_other_files(self) -> bool:
        names = {path.name for path in self._data.parent.glob("[!.]*")}
        return bool(names - {self._data.name, "lost+found"})

    async def refuse_copy(self, record: Object) -> None:
        """Raises Failure if the volume was last used in another claim, unless the config map ``record`` has
        an administrator's consent."""
        await self._check_origin(record, await self.find(self._claim_path) if record else {})

    async def _check_origin(self, record: Object, claim: Object) -> None:
        try:
            origin = await trio.to_thread.run_sync(read_small_file, self._file)
        except (SmallFileDamaged, ValueError, OSError) as error:
            notice(f"cannot tell whether the volume is a copy: {error}")
            return
        if origin is None:
            return
        # Once a claim is refused, an outage of the API server must not let it pass.
        claim_uid = _uid(claim) or origin.get("refused", "")
        is_new_claim = bool(claim_uid) and origin["claim"] not in ("", claim_uid)
        if origin["namespace"] == self._namespace and not is_new_claim:
            return
        consent = claim_uid or self._namespace  # Consent covers only this copy, not a later one.
        if (record.get("data") or {}).get(self._pod) != consent:
            await self._write_origin({**origin, "refused": claim_uid})
            raise Failure(
                f"the volume of {self._pod} comes from another claim, in the namespace "
                f"{origin['namespace']}, so it may be a copy that lacks acknowledged writes. If `quorate "
                "status` in another pod shows a leader for every group, delete this pod's claim and the pod; "
                "otherwise restore a backup with restore.claimName. If the volume was only moved while its "
                f"node was stopped, run {self._founding.format_patch({self._pod: consent})}"
            )

    async def find(self, path: str) -> Object:
        """Returns the object at an API path, or an empty dict if it is missing or cannot be read quickly."""
        try:
            with trio.fail_after(_QUERY_TIMEOUT_S):
                return await self._api.find(path) or {}
        except (ApiError, Unreachable, trio.TooSlowError) as error:
            notice(f"cannot read {path}: {str(error) or 'no answer'}")
            return {}


def _uid(manifest: Object) -> str:
    return str(manifest.get("metadata", {}).get("uid", ""))
