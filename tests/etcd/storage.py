"""The tests that Kubernetes exports for its storage, each with a key space of its own in the cluster.

The Go module in ``apiserver/`` imports them, and runs them on Kubernetes' store for etcd.
"""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from tests.etcd.nodes import etcd_nodes

MODULE = Path(__file__).parent / "apiserver"
PACKAGE = "k8s.io/apiserver/pkg/storage/testing"
SPARE_SPACES = 8
"""For the tests that run twice: on the store, and on a cache before it."""


def run(folder: Path) -> None:
    """Builds the tests and runs them. Each exported test must pass; one that did not run counts as failed."""
    program, log = folder / "storage.test", folder / "storage.log"
    subprocess.run(["go", "test", "-vet=off", "-c", "-o", str(program)], cwd=MODULE, check=True)
    exported = _exported_tests()
    count = len(exported) + SPARE_SPACES
    with etcd_nodes(folder, count, ["--etcd-progress-interval=1s"]) as nodes, log.open("wb") as output:
        spaces = [",".join(nodes.addresses(space)) for space in range(count)]
        command = [str(program), "-test.v", "-test.timeout=20m", *spaces]
        code = subprocess.run(command, stdout=output, stderr=output, check=False).returncode
    said = log.read_text(errors="replace")
    failed = re.findall(r"^ *--- FAIL: (\w+/\S+)", said, re.MULTILINE)
    assert code == 0, f"these tests failed: {', '.join(failed) or 'the program broke off'}; see {log}"
    left_out = exported - set(re.findall(r"^ *--- PASS: \w+/(\w+) ", said, re.MULTILINE))
    assert not left_out, f"{', '.join(sorted(left_out))} did not run; add each to {MODULE}/storage_test.go"
    print(f"all {len(exported)} tests of {PACKAGE} pass")


def _exported_tests() -> set[str]:
    """The package's functions ``Run…``, but for its benchmarks."""
    place = subprocess.check_output(["go", "list", "-f", "{{.Dir}}", PACKAGE], cwd=MODULE, text=True).strip()
    source = "\n".join(file.read_text(encoding="utf-8") for file in Path(place).glob("*.go"))
    found = set(re.findall(r"^func (Run(?!Benchmark)\w+)", source, re.MULTILINE))
    assert found, f"{place} has no tests"
    return found
