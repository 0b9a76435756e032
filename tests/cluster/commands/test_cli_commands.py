"""Commands that talk to a cluster: their output, formats and exit codes."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import time
from pathlib import Path

import pytest

from quorate import blocking
from quorate.primitives.levels import LEVEL
from quorate.primitives.version import VERSION
from quorate.testing import Node, cluster
from tests.helpers.devprocess import COMMAND, Run, environment, free_port, limit, quorate
from tests.helpers.waiting import GUARD_S, PAUSE_S, wait_until

pytestmark = pytest.mark.cluster


def run_on(node: Node, *arguments: str) -> tuple[int, str, str]:
    done = quorate(*arguments, url=node.url)
    return done.returncode, done.stdout, done.stderr


def test_a_json_value_is_printed_as_stored(run: Run) -> None:
    code, revision, _ = run("map", "put", "users", "alice", '{"age": 3}')
    assert code == 0
    assert int(revision) > 0
    assert run("map", "get", "users", "alice") == (0, '{"age": 3}\n', "")
    code, out, _ = run("-w", "json", "map", "get", "users", "alice")
    entry = json.loads(out)
    assert (entry["value"], entry["revision"], entry["expires"]) == ({"age": 3}, int(revision), None)


def test_text_is_kept_as_text(run: Run) -> None:
    run("map", "put", "users", "n", "3", "--text")
    assert json.loads(run("map", "get", "users", "n", "-w", "jsonl")[1])["value"] == "3"


def test_a_missing_entry_is_code_3(run: Run) -> None:
    assert run("map", "get", "users", "nobody") == (3, "", "")
    assert run("map", "get", "no-such-map", "k") == (3, "", "")
    assert run("map", "remove", "users", "nobody") == (3, "", "")
    assert run("lock", "show", "no-such-lock") == (3, "", "")
    assert run("map", "items", "no-such-map", "-w", "simple") == (0, "", "")


def test_a_condition_that_is_not_met_is_code_4_and_changes_nothing(run: Run) -> None:
    _, revision, _ = run("map", "put", "m", "k", "1")
    stale = str(int(revision) - 1)
    assert run("map", "put", "m", "k", "2", "--if-absent") == (4, "", "")
    assert run("map", "put", "m", "k", "2", "--if-value", "0") == (4, "", "")
    assert run("map", "put", "m", "k", "2", "--if-revision", stale) == (4, "", "")
    assert run("map", "remove", "m", "k", "--if-revision", stale) == (4, "", "")
    assert run("map", "get", "m", "k") == (0, "1\n", "")
    assert run("map", "put", "m", "k", "2", "--if-revision", revision.strip()) == (0, "", "")
    assert run("map", "get", "m", "k") == (0, "2\n", "")


def test_an_entry_expires(run: Run) -> None:
    assert run("map", "put", "m", "brief", "x", "--ttl", "1s")[0] == 0
    deadline = time.monotonic() + GUARD_S
    while (code := run("map", "get", "m", "brief")[0]) != 3:
        assert code == 0
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_keys_may_be_integers_and_bytes(run: Run) -> None:
    run("map", "put", "keys", "7", "text")
    run("map", "put", "keys", "7", "int", "--key-as", "int")
    run("map", "put", "keys", "07ff", "bytes", "--key-as", "hex")
    assert run("map", "get", "keys", "7", "--key-as", "int")[1] == "int\n"
    rows = [json.loads(line) for line in run("map", "items", "keys", "-w", "jsonl")[1].splitlines()]
    assert {row["value"]: row["key"] for row in rows} == {"text": "7", "int": 7, "bytes": {"base64": "B/8="}}


@pytest.mark.parametrize("format", ["json", "table"])
def test_items_shows_every_entry_once(run: Run, format: str) -> None:
    for number in range(5):
        run("map", "put", "five", f"k{number}", str(number))
    out = run("map", "items", "five", "-w", format)[1]
    if format == "json":
        assert {row["key"]: row["value"] for row in json.loads(out)} == {f"k{n}": n for n in range(5)}
    else:
        assert all(out.count(f"k{number}") == 1 for number in range(5))
    assert len(run("map", "items", "five", "-w", "simple", "--limit", "2")[1].splitlines()) == 2


def test_a_reader_that_goes_away_is_no_error(node: Node) -> None:
    command = " ".join((*COMMAND, "map", "items", "five", "-w", "jsonl"))
    done = subprocess.run(
        ["bash", "-c", f"{command} | true"],
        env=environment(QUORATE_URL=node.url),
        capture_output=True,
        timeout=GUARD_S,
        check=False,
    )
    assert done.stderr == b""


def test_a_counter_counts(run: Run) -> None:
    assert run("counter", "get", "c") == (0, "0\n", "")
    assert run("counter", "add", "c") == (0, "1\n", "")
    assert run("counter", "add", "c", "-5") == (0, "-4\n", "")
    assert run("counter", "set", "c", str(2**63 - 1)) == (0, f"{2**63 - 1}\n", "")
    code, out, err = run("counter", "add", "c")
    assert (code, out, err.count("\n")) == (1, "", 1)
    assert run("counter", "get", "c")[1] == f"{2**63 - 1}\n"


def test_a_name_of_another_type_is_code_1_and_one_line(run: Run) -> None:
    run("counter", "add", "typed")
    code, out, err = run("map", "put", "typed", "k", "v")
    assert (code, out, err.count("\n")) == (1, "", 1)


def test_namespaces_keep_names_apart(run: Run, node: Node) -> None:
    run("counter", "set", "n", "1")
    assert quorate("counter", "get", "n", url=f"quorate://{node.address}/team").stdout == "0\n"


def test_without_a_cluster_it_is_code_5_and_one_line() -> None:
    done = quorate("map", "get", "m", "k", "--timeout", "1s", url=f"quorate://127.0.0.1:{free_port(1)}")
    assert done.returncode == 5
    assert done.stderr.count("\n") == 1


@pytest.mark.parametrize(
    "url", ["http://127.0.0.1:7400", "quorate://", "quorate://host:port", "127.0.0.1:7400"]
)
def test_a_wrong_url_is_a_usage_error(url: str) -> None:
    done = quorate("map", "get", "m", "k", "--url", url)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (2, "", 1)


def test_status_names_nodes_and_groups_and_all_replicas_agree(run: Run) -> None:
    code, out, _ = run("status", "--hashes", "-w", "json")
    status = json.loads(out)
    assert code == 0
    assert status["ready"] is True
    assert [node["name"] for node in status["nodes"]] == ["n1"]
    assert [group["group"] for group in status["groups"]] == [0, 1, 2, 3, 4]
    assert sum(group["slots"] for group in status["groups"]) == 16384
    assert sorted(one["group"] for one in status["hashes"]) == [0, 1, 2, 3, 4]
    table = run("status", "--hashes")[1]
    assert "n1" in table
    assert "equal" in table


def test_status_shows_each_version_and_feature_level_in_every_format(run: Run) -> None:
    [node] = json.loads(run("status", "-w", "json")[1])["nodes"]
    assert (node["release"], node["level"]) == (VERSION, LEVEL)
    assert re.search(rf" yes +{re.escape(VERSION)} +{LEVEL}\n\nlevel .*\n(.*\n)? *{LEVEL} ", run("status")[1])
    lines = run("status", "-w", "simple")[1].splitlines()
    assert f"release\t1\tn1\t{VERSION}\t{LEVEL}" in lines
    assert lines[0].split("\t") == ["node", "1", "n1", node["client"], node["peer"], "true"]


def start_lock_run(
    node: Node, name: str, *command: str, options: tuple[str, ...] = ()
) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [*COMMAND, "lock", "run", name, *options, "--", *command],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        stdin=subprocess.DEVNULL,
        text=True,
        env=environment(QUORATE_URL=node.url),
    )


@pytest.mark.long("scenarios")
def test_a_terminal_tells_who_holds_a_lock_and_who_waits_for_it(run: Run, node: Node) -> None:
    holder = start_lock_run(node, "wanted", "sh", "-c", "echo held; exec sleep 600")
    waiter = None
    try:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "held\n"
        waiter = start_lock_run(node, "wanted", "true")
        deadline = time.monotonic() + GUARD_S
        while len(rows := json.loads(run("primitive", "holders", "wanted", "-w", "json")[1])) < 2:
            assert time.monotonic() < deadline
            time.sleep(PAUSE_S)
        assert [row["state"] for row in rows] == ["holds", "waits"]
        assert {row["host"] for row in rows} == {"127.0.0.1"}
        assert re.search(r"^groups, as \w+ sees them:$", run("status")[1], re.MULTILINE)
        for words in (("status", "-w", "json"), ("top", "--count", "1", "-w", "jsonl")):
            while not (shown := json.loads(run(*words)[1])).get("waiting"):  # Late answers are left out.
                assert time.monotonic() < deadline
            assert {reason["weight"] for reason in shown["health"]} <= {"info", "warning"}
            (one,) = shown["waiting"]
            assert (one["type"], one["name"]) == ("lock", "wanted")
            assert [claim["session"] for claim in one["holders"]] == [rows[0]["session"]]
            assert [claim["session"] for claim in one["waiting"]] == [rows[1]["session"]]
        assert run("session", "show", rows[0]["session"])[0] == 0
        table = [line.split() for line in run("session", "ls")[1].splitlines()]
        assert table[0][:4] == ["id", "groups", "holds", "waits"]
        counts = [next(row[1:4] for row in table if row[0].startswith(one["session"])) for one in rows]
        assert counts == [["1", "1", "0"], ["1", "0", "1"]]
        assert f"held by {rows[0]['name']} {rows[0]['session']}" in run("top", "--count", "1")[1]
    finally:
        for one in (waiter, holder):
            if one is not None:
                one.terminate()
                one.communicate(timeout=GUARD_S)
    assert run("primitive", "holders", "no-such-lock")[0] == 3


def test_several_locks_have_no_common_token_in_a_command_or_a_thread(run: Run, node: Node) -> None:
    inner = (*COMMAND, "--url", node.url, "lock", "run", "left", "--also", "right", "--")
    code, out, _ = run(
        "lock", "run", "outer", "--", *inner, "sh", "-c", "echo ${QUORATE_FENCING_TOKEN-unset}"
    )
    assert (code, out) == (0, "unset\n"), "the outer lock's token is not inherited either"
    with blocking.connect(node.url) as client, client.locks("left", "right") as held:
        assert held.tokens.keys() == {"left", "right"}
        with pytest.raises(AttributeError, match="no common token"):
            _ = held.token


def test_the_child_of_several_locks_has_the_token_of_each_in_the_order_given(run: Run, node: Node) -> None:
    script = 'echo "$QUORATE_FENCING_TOKENS"; for name in two one; do "$@" $name -w json; done'
    holder = (*COMMAND, "--url", node.url, "lock", "show")
    code, out, _ = run("lock", "run", "two", "--also", "one", "--", "sh", "-c", script, "sh", *holder)
    tokens, _, holders = out.partition("\n")
    assert (code, tokens.split()) == (0, re.findall(r'"token": (\d+)', holders))


def test_the_child_of_lock_run_has_its_token_and_gives_the_exit_code(run: Run) -> None:
    script = 'echo "$QUORATE_NAME $QUORATE_FENCING_TOKEN $QUORATE_SESSION"; exit 42'
    tokens = []
    for _ in range(2):
        code, out, err = run("lock", "run", "nightly", "--", "sh", "-c", script)
        name, token, session = out.split()
        assert (code, name, err) == (42, "nightly", "")
        assert len(session) == 32
        tokens.append(int(token))
    assert tokens[0] < tokens[1]


def test_a_lock_that_is_held_is_not_obtained(run: Run, node: Node) -> None:
    holder = start_lock_run(node, "held", "sh", "-c", "echo up; sleep 180")
    assert holder.stdout is not None
    holder.stdout.readline()
    shown = json.loads(run("lock", "show", "held", "-w", "json")[1])
    assert shown["name"] == "held"
    for options in (("--no-wait",), limit("500ms")):
        code, out, err = run("lock", "run", "held", *options, "--", "echo", "never")
        assert (code, out, err) == (4, "", "quorate: the lock held was not obtained\n")
    holder.send_signal(signal.SIGTERM)
    holder.communicate(timeout=GUARD_S)
    assert holder.returncode == 128 + signal.SIGTERM
    assert run("lock", "run", "held", "--no-wait", "--", "echo", "mine") == (0, "mine\n", "")


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_an_interrupted_waiter_leaves_the_queue(
    run: Run, node: Node, number: signal.Signals, code: int
) -> None:
    name = f"queue{code}"
    holder = start_lock_run(node, name, "sh", "-c", "echo up; sleep 180")
    assert holder.stdout is not None
    holder.stdout.readline()
    waiter = start_lock_run(node, name, "echo", "never")
    wait_until(lambda: run("lock", "waiting", name)[1] == "1\n")
    waiter.send_signal(number)
    assert waiter.communicate(timeout=GUARD_S) == ("", "")
    assert waiter.returncode == code
    holder.send_signal(signal.SIGTERM)
    holder.communicate(timeout=GUARD_S)
    assert run("lock", "run", name, "--no-wait", "--", "echo", "mine") == (0, "mine\n", "")


def test_a_command_that_does_not_exist_releases_the_lock(run: Run) -> None:
    assert run("lock", "run", "l", "--", "/no/such/program")[0] == 127
    assert run("lock", "run", "l", "--no-wait", "--", "true")[0] == 0


def test_a_lost_session_stops_the_child_with_code_8(tmp_path: Path) -> None:
    with cluster(1) as running:
        (own,) = running.nodes
        marker = tmp_path / "terminated"
        script = f"trap 'echo x > {marker}; exit 0' TERM; echo up; while :; do sleep 0.1; done"
        holder = start_lock_run(own, "l", "sh", "-c", script, options=("--session-timeout", "2s"))
        assert holder.stdout is not None
        holder.stdout.readline()
        own.kill()
        _, errors = holder.communicate(timeout=GUARD_S)
        assert holder.returncode == 8
        # The shell, whose whole group was signalled, tells of its own child, too.
        assert errors.splitlines()[-1] == "quorate: lost the lock l while the command ran; it was stopped"
        assert marker.exists()


def test_without_a_quorum_a_write_is_code_6_and_a_read_code_5() -> None:
    with cluster() as running:
        own, *others = running.nodes
        assert run_on(own, "counter", "add", "c")[0] == 0
        for other in others:
            other.kill()
        hint = "`quorate status` shows the nodes that are up"
        assert run_on(own, "counter", "add", "c", *limit("2s"))[::2] == (
            6,
            f"quorate: no answer within 2 s; the change may or may not have taken effect; {hint}\n",
        )
        asked = run_on(own, "counter", "get", "c", *limit("2s"))
        assert asked == (5, "", f"quorate: no answer within 2 s; {hint}\n")
