"""The Go and Java clients beside what else is in real programs: other programs' values, balancers, thread
pools, packers and clocks."""

import os
import re
import shutil
import subprocess
import zipfile
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest

import quorate.blocking
import quorate.testing
from tests.helpers.devprocess import ROOT, Dev, environment, free_port
from tests.helpers.waiting import GUARD_S
from tests.languages.balancer import needs_nginx, nginx
from tests.languages.histories.faults import struck
from tests.languages.histories.programs import go, needs_go
from tests.languages.jvm import java, needs_java

pytestmark = [pytest.mark.cluster, pytest.mark.long("languages")]
HERE = ROOT / "tests/languages"
CLOCKS = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static int leap(const char *file) { return access(file, F_OK) ? 0 : 60; }
int clock_gettime(clockid_t id, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, id, time);
    if (id == CLOCK_REALTIME) time->tv_sec += leap("set") + leap("suspended");
    return result;
}
int open64(const char *path, int flags, int mode) {
    if (!strcmp(path, "/proc/uptime") && leap("suspended")) {
        struct timespec up;
        clock_gettime(CLOCK_BOOTTIME, &up);
        FILE *file = fopen(path = "uptime", "w");
        fprintf(file, "%ld.00 0\n", up.tv_sec + 60);
        fclose(file);
    }
    return ((int (*)(const char *, int, int)) dlsym(RTLD_NEXT, "open64"))(path, flags, mode);
}
"""


@pytest.fixture(scope="module")
def cluster():
    with quorate.testing.cluster(3, groups=1, grpc=True) as started:
        yield started


@pytest.fixture(
    scope="module", params=[pytest.param("go", marks=needs_go), pytest.param("java", marks=needs_java)]
)
def program(request, tmp_path_factory):
    is_go = request.param == "go"
    return go(HERE / "go/neighbours.go", tmp_path_factory.mktemp("go")) if is_go else in_java()


def in_java():
    return java(HERE / "java/Neighbours.java")


def run(program, scenario, address, cwd=None, **variables):
    """Returns what a program says as it fails; nothing if it succeeds."""
    done = subprocess.run(
        [*program, scenario],
        env=environment(QUORATE_URL=f"quorate+grpc://{address}", **variables),
        cwd=cwd,
        capture_output=True,
        text=True,
        timeout=3 * GUARD_S,
        check=False,
    )
    return done.returncode and (done.stderr or done.returncode)


def test_a_value_is_found_in_the_form_in_which_another_program_stored_it(cluster, program):
    ann = {"name": "ann", "unknown": 1}
    with quorate.blocking.connect(cluster.url) as client:
        client.delete_namespace("forms")
    with quorate.blocking.connect(cluster.url, namespace="forms") as client:
        client.map("map", pinned=True).put_many(dict.fromkeys("abc", ann))
        client.map("plain").put_many({"null": None, "date": datetime(2030, 1, 2, tzinfo=UTC)})
        client.map("large", pinned=True).put_many(dict.fromkeys("abc", ann | {"unknown": bytes(750_000)}))
        client.value("value").set(ann)
        client.list("list").extend([ann, "no user", {"name": "ann"}])
        client.kv("kv").put("a", ann)
        client.kv("kv").put("b", {"name": "ann"})
        assert not run(program, "forms", cluster.nodes[0].grpc_address)
        bob = {"name": "bob", "age": 0}
        assert dict(client.map("map").items()) == {"a": ann | bob, "c": ann | bob, "d": bob}
        assert list(client.list("list")) == ["no user", {"name": "ann"}]


def test_reach_fails_once_the_only_node_is_gone(program):
    port = free_port(1)
    with ExitStack() as stack:
        with Dev("--grpc", str(port), groups=1) as dev:
            dev.wait_until_ready()
            process = stack.enter_context(
                subprocess.Popen(
                    [*program, "reach"],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    env=environment(QUORATE_URL=f"quorate+grpc://127.0.0.1:{port}"),
                )
            )
            stack.callback(process.kill)
            process.stdout.readline()
        process.stdin.close()
        assert process.wait(GUARD_S) == 0


@needs_nginx
def test_a_balancer_of_calls_is_refused_and_the_remedy_works(cluster, program, tmp_path):
    with nginx(cluster, tmp_path, lambda text: re.sub(r"hash .*;", "", text)) as balancer:
        assert "Let it hash the header quorate-affinity" in run(program, "works", balancer.address)
    with nginx(cluster, tmp_path) as balancer:
        assert not run(program, "works", balancer.address)


@needs_java
@pytest.mark.parametrize("scenario", ["context", "crowd", "order", "executors"])
def test_java_s_calls_end_whatever_the_program_s_threads_do(cluster, scenario):
    assert not run(in_java(), scenario, cluster.nodes[0].grpc_address)


@needs_java
def test_java_holds_writes_back_that_would_not_fit_into_its_direct_memory(cluster):
    (command, *rest), node = in_java(), cluster.nodes[0]
    with subprocess.Popen(
        [command, "-XX:MaxDirectMemorySize=10M", *rest, "burst"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=environment(QUORATE_URL=f"quorate+grpc://{node.grpc_address}"),
    ) as process:
        process.stdout.readline()
        with struck(node.pid, "freeze"):
            process.stdin.close()
            process.stdout.readline()
        assert process.wait(3 * GUARD_S) == 0


@needs_java
@pytest.mark.parametrize("order", [1, -1], ids=["first wins", "last wins"])
def test_java_works_from_one_jar_whose_service_files_overwrite_each_other(cluster, tmp_path, order):
    *start, path, main = in_java()
    parts = path.split(os.pathsep)
    with zipfile.ZipFile(tmp_path / "all.jar", "w") as whole:
        for jar in (zipfile.ZipFile(one) for one in parts[::order] if one.endswith(".jar")):
            with jar:
                for name in set(jar.namelist()) - set(whole.namelist()):
                    whole.writestr(name, jar.read(name))
    path = os.pathsep.join([*(one for one in parts if not one.endswith(".jar")), str(tmp_path / "all.jar")])
    by_name = cluster.nodes[0].grpc_address.replace("127.0.0.1", "localhost")
    assert not run([*start, path, main], "works", by_name)


@needs_java
@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
def test_java_keeps_a_lock_when_the_wall_clock_is_set_and_loses_it_in_a_suspend(cluster, tmp_path):
    library = tmp_path / "clocks.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=CLOCKS, text=True, check=True)
    assert not run(in_java(), "clocks", cluster.nodes[0].grpc_address, tmp_path, LD_PRELOAD=str(library))
