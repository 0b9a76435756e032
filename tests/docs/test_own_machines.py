"""The code of ``docs/use/state-machines.md`` works as shown: in memory, on real nodes, and through an
upgrade."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.primitives.errors import CommandRefused, UpgradeNeeded
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.nodeprocess import Cluster, a_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
PAGE = (ROOT / "docs" / "use" / "state-machines.md").read_text(encoding="utf-8")
FILES = re.findall(r"<!-- file: ([^>]+) -->\n```python\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
(PROGRAM,) = re.findall(r"<!-- run -->\n```python\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
COMMANDS = re.findall(r"^\$ quorate (machine .*)\n(.*)$", PAGE, re.MULTILINE)


def run(directory: Path, *command: str, url: str = "") -> str:
    """Runs Python where the page's files are, and returns what it printed."""
    done = subprocess.run(
        [sys.executable, *command],
        cwd=directory,
        env=environment(QUORATE_URL=url),
        capture_output=True,
        text=True,
        timeout=GUARD_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def both_versions() -> str:
    """The module with the second version, after the page's first step of an upgrade."""
    return FILES[0][1] + FILES[2][1]


def test_the_pages_machine_passes_its_test(tmp_path: Path) -> None:
    (tmp_path / "seats.py").write_text(FILES[0][1])
    (tmp_path / "test_seats.py").write_text(FILES[1][1])
    run(tmp_path, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:asyncio", "test_seats.py")


def test_its_second_version_goes_on_with_what_the_first_has_reserved(tmp_path: Path) -> None:
    (tmp_path / "seats.py").write_text(both_versions())
    run(
        tmp_path,
        "-c",
        """if True:
        import pytest, quorate.testing
        from seats import Seats, Seats2
        seats = quorate.testing.machine(Seats)
        for seat in ("a1", "A1", "a2", "a3", "a4"):
            assert seats.call("reserve", seat, "ann")
        seats.kind = Seats2
        seats.call("pay", "a1", "ann", "9.50")
        seats.call("pay", "a1", "ann", "9.50")
        with pytest.raises(quorate.CommandRefused, match="ann has four seats"):
            seats.call("reserve", "a5", "ann")
        seats.advance(600)
        assert seats.ask("taken") == {"a1": "ann"}
        assert [seats.call("reserve", f"b{number}", "ann") for number in range(3)] == [True] * 3
        with pytest.raises(quorate.CommandRefused, match="ann has four seats"):
            seats.call("reserve", "b3", "ann")""",
    )


@pytest.mark.long("scenarios")
def test_it_runs_in_a_cluster_and_is_upgraded_while_it_serves(tmp_path: Path) -> None:
    module = tmp_path / "seats.py"
    module.write_text(FILES[0][1])
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.start("n1", "n2", more=["--machine", "seats"], folder=tmp_path)
        cluster.start("n3")
        cluster.wait_until_ready(*NAMES)
        with blocking.connect(cluster.url()) as client, pytest.raises(UpgradeNeeded, match="start each with"):
            client.machine("monday", kind="Seats").call("taken")
        restart(cluster, "n3", tmp_path)
        (tmp_path / "program.py").write_text(PROGRAM.replace("quorate://127.0.0.1:7400", cluster.url()))
        run(tmp_path, "program.py")
        for command, printed in COMMANDS:
            assert run(tmp_path, "-m", "quorate", *shlex.split(command), url=cluster.url()) == f"{printed}\n"

        assert "--machine seats" in run(tmp_path, "-m", "quorate", "member", "add", url=cluster.url())

        module.write_text(both_versions())
        for name in NAMES:
            restart(cluster, name, tmp_path)
        with blocking.connect(cluster.url()) as client:
            seats = client.machine("monday")
            for number in range(5):
                assert seats.call("reserve", f"C{number}", "cat"), "the former version has no limit"
            run(
                tmp_path,
                "-c",
                f"""if True:
                import quorate.blocking, seats
                with quorate.blocking.connect({cluster.url()!r}) as client:
                    assert client.machine("monday", kind=seats.Seats2).call("reserve", "B9", "bob")""",
            )
            with pytest.raises(CommandRefused, match="cat has four seats"):
                seats.call("reserve", "C5", "cat")
            seats.call("pay", "B8", "bob", "9.50")
        assert cluster.status("--hashes", name="n1")["hashes_missing"] == []


def test_a_call_waits_for_a_restarted_node_to_register_its_class(tmp_path: Path) -> None:
    (tmp_path / "seats.py").write_text(FILES[0][1])
    with a_cluster(tmp_path, groups=1) as cluster:
        cluster.start("n1", "n2", more=["--machine", "seats"], folder=tmp_path)
        cluster.start("n3")
        cluster.wait_until_ready(*NAMES)
        assert cluster.nodes.pop("n3").end() == 0
        cluster.start("n3", more=["--machine", "seats"], folder=tmp_path)
        run(tmp_path, "-m", "quorate", "member", "ls", f"--wait={GUARD_S}", url=cluster.url("n3"))
        with blocking.connect(cluster.url()) as client:
            assert client.machine("monday", kind="Seats").call("reserve", "A1", "ann")


def restart(cluster: Cluster, name: str, folder: Path) -> None:
    """Restarts a node with the present module, and waits until the cluster knows it."""
    assert cluster.nodes.pop(name).end() == 0
    cluster.start(name, more=["--machine", "seats"], folder=folder)
    cluster.wait_until_ready(name)
