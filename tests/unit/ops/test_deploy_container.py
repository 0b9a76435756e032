"""The container files start nodes with settings that are accepted, as an ordinary user."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from quorate.ops.cli.app import build
from quorate.ops.cli.exits import Failure
from quorate.ops.cli.program import Command
from quorate.ops.nodes.config import build_settings
from quorate.ops.nodes.config_file import read_file
from quorate.ops.nodes.options import merge
from quorate.shards.runtime.process.config import NodeConfig
from tests.helpers.fake_kubernetes import refusing

FOLDER = Path(__file__).parents[3] / "ops" / "deploy" / "container"
CONTAINERFILE = (FOLDER / "Containerfile").read_text()
COMPOSE = (FOLDER / "compose.yaml").read_text()


def started(words: list[str]) -> NodeConfig:
    """The configuration of a node that ``quorate`` starts with these arguments."""
    found, _, rest = build().find(words)
    assert isinstance(found, Command)
    _, named = found.bind(rest)
    config = named.pop("config", None)
    if config is not None:
        assert str(config) == "/etc/quorate.toml"
        config = read_file(FOLDER / "compose.toml")
    return build_settings(merge(named["options"], config)).node


def test_the_image_runs_a_node_as_its_own_user() -> None:
    [command] = re.findall(r"^CMD (\[.*\])$", CONTAINERFILE, re.MULTILINE)
    node = started([*json.loads(command), "--allow-plaintext"])
    assert str(node.data).startswith("/var/lib/quorate/")
    assert node.listen[1] == 7400
    assert re.findall(r"^USER (.*)$", CONTAINERFILE, re.MULTILINE) == ["7400:7400"]


def test_the_images_default_command_serves_no_host_without_a_login() -> None:
    [command] = re.findall(r"^CMD (\[.*\])$", CONTAINERFILE, re.MULTILINE)
    with pytest.raises(Failure, match=r"--tls-cert.* --allow-plaintext .* administrator"):
        started(json.loads(command))


def test_the_manuals_command_for_one_node_publishes_its_port_on_loopback() -> None:
    page = (FOLDER.parents[2] / "docs/run/deploy.md").read_text().replace("\\\n", "")
    [command] = re.findall(r"^docker run -p 127\.0\.0\.1:7400:7400 quorate (.*)$", page, re.MULTILINE)
    node = started(shlex.split(command))
    assert (node.advertise, node.admin) == (("127.0.0.1", 7400), ("127.0.0.1", 7600))


def test_the_image_has_the_locked_packages_and_the_driver_for_postgres() -> None:
    def locked(path: str) -> set[str]:
        return set(re.findall(r"^[\w.-]+==\S+", (FOLDER.parents[2] / path).read_text(), re.MULTILINE))

    [path] = re.findall(r"^COPY (requirements/\S+)", CONTAINERFILE, re.MULTILINE)
    assert f"--require-hashes -r /build/{Path(path).name}" in CONTAINERFILE
    assert f"!{path}\n" in (FOLDER / "Containerfile.dockerignore").read_text()
    assert locked("requirements/install.lock") < locked(path) < locked("requirements/dev.lock")
    assert locked("requirements/compile.lock") < locked("requirements/dev.lock")
    assert {"psycopg", "psycopg-binary"} < {one.partition("==")[0] for one in locked(path)}


def test_the_health_check_asks_the_port_that_the_node_opens() -> None:
    [check] = re.findall(r"^    CMD (\[.*\])$", CONTAINERFILE, re.MULTILINE)
    assert "http://127.0.0.1:7600/livez" in json.loads(check)[2]
    for words in (re.findall(r"^CMD (\[.*\])$", CONTAINERFILE, re.MULTILINE), commands()):
        for line in words:
            assert started([*json.loads(line), "--allow-plaintext"]).admin == ("127.0.0.1", 7600), line


def test_the_health_check_asks_the_node_and_no_proxy() -> None:
    class Alive(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200 if self.path == "/livez" else 404)
            self.end_headers()

        def log_message(self, format: str, *arguments: object) -> None:
            """Stays silent."""

    [check] = re.findall(r"^    CMD (\[.*\])$", CONTAINERFILE, re.MULTILINE)
    _, flag, program = json.loads(check)
    with ThreadingHTTPServer(("127.0.0.1", 0), Alive) as server, refusing() as proxy:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            program = program.replace("7600", str(server.server_port))
            environment = {"http_proxy": f"http://{proxy}", "PATH": os.environ["PATH"]}
            subprocess.run([sys.executable, flag, program], env=environment, check=True)
        finally:
            server.shutdown()
            thread.join()


def commands() -> list[str]:
    """The nodes' commands in the compose file."""
    return re.findall(r"command: (\[.*\])$", COMPOSE, re.MULTILINE)


def test_the_three_nodes_of_the_compose_file_form_one_cluster() -> None:
    nodes = [started(json.loads(line)) for line in commands()]
    assert [node.name for node in nodes] == ["n1", "n2", "n3"]
    for node in nodes:
        assert sorted(node.cluster) == ["n1", "n2", "n3"]
        assert node.advertise == (node.name, 7400)
        assert f"  {node.name}:\n    <<: *node\n" in COMPOSE


@pytest.mark.parametrize("setting", ["image: quorate", "build:", "pull_policy: never"])
def test_compose_builds_one_image_once_and_pulls_none(setting: str) -> None:
    assert COMPOSE.count(setting) == 1


@pytest.mark.parametrize("setting", ["read_only: true", "cap_drop: [ALL]", "no-new-privileges:true"])
def test_the_containers_have_no_rights_that_they_do_not_need(setting: str) -> None:
    assert setting in COMPOSE


def test_hadolint_finds_nothing_to_improve_in_the_container_file() -> None:
    hadolint = Path(sys.executable).with_name("hadolint")
    done = subprocess.run([hadolint, FOLDER / "Containerfile"], capture_output=True, text=True, check=False)
    assert done.stdout + done.stderr == ""
