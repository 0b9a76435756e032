"""The production setup of ``docs/run/cluster.md`` works: real nodes run on its settings, and its commands
print what it shows.

A directory and a loopback address stand in for each host, and the unit's command line stands in for systemd.
``test_production_users.py`` and ``tests/helpers/in_systemd.py`` run the commands for root.
"""

from __future__ import annotations

import json
import re
import tomllib
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import pytest
import yaml

from tests.docs.page_shell import Shell
from tests.docs.production_hosts import NODES, Hosts
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.page_examples import commands, matches
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

PAGE = (
    (ROOT / "docs" / "run" / "cluster.md")
    .read_text(encoding="utf-8")
    .replace("10.0.0.", "127.83.0.")
    .replace("https://", "http://")  # On loopback, the admin endpoint serves plain HTTP.
)
"""On loopback addresses of its own, since the page names its ports."""
CURL = """curl() {
    local id=$(quorate token create prometheus --file curl.token)
    command curl -H "Authorization: Bearer $(cat curl.token)" "$@"
    quorate token revoke "$id" > /dev/null
}"""
"""Over plain HTTP, a token stands in for the certificate of Prometheus."""
STEP = re.compile(
    r"<!-- (?P<node>n\d) (?P<event>stops|starts) -->"
    r"|<!-- (?:file: (?P<file>[\w.]+)|(?P<root>on [\w ]+)|runnable in production) -->\n"
    r"```\w+\n(?P<block>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)


def follow(place: Path, shell: Shell) -> None:
    hosts = Hosts(place, shell)
    for step in STEP.finditer(PAGE.replace(":7460", f":{free_port(1)}")):
        if step["node"]:
            (hosts.stop if step["event"] == "stops" else hosts.start)(step["node"])
        elif step["file"]:
            (place / step["file"]).write_text(step["block"], encoding="utf-8")
        elif not step["root"]:
            for command, shown in commands(step["block"]):
                seen = shell.run(command.rstrip("\n"))
                assert matches(shown, seen), f"{command}shows\n{shown}but printed\n{seen}"
        elif "systemctl enable --now" in step["block"]:
            for name in NODES:
                hosts.prepare(name)
                hosts.start(name)


def test_the_page_leads_to_a_cluster_with_users_zones_backups_and_metrics(tmp_path: Path) -> None:
    shell = Shell(tmp_path, "")
    try:
        shell.run(CURL)
        follow(tmp_path, shell)
        shell.run("until quorate status --replicas > /dev/null 2>&1; do sleep 1; done")
        members = map(json.loads, shell.run("quorate member ls -w jsonl").splitlines())
        assert [member["labels"]["zone"] for member in members] == ["z1", "z2", "z3"]
        assert ", 3 groups, " in shell.run("quorate snapshot verify backups")
        audited = shell.run("cat n?/var/log/quorate/audit.log").splitlines()
        assert ("checkout", "refused") in {(one["user"], one["outcome"]) for one in map(json.loads, audited)}

        [job] = yaml.safe_load(re.findall(r"<<'END'\n(.*?)^END$", PAGE, re.MULTILINE | re.DOTALL)[0])
        [rules] = re.findall(r"\^rule_files:/a\\  - ([\w.]+)", PAGE)
        assert f'job="{job["job_name"]}"' in (ROOT / "ops/deploy/prometheus" / rules).read_text("utf-8")
        assert all((tmp_path / "certs" / file).exists() for file in job["tls_config"].values())
        targets = job["static_configs"][0]["targets"]
        settings = [
            tomllib.loads((tmp_path / name / "etc/quorate.toml").read_text("utf-8")) for name in NODES
        ]
        assert targets == [one["admin"] for one in settings]
        login = {
            "authorization": f"Bearer {shell.run('quorate token create prometheus 2>/dev/null').strip()}"
        }
        for target in targets:
            request = Request(f"http://{target}/metrics", headers=login)
            with build_opener(ProxyHandler({})).open(request, timeout=GUARD_S) as metrics:
                assert b"\nquorate_ready " in metrics.read()
    finally:
        shell.end()


def test_every_marked_block_is_followed() -> None:
    assert len(STEP.findall(PAGE)) == PAGE.count("<!-- ") - PAGE.count("<!-- runnable on three nodes -->")
