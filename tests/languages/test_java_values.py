"""In Java, a value comes back as it was put, or is refused. The programs are java/Value*.java."""

from __future__ import annotations

import subprocess

import pytest

import quorate.blocking
from quorate.primitives.wire.codec import decode_value, encode_value
from quorate.primitives.wire.typed_codec import _set_sort_key
from tests.helpers.chance import SEED, TIMES
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.api import SECRET, proxy
from tests.languages.jvm import java, needs_java
from tests.languages.language_values import ROWS, STORED

pytestmark = [pytest.mark.cluster, needs_java, pytest.mark.long("languages")]
PROGRAMS = sorted((ROOT / "tests/languages/java").glob("Value*.java"))


@pytest.fixture(scope="module")
def program(node):
    with proxy(node.url) as at:
        env = environment(QUORATE_URL=node.url, QUORATE_PROXY=at.address, QUORATE_PROXY_SECRET=SECRET)

        def run(main, *arguments):
            command = [*java(*PROGRAMS)[:-1], main, *map(str, arguments)]
            subprocess.run(command, env=env, check=True, timeout=2 * GUARD_S * TIMES)

        yield run


def test_java_writes_each_row_and_reads_what_each_language_writes(program, node):
    with quorate.blocking.connect(node.url, namespace="rows") as client:
        for name in STORED:
            forms = (ROWS[name]["stored"], *ROWS[name].get("writes", {}).values())
            client.map(name).put_many({at: decode_value(bytes.fromhex(it)) for at, it in enumerate(forms)})
        program("ValueRows", ROOT / "router/languages/values.json")
        stored = {name: encode_value(value).hex() for name, value in client.map("typed").items()}
        forms = {name: ROWS[name].get("writes", {}).get("java", ROWS[name]["stored"]) for name in STORED}
        assert stored == forms
        for through in ("Object", "JsonNode"):
            copied = {name: encode_value(value).hex() for name, value in client.map(through).items()}
            assert copied == {name: ROWS[name]["stored"] for name in STORED}


def test_generated_values_come_back_and_their_sets_have_the_order_of_python(program, node):
    program("ValueTrips", SEED, 200 * TIMES)
    with quorate.blocking.connect(node.url, namespace="trips") as client:
        sets = [value["mixed"] for _, value in client.map("all").items()]
    assert len(sets) == 200 * TIMES
    for members in sets:
        assert members == sorted(members, key=_set_sort_key)


def test_losses_and_coercions_are_refused_but_no_ordinary_class_or_old_form(program):
    program("ValueRules")


@pytest.mark.parametrize("kept", ["fields", "revisions", "lifetimes"])
def test_an_update_keeps_what_it_does_not_name(program, kept):
    program("ValueUpdates", kept)


def test_a_split_call_that_has_stored_a_part_is_ambiguous(program):
    program("ValueUpdates", "parts")
