"""Alerts and dashboard name metrics that a node has, and the runbook has an entry for each alert."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from quorate.shards.frontends.monitoring.metrics import DATABASE_FAMILIES, FAMILIES, PREFIX
from tests.helpers.devprocess import ROOT

RULES = ROOT / "ops" / "deploy" / "prometheus" / "quorate.rules.yaml"
RULE_TESTS = RULES.with_name("quorate.tests.yaml")
DASHBOARD = ROOT / "ops" / "deploy" / "grafana" / "quorate.json"
CLUSTER = "quorate_cluster"
LABELS = {
    PREFIX + family.name: {*family.labels, "instance", "job", "namespace", CLUSTER}
    for family in (*FAMILIES, *DATABASE_FAMILIES)
}


def check(expression: str) -> None:
    """Fails for a metric that no node has, and for a label that the metric does not have."""
    for name, selector in re.findall(rf"\b(?!{CLUSTER}\b)(quorate_\w+)(?:\{{(.*?)\}})?", expression):
        labels = LABELS[name.removesuffix("_bucket")]
        assert set(re.findall(r"(\w+)\s*=", selector)) <= labels, expression
    lists = re.findall(r"\b(?:by|without) \((.*?)\)", expression)
    named = {label for found in lists for label in found.split(", ")}
    assert named <= set().union(*LABELS.values(), {"le"}), expression


def test_each_alert_is_about_a_metric_and_has_an_entry_in_the_runbook() -> None:
    rules = RULES.read_text(encoding="utf-8")
    alerts = re.findall(r"- alert: (\w+)\n\s+expr: (?:>-\n\s+)?(.*)\n", rules)
    assert len(alerts) == rules.count("- alert:") > 0
    for _, expression in alerts:
        check(expression)
    runbook = (ROOT / "docs" / "runbook.md").read_text(encoding="utf-8")
    assert set(re.findall(r"^## (\w+)$", runbook, re.MULTILINE)) == {name for name, _ in alerts}
    assert re.findall(r"runbook: docs/runbook.md#(\w+)", rules) == [name.lower() for name, _ in alerts]


def test_the_dashboard_shows_metrics_of_nodes() -> None:
    panels = json.loads(DASHBOARD.read_text(encoding="utf-8"))["panels"]
    expressions = [target["expr"] for panel in panels for target in panel["targets"]]
    assert len(expressions) >= len(panels) > 0
    for expression in expressions:
        check(expression)


def test_each_alert_has_a_test_in_which_it_fires() -> None:
    rules, tests = (yaml.safe_load(file.read_text(encoding="utf-8")) for file in (RULES, RULE_TESTS))
    expected = [one for test in tests["tests"] for one in test["alert_rule_test"]]
    fired = [one["alertname"] for one in expected if one["exp_alerts"]]
    assert fired == [rule["alert"] for group in rules["groups"] for rule in group["rules"]]


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")
def test_prometheus_accepts_the_alerts_and_each_fires() -> None:
    for action, file in (("check", RULES), ("test", RULE_TESTS)):
        done = subprocess.run(
            ["promtool", action, "rules", str(file)], capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr


def test_each_panel_and_query_of_the_manual_reads_one_cluster() -> None:
    panels = json.loads(DASHBOARD.read_text(encoding="utf-8"))["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    manual = (ROOT / "docs" / "run" / "monitor.md").read_text(encoding="utf-8")
    [for_autoscalers] = re.findall(r"```text\n(sum\(.*?)```", manual, re.DOTALL)
    for query in (*queries, for_autoscalers):
        for selector in re.findall(r"\b(?:quorate|process)_\w+(\{[^}]*\})?", query):
            assert f'{CLUSTER}="' in selector, query


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")
def test_each_alert_fires_for_each_of_two_clusters_that_differ_only_in_their_label(tmp_path: Path) -> None:
    tests = yaml.safe_load(RULE_TESTS.read_text(encoding="utf-8"))
    # The series of cron jobs come from Kubernetes, and the alert names the cron job.
    tests["tests"] = [test for test in tests["tests"] if "kube_" not in str(test["input_series"])]
    for test in tests["tests"]:
        test["input_series"] = [
            one | {"series": one["series"].replace("{", f'{{{CLUSTER}="{name}",', 1)}
            for one in test["input_series"]
            for name in "ab"
        ]
        for moment in test["alert_rule_test"]:
            moment["exp_alerts"] = [
                one | {"exp_labels": one["exp_labels"] | {CLUSTER: name}}
                for one in moment["exp_alerts"]
                for name in "ab"
            ]
    file = tmp_path / "tests.yaml"
    file.write_text(json.dumps(tests | {"rule_files": [str(RULES)]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.skipif(shutil.which("amtool") is None, reason="amtool is not installed")
def test_alertmanager_sends_critical_alerts_to_the_person_on_call() -> None:
    for severity, receiver in (("critical", "on-call"), ("warning", "channel"), ("info", "channel")):
        done = subprocess.run(
            [
                "amtool",
                "config",
                "routes",
                "test",
                f"--config.file={RULES.with_name('alertmanager.yaml')}",
                f"severity={severity}",
            ],
            capture_output=True,
            text=True,
            check=False,
        )
        assert (done.returncode, done.stdout.strip()) == (0, receiver), done.stderr
