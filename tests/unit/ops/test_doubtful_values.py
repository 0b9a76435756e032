"""A command stores the value that it was given, or refuses with a remedy that works."""

from __future__ import annotations

import io
import json
import shlex
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

import quorate.ops.cli.common
from quorate.ops.cli import app
from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.exits import UsageError
from quorate.ops.cli.values import parse_value
from quorate.primitives.wire.transaction_records import CALLS_MAX
from quorate.router.client.openers import Openers
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

Ran = Callable[..., tuple[int, str, str]]

NUMBERS = ["1.10", "19.90", "12345e6", "-0", "12345678901234567.5", "[0.12345678901234567890]", "[1e-999]"]
"""Valid JSON that is doubtful unless the user asks for JSON."""
BROKEN = [
    *("NaN", "-Infinity", '{"a": NaN}', "[NaN]", "[1, NaN]", "1234e567", '{"a": 1, "a": 2}'),
    *('{"a": 1,}', "{'a': 1}", "{age: 3}", r"{\"a\":1}", "{", '{"a": 1}\n{"a": 2}', "[{a:1}]"),
    *("[1, 2", "[1,]", '["a"', "['a']", "[a,b]", "[[1, 2], [3", "[", "[{}"),
    *('// port\n{"a": 1}', '/* port */ {"a": 1}', '# port\n{"a": 1}', '```json\n{"a": 1}\n```'),
]
TEXTS = [
    *("v1.10", "01", "1.2.3", "1234e567ab", "99999999999999999999x", "NaN is text", "a: 1", "{name}"),
    *("{{ user }}", "[::1]:7400", "[INFO] a, b", "[2030-01-07 12:00:00,123] started", "[1] A footnote"),
    *("[server]\nport = 1", "[[bin]]\nname = 'a'", "# Title\n[link](a)", "```\nls\n```"),
    pytest.param("/**/ " * 10_000, id="comments"),
    pytest.param("[" * 100 + " " * 100_000 + "x", id="brackets"),
]


@pytest.fixture(params=["argument", "pipe"])
def parse(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Any]:
    def from_pipe(text: str, **options: Any) -> Any:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
        return parse_value("-", **options)

    return from_pipe if request.param == "pipe" else parse_value


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Ran:
    client = Openers("", LocalPort(Group()))

    @asynccontextmanager
    async def within(common: CommonOptions, *, changes: bool) -> AsyncIterator[Openers]:
        yield client

    def call(*tokens: str) -> tuple[int, str, str]:
        return app.run(tokens), *capsys.readouterr()

    monkeypatch.setattr(quorate.ops.cli.common, "within_limit", within)
    return call


@pytest.mark.parametrize("text", NUMBERS + BROKEN)
def test_a_doubtful_value_is_refused_unless_it_is_called_text(parse: Callable[..., Any], text: str) -> None:
    with pytest.raises(UsageError, match=r"--text|--value-as text"):
        parse(text)
    assert parse(text, value_as="text") == text


def test_json_on_request_accepts_any_number_and_nothing_but_json(parse: Callable[..., Any]) -> None:
    values = [parse(text, value_as="json") for text in NUMBERS]
    assert values == [1.1, 19.9, 12345e6, 0, 12345678901234568.0, [0.12345678901234568], [0.0]]
    for text in (*BROKEN, "hello"):
        with pytest.raises(UsageError):
            parse(text, value_as="json")


@pytest.mark.parametrize("text", TEXTS)
def test_ordinary_text_is_accepted(parse: Callable[..., Any], text: str) -> None:
    assert parse(text) == text


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1.1", 1.1),
        ("1e+22", 1e22),
        ('"1.10"', "1.10"),
        ('{"price": 19.90}', {"price": 19.9}),
        ("[1e3]", [1e3]),
    ],
)
def test_json_that_loses_nothing_is_accepted(parse: Callable[..., Any], text: str, value: Any) -> None:
    assert parse(text) == value


@pytest.mark.parametrize(
    "command",
    [
        "map put m k 1.10",
        "map put m k 1 --if-value 1.10",
        "value set v 1.10",
        "queue offer q 1 1.10",
        "work-queue submit w 1.10",
        "list append l 1.10",
        "log append g 1.10",
        "multimap put u k 1.10",
        "tree put t /a 1.10",
        "kv put s k 1.10",
        "kv transact s 'put k 1.10'",
        "kv transact s 'if k value = 1.10'",
    ],
)
def test_each_command_refuses_and_has_the_options_that_it_suggests(run: Ran, command: str) -> None:
    code, _, error = run(*shlex.split(command))
    assert code == 2 and "add --text for the text, or --value-as json for the number" in error
    for remedy in ("--text", "--value-as=json"):
        assert run(*shlex.split(command), remedy)[::2] == (4 if "if" in command else 0, "")


@pytest.mark.parametrize("command", ["election run e --data", "client-group join g a --metadata"])
def test_commands_that_run_a_program_refuse_before_it_starts(run: Ran, command: str) -> None:
    for value, words in ((["1.10"], "would be read as"), (["a", "--value-as=json"], "is not valid JSON")):
        code, _, error = run(*command.split(), *value, "--", "true")
        assert code == 2 and words in error


@pytest.mark.parametrize(
    ("options", "words"),
    [("--text --value-as bytes", "contradicts"), ("--prev --if-absent", "--prev does not")],
)
def test_an_option_that_would_be_ignored_is_refused(run: Ran, options: str, words: str) -> None:
    code, _, error = run("map", "put", "m", "k", "v", *options.split())
    assert code == 2 and words in error
    assert run("map", "get", "m", "k")[0] == 3


@pytest.mark.parametrize("kind", ["map", "sorted-map"])
@pytest.mark.parametrize("condition", ["--if-value=a", "--if-revision={}"])
@pytest.mark.parametrize(("options", "is_kept"), [((), True), (("--ttl=1m",), False)])
def test_a_conditional_put_keeps_the_expiry_unless_it_names_one(
    run: Ran, kind: str, condition: str, options: tuple[str, ...], is_kept: bool
) -> None:
    revision = run(kind, "put", "m", "k", "a", "--ttl=1h")[1].strip()
    assert run(kind, "put", "m", "k", "b", condition.format(revision), *options)[0] == 0
    ttl = json.loads(run(kind, "ttl", "m", "k", "-w", "json")[1])["ttl"]
    assert ttl is not None and (ttl > 60) == is_kept


def test_too_many_steps_are_refused_before_any_is_parsed(run: Ran, monkeypatch: pytest.MonkeyPatch) -> None:
    for count, words in ((CALLS_MAX - 1, "it begins with a type"), (CALLS_MAX, "more than 64 steps")):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"# a comment\nno step\n" * count)))
        code, _, error = run("transact", "no step", "-")
        assert code == 2 and words in error
