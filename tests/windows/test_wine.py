"""``quorate-client`` on Windows' CPython under Wine, against nodes on Linux, with TLS."""

from __future__ import annotations

import signal
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

import quorate.blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S
from tests.time_limit import allow
from tests.windows.wine import needs_wine, windows_python

pytestmark = [pytest.mark.cluster, pytest.mark.long("windows"), needs_wine]

PROGRAM = str(Path(__file__).with_name("program.py"))
LOOPS = ("proactor", "selector", "trio")


class Site:
    """Three nodes with TLS, and a Windows host."""

    def __init__(self, cluster, certs, python, env):
        self.cluster, self._certs, self._python, self._env = cluster, certs, python, env

    def start(self, *names):
        for name in names:
            files = {"cert": f"{name}.crt", "key": f"{name}.key", "ca": "ca.crt"}
            self.cluster.start(
                name, more=[f"--tls-{what}={self._certs / file}" for what, file in files.items()]
            )
        self.cluster.wait_until_ready(*names)

    def client(self):
        tls = quorate.Tls(*(self._certs / name for name in ("ca.crt", "root.crt", "root.key")))
        return quorate.blocking.connect(self.cluster.url(), tls=tls)

    @contextmanager
    def python(self, *arguments):
        files = {"CA": "ca.crt", "CERT": "root.crt", "KEY": "root.key"}
        env = {
            f"QUORATE_TLS_{what}": f"Z:{self._certs / file}".replace("/", "\\")
            for what, file in files.items()
        }
        env |= self._env | {"QUORATE_URL": self.cluster.url().replace("quorate:", "quorates:")}
        pipes = dict.fromkeys(
            ("stdin", "stdout", "stderr"), subprocess.PIPE
        )  # Under Wine it needs all three.
        with subprocess.Popen([*self._python, *arguments], env=env, text=True, **pipes) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *arguments, code=0):
        with self.python(*arguments) as process:
            said = "".join(process.communicate(timeout=3 * GUARD_S))
        assert process.returncode == code, said
        return said


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    allow(4)
    folder = tmp_path_factory.mktemp("windows")
    create_ca(certs := folder / "certs", 1)
    create_client(certs, "root", 1)
    for name in NAMES:
        create_node(certs, name, (), 1)
    with windows_python(folder) as (python, env), a_cluster(folder, groups=2) as cluster:
        site = Site(cluster, certs, python, env)
        site.start(*NAMES)
        yield site


@pytest.mark.parametrize("loop", LOOPS)
def test_many_clients_lock_watch_and_send_large_values(site, loop):
    assert site.run(PROGRAM, "many_clients", loop) == ""


def test_threads_and_spawned_processes_exclude_each_other(site):
    assert site.run(PROGRAM, "threads_and_processes") == ""


def test_writes_outlast_a_full_send_buffer(site):
    assert site.run(PROGRAM, "full_send_buffer") == ""


def test_ctrl_c_withdraws_a_call_and_the_exit_releases_locks(site):
    assert site.run(PROGRAM, "interrupt_and_exit") == "interrupted\n"


@pytest.mark.parametrize("loop", LOOPS)
def test_a_refused_connection_is_called_so(site, loop):
    assert "connection refused" in site.run(PROGRAM, "refused", loop)


@pytest.mark.parametrize(
    "words", ["-m|quorate|serve", "-c|import quorate.testing", "-c|from quorate import embedded"]
)
def test_nodes_say_where_they_run(site, words):
    assert "runs only on Linux and macOS" in site.run(*words.split("|"), code=1)


def test_a_lock_outlasts_failovers_and_its_holder_learns_of_its_loss(site):
    def tell_all(line):
        for holder in holders:
            print(line, file=holder.stdin, flush=True)

    def answers():
        return [holder.stdout.readline().strip() or holder.stderr.read() for holder in holders]

    styles = (*LOOPS, "threads")
    with ExitStack() as stack:
        holders = [stack.enter_context(site.python(PROGRAM, "hold", style)) for style in styles]
        tokens = list(map(int, answers()))
        for count, name in enumerate(NAMES, 1):  # So each leader fails once.
            site.cluster.kill(name)
            tell_all("count")
            assert answers() == [str(count)] * len(styles)
            site.start(name)
        client = stack.enter_context(site.client())
        assert [client.lock(style).holder().token for style in styles] == tokens
        tell_all("lose")
        for node in site.cluster.nodes.values():
            node.process.send_signal(signal.SIGSTOP)
        try:
            assert answers() == ["lost"] * len(styles)
        finally:
            for node in site.cluster.nodes.values():
                node.process.send_signal(signal.SIGCONT)
        for style, token in zip(styles, tokens, strict=True):
            assert client.lock(style).acquire(timeout=GUARD_S).token > token
