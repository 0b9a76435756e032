"""Go and Java programs at a node go on with the new token in their file, and refuse a malformed one."""

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

import quorate.testing
from quorate import blocking
from quorate.ops.cli.app import run
from tests.helpers.devprocess import environment, free_port
from tests.helpers.malformed_tokens import MALFORMED, SECRET, WELL_FORMED
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.histories.programs import Program, interpreter, launcher, needs_go
from tests.languages.jvm import needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
ROTATIONS = 5
both_languages = pytest.mark.parametrize(
    "language", [pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)


@both_languages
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


@both_languages
def test_a_malformed_token_is_refused_and_not_shown(language, tmp_path):
    command, url = [*interpreter(language, tmp_path), "1"], f"quorate+grpc://127.0.0.1:{free_port(1)}"
    cases = [({"QUORATE_TOKEN": MALFORMED[name]}, "is no token") for name in ("blank", "two lines")]
    cases.append(({"QUORATE_TOKEN_FILE": WELL_FORMED}, "the credentials cannot be read"))
    for name, text in MALFORMED.items():
        (tmp_path / name).write_text(text, "utf-8")
        cases.append(({"QUORATE_TOKEN_FILE": str(tmp_path / name)}, "is no token"))
    of_proxy = {"QUORATE_PROXY": url.partition("//")[2], "QUORATE_PROXY_SECRET": MALFORMED["two lines"]}
    cases.append(({"QUORATE_URL": url.replace("+grpc", ""), **of_proxy}, "is no secret of a proxy"))
    for variables, reason in cases:
        env = environment(**{"QUORATE_URL": url, **variables})
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=GUARD_S, check=False)
        assert done.returncode and reason in done.stderr, (variables, done.stderr)
        assert SECRET not in done.stdout + done.stderr


def put_pipe(file):
    os.mkfifo(file.with_suffix(".new"))
    file.with_suffix(".new").replace(file)


def feed_reader(pipe, text):
    """Gives the text to a client that has opened the pipe, and puts a new pipe there for its next read.
    Returns False if no client reads."""
    with suppress(OSError), open(os.open(pipe, os.O_WRONLY | os.O_NONBLOCK), "w") as writer:
        put_pipe(pipe)
        return writer.write(text) > 0
    return False


@both_languages
def test_a_client_keeps_its_token_if_its_file_becomes_malformed(language, tmp_path, capfd):
    token = tmp_path / "token"
    with quorate.testing.cluster(1, groups=1, grpc=True) as cluster, ExitStack() as stack:
        for line in (
            "user set root admin",
            f"token create root --file {token}",
            f"access on --token-file {token}",
        ):
            assert run(f"{line} --url {cluster.url}".split()) == 0
        url, text = f"quorate+grpc://{cluster.nodes[0].grpc_address}?token_file={token}", token.read_text()
        program = Program(interpreter(language, tmp_path), url, launcher(tmp_path), int(GUARD_S))
        stack.callback(program.kill)
        entries = program.client("map", "entries")
        entries("put", "key", "value")
        put_pipe(token)
        for _ in range(2):  # The second read shows that the client has dealt with the first.
            wait_until(lambda: feed_reader(token, text * 2))
        assert entries("get", "key") == "value"
    assert text.strip() not in "".join(capfd.readouterr())
