"""What ``quorate dev`` suggests works: a command in another terminal, and other ports."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from quorate.ops.cli.exits import Failure
from quorate.ops.nodes.dev import DevOptions, check_ports, list_nodes, program_for_shell


def installed(directory: Path, monkeypatch: pytest.MonkeyPatch, *, path: Path) -> str:
    """A program ``quorate`` in ``directory``, which is running while PATH is ``path``."""
    program = directory / "quorate"
    program.touch(mode=0o755)
    monkeypatch.setattr(sys, "argv", [str(program), "dev"])
    monkeypatch.setenv("PATH", str(path))
    return str(program)


def test_a_program_on_the_path_needs_its_name_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    installed(tmp_path, monkeypatch, path=tmp_path)
    assert program_for_shell() == "quorate"


def test_a_program_off_the_path_needs_its_full_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = installed(tmp_path, monkeypatch, path=Path("/usr/bin"))
    assert program_for_shell() == program


def test_an_active_virtual_environment_is_not_active_in_other_terminals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = installed(tmp_path, monkeypatch, path=tmp_path)
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    assert program_for_shell() == program


def test_a_relative_path_with_a_space_is_made_whole_and_quoted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["my env/bin/quorate", "dev"])
    assert program_for_shell() == f"'{tmp_path}/my env/bin/quorate'"


def test_a_module_is_run_by_its_interpreter(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["/src/quorate/__main__.py", "dev"])
    assert program_for_shell() == f"{sys.executable} -m quorate"


@pytest.mark.parametrize(
    ("port", "etcd", "needed", "other"),
    [
        (7400, 7398, 7400, 2379),
        (7400, 7402, 7402, 2379),
        (7400, 7497, 7499, 2379),
        (7400, 7502, 7502, 2379),
        (2379, 2379, 2379, 2482),
        (2280, 2379, 2379, 2383),
    ],
)
def test_ports_for_etcd_that_the_cluster_needs_itself_are_refused_with_others(
    tmp_path: Path, port: int, etcd: int, needed: int, other: int
) -> None:
    options = DevOptions(port=port, etcd=etcd)
    with pytest.raises(Failure, match=f"port {needed} for itself; .*, such as --etcd {other}$"):
        check_ports(list_nodes(options, tmp_path), options)
