"""The charts render to objects that Kubernetes accepts, and to the same ones that the controller makes."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import kubernetes_validate
import msgspec
import pytest
import yaml

from quorate import __version__
from quorate.ops.cli.app import build
from quorate.ops.cli.program import Command
from quorate.ops.kubernetes.objects import VERSION, ClusterObjects, replicas_of
from quorate.ops.kubernetes.on_database import find_inapplicable_field
from quorate.ops.nodes.config_file import read_file
from quorate.ops.nodes.host_processes import Plan
from quorate.ops.nodes.options import Options
from tests.helpers.chart_values import USUAL
from tests.kubernetes.manual import manual, production_values

pytestmark = pytest.mark.long("kubernetes")
CHARTS = Path(__file__).parents[3] / "ops" / "deploy" / "helm"
VERSIONS = ("1.29", "1.37")
"""Releases of Kubernetes whose schemas the objects must fit."""
Object = dict[str, Any]
needs_helm = pytest.mark.skipif(
    shutil.which("helm") is None,
    reason="helm is not installed; `go install helm.sh/helm/v4/cmd/helm@latest` builds it",
)

IGNORED = {"annotations", "labels", "namespace", "ownerReferences"}
"""What the chart and the controller write differently, or only one of them."""
SECURED = {"tls": {"secretName": "certificates"}}
ON_DATABASE = {**SECURED, "database": {"secretName": "shop-db", "schema": "shop"}}
SETS: dict[str, Object] = {
    "plaintext": {"allowPlaintext": True},
    "secured": SECURED,
    "issued": {
        "tls": {"issuer": {"name": "ca", "kind": "ClusterIssuer"}},
        "serviceMonitor": {"enabled": True},
    },
    "restored_file": {**SECURED, "replicas": 1, "restore": {"claimName": "old-backup", "file": "a.backup"}},
    "restored": {**SECURED, "replicas": 1, "restore": {"claimName": "old-backup"}},
    "full": {
        **SECURED,
        "replicas": 5,
        "allowPlaintext": True,
        "settings": {"groups": 64, "machine": ["shop.auctions"], "processes": 3},
        "backup": {"schedule": "0 3 * * *", "keep": 30, "className": "slow"},
        "storage": {"size": "100Gi", "className": "fast"},
        "imagePullSecrets": [{"name": "registry"}],
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "db", "operator": "Exists"}],
        "networkPolicy": {"clients": [{"namespaceSelector": {}}]},
    },
    "usual": {**SECURED, **USUAL, "separateHosts": "preferred", "backup": {"schedule": "@daily"}},
    "usual database": {**ON_DATABASE, **USUAL},
    "database": ON_DATABASE,
    "full database": {
        "allowPlaintext": True,
        "replicas": 1,
        "settings": {"groups": "auto"},
        "backup": {"schedule": "@daily"},
        "database": {
            "secretName": "1",
            "key": "uri",
            "schema": "2026",
            "failover": "lossless",
            "takeover": "1500ms",
            "ca": {"secretName": "db-ca", "key": "bundle.pem"},
        },
    },
}
OF_BOTH = [name for name in SETS if name != "issued"]
"""Those that the controller offers, too."""
MISFITS: dict[str, Object] = {
    "storage": {"storage": {"size": "100Gi"}},
    "stopSeconds": {"stopSeconds": 60},
    "restore": {"replicas": 1, "restore": {"claimName": "old-backup"}},
    "settings.replicas": {"settings": {"replicas": 3}},
    "settings.leaders": {"settings": {"leaders": "spread"}},
    "settings.processes": {"settings": {"processes": 2}},
}


def helm(*arguments: str, values: Object, chart: str = "quorate") -> subprocess.CompletedProcess[str]:
    action, *rest = arguments
    return subprocess.run(
        ["helm", action, *rest, str(CHARTS / chart), "--values", "-"],
        input=json.dumps(values),
        capture_output=True,
        text=True,
        check=False,
    )


def render(
    values: Object, chart: str = "quorate", name: str = "shop", namespace: str = "prod"
) -> list[Object]:
    options = "-n", namespace, "--api-versions=batch/v1/Job", "--kube-version=1.36.0"
    done = helm("template", name, *options, values=values, chart=chart)
    assert done.returncode == 0, done.stderr
    return [one for one in yaml.safe_load_all(done.stdout) if one]


def check(objects: list[Object], *unknown: str) -> None:
    """Each object fits the schema of its kind. ``unknown``: kinds that Kubernetes itself does not have."""
    for one in objects:
        if one["kind"] not in unknown:
            for version in VERSIONS:
                kubernetes_validate.validate(one, version, strict=True)


def cluster(values: Object) -> Object:
    """The resource that asks for the same as the chart's ``values``."""
    spec = dict(values)
    spec.update(spec.pop("networkPolicy", {}))
    metadata = {"name": "shop", "namespace": "prod", "uid": "1"}
    return {"apiVersion": VERSION, "kind": "Cluster", "metadata": metadata, "spec": spec}


def made(values: Object) -> list[Object]:
    found = ClusterObjects(cluster(values), f"quorate:{__version__}")
    backup = values.get("backup")
    if backup is None:
        return list(found.all(replicas_of(values)))
    metadata = {"name": "shop", "namespace": "prod", "uid": "2"}
    resource = {"apiVersion": VERSION, "kind": "Backup", "metadata": metadata, "spec": backup}
    return [*found.all(replicas_of(values)), *found.backup_objects(resource)]


# --- Without helm -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", OF_BOTH)
def test_the_controller_makes_objects_that_kubernetes_accepts(name: str) -> None:
    check(made(SETS[name]))


@pytest.mark.parametrize("name", ["plaintext", "secured", "full"])
def test_a_pod_starts_with_settings_that_a_node_accepts(name: str, tmp_path: Path) -> None:
    found = {(one["kind"], one["metadata"]["name"]): one for one in made(SETS[name])}
    file = tmp_path / "quorate.toml"
    file.write_text(found["ConfigMap", "shop"]["data"]["quorate.toml"])
    options = msgspec.structs.replace(
        read_file(file, with_data=False), name="shop-0", data=str(tmp_path), advertise="shop-0.nodes:7400"
    )
    assert Plan(options).first.health == ("0.0.0.0", 7700)
    pod = found["StatefulSet", "shop"]["spec"]["template"]["spec"]
    [container] = pod["containers"]
    commands = [container["args"], container["lifecycle"]["preStop"]["exec"]["command"][1:]]
    if "backup" in SETS[name]:
        job = found["CronJob", "shop-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        commands.append(job["containers"][0]["args"])
    for words in commands:
        command, _, rest = build().find(words)
        assert isinstance(command, Command)
        command.bind(rest)


def test_a_pod_that_hangs_is_killed_soon_and_one_that_leaves_has_time() -> None:
    [pod] = [one["spec"]["template"]["spec"] for one in made(SECURED) if one["kind"] == "StatefulSet"]
    [container] = pod["containers"]
    for probe in ("startupProbe", "livenessProbe"):
        assert container[probe]["terminationGracePeriodSeconds"] <= 60
    assert "terminationGracePeriodSeconds" not in container["readinessProbe"]  # Kubernetes would refuse it.
    assert pod["terminationGracePeriodSeconds"] >= 3600


def test_pods_on_a_database_have_no_claims_and_no_peers() -> None:
    found = {(one["kind"], one["metadata"]["name"]): one for one in made(ON_DATABASE)}
    assert not re.search("peer|7500|[Cc]laim|preStop", json.dumps(list(found.values())))
    stateful_set = found["StatefulSet", "shop"]["spec"]
    assert stateful_set["replicas"] == 2
    assert {"name": "data", "emptyDir": {}} in stateful_set["template"]["spec"]["volumes"]


def test_the_name_of_a_cluster_on_a_database_stands_for_all_pods_ready_or_not() -> None:
    services = {one["metadata"]["name"]: one["spec"] for one in made(ON_DATABASE) if one["kind"] == "Service"}
    assert (services["shop"]["clusterIP"], services["shop"]["publishNotReadyAddresses"]) == ("None", True)


@pytest.mark.parametrize("name", ["secured", "database"])
def test_commands_in_a_pod_know_its_own_address_besides_the_service(name: str) -> None:
    [pod] = [one["spec"]["template"]["spec"] for one in made(SETS[name]) if one["kind"] == "StatefulSet"]
    first, url, *_ = pod["containers"][0]["env"]
    assert first["name"] == "POD"  # Kubernetes expands only variables that come earlier.
    assert re.fullmatch(r"quorates://\$\(POD\)\.shop-nodes\.\w+\.svc:7400,shop\.\w+\.svc:7400", url["value"])


def test_the_secret_with_the_url_reaches_only_the_variable_of_the_nodes() -> None:
    objects = made({**ON_DATABASE, "backup": {"schedule": "@daily"}})
    assert json.dumps(objects).count("shop-db") == 1
    [pod] = [one["spec"]["template"]["spec"] for one in objects if one["kind"] == "StatefulSet"]
    source = {"secretKeyRef": {"name": "shop-db", "key": "url"}}
    assert {"name": "QUORATE_DATABASE", "valueFrom": source} in pod["containers"][0]["env"]


@pytest.mark.parametrize("name", ["database", "full database"])
def test_a_pod_on_a_database_has_arguments_that_its_command_accepts(name: str) -> None:
    [pod] = [one["spec"]["template"]["spec"] for one in made(SETS[name]) if one["kind"] == "StatefulSet"]
    command, _, rest = build().find(pod["containers"][0]["args"])
    assert isinstance(command, Command)
    options, given = command.bind(rest)[1], SETS[name]["database"]
    assert options["database_schema"] == given["schema"]
    assert options.get("database_failover") == given.get("failover")
    assert options.get("takeover") == given.get("takeover")


def rebuilt(values: Object, running: Object | None) -> Object:
    """The stateful set that the controller makes of ``values``, if it finds ``running``."""
    return list(ClusterObjects(cluster(values), "quorate:new").all(2, running))[-1]


@pytest.mark.parametrize(("image", "word"), [("quorate:1.3.0", "serve"), ("quorate:new", "kubernetes")])
def test_pods_on_a_database_keep_their_command_while_their_image_is_pinned(image: str, word: str) -> None:
    running = {
        "spec": {"template": {"spec": {"containers": [{"image": "quorate:1.3.0", "args": ["serve"]}]}}}
    }
    [container] = rebuilt({**ON_DATABASE, "image": image}, running)["spec"]["template"]["spec"]["containers"]
    command, _, rest = build().find(container["args"])
    assert isinstance(command, Command)
    command.bind(rest)
    assert container["args"][0] == word


@pytest.mark.parametrize("mode", ["preferred", "required"])
def test_the_controller_requires_separate_hosts_unless_a_running_cluster_does_not(mode: str) -> None:
    values = {**SECURED, "affinity": USUAL["affinity"]}
    running = rebuilt({**values, "separateHosts": mode}, None)
    assert rebuilt(values, running) == running
    assert (rebuilt(values, None) == running) == (mode == "required")


def test_scaling_a_cluster_on_a_database_changes_only_the_count() -> None:
    one, five = made({**ON_DATABASE, "replicas": 1}), made({**ON_DATABASE, "replicas": 5})
    one[-1]["spec"]["replicas"] = 5
    assert one == five


@pytest.mark.parametrize("name", MISFITS)
def test_the_definition_and_the_controller_refuse_what_does_not_apply_to_a_database(name: str) -> None:
    reason = find_inapplicable_field({**ON_DATABASE, **MISFITS[name]})
    assert reason.startswith(f"{name} does not apply")
    assert not find_inapplicable_field({**SECURED, **MISFITS[name]})
    definition = yaml.safe_load((CHARTS / "quorate-controller" / "crds" / "clusters.yaml").read_text())
    spec = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    rules = {one["message"]: one["rule"] for one in spec["x-kubernetes-validations"]}
    assert rules[reason.removesuffix(": leave it out")].endswith(f"!has(self.{name})")


@needs_helm
@pytest.mark.parametrize(("claim", "jobs"), [("old-backup", 1), ("shop-backup", 0)])
def test_no_job_competes_with_a_restore_for_the_claim_of_the_backups(claim: str, jobs: int) -> None:
    backup = {"schedule": "@daily", "bind": True}
    values = {**SECURED, "replicas": 1, "backup": backup, "restore": {"claimName": claim}}
    assert [found["kind"] for found in render(values)].count("Job") == jobs


def test_a_backup_that_fails_keeps_its_log_and_one_that_hangs_ends() -> None:
    [cron] = [one for one in made(SETS["full"]) if one["kind"] == "CronJob"]
    job = cron["spec"]["jobTemplate"]["spec"]
    assert job["template"]["spec"]["restartPolicy"] == "Never"  # A restarted container loses its log.
    assert job["activeDeadlineSeconds"] < 86_400  # The next one cannot begin before that.


@needs_helm
@pytest.mark.parametrize("changes", [False, True])
def test_metrics_are_read_as_the_node_serves_them(changes: bool) -> None:
    """While a cluster changes to TLS, the port for operators speaks plain HTTP."""
    objects = render({**SECURED, "allowPlaintext": changes, "serviceMonitor": {"enabled": True}})
    [monitor] = [one for one in objects if one["kind"] == "ServiceMonitor"]
    [endpoint] = monitor["spec"]["endpoints"]
    assert endpoint.get("scheme", "http") == ("http" if changes else "https")
    assert ("tlsConfig" in endpoint) == (not changes)


@needs_helm
def test_the_metrics_of_each_process_in_a_pod_are_read() -> None:
    objects = render({**SECURED, "settings": {"processes": 3}, "serviceMonitor": {"enabled": True}})
    [monitor] = [one["spec"] for one in objects if one["kind"] == "ServiceMonitor"]
    [nodes] = [one["spec"] for one in objects if one["metadata"]["name"] == "shop-nodes"]
    ports = {one["name"]: one["port"] for one in nodes["ports"]}
    assert [(ports[one["port"]], one["scheme"]) for one in monitor["endpoints"]] == [
        (7600, "https"),
        (7601, "https"),
        (7602, "https"),
    ]


@pytest.mark.parametrize("chart", ["quorate", "quorate-controller"])
def test_the_default_values_fit_their_schema(chart: str) -> None:
    schema = json.loads((CHARTS / chart / "values.schema.json").read_text())
    values = yaml.safe_load((CHARTS / chart / "values.yaml").read_text())
    jsonschema.Draft7Validator.check_schema(schema)
    jsonschema.validate(values, schema)
    assert set(schema["properties"]) == {*values, "global", "enabled"}


def test_the_chart_and_the_custom_resource_have_the_same_settings_of_nodes() -> None:
    chart = json.loads((CHARTS / "quorate" / "values.schema.json").read_text())
    definition = yaml.safe_load((CHARTS / "quorate-controller" / "crds" / "clusters.yaml").read_text())
    schema = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    names = set(chart["properties"]["settings"]["properties"])
    copies = schema["properties"]["spec"]["properties"]["settings"]["properties"]
    assert names == set(copies)
    for name, rules in chart["properties"]["settings"]["properties"].items():
        for rule in ("minimum", "maximum", "pattern", "enum", "items"):
            assert copies[name].get(rule) == rules.get(rule), (name, rule)
    assert names < {field.encode_name for field in msgspec.structs.fields(Options)}


def structural(schema: Object, path: str = "") -> Iterator[str]:
    """Where a schema of a custom resource does not say the type, which Kubernetes requires."""
    if not schema.keys() & {"type", "x-kubernetes-int-or-string"}:
        yield path
    for name, part in schema.get("properties", {}).items():
        yield from structural(part, f"{path}.{name}")
    for name in ("items", "additionalProperties"):
        if isinstance(schema.get(name), dict):
            yield from structural(schema[name], f"{path}.{name}")


RESERVED = {
    "as",
    "break",
    "const",
    "continue",
    "else",
    "false",
    "for",
    "function",
    "if",
    "import",
    "in",
    "let",
    "loop",
    "namespace",
    "null",
    "package",
    "return",
    "true",
    "var",
    "void",
    "while",
}
"""Words of the language of validation rules. A field of this name has underscores around it."""


def unknown_fields(schema: Object, path: str = "") -> Iterator[str]:
    """The fields in validation rules that the schema does not have under this name."""
    properties = schema.get("properties", {})
    known = {f"__{name}__" if name in RESERVED else name for name in properties}
    for one in schema.get("x-kubernetes-validations", ()):
        named = re.findall(r"[sS]elf\.(\w+)\b(?!\()", one["rule"])
        yield from (f"{path}.{name}" for name in named if name not in known)
    for name, part in properties.items():
        yield from unknown_fields(part, f"{path}.{name}")


def test_the_custom_resources_have_structural_schemas() -> None:
    for file in sorted((CHARTS / "quorate-controller" / "crds").iterdir()):
        definition = yaml.safe_load(file.read_text())
        check([definition])
        [version] = definition["spec"]["versions"]
        schema = version["schema"]["openAPIV3Schema"]
        jsonschema.Draft202012Validator.check_schema(schema)
        assert list(structural(schema)) == []
        assert list(unknown_fields(schema)) == []
        assert f"{definition['spec']['group']}/{version['name']}" == VERSION


# --- With helm ----------------------------------------------------------------------------------------------


@needs_helm
@pytest.mark.parametrize("name", SETS)
def test_the_chart_renders_to_objects_that_kubernetes_accepts(name: str) -> None:
    done = helm("lint", "--strict", values=SETS[name])
    assert done.returncode == 0, done.stdout + done.stderr
    check(render(SETS[name]), "Certificate", "ServiceMonitor")


@needs_helm
def test_the_manuals_production_values_render_with_monitoring() -> None:
    objects = render(production_values() | yaml.safe_load(manual("serviceMonitor:")))
    check(objects, "ServiceMonitor")
    assert {"CronJob", "Job", "ServiceMonitor"} <= {one["kind"] for one in objects}


@needs_helm
def test_the_manuals_production_values_render_on_a_database() -> None:
    values = production_values() | ON_DATABASE
    del values["storage"], values["replicas"]
    objects = render(values)
    check(objects)
    assert [one["spec"]["replicas"] for one in objects if one["kind"] == "StatefulSet"] == [2]


@needs_helm
@pytest.mark.parametrize("values", [{}, {**SECURED, "replicas": 1}, {"allNamespaces": True}, USUAL | SECURED])
def test_the_chart_of_the_controller_renders_to_objects_that_kubernetes_accepts(values: Object) -> None:
    done = helm("lint", "--strict", values=values, chart="quorate-controller")
    assert done.returncode == 0, done.stdout + done.stderr
    objects = render(values, "quorate-controller")
    check(objects)
    [deployment] = [one for one in objects if one["kind"] == "Deployment"]
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    command, _, rest = build().find(container["args"])
    assert isinstance(command, Command)
    command.bind(rest)


def comparable(objects: list[Object]) -> dict[tuple[str, str], Object]:
    """The objects by kind and name, without what differs: their owners, the hash of the settings, and the
    record of a release's name."""
    found = {}
    for one in objects:
        metadata = one["metadata"]
        if metadata["name"].startswith("shop-name-"):
            continue
        if one["kind"] == "Role":
            one["rules"] = [rule for rule in one["rules"] if "shop-name-" not in str(rule)]
        if one["kind"] == "StatefulSet":
            del one["spec"]["template"]["metadata"]["annotations"]["quorate.internal/settings"]
        own = {name: value for name, value in metadata.items() if name not in IGNORED}
        found[one["kind"], metadata["name"]] = {**one, "metadata": own}
    return found


@needs_helm
@pytest.mark.parametrize("name", OF_BOTH)
def test_the_chart_and_the_controller_make_the_same_cluster(name: str) -> None:
    chart = comparable(render(SETS[name]))
    controller = comparable(made(SETS[name]))
    assert set(chart) == set(controller)
    for key, one in chart.items():
        assert one == controller[key], key


@needs_helm
@pytest.mark.parametrize("is_on", [False, True])
def test_the_values_of_release_1_3_cannot_turn_a_safeguard_off(is_on: bool) -> None:
    values = SETS["restored"]
    previous = {"protectClaims": is_on, "restore": {**values["restore"], "strict": is_on}}
    assert render(values | previous) == render(values)


@needs_helm
def test_a_standby_may_reach_every_port_of_the_active_pod_that_clients_may_reach() -> None:
    found = comparable(render({**ON_DATABASE, "apis": {"grpc": True, "etcd": True}}))
    among_pods, _, of_clients, _ = found["NetworkPolicy", "shop"]["spec"]["ingress"]
    assert among_pods["ports"] == of_clients["ports"] == [{"port": one} for one in ("client", 2379, 7800)]


@needs_helm
@pytest.mark.parametrize("word", ["2026", "1e3", "010", "no", "null"])
@pytest.mark.parametrize("kind", ["volumes", "issuer", "database", "controller"])
def test_a_name_that_yaml_would_read_as_no_text_stays_a_text(word: str, kind: str) -> None:
    def render_with(name: str) -> list[Object]:
        claim = {"className": name}
        common = {"serviceMonitor": {"enabled": True}, "backup": {"schedule": "@daily", **claim}}
        secured = {"tls": {"secretName": name}}
        values = {
            "volumes": {**common, **secured, "replicas": 1, "storage": claim, "restore": {"claimName": name}},
            "issuer": {**common, "tls": {"issuer": {"name": name}}},
            "database": {**common, **secured, "database": {"secretName": name, "ca": {"secretName": name}}},
            "controller": {**secured, "allNamespaces": True},
        }[kind]
        return render(values, "quorate-controller" if kind == "controller" else "quorate", name, name)

    assert json.dumps(render_with(word), sort_keys=True) == json.dumps(
        render_with("placeholder"), sort_keys=True
    ).replace("placeholder", word)


@needs_helm
@pytest.mark.parametrize(
    ("chart", "name", "reason"),
    [
        ("quorate", "shop.v2", "has a dot.* fullnameOverride=shop-v2"),
        ("quorate", "2shop", "begins with a digit"),
        ("quorate", "kubernetes", "would hide the API server"),
        ("quorate", "s" * 46, "has 46 characters"),
        ("quorate-controller", "s" * 53, "has 65 characters"),
    ],
)
def test_a_name_that_cannot_work_is_refused_with_its_cause(chart: str, name: str, reason: str) -> None:
    values = SECURED if chart == "quorate" else {"nameOverride": "coordinator"}
    done = helm("template", name, "--kube-version=1.35.0", values=values, chart=chart)
    assert re.search(reason, done.stderr)
    render(values | {"fullnameOverride": "shop"}, chart, name)


@needs_helm
@pytest.mark.parametrize(("bind", "jobs"), [({}, 0), ({"bind": True}, 1), ({"bind": False}, 0)])
def test_the_binding_job_runs_only_if_asked(bind: Object, jobs: int) -> None:
    objects = render({**SECURED, "backup": {"schedule": "@daily", **bind}})
    assert [one["kind"] for one in objects].count("Job") == jobs


@needs_helm
@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({}, "traffic would not be encrypted: set tls.secretName or tls.issuer.name"),
        ({**SECURED, "replicas": 3, "restore": {"claimName": "x"}}, "restore.claimName needs replicas=1"),
        ({**SECURED, "restore": {"file": "x"}}, "restore.file needs restore.claimName"),
        ({"tls": {"secretName": "x", "issuer": {"name": "y"}}}, "exclude each other"),
        ({**SECURED, "replica": 5}, "replica"),
        ({**SECURED, "replicas": 5, "settings": {"replicas": 5}}, "initial members, here 3"),
        ({**SECURED, "settings": {"group": 5}}, "group"),
        ({**SECURED, "storage": {"size": "lots"}}, "size"),
        *(
            ({**ON_DATABASE, **more}, find_inapplicable_field({**ON_DATABASE, **more}))
            for more in MISFITS.values()
        ),
        ({**SECURED, "database": {"schema": "shop"}}, "database.schema needs database.secretName"),
        ({**SECURED, "database": {"url": "postgresql://db/app"}}, "url"),
        ({**SECURED, "database": {"secretName": "x", "schema": "pg_shop"}}, "reserves names"),
        ({**SECURED, "database": {"secretName": "x", "takeover": "500ms"}}, "takeover"),
        ({**SECURED, "database": {"secretName": "x", "ca": {"key": "ca.pem"}}}, "secretName"),
    ],
)
def test_the_chart_refuses_mistakes_with_the_reason(values: Object, reason: str) -> None:
    done = helm("template", "shop", values=values)
    assert done.returncode != 0
    assert reason in done.stderr


@needs_helm
@pytest.mark.parametrize(("version", "has"), [("1.25.9", False), ("1.27.3-gke.1", True)])
def test_the_budget_has_an_eviction_policy_where_kubernetes_knows_it(version: str, has: bool) -> None:
    done = helm("template", "shop", "--kube-version", version, values=SECURED)
    assert (done.returncode, "unhealthyPodEvictionPolicy: AlwaysAllow" in done.stdout) == (0, has)


@needs_helm
def test_the_refusal_of_reseal_says_to_remove_it() -> None:
    refused = helm("template", "shop", values={**SETS["full"], "settings": {"reseal": ["Orders:1"]}})
    assert re.search("settings.reseal no longer exists.*remove it", refused.stderr)


@needs_helm
@pytest.mark.parametrize(("name", "port"), [("grpc", 7800), ("etcd", 2379)])
@pytest.mark.parametrize("base", ["full", "database"])
def test_the_refusal_of_an_address_says_how_to_turn_its_port_on(
    name: str, port: int, base: str, tmp_path: Path
) -> None:
    refused = helm("template", "shop", values={**SETS[base], "settings": {name: "0.0.0.0:1"}})
    assert f"apis.{name}=true" in refused.stderr
    objects = render({**SETS[base], "apis": {name: True}})
    check(objects)
    found = {(one["kind"], one["metadata"]["name"]): one for one in objects}
    file = tmp_path / "quorate.toml"
    file.write_text(found["ConfigMap", "shop"]["data"]["quorate.toml"])
    options = read_file(file, with_data=False)
    assert getattr(options, name).endswith(f":{port}")
    if base == "full":
        Plan(msgspec.structs.replace(options, name="shop-0", data=str(tmp_path), advertise="shop-0:7400"))
    assert port in [one["targetPort"] for one in found["Service", "shop"]["spec"]["ports"]]
    assert port in [one["port"] for one in found["NetworkPolicy", "shop"]["spec"]["ingress"][2]["ports"]]


@needs_helm
@pytest.mark.parametrize("chart", ["quorate", "quorate-controller"])
@pytest.mark.parametrize(("value", "name"), [("fullnameOverride", "locks"), ("nameOverride", "shop-locks")])
def test_an_overridden_name_replaces_that_of_the_release_everywhere(
    chart: str, value: str, name: str
) -> None:
    values = {**SETS["issued"], "backup": {"schedule": "@daily"}} if chart == "quorate" else {}
    objects = render({**values, value: "locks"}, chart)
    if chart == "quorate":  # The record of the name must be found without knowing that name.
        [record] = [one for one in objects if one.get("data") == {"name": name}]
        objects.remove(record)
        objects = json.loads(json.dumps(objects).replace(record["metadata"]["name"], ""))
    assert all(one["metadata"]["name"].startswith(name) for one in objects)
    assert {one["metadata"]["namespace"] for one in objects} == {"prod"}
    assert "shop" not in json.dumps(objects).replace(name, "")


@needs_helm
def test_a_platform_can_assign_the_ids() -> None:
    found = comparable(render({**SECURED, "podSecurityContext": {"runAsNonRoot": True}}))
    context = found["StatefulSet", "shop"]["spec"]["template"]["spec"]["securityContext"]
    assert context == {"runAsNonRoot": True}


@needs_helm
def test_the_certificate_is_not_renewed_before_a_ca_with_the_default_duration() -> None:
    assert "renewBefore" not in comparable(render(SETS["issued"]))["Certificate", "shop"]["spec"]


@needs_helm
def test_helm_template_can_stop_a_cluster() -> None:
    found = comparable(render({**SECURED, "replicas": 0, "settings": {"replicas": 3}}))
    assert found["StatefulSet", "shop"]["spec"]["replicas"] == 0
