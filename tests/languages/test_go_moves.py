"""Runs the Go client's tests of sessions that move, and stops, kills or freezes the nodes that they name."""

import re
import subprocess
from contextlib import suppress

import pytest

import quorate.testing
from tests.helpers.devprocess import ROOT, environment
from tests.languages.histories.programs import needs_go

pytestmark = [pytest.mark.cluster, needs_go, pytest.mark.long("languages")]
CLIENT = ROOT / "router" / "languages" / "go"
PROPERTIES = re.findall(r"^func Test(\w+)", (CLIENT / "moves_test.go").read_text(), re.MULTILINE)


@pytest.fixture(scope="module")
def binary(tmp_path_factory):
    path = tmp_path_factory.mktemp("go") / "moves"
    subprocess.run(["go", "test", "-c", "-race", "-tags=moves", "-o", path], cwd=CLIENT, check=True)
    return path


def obey(cluster, action, address=None):
    """Applies an action to one node, or to all, and waits for its end."""
    begun = [getattr(node, action)() for node in cluster.nodes if address in (None, node.grpc_address)]
    for completion in begun:
        if completion is not None:
            completion.wait()


@pytest.mark.parametrize("name", PROPERTIES)
def test_a_direct_client_holds_its_property(binary, name):
    command = [binary, "-test.v", "-test.timeout=3m", f"-test.run=^Test{name}$"]
    with quorate.testing.cluster(groups=2, grpc=True) as cluster:
        env, pipe = environment(QUORATE_URL=cluster.grpc_url), subprocess.PIPE
        with subprocess.Popen(command, env=env, stdin=pipe, stdout=pipe, bufsize=0) as program:
            for line in map(bytes.decode, program.stdout):
                print(line, end="")
                if line.startswith("order:"):
                    obey(cluster, *line.split()[1:])
                    with suppress(BrokenPipeError):  # The exit code tells that the test has failed.
                        program.stdin.write(b"\n")
    assert program.returncode == 0
