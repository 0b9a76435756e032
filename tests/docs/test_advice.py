"""Each command that a message or the runbook advises passes the parser, and names the right primitive."""

import ast
import re
import shlex

import pytest

from quorate.ops.cli.app import build, move_global_options
from quorate.ops.cli.exits import UsageError
from quorate.ops.cli.program import App
from quorate.primitives.wire.together import make_full_name, quote_for_shell
from quorate.shards.engine.health.nodes import _find_failed_calls
from tests.helpers.devprocess import ROOT

FOLDERS = ("ops", "primitives", "router", "shards")
FILLED = "FILLED"
"""Stands for a field of an f-string."""
ADVICE = re.compile(r"[`(]quorate ([a-z][^`()]*)[`)]")


def list_texts(tree):
    """Yields the texts of a module, without its docstrings."""
    skipped = {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        if isinstance(node, ast.JoinedStr):
            skipped.update(map(id, node.values))
            yield "".join(part.value if isinstance(part, ast.Constant) else FILLED for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in skipped:
            yield node.value


def list_advice():
    texts = [(ROOT / "docs/runbook.md").read_text(encoding="utf-8")]
    for path in [path for folder in FOLDERS for path in (ROOT / folder).rglob("*.py")]:
        source = path.read_text(encoding="utf-8")
        if ADVICE.search(source) and "generators" not in path.parts:
            texts += list_texts(ast.parse(source))
    return sorted({" ".join(found.split()) for text in texts for found in ADVICE.findall(text)})


def is_placeholder(word):
    return bool(re.search(r"\b[A-Z]+\b|FILLED|…|\.\.\.", word))


def find_mistake(program, line):
    """A bare command may be a mention, so only one with arguments must be complete."""
    words = shlex.split(line)
    if is_placeholder(words[0]) or "--help" in words:
        return None
    try:
        command, _, rest = program.find(words)
    except UsageError as error:
        return None if len(words) > 1 and is_placeholder(words[1]) else str(error)
    try:
        if not isinstance(command, App) and rest:
            command.bind(rest)
    except UsageError as error:
        is_mention = "needs a value" in str(error) and words[-1].startswith("--")
        is_of_value = any(is_placeholder(word) and word in str(error).split("usage:")[0] for word in words)
        return None if is_mention or is_of_value else str(error)
    return None


@pytest.mark.slow
def test_the_parser_accepts_each_advised_command():
    program, lines = build(), list_advice()
    assert len(lines) > 80
    assert {line: mistake for line in lines if (mistake := find_mistake(program, line))} == {}


@pytest.mark.parametrize(
    "line", ["machine faild NAME", "machine failed NAME --space x", "machine drop --all"]
)
def test_wrong_advice_is_noticed(line):
    assert find_mistake(build(), line)


@pytest.mark.parametrize("namespace", ["", "shop"])
@pytest.mark.parametrize("key", [None, "shop 17"])
@pytest.mark.parametrize("name", ["porch", "a/b", "it's $HOME", "--all"])
def test_advice_names_a_primitive_in_its_namespace(namespace, key, name):
    whole = make_full_name(key, name)
    failed = {
        "machine": f"{namespace}/{whole}".removeprefix("/"),
        "namespace": namespace,
        "kept": 1,
        "lost": 0,
    }
    (reason,) = _find_failed_calls([{"failed_calls": [failed]}])
    for line in (*ADVICE.findall(reason.more), f"primitive delete {quote_for_shell(namespace, whole)}"):
        command, _, rest = build().find(move_global_options(shlex.split(line)))
        (typed,), named = command.bind(rest)
        assert (named["common"].namespace or "", named["common"].full_name(typed)) == (namespace, whole)
