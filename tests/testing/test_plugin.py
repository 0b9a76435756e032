"""The pytest plugin, in a small project with tests for each way to run them."""

from __future__ import annotations

import re
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.helpers.devprocess import environment
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
OPTIONS = ["-W", "error", "-p", "no:cacheprovider", "-o", "asyncio_default_fixture_loop_scope=function"]
SYNCHRONOUS = """
    import quorate.blocking
    from quorate.testing import Cluster

    def test_a_node_fails(quorate_client: quorate.blocking.Client, quorate_cluster: Cluster) -> None:
        quorate_cluster.nodes[0].kill()
        assert quorate_client.counter("calls").increment() == 1

    def test_it_asks_by_name(request) -> None:
        request.getfixturevalue("quorate_cluster").nodes[1].kill()

    def test_all_nodes_are_back_and_the_namespace_is_new(
        quorate_client: quorate.blocking.Client, quorate_cluster: Cluster, quorate_url: str
    ) -> None:
        assert all(node.pid for node in quorate_cluster.nodes)
        with quorate.blocking.connect(quorate_url) as program:
            assert program.counter("calls").increment() == 1
        assert quorate_client.counter("calls").get() == 1
"""
UNITTEST = """
    import unittest

    import pytest

    class Test(unittest.IsolatedAsyncioTestCase):
        @pytest.fixture(autouse=True)
        def count(self, quorate_client):
            self.calls = quorate_client.counter("calls").increment()

        async def test_a_plain_fixture_gets_the_blocking_client(self):
            assert self.calls == 1
"""
GENERATED = """
    import pytest
    from hypothesis import HealthCheck, given, settings, strategies

    @pytest.mark.asyncio
    @settings(max_examples=2, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    @given(strategies.integers(0, 9))
    async def test_generated_inputs(quorate_client, number):
        await quorate_client.map("numbers").put("one", number)
"""
ASYNCHRONOUS = """
    from collections.abc import AsyncIterator

    import pytest
    import quorate
    import quorate.blocking
    from quorate.testing import Cluster
    {more}

    @pytest.fixture
    def stocked(quorate_client):
        quorate_client.map("stock").put("apples", 3)
        yield
        assert quorate_client.map("stock").get("apples") == 2

    @pytest.fixture
    def asked(request):
        return request.getfixturevalue("quorate_client")

    {mark}
    async def test_plain_fixtures_get_the_blocking_client(stocked, asked, quorate_client) -> None:
        assert isinstance(asked, quorate.blocking.Client)
        assert await quorate_client.map("stock").increment("apples", -1) == 2

    @pytest.fixture
    def users(quorate_client):
        return quorate_client.map("users")

    @pytest.fixture
    def guard(quorate_client):
        with quorate_client.lock("guard"):
            quorate_client.map("users").put("ann", 1)
        return quorate_client.lock("guard")

    @pytest.fixture
    def app(users):
        users.put("bob", 2)
        yield users
        assert users.get("bob") == 3

    @pytest.fixture
    def new_user(quorate_client):
        return lambda name: quorate_client.map("users").put_if_absent(name, 0) and name

    {mark}
    async def test_what_plain_fixtures_return_can_be_awaited(app, guard) -> None:
        found = app
        assert isinstance(found, quorate.Map)
        async with guard:
            assert await found.increment("bob", await found.get("ann")) == 3

    {mark}
    async def test_it_blocks_unless_it_is_awaited(users, new_user, quorate_client) -> None:
        name = new_user("ann")
        users.put(name, users.get(name) + 1)
        assert await quorate_client.map("users").increment(name, users.get(name)) == 2

    @pytest.fixture
    def handler(quorate_client):
        async def handle():
            return quorate_client.counter("calls").increment()
        return handle

    @pytest.fixture
    def annotated(quorate_client: quorate.Client):
        return dict(calls=quorate_client.counter("calls"))

    async def count(users):
        return users.size()

    {mark}
    async def test_other_code_gets_blocking_handles_unless_annotated(handler, users, annotated) -> None:
        assert await handler() == 1
        assert await count(users) == 0
        assert await annotated["calls"].increment() == 2

    @{fixture}
    async def service(quorate_client: quorate.Client) -> AsyncIterator[quorate.Counter]:
        counter = quorate_client.counter("calls")
        await counter.increment()
        yield counter
        assert await counter.get() == 2

    {mark}
    async def test_program(
        service: quorate.Counter, quorate_client: quorate.Client, quorate_cluster: Cluster, quorate_url: str
    ) -> None:
        quorate_cluster.nodes[0].kill()
        async with quorate.connect(quorate_url) as program:
            assert await program.counter("calls").increment() == 2
        async with quorate_client.lock("held"):
            await quorate_cluster.nodes[0].start()
"""


def run(directory: Path, *options: str) -> str:
    """Runs pytest in a directory, with warnings as errors. Returns what it prints."""
    done = subprocess.run(
        [sys.executable, "-P", "-m", "pytest", *OPTIONS, *options],
        cwd=directory,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=2 * GUARD_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def asynchronous(mark: str, fixture: str = "pytest.fixture", more: str = "") -> str:
    return textwrap.dedent(ASYNCHRONOUS).format(mark=mark, fixture=fixture, more=more)


def test_one_cluster_serves_tests_of_every_kind(tmp_path: Path) -> None:
    (tmp_path / "test_threads.py").write_text(textwrap.dedent(SYNCHRONOUS))
    (tmp_path / "test_unittest.py").write_text(textwrap.dedent(UNITTEST))
    (tmp_path / "test_generated.py").write_text(textwrap.dedent(GENERATED))
    (tmp_path / "test_trio.py").write_text(asynchronous("@pytest.mark.trio"))
    (tmp_path / "test_anyio.py").write_text(asynchronous("@pytest.mark.anyio"))  # Under both event loops.
    for name, arguments in (("each", ""), ("shared", "(loop_scope='module')")):
        (tmp_path / f"test_{name}_loop.py").write_text(
            asynchronous(
                f"@pytest.mark.asyncio{arguments}",
                f"pytest_asyncio.fixture{arguments}",
                "import pytest_asyncio",
            )
        )
    assert "30 passed" in run(tmp_path)


@pytest.mark.long("scenarios")
def test_workers_have_clusters_of_their_own_and_auto_mode_needs_no_marks(tmp_path: Path) -> None:
    for number in range(2):
        (tmp_path / f"test_{number}.py").write_text(asynchronous(""))
    assert "10 passed" in run(tmp_path, "-p", "no:trio", "--asyncio-mode=auto", "-n", "2")


def test_without_its_fixtures_pytest_loads_neither_client_nor_node(tmp_path: Path) -> None:
    (tmp_path / "test_program.py").write_text(
        textwrap.dedent("""
        import sys

        def test_program() -> None:
            assert "quorate.ops.testing.plugin" in sys.modules
            assert not {"trio", "rocksdict", "quorate.router", "quorate.shards"} & sys.modules.keys()
    """)
    )
    run(tmp_path, "-p", "no:trio", "-p", "no:anyio", "-p", "no:hypothesispytest")


@pytest.mark.long("scenarios")
def test_a_test_has_the_same_namespace_in_each_run_only_with_a_chosen_salt(tmp_path: Path) -> None:
    files = ("test_one.py", "test_other.py", "test_one.py")
    for name in files:
        (tmp_path / name).write_text("def test_it(quorate_namespace): print('in', quorate_namespace)")

    def namespaces(salt: str) -> list[str]:
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-s", *OPTIONS, "--keep-duplicates", *files],
            cwd=tmp_path,
            env=environment(QUORATE_SALT=salt),
            capture_output=True,
            text=True,
            timeout=GUARD_S,
            check=True,
        )
        return re.findall(r"in (test_it-\w+)", done.stdout)

    chosen = namespaces("7")
    assert len(set(chosen)) == 3
    assert namespaces("7") == chosen
    assert not set(namespaces("")) & set(namespaces(""))
