"""A real API server of Kubernetes, with etcd and the controller manager.

They run in namespaces of Linux that this process has to itself; see :func:`alone`.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from quorate.ops.nodes.issuing import create_ca, create_node

Object = dict[str, Any]
ADDRESS = "10.244.0.1"
PORT = 6443
URL = f"https://{ADDRESS}:{PORT}"
TOKEN = "administrator"
SERVERS = ("etcd", "kube-apiserver", "kube-controller-manager")
_ALONE = "QUORATE_TRIAL_ALONE"


def alone(module: str) -> None:
    """Runs a module again in new namespaces, so that its servers are reachable from there only, and end with
    it. Returns in the second run."""
    if _ALONE in os.environ:
        for line in (
            "mount -t tmpfs tmpfs /run",
            "ip link set lo up",
            "ip link add br0 type bridge",
            f"ip addr add {ADDRESS}/16 dev br0",
            "ip link set br0 up",
        ):
            subprocess.run(line.split(), check=True)
        return
    command = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    environment = {**os.environ, _ALONE: "1"}
    os.execvpe("unshare", [*command, sys.executable, "-m", module, *sys.argv[1:]], environment)


class Client:
    """The API, as an administrator."""

    def __init__(self, ca: Path, url: str = URL) -> None:
        self._url = url
        self._tls = ssl.create_default_context(cafile=str(ca))

    def __call__(self, method: str, path: str, body: Object | None = None, media: str = "json") -> Object:
        """Raises urllib.error.URLError, whose kind HTTPError has the ``code`` of a refusal."""
        found: Object = json.loads(self.text(method, path, body, media))
        return found

    def text(self, method: str, path: str, body: Object | None = None, media: str = "json") -> str:
        """The answer to a request, not parsed."""
        headers = {"authorization": f"Bearer {TOKEN}", "content-type": f"application/{media}"}
        content = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self._url}{path}", content, headers, method=method)
        with urllib.request.urlopen(request, timeout=10, context=self._tls) as answer:
            return answer.read().decode()


class Servers:
    """The servers. Their data and logs are in ``folder``."""

    def __init__(self, folder: Path, stores: Sequence[str] = ("http://127.0.0.1:2379",)) -> None:
        """``stores``: the URLs of etcd, or of what takes its place."""
        self.folder = folder
        self.stores = stores
        self.url = URL
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.certificates = folder / "certificates"
        self.config = folder / "kubeconfig"

    @contextlib.contextmanager
    def serving(self, names: Sequence[str] = SERVERS) -> Iterator[Servers]:
        self._prepare()
        try:
            self.api = Client(self.certificates / "ca.crt", self.url)
            for name in names:
                self.start(name)
            yield self
        finally:
            for name in reversed(list(self.running)):
                self.stop(name, signal.SIGKILL)

    def run(self, *command: str, given: str | None = None, fails: bool = False) -> str:
        """Runs a command, with kubectl's settings. Returns what it prints, warnings included."""
        homes = {f"HELM_{kind}_HOME": str(self.folder) for kind in ("CONFIG", "CACHE", "DATA")}
        done = subprocess.run(
            command,
            env={**os.environ, **homes, "KUBECONFIG": str(self.config), "KUBECACHEDIR": str(self.folder)},
            input=given,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        assert (done.returncode != 0) == fails, f"{' '.join(command)}: {done.stdout}"
        return done.stdout

    # --- The programs ---------------------------------------------------------------------------------------

    def _prepare(self) -> None:
        create_ca(self.certificates, 7)
        create_node(self.certificates, "server", (ADDRESS, "kubernetes.default.svc"), 7)
        (self.folder / "tokens").write_text(f'{TOKEN},administrator,1,"system:masters"\n')
        server = {"server": self.url, "certificate-authority": self._file("ca.crt")}
        self.config.write_text(
            json.dumps(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "current-context": "here",
                    "clusters": [{"name": "here", "cluster": server}],
                    "users": [{"name": "administrator", "user": {"token": TOKEN}}],
                    "contexts": [{"name": "here", "context": {"cluster": "here", "user": "administrator"}}],
                }
            )
        )

    def _file(self, name: str) -> str:
        return str(self.certificates / name)

    def _options(self, name: str) -> list[str]:
        if name == "etcd":
            return [f"--data-dir={self.folder / 'etcd'}", "--unsafe-no-fsync", "--log-level=warn"]
        if name == "kube-apiserver":
            return [
                f"--etcd-servers={','.join(self.stores)}",
                f"--secure-port={PORT}",
                f"--advertise-address={ADDRESS}",
                f"--tls-cert-file={self._file('server.crt')}",
                f"--tls-private-key-file={self._file('server.key')}",
                "--service-account-issuer=https://kubernetes.default.svc",
                f"--service-account-key-file={self._file('server.crt')}",
                f"--service-account-signing-key-file={self._file('server.key')}",
                "--authorization-mode=RBAC",
                f"--token-auth-file={self.folder / 'tokens'}",
                "--service-cluster-ip-range=10.96.0.0/16",
                f"--cert-dir={self.folder / 'own'}",
            ]
        return [
            f"--kubeconfig={self.config}",
            f"--root-ca-file={self._file('ca.crt')}",
            f"--service-account-private-key-file={self._file('server.key')}",
            "--use-service-account-credentials",
            "--leader-elect=false",
            f"--cert-dir={self.folder / 'own'}",
            "--controllers=*,-node-lifecycle-controller",
        ]

    def start(self, name: str, *more: str) -> None:
        """Starts a program and waits until it serves."""
        with (self.folder / f"{name}.log").open("ab") as log:
            self.running[name] = subprocess.Popen(
                [name, *self._options(name), *more], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        if name == "kube-apiserver":
            deadline = time.monotonic() + 120
            while not self._is_ready():
                assert time.monotonic() < deadline, f"{name} is not ready: see {self.folder}/{name}.log"
                assert self.running[name].poll() is None, f"{name} has ended: see {self.folder}/{name}.log"
                time.sleep(0.5)

    def _is_ready(self) -> bool:
        """The controller manager exits unless the API server passes this check within 10 s."""
        try:
            return self.api.text("GET", "/healthz") == "ok"
        except OSError:
            return False

    def stop(self, name: str, number: int) -> None:
        process = self.running.pop(name)
        process.send_signal(number)
        process.wait()

    def kubectl(self, *arguments: str, given: str | None = None) -> str:
        return self.run("kubectl", *arguments, given=given)
