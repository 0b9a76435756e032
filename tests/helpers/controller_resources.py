"""The controller's resources on a fake API server."""

from typing import Any

import yaml

from quorate.ops.kubernetes.api import path_of
from quorate.ops.kubernetes.objects import VERSION
from tests.helpers.devprocess import ROOT
from tests.helpers.fake_kubernetes import FakeKubernetes
from tests.helpers.fake_pods import NAMESPACE, path

CHART = ROOT / "ops" / "deploy" / "helm" / "quorate-controller"


def fake(*, everywhere: bool = False) -> FakeKubernetes:
    """An API server with the chart's definitions, and with its rights for the controller."""
    definitions = [yaml.safe_load(file.read_text()) for file in sorted((CHART / "crds").iterdir())]
    files = (CHART / name for name in ("rules.yaml", "election-rules.yaml"))
    rules, own = (yaml.safe_load(file.read_text()) for file in files)
    return FakeKubernetes(definitions, own, rules) if everywhere else FakeKubernetes(definitions, own + rules)


def resource(plural: str, name: str) -> str:
    return path(plural, name, f"apis/{VERSION}")


def create(api: FakeKubernetes, kind: str, name: str, namespace: str = NAMESPACE, **spec: Any) -> None:
    body = {"apiVersion": VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}
    api.put(path_of(VERSION, f"{kind.lower()}s", namespace, name), body)


def condition(api: FakeKubernetes, plural: str, name: str, type_: str) -> dict[str, Any]:
    status = api.get(resource(plural, name)).get("status", {})
    found = [one for one in status.get("conditions", ()) if one["type"] == type_]
    return found[0] if found else {"status": "Unknown"}
