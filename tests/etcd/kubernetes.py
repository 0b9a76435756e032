"""An API server of Kubernetes that keeps its objects in the cluster.

Callers create, change and delete objects, while nodes are killed and come back, once all of them. What the
API server has answered must be there afterwards, and watches must have told all of it, in its order.
"""

from __future__ import annotations

import http.client
import json
import signal
import ssl
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from pathlib import Path
from typing import Any

from quorate.bench.harness.nodes.cluster import NAMES
from tests.etcd.installing import provide
from tests.etcd.nodes import EtcdNodes, etcd_nodes
from tests.kubernetes.servers import ADDRESS, PORT, TOKEN, Servers, alone

Object = dict[str, Any]
PROGRAMS = ("kube-apiserver", "kubectl")
PACKAGES = ("kubernetes-server", "kubernetes-client")
SPACE = "trial"
PATH = f"/api/v1/namespaces/{SPACE}/configmaps"
CALLERS = 8
WATCHES = 3
LAST = "last"
RETRY_S = 0.2
CALL_S = 90.0
"""Longer than the API server's own limit."""
IDLE_S = 30.0
"""The API server closes connections that were idle for longer than that."""


class Api:
    """A connection to the API server, for one thread."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._connection = http.client.HTTPSConnection(ADDRESS, PORT, timeout=CALL_S, context=tls)
        self._used = time.monotonic()

    def begin(self, method: str, path: str, body: Object | None = None) -> http.client.HTTPResponse:
        now = time.monotonic()
        if now > self._used + IDLE_S:
            self._connection.close()  # The next request opens it again.
        self._used = now
        headers = {"authorization": f"Bearer {TOKEN}", "content-type": "application/json"}
        self._connection.request(method, path, None if body is None else json.dumps(body), headers)
        return self._connection.getresponse()

    def __call__(self, method: str, path: str, body: Object | None = None) -> tuple[int, Object]:
        answer = self.begin(method, path, body)
        return answer.status, json.loads(answer.read())


class Watch(threading.Thread):
    """Follows all objects from a version on, until the last one."""

    def __init__(self, api: Api, version: str) -> None:
        super().__init__(daemon=True)
        self._api = api
        self._version = version
        self.events: list[tuple[str, str, int]] = []
        """Kind, name and version."""
        self.end = "it goes on"

    def run(self) -> None:
        answer = self._api.begin("GET", f"{PATH}?watch=1&timeoutSeconds=7200&resourceVersion={self._version}")
        for line in answer:
            event = json.loads(line)
            if event["type"] == "ERROR":
                self.end = str(event["object"])
                return
            metadata = event["object"]["metadata"]
            self.events.append((event["type"], metadata["name"], int(metadata["resourceVersion"])))
            if metadata["name"] == LAST:
                self.end = ""
                return
        self.end = "the API server has ended it"


class Trial:
    """The objects that callers have made."""

    def __init__(self, servers: Servers, nodes: EtcdNodes, count: int) -> None:
        self.nodes = nodes
        self.servers = servers
        self.count = count
        self._tls = ssl.create_default_context(cafile=str(servers.certificates / "ca.crt"))
        self._local = threading.local()
        self._began = time.monotonic()
        self.objects: dict[str, Object] = {}
        """Those that exist."""
        self.told: dict[str, list[tuple[str, int]]] = defaultdict(list)
        """What was done with each: kind and version; 0: unknown."""
        self.repeated = 0

    def did(self, what: str) -> None:
        print(f"{time.monotonic() - self._began:5.0f} s  {what}", flush=True)

    def connect(self) -> Api:
        return Api(self._tls)

    def _call(self, method: str, path: str, body: Object | None = None) -> tuple[int, Object, bool]:
        """Calls until the API server neither fails nor is too busy. Also returns whether it did before: then
        the call may have had its effect already."""
        if not hasattr(self._local, "api"):
            self._local.api = self.connect()
        is_repeated = False
        while True:
            status, found = self._local.api(method, path, body)
            if status < HTTPStatus.INTERNAL_SERVER_ERROR and status != HTTPStatus.TOO_MANY_REQUESTS:
                return status, found, is_repeated
            is_repeated = True
            self.repeated += 1
            time.sleep(RETRY_S)

    # --- Steps ----------------------------------------------------------------------------------------------

    def create(self, name: str) -> None:
        data = {"state": "new", "text": name * 30}
        status, found, is_repeated = self._call("POST", PATH, {"metadata": {"name": name}, "data": data})
        if status == HTTPStatus.CONFLICT and is_repeated:
            status, found, _ = self._call("GET", f"{PATH}/{name}")
        assert status in (HTTPStatus.OK, HTTPStatus.CREATED), found
        self._keep("ADDED", name, found)

    def change(self, name: str, state: str) -> None:
        wanted = {**self.objects[name], "data": {**self.objects[name]["data"], "state": state}}
        status, found, is_repeated = self._call("PUT", f"{PATH}/{name}", wanted)
        if status == HTTPStatus.CONFLICT and is_repeated:
            status, found, _ = self._call("GET", f"{PATH}/{name}")
        assert status == HTTPStatus.OK, found
        assert found["data"]["state"] == state, f"{found} should have the state {state}"
        self._keep("MODIFIED", name, found)

    def delete(self, name: str) -> None:
        status, found, is_repeated = self._call("DELETE", f"{PATH}/{name}")
        assert status == HTTPStatus.OK or (status == HTTPStatus.NOT_FOUND and is_repeated), found
        del self.objects[name]
        self.told[name].append(("DELETED", 0))

    def _keep(self, kind: str, name: str, found: Object) -> None:
        self.objects[name] = found
        self.told[name].append((kind, int(found["metadata"]["resourceVersion"])))

    def all(self, step: Callable[[str], None], names: list[str], *lost: str) -> None:
        """Takes a step for all these objects. Nodes are killed after a third of them, and come back."""
        with ThreadPoolExecutor(CALLERS) as callers:
            taken = [callers.submit(step, name) for name in names]
            taken[len(names) // 3].result()
            self.nodes.kill(*lost)
            if len(lost) < len(NAMES):
                taken[len(names) // 2].result()
            self.nodes.serve(*lost)
            for one in taken:
                one.result()

    def restart(self) -> None:
        """Starts the API server again, which has everything to read."""
        self.servers.stop("kube-apiserver", signal.SIGKILL)
        self.servers.start("kube-apiserver")
        self._local = threading.local()

    def compare(self) -> None:
        """Compares all objects with those that the API server lists."""
        status, found, _ = self._call("GET", PATH)
        assert status == HTTPStatus.OK, found
        listed = {one["metadata"]["name"]: one for one in found["items"]}
        assert listed.keys() == self.objects.keys(), listed.keys() ^ self.objects.keys()
        for name, one in self.objects.items():
            assert listed[name]["data"] == one["data"], f"{listed[name]} should be {one}"
            assert listed[name]["metadata"] == one["metadata"], f"{listed[name]} should be {one}"
        assert self.servers.kubectl("-n", SPACE, "get", "configmaps", "-o", "name").count("\n") == len(listed)
        self.did(f"all {len(listed)} objects are there")

    def judge(self, watch: Watch) -> None:
        """Compares what a watch has told with what was done."""
        watch.join(CALL_S)
        assert not watch.end, f"a watch has ended after {len(watch.events)} events: {watch.end}"
        versions = [version for _, _, version in watch.events]
        assert versions == sorted(set(versions)), "a watch went back"
        seen: dict[str, list[tuple[str, int]]] = defaultdict(list)
        for kind, name, version in watch.events:
            seen[name].append((kind, 0 if kind == "DELETED" else version))
        for name, told in self.told.items():
            assert seen[name] == told, f"a watch has seen {seen[name]} of {name} instead of {told}"


def prepare() -> None:
    """Installs the API server, and goes on where only this process's programs are."""
    provide(PROGRAMS, PACKAGES)
    alone("tests.etcd")


def run(folder: Path, count: int) -> None:
    """Keeps ``count`` objects."""
    with etcd_nodes(folder) as nodes:
        stores = [f"http://{address}" for address in nodes.addresses()]
        with Servers(folder, stores).serving(PROGRAMS[:1]) as servers:
            trial = Trial(servers, nodes, count)
            servers.kubectl("create", "namespace", SPACE)
            _, found = trial.connect()("GET", PATH)
            watches = [Watch(trial.connect(), found["metadata"]["resourceVersion"]) for _ in range(WATCHES)]
            for watch in watches:
                watch.start()
            names = [f"object-{number}" for number in range(count)]
            trial.all(trial.create, names, "n1")
            trial.did("all are created; the first node was lost meanwhile")
            trial.all(lambda name: trial.change(name, "changed"), names, "n2")
            trial.did("all are changed; the second node was lost meanwhile")
            trial.compare()
            trial.all(lambda name: trial.change(name, "changed again"), names, *NAMES)
            trial.did("all are changed again; all nodes were lost at once meanwhile")
            trial.compare()
            trial.all(trial.delete, names[::2], "n3")
            trial.did("half of them are deleted; the third node was lost meanwhile")
            trial.create(LAST)
            for watch in watches:
                trial.judge(watch)
            trial.did(f"{WATCHES} watches have seen everything; {trial.repeated} calls had to be repeated")
            trial.restart()
            trial.compare()
