"""Applies the scheduling, labels and other pod settings of a ``Cluster`` resource to its pods.

The chart does the same in ``templates/_pods.tpl``.
"""

from __future__ import annotations

from copy import deepcopy
from typing import Final

from quorate.ops.kubernetes.api import Object

_HOST: Final = "kubernetes.io/hostname"
_ZONE: Final = "topology.kubernetes.io/zone"
_COPIED_FIELDS: Final = ("imagePullSecrets", "nodeSelector", "tolerations", "priorityClassName")
_USER_ID: Final = 7400
_POD_SECURITY: Final = {
    "fsGroup": _USER_ID,
    "fsGroupChangePolicy": "OnRootMismatch",
    "runAsGroup": _USER_ID,
    "runAsNonRoot": True,
    "runAsUser": _USER_ID,
    "seccompProfile": {"type": "RuntimeDefault"},
}
_CONTAINER_SECURITY: Final = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "readOnlyRootFilesystem": True,
}


def pod_template(spec: Object, metadata: Object, pod: Object) -> Object:
    """Returns the pod template of a node or a backup, with the pod settings from the cluster's ``spec``
    applied. Those settings cannot override the labels and annotations in ``metadata``."""
    labels = {**spec.get("commonLabels", {}), **spec.get("podLabels", {})}
    # With this label, a backup pod would match the nodes' selector.
    labels.pop("app.kubernetes.io/name", None)
    merged_metadata = {"labels": {**labels, **metadata["labels"]}}
    if annotations := {**spec.get("podAnnotations", {}), **metadata.get("annotations", {})}:
        merged_metadata["annotations"] = annotations
    return {
        "metadata": merged_metadata,
        "spec": {
            **pod,
            **{name: spec[name] for name in _COPIED_FIELDS if spec.get(name)},
            "securityContext": spec.get("podSecurityContext") or _POD_SECURITY,
            "containers": [_customize_container(spec, container) for container in pod["containers"]],
            "volumes": [*pod["volumes"], *spec.get("extraVolumes", ())],
        },
    }


def _customize_container(spec: Object, container: Object) -> Object:
    """Returns ``container`` with the extra environment variables, the extra volume mounts and the security
    context from the cluster's ``spec``."""
    extra = spec.get("extraEnv", ())
    overridden_names = {variable["name"] for variable in extra}
    return {
        **container,
        "env": [
            *(variable for variable in container["env"] if variable["name"] not in overridden_names),
            *extra,
        ],
        "securityContext": spec.get("securityContext") or _CONTAINER_SECURITY,
        "volumeMounts": [*container["volumeMounts"], *spec.get("extraVolumeMounts", ())],
    }


def spread_fields(spec: Object, labels: dict[str, str], running_pod: Object) -> Object:
    """The fields that spread the pods with these labels over hosts and zones. ``running_pod`` is the pod spec
    of the existing stateful set, or empty for a new cluster.

    They include an anti-affinity rule, because the scheduler ignores all spread constraints on a host without
    a zone label."""
    pods: Object = {"labelSelector": {"matchLabels": labels}}
    term = {"topologyKey": _HOST, **pods}
    # A running cluster keeps its mode, since its pods may share a host, and their volumes may be local.
    running_rules = running_pod.get("affinity", {}).get("podAntiAffinity", {})
    is_required = not running_pod or term in running_rules.get(
        "requiredDuringSchedulingIgnoredDuringExecution", ()
    )
    mode = spec.get("separateHosts", "required" if is_required else "preferred")
    affinity = deepcopy(spec.get("affinity", {}))
    rules = affinity.setdefault("podAntiAffinity", {})
    rules.setdefault(f"{mode}DuringSchedulingIgnoredDuringExecution", []).append(
        term if mode == "required" else {"weight": 100, "podAffinityTerm": term}
    )
    constraints = spec.get("topologySpreadConstraints") or [
        {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway", **pods}
        for key in (_ZONE, _HOST)
    ]
    return {"affinity": affinity, "topologySpreadConstraints": constraints}


def backup_affinity(spec: Object) -> Object:
    """Returns the affinity of a backup's pod. The pod prefers the hosts that ``nodeSelector`` selects, but
    does not require them, because the backup volume may already be bound to another host."""
    affinity: Object = deepcopy(spec.get("affinity", {}))
    affinity.pop("podAntiAffinity", None)  # Anti-affinity to the nodes could leave no host for a backup.
    if labels := spec.get("nodeSelector"):
        terms = [{"key": key, "operator": "In", "values": [labels[key]]} for key in sorted(labels)]
        rules = affinity.setdefault("nodeAffinity", {})
        rules.setdefault("preferredDuringSchedulingIgnoredDuringExecution", []).append(
            {"weight": 100, "preference": {"matchExpressions": terms}}
        )
    return affinity
