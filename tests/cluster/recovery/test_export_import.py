"""Every type returns from an export as it was, also after an interruption; wrong files change nothing."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from decimal import Decimal
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import quorate.blocking
from quorate.ops.transfer import checking
from quorate.ops.transfer.importing import Import
from quorate.ops.transfer.readers import Partition
from quorate.primitives.errors import OutcomeUnknown, PermissionDenied
from quorate.primitives.registry import TYPES
from quorate.primitives.wire.codec import encode_value
from quorate.testing import Node
from tests.compat.former import RELEASES, take_former_release
from tests.helpers import devprocess
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster

HOUR = 3_600_000
HEADER = {"format": "quorate-export", "version": 1}
FIXTURES = Path(__file__).parents[2] / "fixtures"
BIG = 2**53 + 3
FRAGILE = [2.0**60, 2**53, 2**63 - 1, -(2**63), {"at": [BIG]}]
"""Values that jq or JavaScript would round as plain JSON."""
PLAIN = [None, 1, 0.1, 5e-324, 2**53 - 1, str(BIG), "é\u2028\n", {"b": 1, "a": [True]}]
VALUES = [
    *({"value": value} for value in PLAIN),
    *({"value_cbor": b64encode(encode_value(value)).decode()} for value in FRAGILE),
    {"value_base64": "/wA="},
    # NaN, a 1 that is not in its shortest form, a list of indefinite length, and no CBOR at all.
    *({"value_cbor": data} for data in ("+X4A", "GAE=", "nwH/")),
    {"value_unreadable": "/w=="},
]
KEYS = [{"key": 1}, {"key_base64": "AP8="}, {"key": "1", "ttl_ms": HOUR}]
PAIRS = [{"key": at, **value} for at, value in enumerate(VALUES)]
LEASED = {"key": "z", "value": "v", "lease": 7, "ttl_ms": HOUR}
SAMPLES: dict[str, list[Any]] = {
    "map": [{"partitions": 3}, *PAIRS, {"key": "n", "value": 5, "ttl_ms": HOUR, "members": KEYS[:2]}],
    "sorted_map": [{"partitions": 0, "last": 90}, *PAIRS],
    "set": [{"together": "key", "partitions": 0}, *KEYS],
    "sorted_set": [{"partitions": 16, "last": 4}, *KEYS],
    "value": [{}, {"value": None, "ttl_ms": HOUR}],
    "counter": [{"together": "key", "value": -5}],
    "counter_map": [{"partitions": 2}, {"key": "a", "value": 0}, {"key": "b", "value": -3}],
    "multimap": [{"partitions": 1}, *({"key": "a\0", "value": value} for value in (3, 1, 2))],
    "tree": [{"last": 3}, {"path": ["a"], "value": 1}, {"path": ["a", "b"], "value": 2}],
    "queue": [{"capacity": 2, "configured": [0, 3]}, *VALUES],
    "list": [{}, *VALUES, *VALUES],
    "log": [
        {"first": 70, "keep_entries": 99, "keep_bytes": 0, "keep_ms": HOUR},
        {"consumer": "c", "next": 72},
        *VALUES,
    ],
    "work_queue": [
        {"attempts": 3, "last": 9, "rate": 5, "per_ms": 1000, "burst": 2, "running": 4},
        {"id": 2, "value": "a", "priority": -1, "attempts": 3, "dead": True, "error": "no"},
        {"id": 4, "value": "b", "priority": 5, "attempts": 1, "ttl_ms": 2 * HOUR, "delay_ms": HOUR},
        {"id": 5, "value": "c", "priority": 0, "attempts": 0},
    ],
    "id_generator": [{"last": 10**15}],
    "rate_limit": [{"partitions": 2}, *(key | {"ttl_ms": HOUR} for key in KEYS)],
    "latch": [{"count": 5, "remaining": 2}],
    "semaphore": [{"permits": 2, "total": 7}],
    "barrier": [{"parties": 3, "configured": [4], "broken": True}],
    "kv": [{"keep_ms": 5000}, *PAIRS, LEASED],
    "etcd": [{}, LEASED, {"key_base64": "/w==", "value": ""}],
    "machine": [{"kind": "Tally", "version": 1}, {"table": "counts", "key": "a", "value": 1}],
    **{name: [{}] for name in ("lock", "read_write_lock", "election", "group")},
}
LARGE_KEYS = [{"key_integer": str(-BIG)}, {"key_integer": str(BIG)}, {"key_integer": str(BIG + 1)}]
LARGE_PAIRS = [key | VALUES[len(PLAIN)] for key in LARGE_KEYS] + [{"key": str(BIG), "value": str(BIG)}]
LARGE: dict[str, list[Any]] = SAMPLES | {
    "map": [*SAMPLES["map"], *LARGE_PAIRS, {"key": "m", "value": str(BIG), "members": LARGE_KEYS}],
    "sorted_map": [{"partitions": 0, "last": str(BIG)}, *LARGE_PAIRS],
    "set": [{"partitions": 0}, *LARGE_KEYS],
    "sorted_set": [{"partitions": 0, "last": str(BIG)}, *LARGE_KEYS],
    "value": [{}, VALUES[len(PLAIN)]],
    "counter": [{"value": str(-BIG)}],
    "counter_map": [{"partitions": 0}, *(key | {"value": str(BIG)} for key in LARGE_KEYS)],
    "multimap": [{"partitions": 2}, *LARGE_PAIRS],
    "tree": [{"last": str(BIG)}, {"path": ["1"], **VALUES[len(PLAIN)]}],
    "queue": [{"capacity": str(BIG), "configured": [str(BIG + 1)]}, *VALUES],
    "log": [
        {"first": str(BIG), "keep_entries": str(BIG), "keep_bytes": str(BIG), "keep_ms": HOUR},
        {"consumer": "c", "next": str(BIG + 1)},
        *VALUES,
    ],
    "work_queue": [
        {"attempts": 3, "last": str(BIG)},
        {"id": str(BIG), **VALUES[len(PLAIN)], "priority": str(-BIG), "attempts": 0},
    ],
    "id_generator": [{"last": str(BIG)}],
    "latch": [{"count": str(BIG + 1), "remaining": str(BIG)}],
    "semaphore": [{"permits": str(BIG), "total": str(BIG + 1)}],
    "kv": [{"keep_ms": 5000}, *LARGE_PAIRS, LEASED | {"lease": str(BIG)}],
    "machine": [SAMPLES["machine"][0], *({"table": "counts", **pair} for pair in LARGE_PAIRS)],
}
"""The same types, with integers beyond 53 bits in their fields."""
_NUMBERS = count()


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with steady_cluster(1, machines=["quorate.bench.verify.workloads.machine"]) as running:
        yield running.nodes[0]


@pytest.fixture
def url(run, node: Node, monkeypatch: pytest.MonkeyPatch) -> str:
    """Gives the test's commands a namespace of their own."""
    own = f"{node.url}/space{next(_NUMBERS)}"
    monkeypatch.setenv("QUORATE_URL", own)
    return own


def sample(*types: str, of: dict[str, list[Any]] = SAMPLES) -> str:
    lines = [HEADER]
    for name in types:
        lines += [{"primitive": name, "type": name, **of[name][0]}, *of[name][1:]]
    return "".join(f"{json.dumps(line)}\n" for line in [*lines, {"end": True}])


def saved(folder: Path, text: str, encoding: str = "utf-8") -> str:
    (folder / "export").write_bytes(text.encode(encoding))
    return str(folder / "export")


def content(text: str) -> list[str]:
    """The lines without what may differ: leases, exact times, and the order of several partitions."""
    lines = [json.loads(line) for line in text.splitlines()[1:-1]]
    for line in lines:
        line.pop("lease", None)
        line.update({name: round(line[name] / HOUR) for name in ("ttl_ms", "delay_ms") if name in line})
    shown = [json.dumps(line) for line in lines]
    return sorted(shown) if lines and lines[0].get("partitions", 0) > 1 else shown


def output(run, *tokens: str) -> str:
    code, out, err = run(*tokens)
    assert code == 0, err
    return out


@pytest.mark.parametrize("name", [found.name for found in TYPES])
def test_each_type_returns_from_the_cluster_and_from_a_backup(run, url, tmp_path, name) -> None:
    output(run, "import", saved(tmp_path, sample(name)))
    assert content(output(run, "export")) == content(sample(name))
    output(run, "snapshot", "save", str(tmp_path / "backup"))
    assert content(output(run, "export", "--snapshot", str(tmp_path / "backup"))) == content(sample(name))


@pytest.mark.parametrize("name", [name for name in SAMPLES if len(SAMPLES[name]) > 1] + ["counter"])
def test_an_import_that_loses_each_answer_once_doubles_nothing(run, url, tmp_path, monkeypatch, name) -> None:
    send, seen = Import._send, set()

    async def interrupted(self, ref, partition, write):
        answer = await send(self, ref, partition, write)
        if len(seen) < 5 and repr(write) not in seen:
            seen.add(repr(write))
            raise OutcomeUnknown("interrupted")
        return answer

    monkeypatch.setattr(Import, "_send", interrupted)
    monkeypatch.setattr(checking, "BATCH_ENTRIES", 5)
    file = saved(tmp_path, sample(name))
    while (result := run("import", file))[0] == 6:
        assert "run the same command again" in result[2]
    assert seen
    assert result[0] == 0, result
    assert content(output(run, "export")) == content(sample(name))
    assert ".import-" not in output(run, "primitive", "ls")


@pytest.mark.parametrize(
    ("name", "changes", "code"),
    [
        ("map", ["map clear map"], 0),
        ("map", ["primitive delete map --yes"], 0),
        ("map", ["primitive delete map --yes", "map put map k v"], 4),
        ("queue", ["queue poll queue"], 4),
        ("list", ["list append list other"], 4),
    ],
)
def test_a_change_between_two_runs_loses_no_entry_silently(
    run, url, tmp_path, *, name, changes, code
) -> None:
    send, calls = Import._send_batch, count()

    async def interrupted(*arguments):
        if next(calls) == 1:
            raise OutcomeUnknown("interrupted")
        await send(*arguments)

    file = saved(tmp_path, sample(name))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Import, "_send_batch", interrupted)
        patch.setattr(checking, "BATCH_ENTRIES", 5)
        assert run("import", file)[0] == 6
    for change in changes:
        output(run, *change.split())
    assert run("import", file, "--dry-run")[0] == code
    assert run("import", file)[0] == code
    if code:
        output(run, "import", file, "--replace")
    assert content(output(run, "export")) == content(sample(name))


def test_programs_go_on_with_what_came_through_a_pipe(run, url) -> None:
    keys = {f"{at:01000}": at for at in range(400)}
    with quorate.blocking.connect(url) as old:
        old.map("m", pinned=True).put_many(keys)
        old.map("m").put("mine", 1, session=True)
        old.list("l").extend([*range(2100), bytes(1_000_000), bytes(1_000_000)])
        old.work_queue("w").submit("task")
        old.work_queue("w").take()
        _, text, err = run("export")
    assert "end with a session: 1" in err
    done = devprocess.quorate("import", "-", url=f"{url}copy", stdin=text)
    assert done.returncode == 0, done.stderr
    with quorate.blocking.connect(f"{url}copy") as new:
        assert dict(new.map("m").items()) == keys
        assert (new.list("l").size(), new.list("l").get(2099)) == (2102, 2099)
        assert new.work_queue("w").take().value == "task"


def test_existing_primitives_are_refused_unless_they_are_to_be_replaced(run, url, tmp_path) -> None:
    file = saved(tmp_path, sample("list", "queue"))
    output(run, "counter", "add", "queue")
    before = output(run, "primitive", "ls")
    assert run("import", file)[0] == 4
    assert output(run, "primitive", "ls") == before
    output(run, "import", file, "list")
    output(run, "import", file, "--replace")
    assert content(output(run, "export")) == content(sample("list", "queue"))
    assert run("export", "list", "absent")[:2] == (3, "")


@pytest.mark.parametrize("name", ["map", "sorted_map", "counter_map", "tree", "kv", "etcd", "machine"])
def test_the_last_line_of_a_repeated_key_wins(run, url, tmp_path, name) -> None:
    settings, entry = SAMPLES[name][0], next(one for one in SAMPLES[name][1:] if "value" in one)
    earlier = [entry | {"value": str(number) if name == "etcd" else number} for number in range(300)]
    exports = []
    for entries in ([entry], [*earlier, entry]):
        output(run, "import", "--replace", saved(tmp_path, sample(name, of={name: [settings, *entries]})))
        exports.append(content(output(run, "export"))[1:])
    assert exports[0] == exports[1]


@pytest.mark.parametrize("lane", ["", "mails"])
def test_the_last_line_of_a_lanes_limits_wins(run, url, tmp_path, lane) -> None:
    lines = [SAMPLES["work_queue"][0], *({"lane_limits": lane, "running": count} for count in range(1, 301))]
    output(run, "import", saved(tmp_path, sample("work_queue", of={"work_queue": lines})))
    exported = map(json.loads, output(run, "export").splitlines())
    assert [line["running"] for line in exported if "lane_limits" in line] == [300]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_from_windows_are_accepted(run, url, tmp_path, encoding) -> None:
    output(run, "import", saved(tmp_path, sample("list").replace("\n", "\r\n\r\n"), encoding))
    assert content(output(run, "export")) == content(sample("list"))


@pytest.mark.parametrize("encoding", ["utf-16-be", "utf-32"])
def test_a_file_in_another_encoding_is_refused_with_the_remedy(run, url, tmp_path, encoding) -> None:
    code, _, err = run("import", saved(tmp_path, sample("list"), encoding))
    assert code == 1
    assert "UTF-32 or UTF-16 without a byte order mark; save it as UTF-8; nothing was imported" in err


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [
        ('"version": 1', '"version": 2', 1),
        ('"type": "value"', '"type": "value", "partitions": 2', 2),
        ("ttl_ms", "ttl", 3),
        ("null", "1e999", 3),
        ("3600000", '"1e3"', 3),
        ("3600000}", "3600000", 3),
        ("null", '"é"', 3),
        ('{"end": true}\n', "", 3),
        ("true}\n", "tr", 4),
        ("true}", 'true, "entries": 2}', 4),
        ("true}", "true}\n{}", 5),
    ],
)
def test_a_wrong_file_is_refused_with_its_line_before_any_write(run, url, tmp_path, old, new, line) -> None:
    file = saved(tmp_path, sample("value").replace(old, new), "latin-1")
    code, _, err = run("import", file)
    assert run("import", file, "--dry-run") == (1, "", err)
    assert code == 1
    assert "jq" not in err
    assert f", line {line}: " in err
    assert not output(run, "primitive", "ls", "-w", "simple")


def test_a_state_machine_that_needs_admin_is_left_out_unless_named(run, url, tmp_path, monkeypatch) -> None:
    async def refuse(*_):
        raise PermissionDenied("it needs the right admin")

    output(run, "import", saved(tmp_path, sample("list", "machine")))
    monkeypatch.setattr(Partition, "collect_rows", refuse)
    code, text, notices = run("export")
    assert (code, content(text)) == (0, content(sample("list")))
    assert "state machines, which need the right admin: 1" in notices
    assert run("export", "machine")[0] == 7


def test_a_failed_export_cannot_be_imported(run, url, tmp_path, monkeypatch) -> None:
    async def fail(*_):
        raise OutcomeUnknown("interrupted")

    output(run, "import", saved(tmp_path, sample("list")))
    output(run, "snapshot", "save", str(tmp_path / "backup"))
    monkeypatch.setattr(Partition, "ask", fail)
    assert run("export")[:2] == (6, "")
    code, text, _ = run("export", "--snapshot", str(tmp_path / "backup"))
    assert code != 0
    assert "its export failed" in run("import", saved(tmp_path, text), "--replace")[2]


def through_doubles(text: str) -> str:
    """Rewrites lines as JavaScript does, but with all the digits of large numbers."""

    def number(digits: str) -> float:
        double = float(digits)
        return int(Decimal(repr(double))) if double.is_integer() else double

    def ordered(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        return dict(sorted(pairs, key=lambda pair: int(pair[0]) if pair[0].isdigit() else 2**64))

    decoder = json.JSONDecoder(parse_int=number, parse_float=number, object_pairs_hook=ordered)
    return "".join(f"{json.dumps(decoder.decode(line))}\n" for line in text.splitlines())


def by_type(text: str) -> list[list[str]]:
    """The :func:`content` of each primitive."""
    parts = re.split(r'(?m)^(?={"primitive"|{"end")', text)[1:-1]
    return sorted(content(f"header\n{part}end") for part in parts)


@pytest.mark.parametrize("name", [found.name for found in TYPES])
def test_each_type_survives_a_tool_that_reads_numbers_as_doubles(run, url, tmp_path, name) -> None:
    output(run, "import", saved(tmp_path, sample(name, of=LARGE)))
    exported = output(run, "export")
    assert through_doubles(exported) == exported
    output(run, "import", saved(tmp_path, through_doubles(exported)), "--replace")
    assert content(output(run, "export")) == content(sample(name, of=LARGE))


JAVASCRIPT = """for (const line of require("fs").readFileSync(0, "utf8").trim().split("\\n"))
    console.log(JSON.stringify(JSON.parse(line)))"""


@pytest.mark.parametrize("tool", [["jq", "-c", "."], ["node", "-e", JAVASCRIPT]], ids=["jq", "node"])
def test_an_export_survives_the_real_tools(run, url, tmp_path, tool) -> None:
    if shutil.which(tool[0]) is None:
        pytest.skip(f"{tool[0]} is not installed")
    output(run, "import", saved(tmp_path, sample(*LARGE, of=LARGE)))
    rewritten = subprocess.check_output(tool, input=output(run, "export").encode(), timeout=GUARD_S)
    output(run, "import", saved(tmp_path, rewritten.decode()), "--replace")
    assert by_type(output(run, "export")) == by_type(sample(*LARGE, of=LARGE))


@pytest.mark.parametrize("value", [10.0, -0.0, {"price": 10.0}, [1e22], {"b": 1, "7": 2}], ids=str)
def test_an_ordinary_value_stays_readable_and_editable_and_keeps_its_form(run, url, tmp_path, value) -> None:
    with quorate.blocking.connect(url) as client:
        client.value("v").set(value)
    exported = output(run, "export")
    assert f'{{"value": {json.dumps(value)}, ' in exported
    output(run, "import", saved(tmp_path, through_doubles(exported)), "--replace")
    assert output(run, "export") == exported
    output(run, "import", saved(tmp_path, exported.replace(f": {json.dumps(value)},", ": 3,")), "--replace")
    assert '{"value": 3}' in output(run, "export")


def test_leases_with_large_ids_stay_apart(run, url, tmp_path) -> None:
    with quorate.blocking.connect(url) as client:
        for key, lease in (("a", BIG), ("b", BIG + 1), ("c", BIG)):
            if key != "c":
                client.etcd("e").grant(3600, lease=lease)
            client.etcd("e").put(key, "", lease=lease)
    output(run, "import", saved(tmp_path, through_doubles(output(run, "export"))), "--replace")
    a, b, c = (json.loads(line)["lease"] for line in output(run, "export").splitlines()[2:-1])
    assert a == c != b


@pytest.mark.parametrize("fixture", ["export_16af584d.jsonl", "export_quoted_integers.jsonl"])
def test_earlier_exports_import_exactly(run, url, tmp_path, fixture) -> None:
    """Both files are exports of ``LARGE``. Release 1.0 wrote the first, with all numbers as plain JSON."""

    def read(name: str) -> str:
        return (FIXTURES / name).read_text().replace('"value_cbor": "/w=="', '"value_unreadable": "/w=="')

    assert 'rename the field to "value_unreadable"' in run("import", str(FIXTURES / fixture))[2]
    output(run, "import", saved(tmp_path, read(fixture)))
    assert by_type(output(run, "export")) == by_type(read("export_quoted_integers.jsonl"))


def test_deleted_names_are_selected_like_primitives_and_return_from_a_backup(run, url, tmp_path) -> None:
    def lines(*tokens: str) -> list[str]:
        return output(run, "export", *tokens).splitlines()[1:]

    fixture = FIXTURES / "export_deleted_names.jsonl"
    whole = fixture.read_text().splitlines()[1:]
    assert "numbers of the deleted 'jobs' (work_queue)" in output(run, "import", str(fixture), "--dry-run")
    assert run("import", str(fixture), "jobs")[0] == 3
    assert len(lines()) == 1
    output(run, "import", str(fixture), "visits")
    assert [json.loads(line).get("deleted") for line in lines()] == [None, "visits", None]
    output(run, "import", str(fixture), "--together", "key")
    assert [json.loads(line).get("deleted") for line in lines()] == [None, "events", "visits", None]
    output(run, "import", str(fixture), "--replace")
    assert lines() == whole
    assert [json.loads(line).get("deleted") for line in lines("visits")] == [None, "visits", None]
    assert [json.loads(line).get("deleted") for line in lines("--together", "key")] == ["events", None]
    output(run, "snapshot", "save", str(tmp_path / "backup"))
    assert lines("--snapshot", str(tmp_path / "backup")) == whole
    assert output(run, "work-queue", "submit", "jobs", "x").strip() == "42"


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ({"deleted": "a", "type": "map", "mark": 1}, "the type 'map' has no mark; expected one of etcd"),
        ({"deleted": "a", "type": "log", "mark": 0}, "mark is 0"),
        ({"deleted": "a", "type": "log"}, '"mark" is missing'),
    ],
)
def test_an_invalid_mark_is_refused(run, url, tmp_path, line, message) -> None:
    code, _, err = run("import", saved(tmp_path, "\n".join(map(json.dumps, [HEADER, line, {"end": True}]))))
    assert code == 1
    assert message in err


@pytest.mark.long("releases")
def test_the_last_release_imports_an_export_exactly(run, url, tmp_path) -> None:
    code = take_former_release(tmp_path / "release", RELEASES[-1])
    text = sample(*(one for one in SAMPLES if one != "rate_limit"))  # That release lacks the type.
    readable = text.replace("value_unreadable", "value_cbor")  # That release has no such field.
    assert devprocess.quorate("import", "-", url=url, stdin=readable, code=code).returncode == 0
    assert by_type(output(run, "export")) == by_type(text)


def test_pretty_printed_json_is_refused_with_its_remedy(run, url, tmp_path) -> None:
    lines = [json.loads(line) for line in sample("list").splitlines()]
    pretty = [json.dumps(line, indent=2) for line in lines]
    for text, message in (
        ("\n".join(pretty), r"line 1: .*pretty-printed.*`jq -c \. FILE`"),
        ("\r\n".join([json.dumps(lines[0]), *pretty[1:]]), r"line 2: .*pretty-printed"),
        (json.dumps(lines, indent=2), r"line 1: a JSON array.*`jq -c '\.\[\]' FILE`"),
    ):
        code, _, err = run("import", saved(tmp_path, text))
        assert code == 1
        assert re.search(message, err), err


@pytest.mark.parametrize("from_backup", [False, True])
def test_an_export_of_a_missing_namespace_names_the_existing_ones(run, url, tmp_path, from_backup) -> None:
    output(run, "counter", "add", "visits")
    output(run, "snapshot", "save", str(tmp_path / "backup"))
    export = ("export", "--snapshot", str(tmp_path / "backup")) if from_backup else ("export",)
    own = url.rpartition("/")[2]
    code, text, err = run(*export, "--url", f"{url}x")
    assert (code, content(text)) == (0, [])
    assert f"'{own}x' does not exist; choose one with the path of --url: '{own}'" in err
    assert "warning" not in run(*export)[2]
    assert "warning" not in run(*export, "--together", "unused")[2]


def test_an_empty_export_names_no_namespace_to_a_user_who_may_not_list_them(run, tmp_path) -> None:
    root, ann = str(tmp_path / "root"), str(tmp_path / "ann")
    with steady_cluster(1) as own:
        output(run, "counter", "add", "visits", "--url", f"{own.url}/secret")
        for command in (
            ("role", "set", "shop", "read", "--namespace", "shop"),
            ("user", "set", "ann", "shop"),
            ("user", "set", "root", "admin"),
            ("token", "create", "ann", "--file", ann),
            ("token", "create", "root", "--file", root),
            ("access", "on", "--token-file", root),
        ):
            output(run, *command, "--url", own.url)
        code, _, err = run("export", "--url", f"{own.url}/shop", "--token-file", ann)
    assert code == 0
    assert "warning: the export is empty" in err
    assert "secret" not in err


def test_deleted_names_span_pages_and_need_the_rights_of_their_names(run, tmp_path) -> None:
    """The co-located names fill more than a page in one slot. The others are in many slots."""
    ann, root = str(tmp_path / "ann"), str(tmp_path / "root")
    marks = [{"deleted": f"n{at:04}", "type": "log", "mark": 5, "together": "key"} for at in range(1100)]
    marks += [{"deleted": f"n{at:04}", "type": "log", "mark": 5} for at in range(400)]
    readable = [{"deleted": name, "type": "tree", "mark": 5, "together": "key"} for name in "ab"]
    readable += [{"deleted": "z", "type": "tree", "mark": 5}]
    first = {"deleted": "first", "type": "queue", "mark": 5, "together": "key"}
    everything = [first, *marks, *readable]
    file = saved(tmp_path, "\n".join(map(json.dumps, [HEADER, *everything, {"end": True}])))
    with steady_cluster(1) as own:
        for command in (
            ("import", file),
            ("role", "set", "trees", "read", "--type", "tree"),
            ("role", "set", "queues", "read", "--type", "queue"),
            ("user", "set", "ann", "trees", "queues"),
            ("user", "set", "root", "admin"),
            ("token", "create", "ann", "--file", ann),
            ("token", "create", "root", "--file", root),
            ("access", "on", "--token-file", root),
        ):
            output(run, *command, "--url", own.url)
        for token, expected in ((root, everything), (ann, [first, *readable])):
            exported = output(run, "export", "--url", own.url, "--token-file", token)
            assert sorted(exported.splitlines()[1:-1]) == sorted(map(json.dumps, expected))
        assert len(output(run, "export", "--url", f"{own.url}/other", "--token-file", root).splitlines()) == 2
        code, _, err = run("import", file, "--url", own.url, "--token-file", ann)
    assert code
    assert "needs the right write" in err


def test_a_dry_run_says_what_would_happen_and_writes_nothing(run, url, tmp_path) -> None:
    output(run, "import", saved(tmp_path, sample(*SAMPLES)), "--dry-run")
    assert not output(run, "primitive", "ls", "-w", "simple")
    file = saved(tmp_path, sample("value", "lock", "counter"))
    output(run, "import", file, "lock")
    output(run, "counter", "add", "value")
    before = output(run, "export")
    assert run("import", file, "--dry-run") == run("import", file)
    assert run("import", file, "--dry-run")[0] == 4
    assert run("import", file, "absent", "--dry-run")[0] == 3
    assert output(run, "import", file, "--replace", "--dry-run").splitlines() == [
        "would replace 'value' (value, entries: 1)",
        "would keep 'lock' (lock, entries: 0)",
        "would create 'counter' of 'key' (counter, entries: 0)",
        f"would import {file} (primitives: 3, entries: 1)",
    ]
    assert output(run, "export") == before
    assert ".import-" not in output(run, "primitive", "ls")


def test_a_dry_run_says_where_an_interrupted_import_would_continue(run, url, tmp_path) -> None:
    async def interrupted(*_):
        raise OutcomeUnknown("interrupted")

    file = saved(tmp_path, sample("latch", "list", "queue"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Import, "_send_batch", interrupted)
        assert run("import", file)[0] == 6
    answer = json.loads(output(run, "import", file, "--dry-run", "-w", "json"))
    assert [row["action"] for row in answer["actions"]] == ["skip", "continue", "create"]


@pytest.mark.parametrize(
    ("old", "new"), [("Tally", "Absent"), ('Tally", "version": 1', 'Tally", "version": 99')]
)
def test_a_dry_run_fails_if_the_nodes_lack_a_class(run, url, tmp_path, old, new) -> None:
    file = saved(tmp_path, sample("machine").replace(old, new))
    code, _, err = run("import", file, "--dry-run")
    assert "--machine" in err
    assert code == run("import", file)[0] == 1


def test_a_state_machine_is_not_deleted_for_one_that_the_nodes_lack(run, url, tmp_path) -> None:
    output(run, "import", saved(tmp_path, sample("machine")))
    newer = sample("machine").replace('Tally", "version": 1', 'Tally", "version": 99')
    assert run("import", saved(tmp_path, newer), "--replace")[0] == 1
    assert content(output(run, "export")) == content(sample("machine"))
