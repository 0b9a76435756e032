"""Protects volume claims from pruning, marks them as used, and compares their sizes.

Claims have no owner reference, so that they outlive their cluster. But Argo CD takes over any ownerless
object whose instance label matches the name of an Argo CD application. It then deletes the object, because
the object is not in Git.
"""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

from quorate.ops.kubernetes.api import Object

NO_PRUNE_ANNOTATIONS: Final = {
    "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
    "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
}
SERVED_ANNOTATION: Final = "quorate.internal/served"
"""A node adds this annotation to its claim once it serves clients."""
CLAIMS_MIN: Final = 16
"""The minimum number of volume claims that the nodes' RBAC role lists by name. The spare names allow for
`kubectl scale`, which does not update the role."""
_UNITS: Final = {
    "": Decimal(1),
    "m": Decimal("0.001"),
    **{unit: Decimal(1000**power) for power, unit in enumerate("kMGTPE", 1)},
    **{f"{unit}i": Decimal(1024**power) for power, unit in enumerate("KMGTPE", 1)},
}


def no_prune_patch(claim: Object) -> Object:
    """Returns the patch that adds :data:`NO_PRUNE_ANNOTATIONS` to a claim's annotations, or an empty dict if
    the claim already has all of them."""
    annotations, updates = claim["metadata"].get("annotations") or {}, {}
    for key, required in NO_PRUNE_ANNOTATIONS.items():
        options = annotations[key].split(",") if annotations.get(key) else []
        if missing := [option for option in required.split(",") if option not in options]:
            updates[key] = ",".join([*options, *missing])
    return {"metadata": {"annotations": updates}} if updates else {}


def has_served(claim: Object) -> bool:
    """Whether a node has served clients from this claim."""
    return SERVED_ANNOTATION in (claim["metadata"].get("annotations") or {})


def requested_bytes(claim: Object) -> Decimal:
    """Returns the size that a claim requests, in bytes. Sizes cannot be compared as text, since Kubernetes
    rewrites them, such as 1.5Gi to 1536Mi."""
    size = str(claim["spec"]["resources"]["requests"]["storage"])
    number = re.sub(r"[A-Za-z]+$", "", size)
    return Decimal(number) * _UNITS[size.removeprefix(number)]
