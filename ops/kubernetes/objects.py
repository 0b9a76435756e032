"""Builds the Kubernetes objects of a cluster. They match the objects of the Helm chart in
``ops/deploy/helm/quorate``.

``tests/unit/ops/test_deploy_helm.py`` checks that they match.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from typing import Final

from quorate.ops.kubernetes.api import Object, path_of
from quorate.ops.kubernetes.claims import CLAIMS_MIN, NO_PRUNE_ANNOTATIONS
from quorate.ops.kubernetes.first_process import STOP_TIMEOUT_S
from quorate.ops.kubernetes.pod_templates import backup_affinity, pod_template, spread_fields
from quorate.ops.nodes.database import DATABASE_VARIABLE, DEFAULT_SCHEMA
from quorate.ops.nodes.host_processes import PROCESSES_MAX

GROUP: Final = "quorate.internal"
VERSION: Final = f"{GROUP}/v1alpha1"
PORTS: Final = {"client": 7400, "peer": 7500, "admin": 7600, "health": 7700}
TLS_FOLDER: Final = "/etc/quorate/tls"
SCHEMA_ANNOTATION: Final = f"{GROUP}/database-schema"
"""The annotation that records in which database schema a cluster keeps its data. A cluster that keeps its
data on volumes lacks this annotation."""
_DATABASE_FOLDER: Final = "/etc/quorate/database"
_DNS_CACHE_S: Final = 30
"""Seconds for which Kubernetes DNS usually caches the addresses of a service."""
EVICTION_POLICY: Final = "unhealthyPodEvictionPolicy"
"""The PodDisruptionBudget field that keeps unhealthy pods from blocking a drain forever."""
_BACKUP_DEADLINE_S: Final = 43_200
"""A backup job is aborted after this many seconds, since a hung job would block all later backups."""
_PLURALS: Final = {
    "ConfigMap": "configmaps",
    "CronJob": "cronjobs",
    "Job": "jobs",
    "NetworkPolicy": "networkpolicies",
    "PersistentVolumeClaim": "persistentvolumeclaims",
    "PodDisruptionBudget": "poddisruptionbudgets",
    "Role": "roles",
    "RoleBinding": "rolebindings",
    "Service": "services",
    "ServiceAccount": "serviceaccounts",
    "StatefulSet": "statefulsets",
}
CLIENT_LABEL: Final = f"{GROUP}/client"
_CLIENT_LABELS: Final = {CLIENT_LABEL: "true"}
"""The label of pods that may always connect: backups and the controller."""


def path_to(manifest: Object) -> str:
    """Returns the API path of a Kubernetes object, from its kind and metadata."""
    metadata = manifest["metadata"]
    return path_of(
        manifest["apiVersion"], _PLURALS[manifest["kind"]], metadata["namespace"], metadata["name"]
    )


def owner_references(owner: Object) -> list[Object]:
    """Returns the ``ownerReferences`` that make Kubernetes delete an object together with ``owner``."""
    return [
        {
            "apiVersion": owner["apiVersion"],
            "kind": owner["kind"],
            "name": owner["metadata"]["name"],
            "uid": owner["metadata"]["uid"],
            "controller": True,
            "blockOwnerDeletion": False,
        }
    ]


def selector(name: str) -> dict[str, str]:
    """The labels of a cluster's pods."""
    return {"app.kubernetes.io/name": "quorate", "app.kubernetes.io/instance": name}


def schema_of(spec: Object) -> str:
    """Returns the database schema that holds the data of a ``Cluster`` resource, or an empty string if the
    data is on volumes."""
    return spec["database"].get("schema", DEFAULT_SCHEMA) if spec.get("database") else ""


def replicas_of(spec: Object) -> int:
    """The number of pods that a ``Cluster`` resource wants."""
    return int(spec.get("replicas", 2 if spec.get("database") else 3))


def initial_member_count(spec: Object) -> int:
    """The number of pods that bootstrap the cluster of a ``Cluster`` resource."""
    return 3 if replicas_of(spec) >= 3 and not spec.get("restore") else 1


def _labels(name: str) -> dict[str, str]:
    return {**selector(name), "app.kubernetes.io/managed-by": "quorate"}


class ClusterObjects:
    """Makes the objects of a ``Cluster`` resource."""

    def __init__(self, cluster: Object, image: str, home: str = "") -> None:
        """``image`` is the default container image. ``home`` is the controller's namespace, and defaults to
        the cluster's namespace."""
        self.name: Final[str] = cluster["metadata"]["name"]
        self.namespace: Final[str] = cluster["metadata"]["namespace"]
        self._owners: Final = owner_references(cluster)
        self._spec: Final[Object] = cluster["spec"]
        self._image: Final[str] = self._spec.get("image") or image
        self._home_namespace: Final = home or self.namespace
        self._secret: Final[str] = (self._spec.get("tls") or {}).get("secretName", "")
        self._database: Final[Object] = self._spec.get("database") or {}
        self._ports: Final = [port for port in PORTS if port != "peer" or not self._database]

    def all(self, replicas: int, running: Object | None = None) -> Iterator[Object]:
        """Yields all the cluster's objects, including a stateful set of ``replicas`` pods. ``running`` is the
        existing stateful set."""
        settings = self._settings_config_map()
        yield self._annotate_schema(settings)
        yield self._make_object("v1", "ServiceAccount", automountServiceAccountToken=False)
        yield self._make_object("v1", "ConfigMap", f"{self.name}-founding")
        yield from self._rbac_objects(replicas)
        yield from self._services()
        yield self._make_object(
            "policy/v1",
            "PodDisruptionBudget",
            spec={
                "maxUnavailable": 1,
                "selector": {"matchLabels": selector(self.name)},
                EVICTION_POLICY: "AlwaysAllow",
            },
        )
        yield self._network_policy()
        content = json.dumps(settings["data"]).encode()
        running_pod = (running or {}).get("spec", {}).get("template", {}).get("spec", {})
        stateful_set = self._stateful_set(replicas, hashlib.sha256(content).hexdigest(), running_pod)
        yield self._annotate_schema(stateful_set)

    def _make_object(self, version: str, kind: str, name: str = "", **fields: object) -> Object:
        metadata: Object = {
            "name": name or self.name,
            "namespace": self.namespace,
            "labels": {**self._spec.get("commonLabels", {}), **_labels(self.name)},
            "ownerReferences": self._owners,
        }
        if annotations := self._spec.get("commonAnnotations"):
            metadata["annotations"] = dict(annotations)
        return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}

    def _annotate_schema(self, manifest: Object) -> Object:
        if self._database:
            manifest["metadata"].setdefault("annotations", {})[SCHEMA_ANNOTATION] = schema_of(self._spec)
        return manifest

    def _settings_config_map(self) -> Object:
        host = "[::]" if self._database else "0.0.0.0"  # `serve` listens on IPv4 and IPv6 for [::].
        lines = [f'{"listen" if port == "client" else port} = "{host}:{PORTS[port]}"' for port in self._ports]
        if self._secret:
            files = ("cert", "tls.crt"), ("key", "tls.key"), ("ca", "ca.crt")
            lines += [f'tls-{name} = "{TLS_FOLDER}/{file}"' for name, file in files]
        if self._spec.get("allowPlaintext"):
            lines.append("allow-plaintext = true")
        extra_settings = sorted((self._spec.get("settings") or {}).items())
        lines += [f"{name} = {json.dumps(value, separators=(',', ':'))}" for name, value in extra_settings]
        return self._make_object("v1", "ConfigMap", data={"quorate.toml": "\n".join([*lines, ""])})

    def _rbac_objects(self, replicas: int) -> Iterator[Object]:
        rules = [
            {
                "apiGroups": ["apps"],
                "resources": ["statefulsets"],
                "resourceNames": [self.name],
                "verbs": ["get"],
            },
            {
                "apiGroups": [""],
                "resources": ["configmaps"],
                "resourceNames": [f"{self.name}-founding"],
                "verbs": ["get", "patch"],
            },
        ]
        if not self._database:
            rules.append(
                {
                    "apiGroups": [""],
                    "resources": ["persistentvolumeclaims"],
                    "resourceNames": [f"data-{self.name}-{pod}" for pod in range(max(replicas, CLAIMS_MIN))],
                    "verbs": ["get", "patch"],
                }
            )
        group = "rbac.authorization.k8s.io"
        yield self._make_object(f"{group}/v1", "Role", rules=rules)
        yield self._make_object(
            f"{group}/v1",
            "RoleBinding",
            roleRef={"apiGroup": group, "kind": "Role", "name": self.name},
            subjects=[{"kind": "ServiceAccount", "name": self.name, "namespace": self.namespace}],
        )

    def _services(self) -> Iterator[Object]:
        client, *others = (
            {"name": port, "port": PORTS[port], "targetPort": port}
            for port in self._ports
            if port != "health"
        )
        for number in range(2, (self._spec.get("settings") or {}).get("processes", 1) + 1):  # For metrics.
            port = PORTS["admin"] + number - 1
            others.append({"name": f"admin-{number}", "port": port, "targetPort": port})
        pods = {"selector": selector(self.name)}
        headless = {**pods, "clusterIP": "None", "publishNotReadyAddresses": True}
        # Any pod may become active, so clients need all addresses. The addresses must stay published during a
        # database outage, when no pod is ready.
        yield self._make_object(
            "v1", "Service", spec={**(headless if self._database else pods), "ports": [client]}
        )
        nodes = self._make_object(
            "v1", "Service", f"{self.name}-nodes", spec={**headless, "ports": [client, *others]}
        )
        nodes["metadata"]["labels"][f"{GROUP}/nodes"] = "true"
        yield nodes

    def _network_policy(self) -> Object:
        everyone: list[Object] = [{"podSelector": {}}]
        nodes = [{"podSelector": {"matchLabels": selector(self.name)}}]
        clients: list[Object] = [{"podSelector": {"matchLabels": _CLIENT_LABELS}}]
        if self._home_namespace != self.namespace:
            home = {"matchLabels": {"kubernetes.io/metadata.name": self._home_namespace}}
            clients.append({"namespaceSelector": home, "podSelector": {"matchLabels": _CLIENT_LABELS}})
        return self._make_object(
            "networking.k8s.io/v1",
            "NetworkPolicy",
            spec={
                "podSelector": {"matchLabels": selector(self.name)},
                "policyTypes": ["Ingress"],
                "ingress": [
                    {"from": nodes, "ports": self._policy_ports("client", "peer")},
                    {"from": clients, "ports": self._policy_ports("client")},
                    {"from": self._spec.get("clients") or everyone, "ports": self._policy_ports("client")},
                    {"from": self._spec.get("monitoring") or everyone, "ports": self._policy_ports("admin")},
                ],
            },
        )

    def _policy_ports(self, *names: str) -> list[Object]:
        """Returns the ports to open in a network policy. Each port range covers the maximum number of
        processes in a pod, not just the current number. A process that is being removed still needs its port
        while it leaves the cluster."""
        if self._database:
            return [{"port": one} for one in names if one in self._ports]
        return [{"port": PORTS[one], "endPort": PORTS[one] + PROCESSES_MAX - 1} for one in names]

    # --- Pods -----------------------------------------------------------------------------------------------

    def _stateful_set(self, replicas: int, settings_hash: str, running_pod: Object) -> Object:
        spec, labels = self._spec, selector(self.name)
        volumes: list[Object] = [{"name": "settings", "configMap": {"name": self.name}}]
        if self._secret:
            volumes.append(_secret_volume(self._secret))
        restores = self._should_restore(replicas)
        if restores:
            claim = {"claimName": self._spec["restore"]["claimName"]}
            volumes.append({"name": "restore", "persistentVolumeClaim": claim})
        if self._database:
            volumes.append({"name": "data", "emptyDir": {}})
        if ca := self._database.get("ca"):
            # Not the whole secret, which may hold the CA's key.
            items = [{"key": ca.get("key", "ca.crt"), "path": "ca.crt"}]
            volumes.append({"name": "database", "secret": {"secretName": ca["secretName"], "items": items}})
        pod = {
            "serviceAccountName": self.name,
            "automountServiceAccountToken": True,
            "terminationGracePeriodSeconds": STOP_TIMEOUT_S
            if self._database
            else spec.get("stopSeconds", 3600),
            "volumes": volumes,
            "containers": [
                self._database_container(running_pod)
                if self._database
                else self._node_container(restores=restores)
            ],
            **spread_fields(spec, labels, running_pod),
        }
        metadata = {
            "labels": labels,
            "annotations": {f"{GROUP}/settings": settings_hash, **NO_PRUNE_ANNOTATIONS},
        }
        data = {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data"},
            "spec": _claim_spec(spec.get("storage") or {}),
        }
        return self._make_object(
            "apps/v1",
            "StatefulSet",
            spec={
                "replicas": replicas,
                "serviceName": f"{self.name}-nodes",
                "podManagementPolicy": "Parallel",
                "minReadySeconds": 10,
                "selector": {"matchLabels": labels},
                "template": pod_template(spec, metadata, pod),
                **({} if self._database else {"volumeClaimTemplates": [data]}),
            },
        )

    def _should_restore(self, replicas: int) -> bool:
        """Whether the pod restores a backup at startup. That happens only while the cluster has a single pod,
        because further pods could not mount the backup's volume. They join the cluster later."""
        return replicas == 1 and bool(self._spec.get("restore"))

    def _node_container(self, *, restores: bool) -> Object:
        """The container of a Raft node."""
        hosts = f"--hosts={self._host('{pod}')}"
        zone = {"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}
        host = {"fieldRef": {"fieldPath": "spec.nodeName"}}
        founders = initial_member_count(self._spec)
        file = (self._spec.get("restore") or {}).get("file")
        backup = f"/restore/{file}" if file else "/restore"
        restore_flags = [f"--restore={backup}"] if restores else []
        variables: list[Object] = [
            {"name": "ZONE", "valueFrom": zone},
            {"name": "KUBERNETES_NODE_NAME", "valueFrom": host},
        ]
        container = self._container(
            ["kubernetes", "node", hosts, f"--founders={founders}", "--zone=$(ZONE)", *restore_flags],
            variables,
        )
        container["lifecycle"] = {"preStop": {"exec": {"command": ["quorate", "kubernetes", "leave", hosts]}}}
        if restores:
            container["volumeMounts"].append({"name": "restore", "mountPath": "/restore"})
        return container

    def _database_container(self, running_pod: Object) -> Object:
        """The container of a process whose data is in a database."""
        database = self._database
        flags = ("failover", "database-failover"), ("takeover", "takeover")
        url = {"secretKeyRef": {"name": database["secretName"], "key": database.get("key", "url")}}
        command = ["kubernetes", "serve", f"--hosts={self._host('{pod}')}"]
        for running in running_pod.get("containers", ()):
            # The resource may pin an image of release 1.3, which lacks that command.
            if running["image"] == self._spec.get("image") and running["args"][0] == "serve":
                command = ["serve", "--name=$(POD)", f"--advertise={self._host('$(POD)')}:{PORTS['client']}"]
        container = self._container(
            [
                *command,
                "--config=/etc/quorate/quorate.toml",
                "--data=/var/lib/quorate/cache",
                f"--database-schema={schema_of(self._spec)}",
                *(f"--{flag}={database[name]}" for name, flag in flags if name in database),
            ],
            [{"name": DATABASE_VARIABLE, "valueFrom": url}],
        )
        # A rolling update or a drain stops the next pod as soon as this pod is ready. So delay readiness
        # until DNS caches have this pod's address.
        container["readinessProbe"]["initialDelaySeconds"] = _DNS_CACHE_S
        if database.get("ca"):
            container["env"] += [
                {"name": "PGSSLMODE", "value": "verify-full"},
                {"name": "PGSSLROOTCERT", "value": f"{_DATABASE_FOLDER}/ca.crt"},
            ]
            mount = {"name": "database", "mountPath": _DATABASE_FOLDER, "readOnly": True}
            container["volumeMounts"].append(mount)
        return container

    def _host(self, pod: str) -> str:
        return f"{pod}.{self.name}-nodes.{self.namespace}.svc"

    def _container(self, arguments: list[str], variables: list[Object]) -> Object:
        mounts: list[Object] = [
            {"name": "data", "mountPath": "/var/lib/quorate"},
            {
                "name": "settings",
                "mountPath": "/etc/quorate/quorate.toml",
                "subPath": "quorate.toml",
                "readOnly": True,
            },
        ]
        if self._secret:
            mounts.append(_TLS_MOUNT)
        return {
            "name": "node",
            "image": self._image,
            "imagePullPolicy": "IfNotPresent",
            "args": arguments,
            "env": [
                {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                # The service refuses connections while no pod is ready, so list this pod's own address, too.
                *self._environment(self._host("$(POD)")),
                *variables,
            ],
            "ports": [{"name": name, "containerPort": PORTS[name]} for name in self._ports],
            "startupProbe": _probe(
                "/livez", periodSeconds=5, failureThreshold=240, terminationGracePeriodSeconds=STOP_TIMEOUT_S
            ),
            "livenessProbe": _probe(
                "/livez",
                periodSeconds=15,
                timeoutSeconds=10,
                failureThreshold=4,
                terminationGracePeriodSeconds=STOP_TIMEOUT_S,
            ),
            "readinessProbe": _probe("/readyz", periodSeconds=5, timeoutSeconds=5, failureThreshold=2),
            "resources": self._spec.get("resources")
            or {"requests": {"cpu": "500m", "memory": "512Mi"}, "limits": {"memory": "2Gi"}},
            "volumeMounts": mounts,
        }

    def _environment(self, *first_hosts: str) -> list[Object]:
        """Returns the environment variables that tell the ``quorate`` command in a container how to reach the
        cluster. The command tries ``first_hosts`` first, and then the cluster's service."""
        scheme = "quorates" if self._secret else "quorate"
        hosts = (*first_hosts, f"{self.name}.{self.namespace}.svc")
        url = f"{scheme}://" + ",".join(f"{host}:{PORTS['client']}" for host in hosts)
        files = (("CA", "ca.crt"), ("CERT", "tls.crt"), ("KEY", "tls.key")) if self._secret else ()
        return [
            {"name": "QUORATE_URL", "value": url},
            *({"name": f"QUORATE_TLS_{name}", "value": f"{TLS_FOLDER}/{file}"} for name, file in files),
        ]

    # --- Backups --------------------------------------------------------------------------------------------

    def backup_objects(self, backup: Object) -> Iterator[Object]:
        """Yields the two objects of a ``Backup`` resource. The first is a volume claim, which outlives the
        resource. The second is the Job or CronJob that saves backups to that volume."""
        spec, name = backup["spec"], backup["metadata"]["name"]
        claim = self._make_object("v1", "PersistentVolumeClaim", f"{name}-backup", spec=_claim_spec(spec))
        del claim["metadata"]["ownerReferences"]
        claim["metadata"].setdefault("annotations", {}).update(NO_PRUNE_ANNOTATIONS)
        yield claim
        settings = {**self._spec, "nodeSelector": {}}  # See `backup_affinity`.
        pod = pod_template(
            settings, {"labels": _CLIENT_LABELS}, self._backup_pod_spec(f"{name}-backup", spec)
        )
        job: Object = {"backoffLimit": 4, "activeDeadlineSeconds": _BACKUP_DEADLINE_S, "template": pod}
        if spec.get("schedule"):
            workload = self._make_object(
                "batch/v1",
                "CronJob",
                f"{name}-backup",
                spec={
                    "schedule": spec["schedule"],
                    "concurrencyPolicy": "Forbid",
                    "startingDeadlineSeconds": 3600,
                    "jobTemplate": {"spec": job},
                },
            )
        else:
            workload = self._make_object("batch/v1", "Job", f"{name}-backup", spec=job)
        workload["metadata"]["ownerReferences"] = owner_references(backup)
        yield workload

    def _backup_pod_spec(self, claim: str, spec: Object) -> Object:
        """The pod that saves a backup."""
        volumes: list[Object] = [{"name": "backups", "persistentVolumeClaim": {"claimName": claim}}]
        mounts: list[Object] = [{"name": "backups", "mountPath": "/backups"}]
        if self._secret:
            volumes.append(_secret_volume(self._secret))
            mounts.append(_TLS_MOUNT)
        # A restored ``Backup`` without a schedule saves again, which must not delete the original backup.
        keep = ["--keep", str(spec.get("keep", 7))] if spec.get("schedule") else []
        container = {
            "name": "backup",
            "image": self._image,
            "imagePullPolicy": "IfNotPresent",
            "args": ["snapshot", "save", "/backups", *keep, "--wait", "5m"],
            "env": self._environment(),
            "volumeMounts": mounts,
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "512Mi"}},
        }
        pod = {
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "containers": [container],
            "volumes": volumes,
        }
        affinity = backup_affinity(self._spec)
        return {**pod, "affinity": affinity} if affinity else pod


_TLS_MOUNT: Final[Object] = {"name": "tls", "mountPath": TLS_FOLDER, "readOnly": True}


def _secret_volume(name: str) -> Object:
    return {"name": "tls", "secret": {"secretName": name, "defaultMode": 0o440}}


def _claim_spec(storage: Object) -> Object:
    spec: Object = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": storage.get("size", "10Gi")}},
    }
    return {**spec, "storageClassName": storage["className"]} if storage.get("className") else spec


def _probe(path: str, **times: int) -> Object:
    return {"httpGet": {"path": path, "port": "health"}, **times}
