"""Every call and command that ``docs/use/coming-from.md`` names exists, with the options that it shows."""

from __future__ import annotations

import re
from inspect import signature

import pytest

from quorate.ops.cli.app import run
from quorate.primitives.registry import load_handle_class
from quorate.router.client.client import Client
from tests.helpers.devprocess import ROOT

PAGE = (ROOT / "docs" / "use" / "coming-from.md").read_text(encoding="utf-8")
CALLS = re.findall(r'client\.(\w+)\("[^()]*?((?:, \w+=\w+)*)\)(?:\.(\w+)\(([^()`]*)\))?', PAGE)


def test_every_call_exists_with_its_options() -> None:
    assert len(CALLS) > 80
    for opener, options, method, arguments in CALLS:
        made = signature(getattr(Client, opener))
        assert set(re.findall(r"(\w+)=", options)) <= set(made.parameters), (opener, options)
        if method:
            called = signature(getattr(load_handle_class(opener), method))
            parts = [part.strip() for part in arguments.split(",") if part.strip()]
            named = {part.partition("=")[0]: None for part in parts if "=" in part}
            called.bind(None, *(part for part in parts if "=" not in part), **named)


def test_every_command_exists_with_its_options(capsys: pytest.CaptureFixture[str]) -> None:
    commands = re.findall(r"`quorate ([a-z-]+ [a-z-]+) ([^`]*)`", PAGE)
    assert len(commands) > 10
    for command, rest in commands:
        assert run([*command.split(), "--help"]) == 0, command
        text = capsys.readouterr().out
        assert set(re.findall(r"--[a-z-]+", rest)) <= set(re.findall(r"--[a-z-]+", text)), command
