"""The system users of the production setup can do their jobs: ``quorate`` on hosts that share backups, and
Debian's ``prometheus``. The tests change no user and no configuration of this host."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from quorate.testing import cluster
from tests.docs.page_shell import Shell
from tests.docs.production_hosts import NODES, Hosts
from tests.helpers.devprocess import COMMAND, ROOT, environment
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch users")]

SYSUSERS = (ROOT / "ops/deploy/systemd/quorate.sysusers").read_text(encoding="utf-8")
RULES = ROOT / "ops/deploy/prometheus/quorate.rules.yaml"
STRANGER = 4321


def block(page: str, mark: str) -> str:
    text = (ROOT / page).read_text(encoding="utf-8")
    [found] = re.findall(rf"<!-- {mark} -->\n```\w+\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    return found


def needs(*programs: str) -> pytest.MarkDecorator:
    missing = [program for program in programs if shutil.which(program) is None]
    return pytest.mark.skipif(bool(missing), reason=f"not installed: {', '.join(missing)}")


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory that other users can enter, unlike ``tmp_path``."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


class Host:
    """A host's users and directories. ``others`` are the system users that it had before Quorate's."""

    def __init__(self, root: Path, sysusers: str, *others: str) -> None:
        self.root = root
        for folder in ("etc/quorate", "var/lib/quorate", "var/log/quorate"):
            (root / folder).mkdir(parents=True)
        for text in (*(f"u {name} -" for name in others), sysusers):
            subprocess.run(["systemd-sysusers", f"--root={root}", "-"], input=text, text=True, check=True)
        self.own = [root / name for name in ("etc/quorate/n1.key", "var/lib/quorate", "var/log/quorate")]
        self.own[0].touch()
        for path in self.own:
            os.chown(path, *self.ids)

    @property
    def ids(self) -> tuple[int, int]:
        [(user, group)] = re.findall(r"quorate:x:(\d+):(\d+)", (self.root / "etc/passwd").read_text())
        return int(user), int(group)

    def change_id(self, backups: Path) -> None:
        """Runs the commands of the changelog."""
        script = block("CHANGELOG.md", "changes the id")
        script = re.sub(r"(?=/etc/quorate|/var/l(?:ib|og)/quorate)", str(self.root), script)
        script = re.sub(r"(?m)^(usermod|groupmod)", rf"\1 --prefix {self.root}", script)
        subprocess.run(["sh", "-euc", script.replace("/var/backups/quorate", str(backups))], check=True)


def snapshot(ids: tuple[int, int], *words: object) -> subprocess.CompletedProcess[str]:
    """Runs ``quorate snapshot`` as another user. Its umask hides nothing, so Quorate must."""
    return subprocess.run(
        [*COMMAND, "snapshot", *map(str, words)],
        user=ids[0],
        group=ids[1],
        extra_groups=[],
        umask=0,
        cwd="/",
        env=environment(HOME="/nonexistent"),
        capture_output=True,
        text=True,
        timeout=GUARD_S,
        check=False,
    )


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    try:
        is_readable = snapshot((STRANGER, STRANGER), "--help").returncode == 0
    except PermissionError:
        is_readable = False
    if not is_readable:
        pytest.skip(f"other users cannot read the package or {sys.executable}")
    with cluster(nodes=1) as running:
        yield running.url


def share(hosts: list[Host], backups: Path, url: str) -> None:
    """Each host saves a backup and prunes the older ones, and the other host restores it."""
    for saver, restorer in (hosts, hosts[::-1]):
        saved = snapshot(saver.ids, "save", backups, "--keep=1", "--url", url, "-w", "json")
        assert saved.returncode == 0, saved.stderr
        path = Path(json.loads(saved.stdout)["path"])
        assert list(backups.glob("*.backup")) == [path]
        data = restorer.root / "var/lib/quorate"
        restored = snapshot(restorer.ids, "restore", backups, data, "--name=n1", "--lock-wait=0")
        assert restored.returncode == 0 and path.name in restored.stderr, restored.stderr
    assert {file.stat().st_mode & 0o777 for file in backups.rglob("*") if file.is_file()} == {0o600}


@needs("systemd-sysusers")
def test_new_hosts_share_backups_that_no_other_user_can_read(place: Path, url: str) -> None:
    hosts = [Host(place / "n1", SYSUSERS), Host(place / "n2", SYSUSERS, "node-exporter")]
    (backups := place / "backups").mkdir(mode=0o700)
    os.chown(backups, *hosts[0].ids)
    share(hosts, backups, url)


@needs("systemd-sysusers", "usermod", "groupmod")
@pytest.mark.long("scenarios")
@pytest.mark.parametrize("mode", [0o700, 0o777], ids=oct)
def test_hosts_with_different_ids_share_backups_after_the_upgrade(place: Path, url: str, mode: int) -> None:
    older = 'u quorate - "Quorate coordination service" /var/lib/quorate'
    first, second = hosts = [Host(place / "n1", older), Host(place / "n2", older, "node-exporter")]
    (backups := place / "backups").mkdir()
    backups.chmod(mode)
    os.chown(backups, *first.ids)
    assert snapshot(first.ids, "save", backups, "--url", url).returncode == 0
    refused = snapshot(second.ids, "save", backups, "--url", url)
    assert refused.returncode == 1
    assert f"user id {second.ids[0]}, since the backups belong to id {first.ids[0]};" in refused.stderr

    for host in hosts:
        host.change_id(backups)
        assert {(path.stat().st_uid, path.stat().st_gid) for path in host.own} == {host.ids}
    assert first.ids == second.ids == Host(place / "n3", SYSUSERS).ids
    share(hosts, backups, url)


ISOLATED = """\
mount --bind etc /etc/prometheus && mount -t tmpfs tmpfs /var/lib/prometheus && ip link set lo up &&
for i in 1 2 3; do ip address add 10.0.0.$i/32 dev lo; done && echo isolated"""
"""Gives the loopback device of a new network namespace the page's addresses, at which nodes serve HTTPS."""
RESTART = """\
systemctl() {
    [ "$*" = "restart prometheus" ] || return
    setpriv --reuid prometheus --regid prometheus --clear-groups \\
        prometheus --web.listen-address 127.0.0.1:9090 > ../prometheus.log 2>&1 &
}"""


@needs("prometheus", "promtool", "unshare", "setpriv", "ip", "curl")
@pytest.mark.long("scenarios")
def test_debians_prometheus_scrapes_the_nodes_and_evaluates_the_alerts(tmp_path: Path) -> None:
    if not Path("/etc/default/prometheus").exists():
        pytest.skip("Debian's package prometheus is not installed")
    if subprocess.run(["unshare", "--mount", "--net", "true"], check=False).returncode:
        pytest.skip("this host permits no namespaces")
    shutil.copytree("/etc/prometheus", tmp_path / "etc")
    (tmp_path / "quorate.toml").write_text(
        block("docs/run/cluster.md", "file: quorate.toml"), encoding="utf-8"
    )
    shell = Shell(tmp_path, "")

    def ask(path: str) -> dict:
        answer = shell.run(f"curl -sf --noproxy '*' http://127.0.0.1:9090/api/v1/{path}")
        return json.loads(answer)["data"] if answer else {}

    def ready() -> set[str]:
        found = ask("query?query=quorate_ready").get("result", [])
        return {one["metric"]["instance"] for one in found if one["value"][1] == "1"}

    def healthy_rules() -> list[str]:
        rules = [rule for group in ask("rules")["groups"] for rule in group["rules"]]
        return sorted(rule["name"] for rule in rules if rule["health"] == "ok")

    try:
        shell.run("quorate cert ca; quorate cert client root; quorate cert client prometheus")
        shell.run("for i in 1 2 3; do quorate cert node n$i --host 10.0.0.$i; done")
        shell.run("exec unshare --mount --net bash -s")
        assert shell.run(ISOLATED) == "isolated\n"
        hosts = Hosts(tmp_path, shell)
        for name in NODES:
            hosts.prepare(name)
            hosts.start(name)

        url = "quorates://10.0.0.1?ca=certs/ca.crt&cert=certs/root.crt&key=certs/root.key"
        shell.run(f"until quorate user set prometheus monitor --url '{url}'; do sleep 1; done")
        shutil.copy(RULES, tmp_path / "certs")
        shell.run(RESTART)
        commands = block("docs/run/cluster.md", "on the host of Prometheus")
        said = shell.run(f"(set -e; umask 077; cd certs\n{commands})")
        assert "SUCCESS" in said and "FAILED" not in said, said
        assert (tmp_path / "etc/prometheus.key").stat().st_mode & 0o007 == 0

        targets = {f"10.0.0.{name[1]}:7600" for name in NODES}
        log = tmp_path / "prometheus.log"
        wait_until(lambda: ready() == targets, state=lambda: (ask("targets"), log.read_text()), pause_s=1)
        groups = yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
        alerts = sorted(rule["alert"] for group in groups for rule in group["rules"])
        wait_until(lambda: healthy_rules() == alerts, state=lambda: ask("rules"), pause_s=1)
        assert {"prometheus", "quorate"} <= {one["scrapePool"] for one in ask("targets")["activeTargets"]}
    finally:
        shell.end()
