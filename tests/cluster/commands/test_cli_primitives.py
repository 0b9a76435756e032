"""The output and exit codes of commands for values, sets, queues, lists and elections, with read levels and
positions. They run in this process, against real nodes."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import pytest
import trio

from quorate.router.client.client import connect
from quorate.testing import Node
from tests.helpers.devprocess import COMMAND, Run, environment, limit, quorate
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def test_a_value_is_set_compared_and_unset(run: Run) -> None:
    assert run("value", "get", "v") == (3, "", "")
    assert run("value", "cas", "v", "null", '{"a": 1}') == (0, "", "")
    assert run("value", "cas", "v", "null", "2") == (4, "", "")
    assert run("value", "get", "v") == (0, '{"a": 1}\n', "")
    revision = json.loads(run("value", "get", "v", "-w", "json")[1])["revision"]
    assert run("value", "set", "v", "2", "--if-revision", str(revision)) == (0, "", "")
    assert run("value", "set", "v", "3", "--if-revision", str(revision)) == (4, "", "")
    assert run("value", "unset", "v", "--if-revision", str(revision)) == (4, "", "")
    assert run("value", "set", "v", "3", "--if-value", "2") == (0, "", "")
    assert int(run("value", "set", "v", "5")[1]) > revision
    assert run("value", "unset", "v") == (0, "", "")
    assert run("value", "unset", "v") == (3, "", "")


def test_a_value_larger_than_an_argument_may_be_comes_through_a_pipe(run: Run, node: Node) -> None:
    text = "x" * 300_000
    for words in (("map", "put", "large", "k", "-"), ("queue", "offer", "large-queue", "a", "-")):
        done = quorate(*words, url=node.url, stdin=f"{text}\n")
        assert (done.returncode, done.stderr) == (0, "")
    assert run("map", "get", "large", "k") == (0, f"{text}\n", "")
    assert run("queue", "items", "large-queue", "-w", "simple") == (0, f"a\n{text}\n", "")
    code, _, err = run("list", "append", "large-list", "-", "-")
    assert (code, err) == (2, "quorate: only one value can be read from standard input\n")


def test_everything_behind_two_dashes_is_taken_as_typed(run: Run) -> None:
    assert run("map", "put", "--", "-m", "-k", "@v.txt")[::2] == (0, "")
    assert run("map", "get", "--", "-m", "-k") == (0, "@v.txt\n", "")
    assert run("set", "add", "s-", "--", "-", "-a") == (0, "2\n", "")
    assert run("set", "contains", "s-", "--", "-") == (0, "", "")


def test_a_set_counts_what_changed(run: Run) -> None:
    assert run("set", "add", "s", "a", "b", "c") == (0, "3\n", "")
    assert run("set", "add", "s", "c", "d") == (0, "1\n", "")
    assert run("set", "contains", "s", "d") == (0, "", "")
    assert run("set", "contains", "s", "e") == (3, "", "")
    assert sorted(run("set", "items", "s", "-w", "simple")[1].split()) == ["a", "b", "c", "d"]
    assert len(run("set", "items", "s", "-w", "simple", "--limit", "2")[1].split()) == 2
    assert run("set", "remove", "s", "a", "z") == (0, "1\n", "")
    assert run("set", "remove", "s", "a") == (3, "0\n", "")
    assert run("set", "size", "s") == (0, "3\n", "")
    assert run("set", "clear", "s") == (0, "", "")
    assert run("set", "size", "s") == (0, "0\n", "")


def test_a_range_is_counted_and_removed_but_not_for_an_empty_prefix(run: Run) -> None:
    for number in range(4):
        run("sorted-map", "put", "ladder", f"a{number}", str(number))
    assert run("sorted-set", "add", "rungs", "a0", "a1", "a2", "a3") == (0, "4\n", "")
    for group, name in (("sorted-map", "ladder"), ("sorted-set", "rungs")):
        assert run(group, "count", name, "--start", "a1") == (0, "3\n", "")
        assert run(group, "remove-range", name, "--start", "a1", "--end", "a3") == (0, "2\n", "")
        assert run(group, "remove-range", name, "--prefix", "b") == (3, "0\n", "")
        for options in ((), ("--prefix", "")):
            code, out, err = run(group, "remove-range", name, *options)
            assert (code, out, "use `clear` to remove everything" in err) == (2, "", True)
        assert run(group, "count", name) == (0, "2\n", "")


@pytest.mark.parametrize("group", ["map", "sorted-map", "value"])
def test_a_revision_is_checked_alone_and_as_a_step(run: Run, group: str) -> None:
    entry = [f"checked-{group}"] + ([] if group == "value" else ["k"])
    write = "set" if group == "value" else "put"

    def codes(revision: int) -> set[int]:
        words = (group, "check", *entry, str(revision))
        step, count = " ".join(words), f"counter add passed-{group} 1"
        return {run(*words)[0], run("transact", step)[0], run("transact", "--across-groups", count, step)[0]}

    assert (codes(0), codes(1)) == ({0}, {4})
    revision = int(run(group, write, *entry, "text")[1])
    assert (codes(revision), codes(0), codes(-1)) == ({0}, {4}, {2})
    assert json.loads(run(group, "get", *entry, "-w", "json")[1])["revision"] == revision
    assert run("counter", "get", f"passed-{group}") == (0, "2\n", "")


def test_an_entry_is_renewed_and_popped(run: Run) -> None:
    run("map", "put", "brief", "k", "null", "--ttl", "1h")
    assert run("map", "set-ttl", "brief", "k", "never") == (0, "", "")
    assert json.loads(run("map", "get", "brief", "k", "-w", "json")[1])["expires"] is None
    assert run("map", "set-ttl", "brief", "k", "soon")[0] == 2
    assert run("map", "pop", "brief", "k") == (0, "null\n", "")
    assert run("map", "pop", "brief", "k") == run("map", "set-ttl", "brief", "k", "1h") == (3, "", "")


def test_a_node_of_a_tree_is_set_or_created(run: Run) -> None:
    assert run("tree", "put", "plan", "/a/b", "1")[0] == 1
    first = int(run("tree", "put", "plan", "/a/b", "1", "--recursive")[1])
    assert int(run("tree", "put", "plan", "/a/b", "2")[1]) > first
    assert run("tree", "get", "plan", "/a/b") == (0, "2\n", "")
    assert run("lock", "waiting", "free") == (0, "0\n", "")


def test_a_queue_gives_each_element_once_and_in_order(run: Run) -> None:
    assert run("queue", "poll", "q") == (3, "", "")
    assert run("queue", "offer", "q", "1", "null", "x") == (0, "", "")
    assert run("queue", "size", "q") == (0, "3\n", "")
    assert run("queue", "peek", "q") == (0, "1\n", "")
    assert run("queue", "take", "q") == (0, "1\n", "")
    assert run("queue", "items", "q", "-w", "simple") == (0, "null\nx\n", "")
    assert run("queue", "poll", "q") == (0, "null\n", "")
    assert run("queue", "poll", "q", "-w", "jsonl") == (0, '{"name": "q", "value": "x"}\n', "")
    assert run("queue", "peek", "q") == (3, "", "")


def test_tasks_and_entries_are_listed_with_their_numbers(run: Run) -> None:
    assert run("work-queue", "submit", "work", "1", "x", "--priority", "3") == (0, "1\n", "")
    listed = run("work-queue", "items", "work", "-w", "simple")[1].splitlines()
    assert listed[1].split() == ["2", "ready", "3", "0", "x"]
    assert run("work-queue", "retry", "work", "1")[0] == 3
    assert run("work-queue", "remove", "work", "1")[0] == 0
    assert '"ready": 1' in run("work-queue", "stats", "work", "-w", "jsonl")[1]
    assert run("log", "append", "events", "1", "x", "y") == (0, "0\n", "")
    assert run("log", "retain", "events", "--entries", "2", "--age", "1h")[0] == 0
    assert run("log", "items", "events", "-w", "simple")[1].split() == ["1", "x", "2", "y"]
    assert run("log", "trim", "events", "2")[0] == 0
    assert run("log", "size", "events") == (0, "1\n", "")
    assert run("log", "retain", "events", "--entries", "none")[0] == 0
    assert run("log", "retain", "events")[0] == 2
    limits = '"max_entries": null, "max_bytes": null, "max_age": 3600.0'
    assert limits in run("log", "info", "events", "-w", "jsonl")[1]
    assert run("log", "consumers", "events", "-w", "simple") == (0, "", "")


def test_a_shell_works_off_tasks(run: Run) -> None:
    assert run("work-queue", "submit", "shell", "a b", '{"x": 1}', "--attempts", "2")[0] == 0
    shown = "sh", "-c", 'echo "$QUORATE_TASK $QUORATE_TASK_ID $QUORATE_ATTEMPT"; test "$QUORATE_TASK" = "a b"'
    take = "work-queue", "run", "shell", "--retry-in", "10ms", "--"
    assert run(*take, *shown) == (0, "a b 1 1\n", "")
    assert run(*take, *shown) == (1, '{"x": 1} 2 1\n', "")
    assert run(*take, *shown) == (1, '{"x": 1} 2 2\n', ""), "a task whose command fails is tried again"
    stats = run("work-queue", "stats", "shell", "-w", "jsonl")[1]
    assert '"dead": 1' in stats
    assert '"completed": 1' in stats
    code, _, err = run("work-queue", "run", "shell", *limit("2s"), "--", "true")
    assert (code, err) == (4, "quorate: the task of shell was not obtained\n")


def test_a_task_that_no_variable_can_hold_fails(run: Run, tmp_path: Path) -> None:
    (tmp_path / "large").write_text("x" * 200_000)
    run("work-queue", "submit", "tasks", f"@{tmp_path}/large", "--attempts", "1")
    code, out, err = run("work-queue", "run", "tasks", "--", "echo", "never")
    assert (code, out) == (1, "")
    assert "task 1 does not fit into a variable" in err
    assert '"dead": 1' in run("work-queue", "stats", "tasks", "-w", "jsonl")[1]


@pytest.mark.parametrize(
    "words",
    [
        ("log", "consume", "consumed", ""),
        ("lock", "run", "late", "--delay", "60000d", "--", "true"),
        ("work-queue", "run", "late-tasks", "--retry-in", "60000d", "--", "true"),
    ],
)
def test_an_argument_that_a_handle_refuses_is_a_usage_error(run: Run, words: tuple[str, ...]) -> None:
    code, out, err = run(*words)
    assert (code, out) == (2, "")
    assert err.startswith("quorate: ")
    assert "internal error" not in err


def test_a_shell_consumes_a_log(run: Run) -> None:
    run("log", "append", "consumed", "a", "b", "c")
    assert run("log", "consume", "consumed", "me", "--count", "2") == (0, "0  a\n1  b\n", "")
    assert run("log", "consumers", "consumed", "-w", "simple")[1] == "me\t2\n"
    assert run("log", "consume", "consumed", "me", "--count", "1", "-w", "simple")[:2] == (0, "2\tc\n")
    assert run("log", "consume", "consumed", "me", *limit("300ms"))[:2] == (0, "")
    assert run("log", "save", "consumed", "me", "0", "--back")[0] == 0
    run("log", "trim", "consumed", "1")
    code, out, err = run("log", "consume", "consumed", "me", "--count", "1")
    assert (code, out) == (0, "1  b\n")
    assert "1 entries of the log 'consumed' were removed before they were read" in err
    assert run("log", "forget", "consumed", "me")[0] == 0
    assert run("log", "forget", "consumed", "me")[0] == 3


def test_offering_to_a_full_queue_is_code_4(run: Run) -> None:
    assert run("queue", "offer", "small", "1", "2", "--capacity", "2")[0] == 0
    code, out, err = run("queue", "offer", "small", "3")
    assert (code, out, err.count("\n")) == (4, "", 1)
    assert "no room" in err
    assert run("queue", "offer", "small", "3", "--capacity", "9")[0] == 1


def test_a_taker_waits_and_leaves_the_queue_at_its_limit(run: Run) -> None:
    assert run("queue", "take", "later", *limit("300ms")) == (
        4,
        "",
        "quorate: nothing arrived within 0.3 s\n",
    )
    run("queue", "offer", "later", "x")
    assert run("queue", "take", "later") == (0, "x\n", "")


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_an_interrupted_take_removes_nothing(run: Run, node: Node, number: signal.Signals, code: int) -> None:
    name = f"left{code}"
    with subprocess.Popen(
        [*COMMAND, "queue", "take", name],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=environment(QUORATE_URL=node.url),
    ) as taker:
        while run("primitive", "info", name)[0] != 0:
            assert taker.poll() is None
        taker.send_signal(number)
        assert taker.communicate(timeout=GUARD_S) == ("", "")
    assert taker.returncode == code
    run("queue", "offer", name, "x")
    assert run("queue", "poll", name) == (0, "x\n", "")


def test_a_list_is_changed_by_index(run: Run) -> None:
    assert run("list", "append", "l", "a", "[1]", "c") == (0, "", "")
    assert run("list", "insert", "l", "0", "first") == (0, "", "")
    assert run("list", "get", "l", "-1") == (0, "c\n", "")
    assert run("list", "set", "l", "1", "b") == (0, "", "")
    assert run("list", "index", "l", "[1]") == (0, "2\n", "")
    assert run("list", "remove", "l", "[1]") == (0, "", "")
    assert run("list", "remove", "l", "[1]") == (3, "", "")
    assert run("list", "items", "l", "-w", "simple") == (0, "first\nb\nc\n", "")
    assert run("list", "pop", "l", "0") == (0, "first\n", "")
    assert run("list", "pop", "l") == (0, "c\n", "")
    assert run("list", "size", "l") == (0, "1\n", "")


@pytest.mark.parametrize("command", [("get", "9"), ("set", "9", "x"), ("pop", "-9")])
def test_an_index_out_of_range_is_code_3_with_a_message(run: Run, command: tuple[str, ...]) -> None:
    run("list", "append", "short", "a")
    code, out, err = run("list", command[0], "short", *command[1:])
    assert (code, out, err.count("\n")) == (3, "", 1)
    assert "has no element" in err


def test_the_leader_runs_its_command_and_is_seen_by_others(run: Run, node: Node) -> None:
    assert run("election", "leader", "e") == (3, "", "")
    command = "echo $QUORATE_NAME $QUORATE_FENCING_TOKEN; read line"
    with subprocess.Popen(
        [*COMMAND, "election", "run", "e", "--data", '{"host": "h1"}', "--", "sh", "-c", command],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=environment(QUORATE_URL=node.url),
    ) as leader:
        assert leader.stdout is not None
        name, term = leader.stdout.readline().split()
        seen = json.loads(run("election", "leader", "e", "-w", "jsonl")[1])
        assert (name, seen["name"], seen["term"], seen["leader"]) == ("e", "e", int(term), {"host": "h1"})
        code, _, err = run("election", "run", "e", *limit("300ms"), "--", "true")
        assert (code, err) == (4, "quorate: the leadership of e was not obtained\n")
        leader.communicate("\n", timeout=GUARD_S)
        assert leader.returncode == 0
    assert run("election", "leader", "e") == (3, "", "")


def test_ending_a_leadership_stops_the_command_before_it_passes_on(run: Run, node: Node) -> None:
    script = "trap 'echo stopping; read line; exit' TERM; echo up; sleep 180 & wait"
    with subprocess.Popen(
        [*COMMAND, "election", "run", "ended", "--grace", "60", "--", "sh", "-c", script],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=environment(QUORATE_URL=node.url),
    ) as leader:
        assert leader.stdout is not None
        assert leader.stdout.readline() == "up\n"
        candidate = json.loads(run("election", "leader", "ended", "-w", "json")[1])["candidate"]

        async def evict() -> bool:
            async with connect(node.url) as client:
                return await client.election("ended").evict(candidate)

        assert trio.run(evict)
        assert leader.stdout.readline() == "stopping\n"
        assert json.loads(run("election", "leader", "ended", "-w", "json")[1])["candidate"] == candidate
        _, errors = leader.communicate("\n", timeout=GUARD_S)
    assert run("election", "leader", "ended")[0] == 3
    assert leader.returncode == 8
    last = errors.splitlines()[-1]
    assert last == "quorate: lost the leadership of ended while the command ran; it was stopped"


def test_a_query_works_at_every_read_level(run: Run) -> None:
    _, out, _ = run("map", "put", "m", "k", "1", "--show-position", "-w", "jsonl")
    position = json.loads(out)["position"]
    for level in ("linearizable", "sequential", "stale:5s", f"causal:{position}"):
        assert run("map", "get", "m", "k", "--read", level) == (0, "1\n", "")
        assert run("map", "size", "m", "--read", level)[0] == 0


def test_a_position_is_printed_to_standard_error(run: Run) -> None:
    run("map", "put", "m", "k", "1")
    code, out, err = run("map", "get", "m", "k", "--show-position")
    assert (code, out) == (0, "1\n")
    assert err.startswith("position: ")
    assert run("map", "get", "nothing", "k", "--show-position") == (3, "", "")


def test_a_position_of_another_primitive_is_refused_in_a_line(run: Run) -> None:
    _, out, _ = run("map", "put", "m", "k", "1", "--show-position", "-w", "jsonl")
    run("map", "put", "other", "k", "1")
    code, out, err = run("map", "get", "other", "k", "--read", f"causal:{json.loads(out)['position']}")
    assert (code, out, err.count("\n")) == (1, "", 1)
    assert "another primitive" in err


@pytest.mark.parametrize(
    "level", ["fresh", "causal:", "causal:x", "stale:-1", "stale:0", "stale:soon", "sequential:1", ""]
)
def test_a_bad_read_level_is_a_usage_error(run: Run, level: str) -> None:
    code, out, err = run("map", "get", "m", "k", "--read", level)
    assert (code, out, err.count("\n")) == (2, "", 1)


def test_a_name_of_another_type_is_named_with_both(run: Run) -> None:
    run("counter", "add", "typed")
    wrong = [("map", "put", "typed", "k", "v"), ("queue", "offer", "typed", "v"), ("set", "size", "typed")]
    for words in wrong:
        code, out, err = run(*words)
        assert (code, out, err.count("\n")) == (1, "", 1)
        assert "counter" in err
        assert words[0] in err


def test_another_number_of_partitions_is_rejected(run: Run) -> None:
    assert run("map", "put", "shaped", "k", "1", "--partitions", "3")[0] == 0
    assert run("map", "put", "shaped", "k", "2", "--pinned")[0] == 1
    assert run("map", "put", "shaped", "k", "2", "--pinned", "--partitions", "3")[0] == 2
    assert run("map", "get", "shaped", "k") == (0, "1\n", "")


def test_top_shows_the_cluster_and_ends_by_its_count(run: Run) -> None:
    def shows_a_rate() -> bool:
        code, out, _ = run("top", "--count", "5", "--interval", "50ms", "-w", "jsonl")
        frames = [json.loads(line) for line in out.splitlines()]
        assert (code, len(frames)) == (0, 5)
        if all(frame["entries_s"] is None for frame in frames):
            return False  # A rate needs two answers, which may take longer than all intervals.
        assert [group["leader"] for group in frames[-1]["groups"]] == ["n1"] * 5
        return True

    wait_until(shows_a_rate)


def test_an_interrupt_ends_top_and_watches_silently(node: Node) -> None:
    with subprocess.Popen(
        [*COMMAND, "top", "-w", "jsonl"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=environment(QUORATE_URL=node.url),
    ) as top:
        assert top.stdout is not None
        top.stdout.readline()
        top.send_signal(signal.SIGINT)
        _, errors = top.communicate(timeout=GUARD_S)
    assert (top.returncode, errors) == (130, "")


def test_every_slot_has_an_owner(run: Run) -> None:
    groups = json.loads(run("slot", "map", "-w", "json")[1])
    assert sum(group["slots"] for group in groups) == 16384
    runs = json.loads(run("slot", "map", "--ranges", "-w", "json")[1])
    assert runs[0]["first"] == 0
    assert runs[-1]["last"] == 16383
    assert all(one["last"] + 1 == two["first"] for one, two in pairwise(runs))


def test_primitives_are_listed_by_name_and_type_and_can_be_deleted(run: Run) -> None:
    run("map", "put", "ls/m", "k", "v")
    run("map", "put", "ls/n", "k", "v", "--pinned")
    run("counter", "add", "ls/c")
    listed = run("primitive", "ls", "ls/", "-w", "simple")[1]
    assert listed == "ls/c\tcounter\t0\nls/m\tmap\t16\nls/n\tmap\t0\n"
    assert run("primitive", "ls", "ls/", "--type", "counter", "-w", "simple")[1] == "ls/c\tcounter\t0\n"
    assert len(run("primitive", "ls", "--limit", "2", "-w", "simple")[1].splitlines()) == 2
    assert run("primitive", "ls", "--type", "nonsense")[::2] == (
        2,
        "quorate: there is no primitive of type 'nonsense'\n",
    )
    assert json.loads(run("primitive", "info", "ls/m", "-w", "json")[1])["size"] == 1
    assert run("primitive", "delete", "ls/m") == (0, "", "")
    assert run("primitive", "delete", "ls/m", "--yes") == (3, "", "")
    assert run("primitive", "info", "ls/m") == (3, "", "")
    assert run("map", "get", "ls/m", "k") == (3, "", "")


def test_a_position_of_a_deleted_primitive_is_rejected(run: Run) -> None:
    _, out, _ = run("map", "put", "gone", "k", "1", "--show-position", "-w", "jsonl")
    position = json.loads(out)["position"]
    run("primitive", "delete", "gone")
    for _ in range(2):
        code, out, err = run("map", "watch", "gone", "--position", position, "--timeout", f"{GUARD_S}s")
        assert (code, out, err.count("\n")) == (1, "", 1)
        run("map", "put", "gone", "k", "1")


def test_slots_of_a_primitive_and_of_a_key_are_located(run: Run) -> None:
    run("map", "put", "spread", "k", "v", "--partitions", "4")
    every = json.loads(run("slot", "locate", "spread", "-w", "json")[1])
    assert [place["partition"] for place in every] == [0, 1, 2, 3]
    assert json.loads(run("slot", "locate", "spread", "k", "-w", "jsonl")[1]) in every
    code, out, _ = run("slot", "locate", "nothing", "-w", "jsonl")
    assert (code, json.loads(out)["partition"]) == (3, None)


def test_groups_are_shown_as_their_leaders_see_them(run: Run) -> None:
    groups = json.loads(run("group", "ls", "-w", "json")[1])
    assert [(one["group"], one["leader"], one["replicas"]) for one in groups] == [
        (number, "n1", ["n1"]) for number in range(5)
    ]
    shown = json.loads(run("group", "show", "1", "-w", "json")[1])
    assert (shown["leader"], [one["node"] for one in shown["replicas"]]) == ("n1", ["n1"])
    assert "behind" in run("group", "show", "1")[1]
    unknown = (3, "", "quorate: there is no group 99; `quorate group ls` lists them\n")
    assert run("group", "show", "99") == run("group", "move-leader", "99", "n1") == unknown
    assert json.loads(run("group", "move-leader", "1", "n1", "-w", "json")[1])["moved"] is False
    code, _, err = run("group", "move-leader", "1", "n9")
    assert (code, err) == (1, "quorate: group 1 has no replica on node n9; its replicas are on n1\n")


def test_a_plan_for_a_balanced_cluster_says_that_there_is_nothing_to_do(run: Run) -> None:
    code, out, err = run("rebalance", "--dry-run", "-w", "json")
    assert (code, json.loads(out)) == (0, [])
    assert err == "quorate: the cluster is balanced: there is nothing to do\n"


@contextmanager
def holding(node: Node, name: str, session_timeout: str) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """A ``lock run`` whose command runs, and its session."""
    with subprocess.Popen(
        [
            *COMMAND,
            "lock",
            "run",
            name,
            "--session-timeout",
            session_timeout,
            "--",
            "sh",
            "-c",
            "echo $QUORATE_SESSION; sleep 180",
        ],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=environment(QUORATE_URL=node.url),
    ) as holder:
        assert holder.stdout is not None
        try:
            yield holder, holder.stdout.readline().strip()
        finally:
            holder.terminate()


def test_a_session_is_shown_with_what_it_holds_and_can_be_ended(run: Run, node: Node) -> None:
    with holding(node, "shown", "1h") as (_, session):
        rows = json.loads(run("session", "ls", "-w", "json")[1])
        mine = next(row for row in rows if row["id"] == session)
        assert (mine["holdings"], mine["ending"], len(mine["groups"])) == (1, False, 1)
        code, out, _ = run("session", "show", session[:12], "-w", "json")
        assert (code, json.loads(out)[0]["timeout_ms"]) == (0, 3_600_000)
        assert run("session", "end", session[:12]) == (0, "", "")
        assert json.loads(run("session", "show", session, "-w", "json")[1])[0]["ending"]
    with holding(node, "guard", "1s") as (holder, session):
        assert run("session", "end", session)[0] in (0, 3)  # On a busy computer it may have expired.
        holder.communicate(timeout=GUARD_S)
        assert holder.returncode == 8
    assert run("lock", "run", "guard", "--timeout", f"{GUARD_S}s", "--", "true")[0] == 0


def test_an_unknown_session_is_code_3_and_a_bad_id_code_2(run: Run) -> None:
    for command in ("show", "end"):
        assert run("session", command, "0" * 32)[0] == 3
        assert run("session", command, "0" * 31)[0] == 3
        assert run("session", command, "nonsense")[::2] == (
            2,
            "quorate: 'nonsense' is not a session id: expected up to 32 hexadecimal digits\n",
        )


def test_an_empty_beginning_of_keys_removes_nothing(run: Run) -> None:
    assert run("etcd", "put", "kept", "a", "1")[0] == 0
    code, _, error = run("etcd", "remove", "kept", "", "--prefix")
    assert code == 2 and "would remove everything" in error
    assert run("etcd", "get", "kept", "a")[1] == "1\n"


def test_resize_sets_the_permits_of_a_new_or_an_existing_semaphore(run: Run) -> None:
    for permits in ("5", "2"):
        assert run("semaphore", "resize", "resized", permits)[0] == 0
        assert json.loads(run("semaphore", "show", "resized", "-w", "json")[1])["permits"] == int(permits)
