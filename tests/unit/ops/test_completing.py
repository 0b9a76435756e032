"""What could come next on a command line, and how bash reads and writes quotes."""

from __future__ import annotations

import shlex
import subprocess

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorate.ops.cli.app import Program, build
from quorate.ops.cli.completing import Offer, offer, quote_for_bash, read_line


@pytest.fixture(scope="module")
def program() -> Program:
    return build()


def offered(program: Program, line: str) -> Offer:
    *before, current = shlex.split(line)
    return offer(program, before, current)


@pytest.mark.parametrize(
    ("line", "some"),
    [
        ("''", {"map", "serve", "completion"}),
        ("map ''", {"get", "put", "watch"}),
        ("-w json map ''", {"get", "put"}),
        ("help map ''", {"get", "put"}),
        ("map get m k -", {"--read", "--write", "--url", "--help"}),
        ("--write ''", {"json", "table"}),
        ("serve --leaders ''", {"spread", "together"}),
        ("map get m k --write=j", {"json", "table"}),
        ("lock run l ''", {"--"}),
    ],
)
def test_it_offers_commands_options_and_values(program: Program, line: str, some: set[str]) -> None:
    assert some <= {word.text for word in offered(program, line).words}


@pytest.mark.parametrize(
    ("line", "names_of"),
    [
        ("map get ''", "map"),
        ("lock run ''", "lock"),
        ("work-queue size ''", "work_queue"),
        ("primitive info ''", "primitive"),
        ("member replace n1 ''", "node"),
        ("group move-leader 3 ''", "node"),
        ("context use ''", "context"),
        ("--context ''", "context"),
        ("user set ''", "user"),
        ("user set ann ''", "role"),
        ("token create ''", "user"),
        ("token revoke ''", "token"),
        ("session end ''", "session"),
        ("quota remove ''", "namespace"),
        ("map get m ''", ""),
    ],
)
def test_it_knows_where_the_cluster_has_the_names(program: Program, line: str, names_of: str) -> None:
    assert offered(program, line).names_of == names_of


@pytest.mark.parametrize("line", ["serve --config ''", "serve --data ''", "lock run l -- ''"])
def test_it_leaves_files_to_the_shell(program: Program, line: str) -> None:
    assert offered(program, line).files


@pytest.mark.parametrize(
    "line", ["nonsense ''", "map nonsense ''", "map get m k more ''", "map size m -x ''"]
)
def test_after_a_mistake_it_offers_nothing(program: Program, line: str) -> None:
    nothing = offered(program, line)
    assert (nothing.words, nothing.files, nothing.names_of) == ([], False, "")


def test_an_option_that_is_given_or_excluded_is_not_offered_again(program: Program) -> None:
    words = {word.text for word in offered(program, "map put m k v --if-absent --ttl 3 --").words}
    assert "--prev" in words
    assert not words & {"--if-absent", "--if-value", "--if-revision", "--ttl"}


def test_the_cluster_is_that_of_the_line(program: Program) -> None:
    for line in ("--url quorate://h:1 map get ''", "map get --url=quorate://h:1 ''"):
        assert offered(program, line).options == {"url": "quorate://h:1"}


NAMES = st.lists(st.text(st.characters(codec="utf-8", categories=("L", "N", "P", "S", "Zs"))), max_size=20)


@pytest.mark.long("scenarios")
@given(NAMES, st.sampled_from(["", "'", '"']))
@example(["$HOME", "`a`"], '"')
def test_what_it_types_into_bash_is_read_as_it_was(names: list[str], quote: str) -> None:
    names = [name for name in names if name.isprintable() and (name or quote)]
    typed = [f"{quote}{quote_for_bash(name, quote)}" for name in names]
    assert [read_line(f"quorate map get {word}").words[-1] for word in typed] == names
    # Not shlex: within double quotes, it keeps the backslash before a dollar sign.
    script = f"printf '%s\\n' {' '.join(word + quote for word in typed)} end"
    assert subprocess.check_output(["bash", "-c", script], encoding="utf-8").split("\n") == [
        *names,
        "end",
        "",
    ]


def test_bash_reads_every_character_as_it_was() -> None:
    name = "".join(chr(number) for number in range(32, 127)) + "é €"
    words = [f"{quote}{quote_for_bash(name, quote)}{quote}" for quote in ("", "'", '"')]
    done = subprocess.run(
        ["bash", "-c", f"printf '%s\\n' {' '.join(words)}"], capture_output=True, check=True
    )
    assert done.stdout.decode().splitlines() == [name] * 3


def test_a_word_goes_on_after_a_backslash(program: Program) -> None:
    line = read_line("quorate map get my\\")
    assert (line.words[-1], line.state) == ("my", "\\")
    assert quote_for_bash(" name", line.state) == " name"
