"""The specification never breaks a client, and is enough to write one."""

from __future__ import annotations

import json
import shutil
import subprocess

import msgspec
import pytest
from google.protobuf import descriptor_pb2

import quorate.blocking
from quorate.ops.generators.model import Unsupported
from quorate.ops.generators.specification import mark_new_fields, number_fields
from quorate.primitives.registry import TYPES
from quorate.router.languages.schema import API_VERSION_MIN, SCHEMA_FILE, Field, Schema, load
from quorate.shards.frontends.api.messages import build_file_descriptor
from tests.compat.former import VERSIONS, take_former_release
from tests.etcd.installing import INSTALLED
from tests.helpers.devprocess import ROOT, environment
from tests.helpers.waiting import GUARD_S
from tests.languages.api import SECRET, proxy

PROTO = ROOT / "router" / "languages" / "proto"
RELEASED = ROOT / "tests" / "fixtures" / "api_v1.binpb.gz"
"""After a release: ``buf build router/languages/proto --exclude-source-info -o`` this file."""
PACKAGES = ("@bufbuild/buf@1.76.0", "@grpc/grpc-js@1.14.7", "@grpc/proto-loader@0.8.1")


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, timeout=5 * GUARD_S, check=False, **options)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()
    return done.stdout


@pytest.fixture(scope="module")
def node_modules():
    if not shutil.which("npm"):
        pytest.skip("needs Node.js with npm")
    run("npm", "install", "--no-audit", "--prefer-offline", "--prefix", INSTALLED / "node", *PACKAGES)
    return INSTALLED / "node" / "node_modules"


def test_each_type_has_a_service():
    assert {one.name for one in TYPES} <= {one.opener for one in load().services if one.parent == "Client"}


def test_a_new_field_changes_no_number_and_a_lost_one_is_refused():
    schema = load()
    fields = schema.messages["MapServicePutRequest"].fields
    before = [field.number for field in fields]
    fields.insert(0, Field("new", "int"))
    number_fields(schema, load())
    assert [field.number for field in fields] == [max(before) + 1, *before]
    fields[2].name = "renamed"
    with pytest.raises(Unsupported, match=r"MapServicePutRequest\.key"):
        number_fields(schema, load())


def test_the_api_has_all_methods_and_numbers_of_release_1_3_and_each_later_option_needs_a_version(tmp_path):
    file = take_former_release(tmp_path, VERSIONS["1.3"]) / SCHEMA_FILE.relative_to(SCHEMA_FILE.parents[2])
    released, expected = msgspec.json.decode(file.read_bytes(), type=Schema), load()
    assert released.api_version() == API_VERSION_MIN
    number_fields(expected, released)
    mark_new_fields(expected, released)
    for name, message in load().messages.items():
        for field, marked in zip(message.fields, expected.messages[name].fields, strict=True):
            assert marked.since <= max(field.since, API_VERSION_MIN), (name, field.name)
            assert field.number == marked.number, (name, field.name)


def test_several_locks_have_no_common_token_and_its_number_is_not_used_again():
    fields = load().messages["HeldLocks"].fields
    assert {field.name: field.number for field in fields} == {"held": 1, "until": 2, "tokens": 4, "ticket": 5}


def test_a_new_option_raises_the_api_version_and_earlier_ones_keep_theirs():
    schema = load()
    fields = schema.messages["MapServicePutRequest"].fields
    before = [field.since for field in fields]
    fields.append(Field("new", "int", "optional"))
    mark_new_fields(schema, load())
    assert [field.since for field in fields] == [*before, load().api_version() + 1]


@pytest.mark.parametrize("name", ["MapTarget", "MapServiceWatchRequest", "Put", "SessionServiceOpenRequest"])
def test_a_new_field_that_clients_would_not_check_is_refused(name):
    schema = load()
    schema.messages[name].fields.append(Field("new", "int", "optional"))
    with pytest.raises(Unsupported, match=rf"silently ignore {name}\.new"):
        mark_new_fields(schema, load())


@pytest.mark.long("languages")
def test_buf_finds_no_flaw_and_no_break_and_reads_what_the_service_serves(node_modules):
    buf = node_modules / ".bin" / "buf"
    run(buf, "lint", PROTO)
    run(buf, "breaking", PROTO, "--against", RELEASED)
    built = run(buf, "build", PROTO, "--as-file-descriptor-set", "--exclude-source-info", "-o", "-")
    (file,) = descriptor_pb2.FileDescriptorSet.FromString(built).file
    for field in (field for message in file.message_type for field in message.field):
        field.ClearField("json_name")
    for message in file.message_type:
        message.ClearField("reserved_range")
    file.ClearField("options")
    is_same = file == build_file_descriptor()
    assert is_same


@pytest.mark.cluster
@pytest.mark.skipif(not shutil.which("grpcurl"), reason="needs grpcurl")
def test_grpcurl_needs_no_file(quorate_url):
    with proxy(quorate_url) as process:
        command = ("grpcurl", "-plaintext", "-H", f"authorization: Bearer {SECRET}")
        assert b"quorate.v1.MapService" in run(*command, process.address, "list")
        assert b"SERVING" in run(*command, process.address, "grpc.health.v1.Health/Check")
        added = run(
            *command,
            "-d",
            '{"target": {"name": "c"}, "n": 3}',
            process.address,
            "quorate.v1.CounterService/Add",
        )
    assert json.loads(added) == {"result": "3"}


@pytest.mark.cluster
@pytest.mark.long("languages")
def test_the_manuals_client_for_nodejs_holds_a_lock(node_modules, quorate_url, tmp_path):
    program = (ROOT / "examples/node/hold_lock.js").read_text("utf-8")
    (tmp_path / "lock.js").write_text(program)
    shutil.copy(PROTO / "quorate" / "v1" / "quorate_generated.proto", tmp_path)
    with proxy(quorate_url) as process, quorate.blocking.connect(quorate_url) as python:
        env = environment(
            QUORATE_PROXY=process.address, QUORATE_PROXY_SECRET=SECRET, NODE_PATH=str(node_modules)
        )
        with subprocess.Popen(["node", "lock.js"], cwd=tmp_path, env=env, stdout=subprocess.PIPE) as node:
            token = int(node.stdout.readline().split()[-1])
            assert python.lock("report").acquire(timeout=GUARD_S).token > token
            assert node.communicate(timeout=GUARD_S)[0].splitlines()[-1] == b"released: true"
        assert node.returncode == 0
