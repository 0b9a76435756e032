"""The objects of a cluster in Kubernetes, as the chart in ``ops/deploy/helm/quorate`` makes them.

``tests/unit/ops/test_deploy_helm.py`` compares the two.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from typing import Final

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.api import Object, path_of

GROUP: Final = "quorate.internal"
VERSION: Final = f"{GROUP}/v1alpha1"
PORTS: Final = {"client": 7400, "peer": 7500, "admin": 7600, "health": 7700}
TLS_FOLDER: Final = "/etc/quorate/tls"
_USER_ID: Final = 7400
_BACKUP_S: Final = 43_200
"""After this time a backup is given up. One that hangs would hold up all later ones."""
_HANGING_S: Final = 30
"""How long a node may take to stop that does not answer. One that leaves its cluster may take much longer."""
_PLURALS: Final = {
    "ConfigMap": "configmaps", "CronJob": "cronjobs", "Job": "jobs", "NetworkPolicy": "networkpolicies",
    "PersistentVolumeClaim": "persistentvolumeclaims", "PodDisruptionBudget": "poddisruptionbudgets",
    "Role": "roles", "RoleBinding": "rolebindings", "Service": "services",
    "ServiceAccount": "serviceaccounts", "StatefulSet": "statefulsets",
}
_CLIENT: Final = {f"{GROUP}/client": "true"}
"""The label of pods that may always connect: backups and the controller."""
_POD_SECURITY: Final = {
    "fsGroup": _USER_ID, "fsGroupChangePolicy": "OnRootMismatch", "runAsGroup": _USER_ID,
    "runAsNonRoot": True, "runAsUser": _USER_ID, "seccompProfile": {"type": "RuntimeDefault"},
}
_SECURITY: Final = {
    "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}, "readOnlyRootFilesystem": True,
}


def path_to(one: Object) -> str:
    """The path of one of these objects in the API."""
    metadata = one["metadata"]
    return path_of(one["apiVersion"], _PLURALS[one["kind"]], metadata["namespace"], metadata["name"])


def owned_by(owner: Object) -> list[Object]:
    """The reference by which an object is deleted with its owner."""
    return [{
        "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"],
        "uid": owner["metadata"]["uid"], "controller": True, "blockOwnerDeletion": False,
    }]


def check_owner(found: Object, owner: Object) -> None:
    """Raises Failure if an object belongs to something else than ``owner`` or a former resource of its name,
    for example to a Helm release."""
    former = GROUP, owner["kind"], owner["metadata"]["name"]
    for one in found["metadata"].get("ownerReferences", ()):
        if (one["apiVersion"].partition("/")[0], one["kind"], one["name"]) == former:
            return
    kind, name = found["kind"], found["metadata"]["name"]
    by = found["metadata"].get("labels", {}).get("app.kubernetes.io/managed-by", "another program")
    raise Failure(f"the {kind} {name} exists and is managed by {by}: choose another name, or delete it first")


def selector(name: str) -> dict[str, str]:
    """The labels of a cluster's pods."""
    return {"app.kubernetes.io/name": "quorate", "app.kubernetes.io/instance": name}


def _labels(name: str) -> dict[str, str]:
    return {**selector(name), "app.kubernetes.io/managed-by": "quorate"}


class ClusterObjects:
    """Makes the objects of a ``Cluster`` resource."""

    def __init__(self, cluster: Object, image: str, home: str = "") -> None:
        """``image``: for clusters that name none. ``home``: the controller's namespace; by default the
        cluster's."""
        self.name: Final[str] = cluster["metadata"]["name"]
        self.namespace: Final[str] = cluster["metadata"]["namespace"]
        self._owners: Final = owned_by(cluster)
        self._spec: Final[Object] = cluster["spec"]
        self._image: Final[str] = self._spec.get("image") or image
        self._home: Final = home or self.namespace
        self._secret: Final[str] = (self._spec.get("tls") or {}).get("secretName", "")

    def all(self, replicas: int) -> Iterator[Object]:
        """All objects, with a stateful set of this size."""
        settings = self._settings()
        yield settings
        yield self._made("v1", "ConfigMap", f"{self.name}-founding")
        yield self._made("v1", "ServiceAccount", automountServiceAccountToken=False)
        yield from self._rights()
        yield from self._services()
        yield self._made(
            "policy/v1", "PodDisruptionBudget",
            spec={"maxUnavailable": 1, "selector": {"matchLabels": selector(self.name)}},
        )
        yield self._network_policy()
        content = json.dumps(settings["data"]).encode()
        yield self._stateful_set(replicas, hashlib.sha256(content).hexdigest())

    def _made(self, version: str, kind: str, name: str = "", **fields: object) -> Object:
        metadata = {
            "name": name or self.name, "namespace": self.namespace, "labels": _labels(self.name),
            "ownerReferences": self._owners,
        }
        return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}

    def _settings(self) -> Object:
        lines = [f'{name} = "0.0.0.0:{PORTS[port]}"'
                 for name, port in (("listen", "client"), ("peer", "peer"), ("admin", "admin"),
                                    ("health", "health"))]
        if self._secret:
            files = ("cert", "tls.crt"), ("key", "tls.key"), ("ca", "ca.crt")
            lines += [f'tls-{name} = "{TLS_FOLDER}/{file}"' for name, file in files]
        if self._spec.get("allowPlaintext"):
            lines.append("allow-plaintext = true")
        more = sorted((self._spec.get("settings") or {}).items())
        lines += [f"{name} = {json.dumps(value, separators=(',', ':'))}" for name, value in more]
        return self._made("v1", "ConfigMap", data={"quorate.toml": "\n".join([*lines, ""])})

    def _rights(self) -> Iterator[Object]:
        rules = [
            {"apiGroups": ["apps"], "resources": ["statefulsets"], "resourceNames": [self.name],
             "verbs": ["get"]},
            {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [f"{self.name}-founding"],
             "verbs": ["get", "patch"]},
        ]
        group = "rbac.authorization.k8s.io"
        yield self._made(f"{group}/v1", "Role", rules=rules)
        yield self._made(
            f"{group}/v1", "RoleBinding", roleRef={"apiGroup": group, "kind": "Role", "name": self.name},
            subjects=[{"kind": "ServiceAccount", "name": self.name, "namespace": self.namespace}],
        )

    def _services(self) -> Iterator[Object]:
        client, *others = (
            {"name": port, "port": PORTS[port], "targetPort": port} for port in ("client", "peer", "admin")
        )
        yield self._made("v1", "Service", spec={"selector": selector(self.name), "ports": [client]})
        nodes = self._made("v1", "Service", f"{self.name}-nodes", spec={
            "clusterIP": "None", "publishNotReadyAddresses": True, "selector": selector(self.name),
            "ports": [client, *others],
        })
        nodes["metadata"]["labels"] = {**_labels(self.name), f"{GROUP}/nodes": "true"}
        yield nodes

    def _network_policy(self) -> Object:
        everyone: list[Object] = [{"podSelector": {}}]
        nodes = [{"podSelector": {"matchLabels": selector(self.name)}}]
        clients: list[Object] = [{"podSelector": {"matchLabels": _CLIENT}}]
        if self._home != self.namespace:
            home = {"matchLabels": {"kubernetes.io/metadata.name": self._home}}
            clients.append({"namespaceSelector": home, "podSelector": {"matchLabels": _CLIENT}})
        return self._made("networking.k8s.io/v1", "NetworkPolicy", spec={
            "podSelector": {"matchLabels": selector(self.name)}, "policyTypes": ["Ingress"],
            "ingress": [
                {"from": nodes, "ports": [{"port": "client"}, {"port": "peer"}]},
                {"from": clients, "ports": [{"port": "client"}]},
                {"from": self._spec.get("clients") or everyone, "ports": [{"port": "client"}]},
                {"from": self._spec.get("monitoring") or everyone, "ports": [{"port": "admin"}]},
            ],
        })

    # --- Pods -----------------------------------------------------------------------------------------------

    def _stateful_set(self, replicas: int, settings_hash: str) -> Object:
        spec, labels = self._spec, selector(self.name)
        spread = [
            {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway",
             "labelSelector": {"matchLabels": labels}}
            for key in ("topology.kubernetes.io/zone", "kubernetes.io/hostname")
        ]
        volumes: list[Object] = [{"name": "settings", "configMap": {"name": self.name}}]
        if self._secret:
            volumes.append(_secret_volume(self._secret))
        restores = self._restores(replicas)
        if restores:
            claim = {"claimName": self._spec["restore"]["claimName"]}
            volumes.append({"name": "restore", "persistentVolumeClaim": claim})
        pod = {
            "serviceAccountName": self.name, "automountServiceAccountToken": True,
            "terminationGracePeriodSeconds": spec.get("stopSeconds", 3600), "securityContext": _POD_SECURITY,
            "topologySpreadConstraints": spread, "volumes": volumes,
            "containers": [self._container(restores=restores)],
            **{name: spec[name] for name in ("imagePullSecrets", "nodeSelector", "tolerations")
               if spec.get(name)},
        }
        metadata = {"labels": labels, "annotations": {f"{GROUP}/settings": settings_hash}}
        data = {"metadata": {"name": "data"}, "spec": _claim(spec.get("storage") or {})}
        return self._made("apps/v1", "StatefulSet", spec={
            "replicas": replicas, "serviceName": f"{self.name}-nodes", "podManagementPolicy": "Parallel",
            "minReadySeconds": 10, "selector": {"matchLabels": labels},
            "template": {"metadata": metadata, "spec": pod},
            "volumeClaimTemplates": [data],
        })

    def _restores(self, replicas: int) -> bool:
        """Whether the first node begins with a backup. Others could not mount its volume, and join later."""
        return replicas == 1 and bool(self._spec.get("restore"))

    def _container(self, *, restores: bool) -> Object:
        hosts = f"--hosts={{pod}}.{self.name}-nodes.{self.namespace}.svc"
        mounts: list[Object] = [
            {"name": "data", "mountPath": "/var/lib/quorate"},
            {"name": "settings", "mountPath": "/etc/quorate/quorate.toml", "subPath": "quorate.toml",
             "readOnly": True},
        ]
        if self._secret:
            mounts.append(_TLS_MOUNT)
        if restores:
            mounts.append({"name": "restore", "mountPath": "/restore"})
        zone = {"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}
        founders = 3 if self._spec["replicas"] >= 3 and not self._spec.get("restore") else 1
        more = ["--restore=/restore"] if restores else []
        return {
            "name": "node", "image": self._image, "imagePullPolicy": "IfNotPresent",
            "args": ["kubernetes", "node", hosts, f"--founders={founders}", "--zone=$(ZONE)", *more],
            "env": [*self._environment(), {"name": "ZONE", "valueFrom": zone}],
            "ports": [{"name": name, "containerPort": port} for name, port in PORTS.items()],
            "startupProbe": _probe(
                "/livez", periodSeconds=5, failureThreshold=240, terminationGracePeriodSeconds=_HANGING_S
            ),
            "livenessProbe": _probe(
                "/livez", periodSeconds=15, timeoutSeconds=10, failureThreshold=4,
                terminationGracePeriodSeconds=_HANGING_S,
            ),
            "readinessProbe": _probe("/readyz", periodSeconds=5, timeoutSeconds=5, failureThreshold=2),
            "lifecycle": {"preStop": {"exec": {"command": ["quorate", "kubernetes", "leave", hosts]}}},
            "resources": self._spec.get("resources") or {
                "requests": {"cpu": "500m", "memory": "512Mi"}, "limits": {"memory": "2Gi"},
            },
            "securityContext": _SECURITY, "volumeMounts": mounts,
        }

    def _environment(self) -> list[Object]:
        """Lets ``quorate`` in a container find the cluster."""
        scheme = "quorates" if self._secret else "quorate"
        url = f"{scheme}://{self.name}.{self.namespace}.svc:{PORTS['client']}"
        files = (("CA", "ca.crt"), ("CERT", "tls.crt"), ("KEY", "tls.key")) if self._secret else ()
        return [
            {"name": "QUORATE_URL", "value": url},
            *({"name": f"QUORATE_TLS_{name}", "value": f"{TLS_FOLDER}/{file}"} for name, file in files),
        ]

    # --- Backups --------------------------------------------------------------------------------------------

    def backup(self, backup: Object) -> Iterator[Object]:
        """The objects of a ``Backup`` resource: a claim, which outlives it, and what saves into it."""
        spec, name = backup["spec"], backup["metadata"]["name"]
        claim = self._made("v1", "PersistentVolumeClaim", f"{name}-backup", spec=_claim(spec))
        del claim["metadata"]["ownerReferences"]
        yield claim
        pod = {"metadata": {"labels": _CLIENT}, "spec": self._saving(f"{name}-backup", spec)}
        job: Object = {"backoffLimit": 4, "activeDeadlineSeconds": _BACKUP_S, "template": pod}
        if spec.get("schedule"):
            made = self._made("batch/v1", "CronJob", f"{name}-backup", spec={
                "schedule": spec["schedule"], "concurrencyPolicy": "Forbid", "startingDeadlineSeconds": 3600,
                "jobTemplate": {"spec": job},
            })
        else:
            made = self._made("batch/v1", "Job", f"{name}-backup", spec=job)
        made["metadata"]["ownerReferences"] = owned_by(backup)
        yield made

    def _saving(self, claim: str, spec: Object) -> Object:
        """The pod that saves a backup."""
        volumes: list[Object] = [{"name": "backups", "persistentVolumeClaim": {"claimName": claim}}]
        mounts: list[Object] = [{"name": "backups", "mountPath": "/backups"}]
        if self._secret:
            volumes.append(_secret_volume(self._secret))
            mounts.append(_TLS_MOUNT)
        container = {
            "name": "backup", "image": self._image, "imagePullPolicy": "IfNotPresent",
            "args": ["snapshot", "save", "/backups", "--keep", str(spec.get("keep", 7)), "--wait", "5m"],
            "env": self._environment(), "securityContext": _SECURITY, "volumeMounts": mounts,
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "512Mi"}},
        }
        pod = {
            "restartPolicy": "Never", "automountServiceAccountToken": False,
            "securityContext": _POD_SECURITY, "containers": [container], "volumes": volumes,
        }
        secrets = self._spec.get("imagePullSecrets")
        return {**pod, "imagePullSecrets": secrets} if secrets else pod


_TLS_MOUNT: Final[Object] = {"name": "tls", "mountPath": TLS_FOLDER, "readOnly": True}


def _secret_volume(name: str) -> Object:
    return {"name": "tls", "secret": {"secretName": name, "defaultMode": 0o440}}


def _claim(storage: Object) -> Object:
    spec: Object = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": storage.get("size", "10Gi")}},
    }
    return {**spec, "storageClassName": storage["className"]} if storage.get("className") else spec


def _probe(path: str, **times: int) -> Object:
    return {"httpGet": {"path": path, "port": "health"}, **times}
