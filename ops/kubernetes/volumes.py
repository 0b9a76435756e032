"""Lets a restored or recreated ``Cluster`` continue on its volumes.

The cluster must restart with its previous number of pods, or groups could lack a quorum. That number is
stored in an annotation on the volume claims, because only the claims outlive the resource. Counting the
claims would give the wrong number, since the claims of removed pods stay.
"""

from __future__ import annotations

from typing import Final

from quorate.ops.kubernetes.api import Api, Object, path_of
from quorate.ops.kubernetes.claims import no_prune_patch
from quorate.ops.kubernetes.objects import GROUP, replicas_of, selector
from quorate.ops.kubernetes.ownership import Conflict, labels_of, patch_if_unchanged
from quorate.ops.kubernetes.watching import key_of

PODS_ANNOTATION: Final = f"{GROUP}/pods"
_ANNOTATED_CLAIMS: Final = 3
"""The pod count annotation is written to the claims of this many pods, starting at pod 0. Several claims
carry it, because one claim may be lost."""


async def record_size(api: Api, cluster: Object, pods: int) -> None:
    """Records a bootstrapped cluster's number of pods in an annotation on its volume claims."""
    for claim in await _fetch_claims(api, cluster, range(_ANNOTATED_CLAIMS)):
        if _is_cluster_claim(claim, cluster) and _recorded_size(claim) != pods:
            await patch_if_unchanged(api, claim, {"metadata": {"annotations": {PODS_ANNOTATION: str(pods)}}})


async def protect_claims(api: Api, cluster: Object, pods: int) -> None:
    """Protects the pods' claims from pruning. A node does that too, but only once its pod runs."""
    for claim in await _fetch_claims(api, cluster, range(pods)):
        if _is_cluster_claim(claim, cluster) and (changes := no_prune_patch(claim)):
            await patch_if_unchanged(api, claim, changes)


async def check_claims(api: Api, cluster: Object, ordinals: range) -> None:
    """Raises :class:`Conflict` if one of these pods would mount a claim that lacks Quorate's label. A
    stateful set uses any claim that has the right name."""
    for claim in await _fetch_claims(api, cluster, ordinals):
        if labels_of(claim).get("app.kubernetes.io/name") != "quorate":
            raise Conflict(claim, cluster, "label the claim app.kubernetes.io/name=quorate to use it")


async def previous_size(api: Api, cluster: Object) -> int:
    """Returns the number of pods to start for the cluster whose data is on the existing volumes. Returns 0 if
    the volumes hold no known cluster."""
    desired_replicas = replicas_of(cluster["spec"])
    recorded_size, claims = await _survey_claims(api, cluster)
    if recorded_size:
        return max(recorded_size, min(desired_replicas, claims))
    # No claim records the size. A restored cluster gets its second pod only after the restore, so
    # two claims prove that the cluster exists.
    return desired_replicas if cluster["spec"].get("restore") and claims > 1 else 0


async def count_pods_with_data(api: Api, cluster: Object) -> int:
    """Returns how many pods the cluster has had, even if it has never answered the controller."""
    return max(await _survey_claims(api, cluster))


async def _survey_claims(api: Api, cluster: Object) -> tuple[int, int]:
    """Returns the size that the cluster's claims record, or 0, and the number of the wanted pods' claims."""
    claims = await _fetch_claims(api, cluster, range(max(replicas_of(cluster["spec"]), _ANNOTATED_CLAIMS)))
    own_claims = [claim for claim in claims if _is_cluster_claim(claim, cluster)]
    return max(map(_recorded_size, own_claims), default=0), len(own_claims)


async def _fetch_claims(api: Api, cluster: Object, ordinals: range) -> list[Object]:
    """Returns the existing claims of these pods, except those being deleted."""
    namespace, name = key_of(cluster)
    claims = [
        await api.find(path_of("v1", "persistentvolumeclaims", namespace, f"data-{name}-{ordinal}"))
        for ordinal in ordinals
    ]
    return [claim for claim in claims if claim and not claim["metadata"].get("deletionTimestamp")]


def _is_cluster_claim(claim: Object, cluster: Object) -> bool:
    """Whether a claim belongs to the cluster. This compares labels, since a stateful set gives its claims its
    selector's labels but no owner reference."""
    return selector(cluster["metadata"]["name"]).items() <= labels_of(claim).items()


def _recorded_size(claim: Object) -> int:
    text = (claim["metadata"].get("annotations") or {}).get(PODS_ANNOTATION, "")
    return int(text) if text.isdecimal() else 0
