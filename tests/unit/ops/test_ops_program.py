"""Parsing of command lines, and their help."""

from __future__ import annotations

import inspect
import shlex
import sys
from collections.abc import Iterator
from importlib import import_module
from typing import Any, Literal, get_origin

import pytest

from quorate.ops.cli.app import Program, build, move_global_options
from quorate.ops.cli.helptext import help_of
from quorate.ops.cli.program import App, Command, Verbatim


@pytest.fixture(scope="module")
def program() -> Program:
    return build()


@pytest.mark.parametrize(
    ("line", "given", "named"),
    [
        ("map put m k -5", ["m", "k", "-5"], {}),
        ("map put m --ttl 2m k -1.5e3 --prev", ["m", "k", "-1.5e3"], {"ttl": 120.0, "prev": True}),
        ("map put --ttl=3 m k v --prev=false", ["m", "k", "v"], {"ttl": 3.0, "prev": False}),
        ("map put m k v --if_value -3", ["m", "k", "v"], {"if_value": "-3"}),
        ("map put m k v --if-value=-x", ["m", "k", "v"], {"if_value": "-x"}),
        ("map put m -- k --prev", ["m", "k", "--prev"], {}),
        ("map put m k -", ["m", "k", "-"], {}),
        ("queue offer q a --capacity 3 b", ["q", "a", "b"], {"capacity": 3}),
        ("counter add c", ["c", "1"], {}),
        ("lock run n --grace 3s -- ls -l --grace 4s", ["n", "ls", "-l", "--grace", "4s"], {"grace": 3.0}),
        ("bench report a b -o=x", ["a", "b"], {"output": "x"}),
        ("bench report a b -ox", ["a", "b"], {"output": "x"}),
    ],
)
def test_options_stand_anywhere_before_two_dashes(
    program: Program, line: str, given: list[object], named: dict[str, object]
) -> None:
    found, _, rest = program.find(shlex.split(line))
    assert isinstance(found, Command)
    arguments, options = found.bind(rest)
    assert [str(one) for one in arguments] == given
    assert {name: str(options[name]) if name == "output" else options[name] for name in named} == named


def test_options_of_a_bundle_arrive_as_one_object(program: Program) -> None:
    found, _, rest = program.find(move_global_options(shlex.split("--url u map get m k -wjson --timeout 3")))
    assert isinstance(found, Command)
    common = found.bind(rest)[1]["common"]
    assert (common.write, common.url, common.timeout, common.wait) == ("json", "u", 3.0, None)


def test_tokens_after_two_dashes_are_verbatim(program: Program) -> None:
    found, _, rest = program.find(["map", "put", "--", "m", "@k", "@v"])
    assert isinstance(found, Command)
    assert [type(one) for one in found.bind(rest)[0]] == [str, Verbatim, Verbatim]


@pytest.mark.parametrize("text", ["none", "null", "true", "007", "", '["a"]', '{"a": 1}', "__complete"])
def test_text_stays_text(program: Program, text: str) -> None:
    def bind(*words: str) -> tuple[tuple[Any, ...], dict[str, Any]]:
        found, _, rest = program.find(words)
        assert isinstance(found, Command)
        return found.bind(rest)

    arguments, named = bind("map", "put", text, text, text, "--together", text, "--if-value", text)
    assert (*arguments, named["common"].together, named["if_value"]) == (text,) * 5
    assert bind("lock", "run", "n", "--also", text)[1]["also"] == (text,)
    options = bind("serve", "--cluster", text, "--label", text, "--grow-after", text)[1]["options"]
    assert (options.cluster, options.label, options.grow_after) == (text, (text,), text)


def commands(app: App, path: str) -> Iterator[tuple[str, App | Command]]:
    for name in app:
        found = app.open(name)
        if isinstance(found, App):
            yield f"{path} {name}", found
            yield from commands(found, f"{path} {name}")
        else:
            yield f"{path} {name}", Command(found, f"{path} {name}")


def test_every_command_names_and_explains_each_of_its_arguments_and_options(program: Program) -> None:
    for path, found in commands(program, "quorate"):
        text = help_of(found, path)
        assert "ARGS" not in text
        assert text.startswith(f"Usage: {path}")
        assert max(map(len, text.splitlines())) <= 100, path
        if isinstance(found, Command):
            for one in [*found.arguments, *found.options.values()]:
                label = one.metavar.removeprefix("-- ") if one.positional else one.names[0]
                assert label in text.partition("\n\n")[2], path
                assert one.help and one.help.split()[-1] in text, (path, label)


def test_each_argument_takes_one_word_and_has_no_option(program: Program) -> None:
    for path, found in commands(program, "quorate"):
        if isinstance(found, Command):
            for declared in inspect.signature(found.function).parameters.values():
                assert declared.kind is not declared.POSITIONAL_OR_KEYWORD, (
                    f"{path}: put / after the arguments"
                )
            # cyclopts gives all spare words to an argument whose type is a collection.
            assert not [
                one.field for one in found.arguments if get_origin(one.type) not in (None, Literal)
            ], path


@pytest.mark.parametrize(
    "line",
    [
        "serve --name n1 --groups auto --machine a --machine b --etcd 127.0.0.1:2379 --takeover 3s --spare",
        "dev --nodes 1 --groups 4 --machine a",
        "map get ages bob --read stale:1s --timeout 1s -w json",
        "map put ages 3 4 --ttl 1m",
        "recover data --also a --also b --lock-wait 0",
    ],
)
def test_a_line_binds_alike_whether_or_not_pydantic_is_loaded(line, monkeypatch):
    """cyclopts validates arguments with pydantic if it is loaded, as it may be by a tracing agent."""
    import_module("pydantic")
    command, _, rest = build().find(line.split())
    validated = command.bind(rest)
    monkeypatch.delitem(sys.modules, "pydantic")
    assert command.bind(rest) == validated
