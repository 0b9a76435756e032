"""Go and Java programs at a node go on with the new token in their file."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import quorate.testing
from quorate import blocking
from quorate.ops.cli.app import run
from tests.helpers.waiting import GUARD_S
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
ROTATIONS = 5


@pytest.mark.parametrize(
    "language", [pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def test_watches_begin_while_the_token_of_their_session_is_revoked(language, tmp_path):
    root, token, new = tmp_path / "root", tmp_path / "token", tmp_path / "new"
    with quorate.testing.cluster(1, groups=1, grpc=True) as cluster, ThreadPoolExecutor(1) as operator:

        def administer(line):
            assert run(f"{line} --url {cluster.url}".split()) == 0

        def rotate():
            previous = token.read_text().split("_")[1]
            administer(f"token create root --file {new} --token-file {root}")
            shutil.move(new, token)
            administer(f"token revoke {previous} --token-file {root}")

        administer("user set root admin")
        for file in (root, token):
            administer(f"token create root --file {file}")
        administer(f"access on --token-file {root}")
        url = f"quorate+grpc://{cluster.nodes[0].grpc_address}?token_file={token}"
        program = Program(interpreter(language, tmp_path), url, launcher(tmp_path), int(GUARD_S))
        with blocking.connect(cluster.url, token=root) as python, ExitStack() as stack:
            stack.callback(program.kill)
            python.map("entries").put("key", "value")
            entries = program.client("map", "entries")
            for _ in range(ROTATIONS):
                rotation, is_over = operator.submit(rotate), False
                while not is_over:
                    is_over = rotation.done()
                    watch = entries("watch")
                    python.map("entries").put("key", "value")
                    watch("next")  # Go reports a watch's failure only here.
                    watch("close")
                rotation.result()
                assert entries("get", "key") == "value"
