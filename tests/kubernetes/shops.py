"""Quorate clusters on real kubelets, operated as the manual says: with the chart, or with the controller."""

from __future__ import annotations

import abc
import contextlib
import itertools
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from quorate.ops.kubernetes.objects import VERSION
from quorate.ops.nodes.issuing import create_ca, create_node
from tests.helpers.devprocess import ROOT
from tests.helpers.waiting import GUARD_S
from tests.kubernetes.kubelets import HOSTS, PODS_S, Kubelets, until
from tests.kubernetes.manual import manual
from tests.kubernetes.servers import Object

CHARTS = "ops/deploy/helm"
SAFE_HOST = {"kubernetes.io/hostname": HOSTS[0]}
"""Selects the host of clients and controllers, which no test switches off."""
SMALL = {"resources": {"requests": {"cpu": "50m", "memory": "128Mi"}}, "settings": {"groups": 2}}
RESTRICTED = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}
"""The security context of a container."""
_numbers = itertools.count()


class Namespace:
    """A namespace under the Pod Security level ``restricted``, with a CA in ``folder``."""

    def __init__(self, kubelets: Kubelets, name: str, folder: Path) -> None:
        self.kubelets, self.name, self.folder = kubelets, name, folder
        self.certificates = folder / "certs"

    @contextlib.contextmanager
    def created(self) -> Iterator[Namespace]:
        self.kubectl("create", "namespace", self.name)
        try:
            self.kubectl("label", "namespace", self.name, "pod-security.kubernetes.io/enforce=restricted")
            create_ca(self.certificates, 3650)
            self.certify("shop")
            until(lambda: self.get("serviceaccount", "default"))
            yield self
        finally:
            # With `--now`, no pod outlives its test by a long grace period.
            owners = "deployments,replicasets,cronjobs,jobs,statefulsets"
            self.kubectl("delete", owners, "--all", "--cascade=orphan")
            self.kubectl("delete", "pods", "--all", "--now", "--wait=false")
            self.kubectl("delete", "namespace", self.name, "--wait=false")

    def kubectl(self, *words: object, given: str = "") -> str:
        return self.kubelets.kubectl("-n", self.name, *words, given=given)

    def get(self, *words: object) -> Object:
        return self.kubelets.get("-n", self.name, *words)

    def apply(self, version: str, kind: str, name: str, **fields: object) -> None:
        wanted = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}
        self.kubectl("apply", "-f", "-", given=json.dumps(wanted))

    def secret(self, name: str, data: dict[str, str]) -> None:
        self.apply("v1", "Secret", name, stringData=data)

    def certify(self, cluster: str) -> None:
        """Creates a cluster's certificate, in the Secret ``CLUSTER-tls``."""
        hosts = f"{cluster}.{self.name}.svc", f"*.{cluster}-nodes.{self.name}.svc"
        create_node(self.certificates, cluster, hosts, 365)
        files = {"ca.crt": "ca.crt", "tls.crt": f"{cluster}.crt", "tls.key": f"{cluster}.key"}
        self.secret(
            f"{cluster}-tls", {key: (self.certificates / one).read_text() for key, one in files.items()}
        )

    def helm(self, name: str, chart: Path, values: Object) -> None:
        """Installs or upgrades a release."""
        command = "helm", "-n", self.name, "upgrade", "--install", "--skip-crds", name, chart, "-f", "-"
        self.kubelets.script("run", *command, given=json.dumps(values))

    def wait(self, *words: object) -> None:
        """Runs ``kubectl wait``."""
        done = self.kubelets.attempt(
            "run", "kubectl", "-n", self.name, "wait", *words, f"--timeout={PODS_S}s"
        )
        assert done.returncode == 0, done.stderr + self.report()

    def follow(self, commands: str) -> str:
        """Runs the manual's shell commands in this namespace, and in the folder that has ``certs``."""
        script = f"cd {self.folder}; PATH=$PATH:{Path(sys.executable).parent}\n{self.own(commands)}"
        return self.kubelets.script("run", "bash", "-euo", "pipefail", "-c", script)

    def own(self, example: str) -> str:
        """An example from the manual, with this namespace and the tested image."""
        return re.sub(r"REGISTRY/quorate(:TAG)?", "quorate:test", re.sub(r"\bprod\b", self.name, example))

    def log(self, pod: str) -> str:
        """A pod's log; empty if it has not started."""
        return self.kubelets.attempt("run", "kubectl", "-n", self.name, "logs", pod).stdout

    def report(self) -> str:
        """The pods, the warnings and the end of each log, for the message of a failure."""
        parts = [self.kubectl("get", "pods", "-owide"), self.kubectl("events", "--types=Warning")]
        for pod in self.kubectl("get", "pods", "-oname").split():
            parts += [f"--- {pod}", *self.log(pod).splitlines()[-25:]]
        return "\n".join(parts)

    def run(self, name: str, container: Object, tag: str = "test") -> None:
        """Starts a pod of Quorate's image, with the certificate."""
        files = {"CA": "ca.crt", "CERT": "tls.crt", "KEY": "tls.key"}
        tls = [{"name": f"QUORATE_TLS_{kind}", "value": f"/tls/{file}"} for kind, file in files.items()]
        container = {
            **container,
            "name": "program",
            "image": f"quorate:{tag}",
            "env": [*tls, *container.get("env", ())],
            "securityContext": RESTRICTED,
            "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
        }
        spec = {
            "restartPolicy": "Never",
            "nodeSelector": SAFE_HOST,
            "containers": [container],
            "volumes": [{"name": "tls", "secret": {"secretName": "shop-tls"}}],
        }
        self.apply("v1", "Pod", name, spec=spec)


class Client:
    """A pod that runs ``counting.py``."""

    def __init__(self, namespace: Namespace) -> None:
        self.namespace, self.name = namespace, f"client-{next(_numbers)}"

    def phase(self) -> str:
        return str(self.namespace.get("pod", self.name)["status"]["phase"])

    def count(self) -> int:
        """The last acknowledged count. Fails if the program has found a broken promise."""
        log = self.namespace.log(self.name)
        # A slow restart, as of one of two pods, makes the client warn. That breaks no promise.
        counts = [line for line in log.splitlines() if not line.startswith("quorate: calls wait because")]
        assert all(map(str.isdecimal, counts)), log[-4000:] + self.namespace.report()
        return int(counts[-1]) if counts else 0

    def counts_on(self) -> int:
        """Waits for a count that the program has requested after this call began, and returns it."""
        before = self.count()
        return int(until(lambda: (now := self.count()) > before + 1 and now, self.namespace.report))


class Shop(abc.ABC):
    """A Quorate cluster. Its ``values`` have the same names in the chart and in the resource ``Cluster``."""

    def __init__(self, namespace: Namespace, name: str = "shop") -> None:
        self.namespace, self.name = namespace, name
        self.values: Object = {**SMALL, "tls": {"secretName": f"{name}-tls"}, "replicas": 3}
        self.values["separateHosts"] = "preferred"  # Tests run more pods than there are hosts.
        self.release, self.tag = ROOT, "test"

    @abc.abstractmethod
    def apply(self, **values: object) -> None:
        """Creates the cluster, or changes some of its values."""

    def back_up(self) -> None:
        """Saves a backup to the claim ``shop-backup``, and waits for it."""
        assert ".backup" in self.namespace.follow(manual("--from=cronjob/"))

    @abc.abstractmethod
    def restore(self, claim: str) -> None:
        """Creates the cluster from a backup, and waits for it."""

    @abc.abstractmethod
    def remove(self) -> None:
        """Removes the cluster, and waits until its pods have stopped."""

    def use(self, release: Path, tag: str) -> None:
        """Installs a release's chart and image, or upgrades to them, and waits for the pods."""
        self.release, self.tag = release, tag
        self.change()

    def change(self, **values: object) -> None:
        self.apply(**values)
        self.settle()

    def pods(self) -> dict[str, Object]:
        labels = f"app.kubernetes.io/name=quorate,app.kubernetes.io/instance={self.name}"
        found = self.namespace.get("pods", "-l", labels).get("items", ())
        return {pod["metadata"]["name"]: pod for pod in found}

    def uids(self) -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.pods().items()}

    def restarts(self) -> list[int]:
        statuses = (pod["status"].get("containerStatuses", ()) for pod in self.pods().values())
        return [one["restartCount"] for found in statuses for one in found]

    def processes(self, pod: str) -> list[Path]:
        """The folders in /proc of the processes in a pod's container."""
        [status] = self.pods()[pod]["status"]["containerStatuses"]
        return self.namespace.kubelets.processes(status["containerID"].rpartition("/")[2])

    def names(self) -> list[str]:
        """The pods that the cluster should have."""
        return [f"{self.name}-{ordinal}" for ordinal in range(self.values["replicas"])]

    def is_settled(self) -> bool:
        """Whether exactly the wanted pods exist, and are ready with the wanted image and template."""
        found = self.namespace.get("statefulset", self.name)
        status, count = found.get("status", {}), self.values["replicas"]
        if not found or status.get("observedGeneration") != found["metadata"]["generation"]:
            return False
        if any(status.get(field) != count for field in ("replicas", "readyReplicas", "updatedReplicas")):
            return False
        pods = self.pods()
        return sorted(pods) == self.names() and all(
            "deletionTimestamp" not in pod["metadata"]
            and pod["spec"]["containers"][0]["image"] == f"quorate:{self.tag}"
            and conditions(pod).get("Ready") == "True"
            for pod in pods.values()
        )

    def settle(self) -> None:
        until(self.is_settled, self.namespace.report)

    def quorate(self, *words: object) -> str:
        """Runs a command in the first pod."""
        return self.namespace.kubectl("exec", f"{self.name}-0", "--", "quorate", *words)

    def members(self) -> dict[str, str]:
        """The state of each node."""
        return {
            node["name"]: node["state"] for node in json.loads(self.quorate("member", "ls", "-w", "json"))
        }

    def heal(self) -> None:
        """Waits until the wanted pods are the members, and the cluster reports no problem."""
        self.settle()
        command = "kubectl", "-n", self.namespace.name, "exec", f"{self.name}-0", "--", "quorate", "status"

        def status() -> tuple[int, str]:
            done = self.namespace.kubelets.attempt("run", *command, "--replicas")
            return done.returncode, done.stdout + done.stderr

        until(lambda: status()[0] == 0, status)
        until(lambda: self.members() == dict.fromkeys(self.names(), "active"), self.members)

    def level(self) -> int:
        """The feature level."""
        return int(json.loads(self.quorate("status", "-w", "json"))["level"])

    def has_access_control(self) -> bool:
        return bool(json.loads(self.quorate("access", "show", "-w", "json"))["on"])

    def counter(self) -> int:
        return int(self.quorate("counter", "get", "turns"))

    @contextlib.contextmanager
    def in_use(self) -> Iterator[Client]:
        """Runs a client pod during the block. It must keep its lock, and lose or double no count."""
        namespace, client = self.namespace, Client(self.namespace)
        variables = {"QUORATE_URL": f"quorates://{self.name}.{namespace.name}.svc:7400", "SESSION_S": GUARD_S}
        container = {
            "command": ["python", "-c", Path(__file__).with_name("counting.py").read_text()],
            "env": [{"name": name, "value": str(value)} for name, value in variables.items()],
        }
        namespace.run(client.name, container, self.tag)
        try:
            client.counts_on()
            yield client
            client.counts_on()
            # The program may exit before this command, which then fails.
            stop = "exec", client.name, "--", "sh", "-c", "kill 1"
            namespace.kubelets.attempt("run", "kubectl", "-n", namespace.name, *stop)
            until(lambda: client.phase() != "Running", namespace.report)
            assert client.phase() == "Succeeded", namespace.report()
            assert self.counter() == client.count()
        finally:
            namespace.kubectl("delete", "pod", client.name, "--now")


class ChartShop(Shop):
    def apply(self, **values: object) -> None:
        self.values |= values
        own = {"image": {"tag": self.tag}, "backup": {"schedule": "@yearly"}}
        self.namespace.helm(self.name, self.release / CHARTS / "quorate", {**self.values, **own})

    def restore(self, claim: str) -> None:
        self.change(replicas=1, restore={"claimName": claim})
        del self.values["restore"]
        self.change(replicas=3)

    def remove(self) -> None:
        self.namespace.kubelets.script("run", "helm", "-n", self.namespace.name, "uninstall", self.name)
        until(lambda: not self.pods(), self.namespace.report)


class ControllerShop(Shop):
    def use(self, release: Path, tag: str) -> None:
        """The cluster names no image, so it follows the controller's."""
        self.install_controller(release, tag)
        super().use(release, tag)

    def install_controller(self, release: Path, tag: str) -> None:
        chart = release / CHARTS / "quorate-controller"
        self.namespace.kubectl("apply", "--server-side", "--force-conflicts", "-f", chart / "crds")
        self.namespace.wait("crd", "--all", "--for=condition=Established")
        values = {"image": {"tag": tag}, "tls": {"secretName": "shop-tls"}, "nodeSelector": SAFE_HOST}
        self.namespace.helm("quorate-controller", chart, values)

    def apply(self, **values: object) -> None:
        self.values |= values
        self.namespace.apply(VERSION, "Cluster", self.name, spec=self.values)

    def resource(self) -> Object:
        return self.namespace.get("clusters.quorate.internal", self.name)

    def is_settled(self) -> bool:
        found = self.resource()
        return (
            found.get("status", {}).get("observedGeneration") == found["metadata"]["generation"]
            and {"Ready": "True", "Scaling": "False"}.items() <= conditions(found).items()
            and super().is_settled()
        )

    def back_up(self) -> None:
        self.namespace.apply(VERSION, "Backup", "shop", spec={"cluster": self.name, "schedule": "@yearly"})
        until(lambda: self.namespace.get("cronjob", "shop-backup"), self.namespace.report)
        super().back_up()

    def restore(self, claim: str) -> None:
        self.change(restore={"claimName": claim})

    def remove(self) -> None:
        self.namespace.kubectl("delete", "clusters.quorate.internal", self.name)
        until(lambda: not self.pods(), self.namespace.report)


def conditions(found: Object) -> dict[str, str]:
    """The status of each of an object's conditions."""
    return {one["type"]: one["status"] for one in found.get("status", {}).get("conditions", ())}
