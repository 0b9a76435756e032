"""What only Quorate's commands can do: clients of etcd are told the command."""

from __future__ import annotations

import pytest

from quorate.ops.cli.app import run
from quorate.shards.frontends.etcd.services.unserved import UNSERVED


def test_every_command_that_a_refusal_names_exists(capsys: pytest.CaptureFixture[str]) -> None:
    commands = {method.command for method in UNSERVED}
    assert len(commands) > 6
    for command in commands:
        words, _, option = command.partition(" --")
        assert run([*words.split(), "--help"]) == 0, command
        assert not option or f"--{option}" in capsys.readouterr().out, command
