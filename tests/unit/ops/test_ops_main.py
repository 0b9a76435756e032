"""The command line as a whole: positions of options, mistakes, and exit codes for errors."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys

import pytest
import trio

from quorate.ops.cli import app
from quorate.ops.cli.app import move_global_options
from quorate.ops.cli.exits import Failure, UsageError, explain, pick_main_error
from quorate.primitives.errors import (
    InvariantViolation,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    SessionLost,
    TooLarge,
    TypeMismatch,
    Unavailable,
)
from tests.compiled import IS_COMPILED
from tests.helpers.waiting import GUARD_S


@pytest.mark.parametrize(
    ("given", "moved"),
    [
        ("-w json map get m k", "map get m k -w json"),
        ("map -w json get m k --url u", "map get m k -w json --url u"),
        ("--timeout=3 map get m k", "map get m k --timeout=3"),
        ("--url u lock run n -- ls -w x", "lock run n --url u -- ls -w x"),
        ("map get m k", "map get m k"),
    ],
)
def test_global_options_may_stand_before_or_after_the_subcommand(given: str, moved: str) -> None:
    assert move_global_options(given.split()) == moved.split()


def test_a_global_option_needs_its_value() -> None:
    with pytest.raises(UsageError, match="--url needs a value"):
        move_global_options(["map", "get", "m", "k", "--url"])


@pytest.mark.parametrize(
    ("tokens", "words"),
    [
        ("mapp get a b", "there is no command quorate mapp; did you mean quorate map?"),
        ("map gett a b", "there is no command quorate map gett; did you mean quorate map get?"),
        ("map get a", "KEY is missing; usage: quorate map get NAME KEY"),
        ("map get a b c", "unexpected argument 'c'; usage: quorate map get NAME KEY"),
        ("map get a b -- -c", "unexpected argument '-c'; usage: quorate map get NAME KEY"),
        ("slot move 1 2 3", "unexpected argument '3'"),
        ("map get a b --wait 1 --wait 2", "--wait specified multiple times"),
        ("map put a b c --no-prev", "unknown option --no-prev"),
        ("map get a b --tiemout 3", "unknown option --tiemout; did you mean --timeout?"),
        ("map get a b -w xml", 'invalid value "xml" for -w. Choose from: "table", "json"'),
        ("map get a b --timeout soon", "'soon' is not a duration"),
        ("map put a b c --if-absent --if-revision 3", "--if-revision cannot be used together"),
        ("map put a b c --ttl 0", "'0' is not a duration above 0"),
        ("map put a b 99999999999999999999", "of a 64-bit int; to store it as text, add --text"),
        ("map items a --limit 0", "expected a number above 0"),
        ("counter add c five", "'five' is not a whole number"),
        ("counter set c 1.5", "'1.5' is not a whole number"),
        ("map put a b c --if-revision 1.5", "'1.5' is not a whole number"),
        ("map put a b c --if-revision -1", "a revision cannot be negative"),
        ("map put a b c --if-revision 99999999999999999999", "beyond 64 bits"),
        ("map remove a b --if-revision -1", "a revision cannot be negative"),
        ("dev --nodes 2.5", "'2.5' is not a whole number"),
        ("counter set c 9223372036854775808", "beyond 64 bits"),
        ("lock run n", "COMMAND is missing"),
        ("serve --name n1", "--data is missing"),
        ("serve --reseal Orders:1", "--reseal no longer exists"),
        ("serve --reseal=all", "of a state machine: remove it"),
        ("serve --cluster.n1 h:1", "unknown option --cluster.n1"),
        ("serve --http 127.0.0.1:1", "unknown option --http"),
        ("dev --nodes 0", "--nodes 0: expected a number from 1 to 9"),
        ("dev --replicas 4", "--replicas 4: expected a number from 1 to 3"),
        ("map get a b -w", "-w needs a value"),
        ("map put a b -param", "begins with a dash: quorate map put a b -- -param"),
        ("map put a b c --if-value -x", "if -x is the value, write --if-value=-x"),
        ("map ls", "did you mean quorate map items?"),
        ("map delete a b", "did you mean quorate map remove?"),
        ("map rm a b", "did you mean quorate map remove?"),
        ("get a b", "did you mean quorate map get, or quorate counter get"),
        ("put a b c", "did you mean quorate map put"),
        ("ls", "did you mean quorate primitive ls"),
        ("push a b", "did you mean quorate queue offer"),
        ("lock acquire a", "did you mean quorate lock run?"),
        ("set a b", "the commands are add, "),
    ],
)
def test_a_usage_error_is_one_line_and_code_2(
    capsys: pytest.CaptureFixture[str], tokens: str, words: str
) -> None:
    assert app.run(tokens.split()) == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.startswith("quorate: ")
    assert captured.err.count("\n") == 1
    assert words in captured.err


@pytest.mark.parametrize("name", ["", "a\nb", "x" * 513])
def test_a_name_that_no_primitive_may_have_is_a_usage_error(
    capsys: pytest.CaptureFixture[str], name: str
) -> None:
    assert app.run(["map", "get", name, "k"]) == 2
    assert capsys.readouterr().err.count("\n") == 1


def test_a_key_or_value_that_is_too_large_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert app.run(["map", "get", "m", "k" * 1025]) == 2
    assert app.run(["map", "put", "m", "k", "v" * (1 << 20)]) == 2
    assert app.run(["map", "put", "m", "k", "[" * 17 + "]" * 17]) == 2
    assert capsys.readouterr().err.count("\n") == 3


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (Failure("no", 1), 1),
        (UsageError("no"), 2),
        (TypeMismatch("no"), 1),
        (Unavailable("no"), 5),
        (Overloaded("no"), 5),
        (OutcomeUnknown("no"), 6),
        (SessionLost("no"), 6),
        (TooLarge("no"), 2),
        (trio.TooSlowError(), 6),
        (PermissionDenied("no"), 7),
        (KeyboardInterrupt(), 130),
        (ZeroDivisionError("no"), 1),
        (OSError(98, "Address in use"), 1),
    ],
)
def test_each_error_has_its_code_even_inside_groups(error: BaseException, code: int) -> None:
    assert explain(error)[0] == code
    assert explain(BaseExceptionGroup("a", [BaseExceptionGroup("b", [error])]))[0] == code


def test_lines_are_single_and_say_what_is_wrong() -> None:
    assert explain(Unavailable("a\nb")) == (5, "a b")
    assert explain(OSError(13, "Permission denied", "/data")) == (1, "/data: permission denied")
    assert explain(ZeroDivisionError("x")) == (1, "internal error: ZeroDivisionError: x")
    assert explain(trio.TooSlowError())[1] == "TooSlowError"
    assert explain(KeyboardInterrupt())[1] == ""


def test_an_invariant_violation_comes_first_in_an_exception_group() -> None:
    violation = InvariantViolation("two leaders")
    assert (
        pick_main_error(BaseExceptionGroup("a", [Unavailable("x"), KeyboardInterrupt(), violation]))
        is violation
    )


def test_help_and_version_are_data(capsys: pytest.CaptureFixture[str]) -> None:
    assert app.run(["--help"]) == 0
    assert "counter" in capsys.readouterr().out
    for words in (["map", "put", "--help"], ["map", "put", "-h"], ["help", "map", "put"]):
        assert app.run(words) == 0
        out, err = capsys.readouterr()
        assert "--if-absent" in out
        assert err == ""
    assert app.run(["--version"]) == 0
    assert capsys.readouterr().out.count(".") == 2


def test_the_first_help_groups_the_commands_and_names_the_cluster(capsys: pytest.CaptureFixture[str]) -> None:
    assert app.run(["--help"]) == 0
    out = capsys.readouterr().out
    found = re.findall(r"^(\w+):\n((?:  .*\n)+)", out, re.MULTILINE)
    sections = {title: re.findall(r"^  ([a-z-]+)  ", rows, re.MULTILINE) for title, rows in found}
    assert list(sections) == ["Data", "Cluster", "Security", "Tools"]
    assert {"map", "lock"} < set(sections["Data"]) and "serve" in sections["Cluster"]
    assert sorted(name for names in sections.values() for name in names) == sorted(app.build())
    assert "--url" in out and "QUORATE_URL" in out


def test_version_tells_whether_the_core_is_compiled(capsys: pytest.CaptureFixture[str]) -> None:
    assert app.run(["--version"]) == 0
    number = capsys.readouterr().out.strip()
    assert app.run(["version", "-w", "json"]) == 0
    printed = json.loads(capsys.readouterr().out)
    assert printed["quorate"] == number
    assert printed["core"] == ("compiled" if IS_COMPILED else "interpreted")
    assert printed["python_build"] in ("optimized", "not optimized")
    assert printed["trio"] == trio.__version__


def test_a_short_command_loads_only_what_a_client_needs() -> None:
    others = "rocksdict quorate.shards quorate.bench rich structlog msgspec difflib importlib.metadata"
    others += " docstring_parser"
    source = (
        "import sys; before = set(sys.modules); import quorate.ops.cli.app; "
        "quorate.ops.cli.app.run(['map', 'get', 'm', 'k', '--url', 'quorate://127.0.0.1:1']); "
        f"print(*({set(others.split())} & set(sys.modules)) - before)"
    )
    done = subprocess.run(
        [sys.executable, "-c", source], check=True, capture_output=True, text=True, timeout=GUARD_S
    )
    assert done.stdout == "\n"


async def test_an_interrupt_while_the_program_loads_shows_no_traceback() -> None:
    source = "import sys, ops.cli.main as m; sys.argv[1:] = ['--help']; print('in', flush=True); m.main()"
    for delay_s in (0.02, 0.05, 0.1, 0.2):
        process = await trio.lowlevel.open_process(
            [sys.executable, "-c", source], stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )
        assert process.stdout is not None
        assert process.stderr is not None
        async with process.stdout, process.stderr:
            await process.stdout.receive_some()
            await trio.sleep(delay_s)
            process.send_signal(signal.SIGINT)
            assert await process.stderr.receive_some() == b""
            await process.wait()


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("--version >&-", 0),
        ("nope 2>&-", 2),
        ("lock run l --url quorate://127.0.0.1:1 --timeout 100ms -- true <&-", 5),
        ("map get m k --url quorate://127.0.0.1:1 --timeout 100ms <&- >&-", 5),
    ],
)
def test_closed_standard_streams_change_no_exit_code(command: str, code: int) -> None:
    line = f"{sys.executable} -m quorate {command}"
    done = subprocess.run(["sh", "-c", line], capture_output=True, text=True, timeout=GUARD_S, check=False)
    assert done.returncode == code
    assert "internal error" not in done.stderr


_LEAVES_A_CYCLE = """
import gc, sys
from quorate.ops.cli.main import main
from quorate.ops.commands.tools import version

def command() -> None:
    cycle = [Note()]
    cycle.append(cycle)
    print(gc.isenabled(), gc.get_threshold() == thresholds, gc.get_freeze_count() > 0)

class Note:
    def __del__(self, write=sys.stdout.write):
        write("finalized")

thresholds, version.show_version = gc.get_threshold(), command
main()
"""


def test_a_command_collects_garbage_as_usual_and_its_objects_are_finalized_at_exit() -> None:
    words = [sys.executable, "-c", _LEAVES_A_CYCLE, "version"]
    done = subprocess.run(words, capture_output=True, text=True, timeout=GUARD_S, check=True)
    assert done.stdout == "True True True\nfinalized"
